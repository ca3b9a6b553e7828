"""Formatting: making a directory ready for a node, once. No log is opened in a directory that is not formatted.

Theory of operation
-------------------
A node whose disk was not mounted, or whose data were removed, must not begin again with an empty log: it could vote a
second time in a term. So a directory is formatted by a command of its own, and never by a start.

A directory is formatted if it has the file ``identity``, which comes last: first the drafts of ``identity`` and of the
first segment, which holds the base, are written and synced; then the segment is renamed; then ``identity`` is,
atomically. So a draft of ``identity`` without the file itself shows that formatting was interrupted; all files there
are then its own, and are made again. A log with neither has lost its identity file, and is refused. Files that only a
running node makes are refused, too, if there is no log: a member that has lost its log must not be initialised as a
founding member again.
"""

from __future__ import annotations

import re
from pathlib import Path

from impl.raft.messages import Base
from impl.storage.codec import (
    encode_frame,
    encode_record,
    encode_segment_header,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from impl.storage.disk import Disk
from impl.storage.errors import (
    AlreadyFormatted,
    LogDamaged,
    NotFormatted,
    RemainsOfANode,
    SetAsideCutShort,
    disk_operation,
)
from impl.storage.identity import (
    FIRST_INCARNATION,
    IDENTITY_DRAFT,
    IDENTITY_FILE,
    Identity,
    encode_identity,
    lock_directory,
    new_directory_id,
    read_identity,
    sync_parents,
)
from impl.storage.peer_pins import PINS_FILE
from impl.storage.record_validation import LogEnd
from impl.storage.recovery import segment_header
from impl.storage.segments import DRAFT_NAME, make_draft, remove_draft

#: Small enough that making one stops the log for milliseconds only and that space comes back in small steps, large
#: enough that its two extra syncs vanish beside those of its frames.
DEFAULT_SEGMENT_BYTES = 16 * 1024 * 1024

FIRST_SEQUENCE = 1

STATE_FILE = "chat.db"
"""The database with the state of the state machine."""

SNAPSHOTS_FOLDER = "snapshots"

MADE_BY_RUNNING = (STATE_FILE, PINS_FILE, SNAPSHOTS_FOLDER)
"""Files that are in a directory only once its node has run."""

ASIDE = re.compile(r"damaged-(\d+)", re.ASCII)
"""The name of a folder with files that were set aside (see ``setting_aside``); the newest has the greatest number."""


def format_directory(
    disk: Disk,
    directory: Path,
    identity: Identity,
    base: Base | None,
    *,
    segment_bytes: int = DEFAULT_SEGMENT_BYTES,
    directory_id: str = "",
    has_accounts: bool = False,
) -> None:
    """Make the directory, with its parents, and in it an empty log that belongs to ``identity`` and begins at ``base``.
    The directory id is drawn, unless a simulation gives one. ``has_accounts``: see ``identity``.

    ``base`` of a founding member: at index 0, with the founding configuration; of a node that joins: ``Base()``. With
    None the log begins without one. After a crash the directory is formatted or it is not.

    Raises ``AlreadyFormatted``, ``LogDamaged`` (a log without an identity), ``RemainsOfANode``, ``SetAsideCutShort``
    (for a founding member), ``DirectoryInUse``, ``DiskFull``, ``StorageFailed``.
    """
    lock = lock_directory(disk, directory, make=True)
    try:
        try:
            check_formatted(disk, directory)
        except NotFormatted as error:
            if isinstance(error, SetAsideCutShort) and identity.incarnation == FIRST_INCARNATION:
                raise
            _remove_what_was_begun(disk, directory)
        else:
            raise AlreadyFormatted(directory, str(read_identity(disk, directory)))
        sync_parents(disk, directory)
        draft, identity_draft = directory / DRAFT_NAME, directory / IDENTITY_DRAFT
        first = _first_segment(identity, base, segment_bytes)
        make_draft(disk, draft, first, max(segment_bytes, len(first))).close()
        line = encode_identity(identity, directory_id or new_directory_id(), has_accounts=has_accounts)
        make_draft(disk, identity_draft, line, len(line)).close()
        with disk_operation("sync", directory):
            disk.sync_directory(directory)
        with disk_operation("rename", draft):
            disk.rename(draft, directory / segment_name(FIRST_SEQUENCE))
        with disk_operation("sync", directory):
            disk.sync_directory(directory)
        with disk_operation("rename", identity_draft):
            disk.rename(identity_draft, directory / IDENTITY_FILE)
        with disk_operation("sync", directory):
            disk.sync_directory(directory)
    finally:
        lock.release()


def check_formatted(disk: Disk, directory: Path) -> list[str]:
    """The names of the segments, sorted, of a directory that was formatted.

    Raises ``NotFormatted``, which may be a ``SetAsideCutShort``; ``LogDamaged`` if either the log or the identity file
    is missing and no crash can have caused this; ``RemainsOfANode`` if both are missing and a node has run there.
    """
    with disk_operation("list", directory):
        try:
            names = disk.list_directory(directory)
        except FileNotFoundError:
            raise NotFormatted(directory) from None
    segments = [name for name in names if first_sequence_of(name) is not None]
    if IDENTITY_FILE in names:
        if not segments:
            raise LogDamaged(
                directory / segment_name(FIRST_SEQUENCE), 0, "the directory was formatted, but its log is missing"
            )
        return segments
    if segments and IDENTITY_DRAFT not in names:
        raise LogDamaged(
            directory / IDENTITY_FILE, 0, "the directory holds a log, but the file that says whose is missing"
        )
    if remains := [name for name in names if name in MADE_BY_RUNNING]:
        raise RemainsOfANode(directory, remains)
    if aside := last_aside(names):
        raise SetAsideCutShort(directory, directory / f"damaged-{aside}")
    raise NotFormatted(directory)


def last_aside(names: list[str]) -> int:
    """The number of the newest folder with files that were set aside; 0 if there is none."""
    return max((int(match[1]) for name in names if (match := ASIDE.fullmatch(name))), default=0)


def _remove_what_was_begun(disk: Disk, directory: Path) -> None:
    """Remove the files of an interrupted formatting. The draft of the identity is last: it marks the interruption."""
    first = directory / segment_name(FIRST_SEQUENCE)
    for path in (directory / DRAFT_NAME, first):
        remove_draft(disk, path)
    with disk_operation("sync", directory):
        disk.sync_directory(directory)
    remove_draft(disk, directory / IDENTITY_DRAFT)


def _first_segment(identity: Identity, base: Base | None, size_bytes: int) -> bytes:
    header, crc = encode_segment_header(segment_header(identity, FIRST_SEQUENCE, 0, LogEnd(), size_bytes))
    drops = base is not None and base.index > 0
    frame, _ = encode_frame(frame_seed(identity), FIRST_SEQUENCE, crc, encode_record(None, (), base, drops=drops))
    return header + frame
