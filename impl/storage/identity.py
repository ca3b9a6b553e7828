"""The node that a data directory belongs to, and the lock that keeps other processes out.

Theory of operation
-------------------
A node that starts in another node's directory would use that node's term and vote, or overwrite them. So the directory
is formatted (see ``formatting``): the file ``identity`` holds the cluster, node id, group and incarnation, and every
start compares them. The lock file keeps a second process out; the system releases the lock when its holder ends, so
there are no stale locks to clear by hand.

The *incarnation* numbers the data directories that a node has had. A node that lost its directory comes back with
another incarnation under the same node id. Its group knows members by both numbers, and so does not mistake the new
directory for the one that had voted and acknowledged entries.

The *directory id* is drawn at random whenever a directory is formatted. All founding members have incarnation 1 (they
must agree before they have connected), so an operator who initialises one twice makes two directories of the same
incarnation. The directory id tells them apart: nodes exchange it when they connect, and accept only the first one that
they have seen for each incarnation (see ``pins``).

*Format 3* has the directory id. A directory of format 2 is given an id at its next start, and then has format 3.

*Accounts.* ``has_accounts`` says that the group was founded by a release that has accounts. A founding member gets it
when it is formatted, and one that joins learns it from its peers. Groups without it are older, or were founded by a
release that did not write it: their clients may know nothing but the header with a user's id.

Lock and identity cover the whole directory: the process that has opened the log also owns the chat state in it.
"""

from __future__ import annotations

import errno
import secrets
from pathlib import Path

import msgspec

from impl.storage.checksummed_file import decode_line, encode_line, read_if_there, replace_file
from impl.storage.disk import AlreadyLocked, Disk, DiskLock
from impl.storage.errors import (
    DirectoryInUse,
    LogDamaged,
    NotFormatted,
    WrongIdentity,
    disk_operation,
)

LOCK_FILE = "lock"
IDENTITY_FILE = "identity"
IDENTITY_DRAFT = "identity.draft"

IDENTITY_FORMAT = 3
OLDEST_IDENTITY_FORMAT = 2

DIRECTORY_ID_BYTES = 16
"""128 random bits: never drawn twice."""

#: If the sync of a parent directory fails with one of these, it belongs to the system: formatting has not made it.
_NOT_OURS = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL)

FIRST_INCARNATION = 1

#: The name is in every segment header, which has to stay small.
MAX_CLUSTER_NAME_BYTES = 255


class Identity(msgspec.Struct, frozen=True):
    """One replica of one Raft group, to which a data directory belongs."""

    cluster: str  # 1 to MAX_CLUSTER_NAME_BYTES bytes in UTF-8
    node_id: int  # positive
    group: int = 0
    incarnation: int = FIRST_INCARNATION  # of founding members; a node that joins draws its own, see new_incarnation

    def __post_init__(self) -> None:
        if not 1 <= len(self.cluster.encode()) <= MAX_CLUSTER_NAME_BYTES:
            raise ValueError(f"a cluster name has 1 to {MAX_CLUSTER_NAME_BYTES} bytes, not {self.cluster!r}")
        if self.node_id < 1:
            raise ValueError(f"a node id is positive, not {self.node_id}")
        if self.group < 0:
            raise ValueError(f"a group is not negative, like {self.group}")
        if not 1 <= self.incarnation < 2**63:
            raise ValueError(f"an incarnation is from 1 to 2^63 - 1, not {self.incarnation}")

    def __str__(self) -> str:
        return f"node {self.node_id}, incarnation {self.incarnation}, group {self.group}, of cluster {self.cluster!r}"


def new_incarnation() -> int:
    """A random incarnation for a directory that is to join a group; never that of a founding member."""
    return FIRST_INCARNATION + 1 + secrets.randbelow(2**63 - FIRST_INCARNATION - 1)


def new_directory_id() -> str:
    """A random id for a new directory: 32 hex digits."""
    return secrets.token_hex(DIRECTORY_ID_BYTES)


class IdentityFile(msgspec.Struct, frozen=True):
    """The content of the file ``identity``."""

    identity: Identity
    directory_id: str  # empty in format 2
    format: int = IDENTITY_FORMAT
    has_accounts: bool = False  # the group was founded by a release that has accounts


class _IdentityLine(msgspec.Struct, frozen=True, omit_defaults=True):
    format: int
    cluster: str
    node_id: int
    group: int
    incarnation: int
    directory_id: str = ""
    has_accounts: bool = False


def encode_identity(
    identity: Identity, directory_id: str, *, version: int = IDENTITY_FORMAT, has_accounts: bool = False
) -> bytes:
    """The content of the identity file."""
    line = _IdentityLine(
        version, identity.cluster, identity.node_id, identity.group, identity.incarnation, directory_id, has_accounts
    )
    return encode_line(line)


def decode_identity(file: Path, content: bytes) -> IdentityFile:
    """The identity file, decoded. Raises ``LogDamaged``, ``FormatTooNew`` or ``FormatTooOld``, naming ``file``."""
    what = "the identity of the node"
    line = decode_line(file, content, _IdentityLine, what, oldest=OLDEST_IDENTITY_FORMAT, newest=IDENTITY_FORMAT)
    try:
        if not line.directory_id and line.format > OLDEST_IDENTITY_FORMAT:
            raise ValueError("the directory id is missing")
        identity = Identity(line.cluster, line.node_id, line.group, line.incarnation)
        return IdentityFile(identity, line.directory_id, line.format, line.has_accounts)
    except ValueError as error:
        raise LogDamaged(file, 0, f"{what} cannot be read: {error}") from error


def lock_directory(disk: Disk, directory: Path, *, make: bool = False) -> DiskLock:
    """Take the lock of the directory; with ``make``, make it if it is not there, with its parents.

    Raises ``DirectoryInUse``; ``NotFormatted`` if there is no directory.
    """
    if make:
        _make_with_parents(disk, directory)
    else:
        with disk_operation("list", directory):
            try:
                disk.list_directory(directory)
            except FileNotFoundError:
                raise NotFormatted(directory) from None
    lock_path = directory / LOCK_FILE
    try:
        with disk_operation("lock", lock_path):
            return disk.lock(lock_path)
    except AlreadyLocked as error:
        raise DirectoryInUse(directory, error.holder) from error


def read_identity(disk: Disk, directory: Path) -> Identity | None:
    """The node that the directory belongs to; None if it has no identity file. Needs no lock.

    Raises ``LogDamaged``, ``FormatTooNew``, ``FormatTooOld``, ``StorageFailed``.
    """
    found = read_identity_file(disk, directory)
    return None if found is None else found.identity


def read_identity_file(disk: Disk, directory: Path) -> IdentityFile | None:
    """The whole content of the identity file; None if there is none. Needs no lock. Raises as ``read_identity``."""
    file = directory / IDENTITY_FILE
    content = read_if_there(disk, file)
    return None if content is None else decode_identity(file, content)


def settled_directory_id(disk: Disk, directory: Path) -> str:
    """The directory id. A directory of format 2 has none, and is given one, durably. The caller holds the lock.

    Raises ``NotFormatted``, ``DiskFull``, and as ``read_identity``.
    """
    found = read_identity_file(disk, directory)
    if found is None:
        raise NotFormatted(directory)
    if found.directory_id:
        return found.directory_id
    drawn = new_directory_id()
    content = encode_identity(found.identity, drawn)
    replace_file(disk, directory / IDENTITY_FILE, directory / IDENTITY_DRAFT, content)
    return drawn


def note_accounts(disk: Disk, directory: Path) -> None:
    """Write down that the group of this node was founded by a release that has accounts. The caller holds the lock, and
    the directory has its id. Raises ``DiskFull``, without effect, and as ``read_identity``."""
    found = read_identity_file(disk, directory)
    assert found is not None
    content = encode_identity(found.identity, found.directory_id, has_accounts=True)
    replace_file(disk, directory / IDENTITY_FILE, directory / IDENTITY_DRAFT, content)


def check_identity(disk: Disk, directory: Path, identity: Identity) -> None:
    """Compare the identity file, which must be there, with ``identity``. Raises as ``read_identity``,
    and ``WrongIdentity``."""
    found = read_identity(disk, directory)
    if found != identity:
        raise WrongIdentity(directory / IDENTITY_FILE, str(found), str(identity))


def sync_parents(disk: Disk, directory: Path) -> None:
    """Make the directory itself durable: this process, or an earlier one that was cut short, has made it."""
    for above in directory.parents:
        with disk_operation("sync", above):
            try:
                disk.sync_directory(above)
            except OSError as error:
                if error.errno in _NOT_OURS and above != directory.parent:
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
