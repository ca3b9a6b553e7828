"""Move a damaged node's files into a subfolder and reformat the directory so that the node can rejoin.

With an empty directory, the node might vote twice in a term or be counted for entries that it has lost. So
it gets a new incarnation, which does not count until the node is removed, added again and caught up by its peers.

State, segments (oldest first) and snapshots move to ``damaged-<n>``, and ``identity`` moves last. An interrupted run
can be repeated: until ``identity`` has moved, the directory is rejected as damaged; afterward only formatting remains,
and always as a joining node, never as an initial member.
"""

from pathlib import Path

import msgspec

from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.storage.codec import (
    MAX_SEGMENT_BODY_BYTES,
    SEGMENT_PREAMBLE_BYTES,
    InvalidEncoding,
    UnsupportedFormat,
    decode_segment_header,
    first_sequence_of,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import LogDamaged, QuarantineInterrupted, disk_operation
from telegraft.impl.storage.identity import (
    IDENTITY_DRAFT,
    IDENTITY_FILE,
    Identity,
    list_data_directory,
    lock_directory,
    new_incarnation,
    read_identity,
)
from telegraft.impl.storage.incarnation_file import INCARNATION_FILE
from telegraft.impl.storage.initialization import (
    RUNTIME_FILES,
    check_formatted,
    format_directory,
    last_quarantine_number,
)
from telegraft.impl.storage.repair.safety_copies import COPIES_FOLDER, DAMAGED_LOG_PREFIX

NODE_FILE_PREFIXES = (
    "log-",
    "log.",
    COPIES_FOLDER,
    DAMAGED_LOG_PREFIX,
    IDENTITY_FILE,
    INCARNATION_FILE,
    "diverged",
    "first-administrator",
    *RUNTIME_FILES,
)
"""Name prefixes of the files that belong to a node."""

_HEADER_BYTES = SEGMENT_PREAMBLE_BYTES + MAX_SEGMENT_BODY_BYTES + 8


class SetAside(msgspec.Struct, frozen=True):
    """The result of moving a damaged node's files aside: their new folder, and the node's identity before and after."""

    folder: Path  # the quarantine folder
    before: Identity
    after: Identity  # the same node, another incarnation


def set_aside(disk: Disk, directory: Path, *, segment_bytes: int = DEFAULT_LIMITS.segment_bytes) -> SetAside:
    """Move a damaged node's files into a subfolder, and format the data directory so that the node can join again.

    Raises ``NotFormatted``, ``OrphanedNodeFiles``, ``LogDamaged`` (neither the identity file nor a segment names the
    owner), ``DirectoryInUse``, ``DiskFull``, ``StorageFailed``.
    """
    lock = lock_directory(disk, directory)
    try:
        try:
            before = read_owner(disk, directory)
        except QuarantineInterrupted as cut:
            folder = cut.folder
            with disk_operation("sync", folder):  # the interrupted command may not have
                disk.sync_directory(folder)
            before = read_owner(disk, folder)
        else:
            folder = move_aside(disk, directory)
    finally:
        lock.release()
    after = msgspec.structs.replace(before, incarnation=new_incarnation())
    format_directory(disk, directory, after, Base(), segment_bytes=segment_bytes)
    return SetAside(folder, before, after)


def move_aside(disk: Disk, directory: Path) -> Path:
    """Move the node's files into a new folder, ``identity`` last, and return it. The caller must hold the lock."""
    names = list_data_directory(disk, directory)
    folder = directory / f"damaged-{last_quarantine_number(names) + 1}"
    with disk_operation("make", folder):
        disk.make_directory(folder)
        disk.sync_directory(directory)
    moving = [name for name in names if name.startswith(NODE_FILE_PREFIXES)]
    for name in sorted(moving, key=lambda name: (name == IDENTITY_FILE, name)):
        with disk_operation("move", directory / name):
            disk.rename(directory / name, folder / name)
    with disk_operation("sync", folder):
        disk.sync_directory(folder)
        disk.sync_directory(directory)
    return folder


def read_owner(disk: Disk, directory: Path) -> Identity:
    """Return the directory's owner from the identity file, or else from any readable segment header."""
    names = list_data_directory(disk, directory)
    unreadable: LogDamaged | None = None
    try:
        found = read_identity(disk, directory)
    except LogDamaged as error:
        found = None
        unreadable = error
    if found is not None:
        return found
    if unreadable is None and IDENTITY_DRAFT in names and not any(name in RUNTIME_FILES for name in names):
        check_formatted(disk, directory)  # the segment of an interrupted formatting does not name the former owner
    segments = [name for name in names if first_sequence_of(name) is not None]
    for name in segments:
        with disk_operation("read", directory / name):
            beginning = disk.read_at(directory / name, 0, _HEADER_BYTES)
        try:
            return decode_segment_header(beginning)[0].identity
        except InvalidEncoding, UnsupportedFormat:
            continue
    if unreadable is None and not segments:
        check_formatted(disk, directory)  # always raises here, with the specific reason
    raise unreadable or LogDamaged(directory / IDENTITY_FILE, 0, "neither it nor any segment identifies the owner")
