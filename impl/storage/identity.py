"""Record which node owns a data directory, and lock the directory against other processes.

A node started in another node's directory would use or overwrite that node's term and vote. So the ``identity`` file
stores the cluster, node id, Raft group and incarnation, and every start checks them. The identity and the lock cover
the whole directory, including the chat state. The lock ends with its process, so it is never stale.

- The *incarnation* distinguishes a node's successive data directories. Members are known by node id and incarnation, so
  a replacement directory is not mistaken for the one that voted and acknowledged entries.
- The *directory id* is chosen at random when formatting. All initial members have incarnation 1, as they must agree
  before they connect, so only this id exposes one that was initialized twice (see ``peer_pins``). It is new in format
  3; a format 2 directory is upgraded at its next start.
"""

import errno
import secrets
from contextlib import suppress
from pathlib import Path
from random import Random

import msgspec

from telegraft.impl.runtime import formats
from telegraft.impl.storage.checksummed_file import decode_line, encode_line
from telegraft.impl.storage.disk import AlreadyLocked, Disk, DiskLock
from telegraft.impl.storage.errors import DirectoryInUse, LogDamaged, NotFormatted, WrongIdentity, disk_operation
from telegraft.impl.storage.spare_copy import read_file_or_copy, replace_file_and_copy

LOCK_FILE = "lock"
IDENTITY_FILE = "identity"
IDENTITY_DRAFT = "identity.draft"

IDENTITY_FORMAT = formats.IDENTITY
OLDEST_IDENTITY_FORMAT = formats.OLDEST_IDENTITY

DIRECTORY_ID_BYTES = 16
"""128 random bits make collisions negligible."""

#: A parent directory whose sync fails with one of these belongs to the system; formatting did not create it.
_SYSTEM_DIRECTORY_ERRNOS = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL)

FIRST_INCARNATION = 1

#: The name is in every segment header, which has to stay small.
MAX_CLUSTER_NAME_BYTES = 255


class Identity(msgspec.Struct, frozen=True):
    """Identifies the replica that owns a data directory."""

    cluster: str  # 1 to MAX_CLUSTER_NAME_BYTES bytes in UTF-8
    node_id: int  # positive
    group: int = 0
    incarnation: int = FIRST_INCARNATION  # for initial members; a joining node uses new_incarnation()

    def __post_init__(self) -> None:
        if not 1 <= len(self.cluster.encode()) <= MAX_CLUSTER_NAME_BYTES:
            raise ValueError(f"a cluster name must have 1 to {MAX_CLUSTER_NAME_BYTES} bytes, not {self.cluster!r}")
        if self.node_id < 1:
            raise ValueError(f"a node id must be positive, not {self.node_id}")
        if self.group < 0:
            raise ValueError(f"a group must not be negative, got {self.group}")
        if not 1 <= self.incarnation < 2**63:
            raise ValueError(f"an incarnation must be from 1 to 2^63 - 1, not {self.incarnation}")

    def __str__(self) -> str:
        return f"node {self.node_id}, incarnation {self.incarnation}, group {self.group}, of cluster {self.cluster!r}"


def new_incarnation(entropy: Random | None = None) -> int:
    """Return a random incarnation, the number that tells a joining node's data directory from its earlier ones. It
    never equals the incarnation of an initial member."""
    draw_below = secrets.randbelow if entropy is None else entropy.randrange
    return FIRST_INCARNATION + 1 + draw_below(2**63 - FIRST_INCARNATION - 1)


def new_directory_id(entropy: Random | None = None) -> str:
    """Return a random directory id of 32 hex digits."""
    if entropy is None:
        return secrets.token_hex(DIRECTORY_ID_BYTES)
    return entropy.randbytes(DIRECTORY_ID_BYTES).hex()


class IdentityFile(msgspec.Struct, frozen=True):
    """The content of the file ``identity``."""

    identity: Identity
    directory_id: str  # empty in format 2
    format: int = IDENTITY_FORMAT


class _IdentityLine(msgspec.Struct, frozen=True, omit_defaults=True):
    format: int
    cluster: str
    node_id: int
    group: int
    incarnation: int
    directory_id: str = ""


def encode_identity(identity: Identity, directory_id: str, *, version: int = IDENTITY_FORMAT) -> bytes:
    line = _IdentityLine(
        format=version,
        cluster=identity.cluster,
        node_id=identity.node_id,
        group=identity.group,
        incarnation=identity.incarnation,
        directory_id=directory_id,
    )
    return encode_line(line)


def decode_identity(file: Path, content: bytes) -> IdentityFile:
    """Decode the identity file. Raises ``LogDamaged``, ``FormatTooNew`` or ``FormatTooOld``."""
    what = "the identity file"
    line = decode_line(file, content, _IdentityLine, what, oldest=OLDEST_IDENTITY_FORMAT, newest=IDENTITY_FORMAT)
    try:
        if not line.directory_id and line.format > OLDEST_IDENTITY_FORMAT:
            raise ValueError("the directory id is missing")
        identity = Identity(line.cluster, line.node_id, line.group, line.incarnation)
        return IdentityFile(identity, line.directory_id, line.format)
    except ValueError as error:
        raise LogDamaged(file, 0, f"{what} cannot be read: {error}") from error


def list_data_directory(disk: Disk, directory: Path) -> list[str]:
    """Return the sorted names in the directory. Raises ``NotFormatted`` if it does not exist."""
    with disk_operation("list", directory), suppress(FileNotFoundError):
        return disk.list_directory(directory)
    raise NotFormatted(directory)


def lock_directory(disk: Disk, directory: Path, *, make: bool = False) -> DiskLock:
    """Lock the directory; with ``make``, first create it and its parents if needed.

    Raises ``DirectoryInUse``, or ``NotFormatted`` if the directory does not exist.
    """
    if make:
        _make_with_parents(disk, directory)
    else:
        list_data_directory(disk, directory)
    lock_path = directory / LOCK_FILE
    try:
        with disk_operation("lock", lock_path):
            return disk.lock(lock_path)
    except AlreadyLocked as error:
        raise DirectoryInUse(directory, error.holder) from error


def read_identity(disk: Disk, directory: Path) -> Identity | None:
    """Return the directory's owner, or None if there is no identity file. Needs no lock.

    Raises ``LogDamaged``, ``FormatTooNew``, ``FormatTooOld``, ``StorageFailed``.
    """
    found = read_identity_file(disk, directory)
    return None if found is None else found.identity


def read_identity_file(disk: Disk, directory: Path) -> IdentityFile | None:
    """Like ``read_identity``, but return all fields of the file."""
    file = directory / IDENTITY_FILE
    content = read_file_or_copy(disk, file)
    return None if content is None else decode_identity(file, content)


def ensure_directory_id(disk: Disk, directory: Path) -> str:
    """Return the directory id, durably assigning one to a format 2 directory. The caller must hold the lock.

    Raises ``NotFormatted``, ``DiskFull``, and the errors of ``read_identity``.
    """
    found = read_identity_file(disk, directory)
    if found is None:
        raise NotFormatted(directory)
    if found.directory_id:
        return found.directory_id
    drawn = new_directory_id()
    content = encode_identity(found.identity, drawn)
    replace_file_and_copy(disk, directory / IDENTITY_FILE, content)
    return drawn


def check_identity(disk: Disk, directory: Path, identity: Identity) -> None:
    """Raise ``WrongIdentity`` unless ``identity`` owns the directory. Also raises the errors of ``read_identity``."""
    found = read_identity(disk, directory)
    if found != identity:
        raise WrongIdentity(directory / IDENTITY_FILE, str(found), str(identity))


def sync_parents(disk: Disk, directory: Path) -> None:
    """Sync the directory's parents, since this process or an interrupted one may have just created the path."""
    for above in directory.parents:
        with disk_operation("sync", above):
            try:
                disk.sync_directory(above)
            except OSError as error:
                if error.errno in _SYSTEM_DIRECTORY_ERRNOS and above != directory.parent:
                    return
                raise


def _make_with_parents(disk: Disk, directory: Path) -> None:
    with disk_operation("make", directory):
        try:
            disk.list_directory(directory)
        except FileNotFoundError:
            if directory != directory.parent:
                _make_with_parents(disk, directory.parent)
            disk.make_directory(directory)
