"""Format (initialize) a data directory. A log can be opened only in a formatted directory.

A node whose disk is unmounted or wiped must not start with an empty log, since it could vote twice in a term. So
formatting is a separate command and never happens at startup.

Drafts of the first segment and of ``identity`` are written and synced, then renamed in that order; the second rename is
the commit point. A leftover ``identity`` draft marks an interrupted attempt, whose files are recreated. A log with
neither file nor draft is rejected as damaged. A directory with a running node's files but no log is rejected too: a
member that lost its log must not be bootstrapped again.
"""

import re
from pathlib import Path

from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.storage.codec import (
    encode_frame,
    encode_record,
    encode_segment_header,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import (
    AlreadyFormatted,
    LogDamaged,
    NotFormatted,
    OrphanedNodeFiles,
    QuarantineInterrupted,
    disk_operation,
)
from telegraft.impl.storage.identity import (
    FIRST_INCARNATION,
    IDENTITY_DRAFT,
    IDENTITY_FILE,
    Identity,
    encode_identity,
    list_data_directory,
    lock_directory,
    new_directory_id,
    read_identity,
    sync_parents,
)
from telegraft.impl.storage.peer_pins import PINS_FILE
from telegraft.impl.storage.record_validation import LogEnd
from telegraft.impl.storage.recovery import segment_header
from telegraft.impl.storage.segments import DRAFT_NAME, remove_draft, sync_directory, write_draft
from telegraft.impl.storage.spare_copy import COPY_SUFFIX
from telegraft.impl.storage.sync_marker import remove_sync_marker

FIRST_SEQUENCE = 1

STATE_FILE = "chat.db"
"""The state machine's database."""

SNAPSHOTS_FOLDER = "snapshots"

RUNTIME_FILES = (STATE_FILE, PINS_FILE, SNAPSHOTS_FOLDER)
"""Files that exist only after a node has run in the directory."""

QUARANTINE_NAME = re.compile(r"damaged-(\d+)", re.ASCII)
"""Matches quarantine folders (see ``quarantine``). The newest has the highest number."""


def format_directory(
    disk: Disk,
    directory: Path,
    identity: Identity,
    base: Base | None,
    *,
    segment_bytes: int = DEFAULT_LIMITS.segment_bytes,
    directory_id: str = "",
) -> None:
    """Create the directory, its parents, and an empty log owned by ``identity``. Atomic with respect to crashes.

    ``base`` holds the initial configuration at index 0 for an initial member, is ``Base()`` for a joining node, or is
    None for a log without a base. ``directory_id`` defaults to a random id.

    Raises ``AlreadyFormatted``, ``LogDamaged`` (a log without an identity), ``OrphanedNodeFiles``,
    ``QuarantineInterrupted`` (for an initial member), ``DirectoryInUse``, ``DiskFull``, ``StorageFailed``.
    """
    lock = lock_directory(disk, directory, make=True)
    try:
        try:
            check_formatted(disk, directory)
        except NotFormatted as error:
            if isinstance(error, QuarantineInterrupted) and identity.incarnation == FIRST_INCARNATION:
                raise
            _remove_partial_format(disk, directory)
        else:
            raise AlreadyFormatted(directory, str(read_identity(disk, directory)))
        sync_parents(disk, directory)
        remove_sync_marker(disk, directory)  # of a log that was deleted by hand

        draft = directory / DRAFT_NAME
        identity_draft = directory / IDENTITY_DRAFT
        first = _first_segment(identity, base, segment_bytes)
        write_draft(disk, draft, first, max(segment_bytes, len(first)))
        line = encode_identity(identity, directory_id or new_directory_id())
        write_draft(disk, identity_draft, line, len(line))
        sync_directory(disk, directory)

        # The identity gets its name last, because that marks the directory as formatted.
        with disk_operation("rename", draft):
            disk.rename(draft, directory / segment_name(FIRST_SEQUENCE))
        sync_directory(disk, directory)
        with disk_operation("rename", identity_draft):
            disk.rename(identity_draft, directory / IDENTITY_FILE)
        sync_directory(disk, directory)
    finally:
        lock.release()


def has_run(disk: Disk, directory: Path) -> bool:
    """Return whether a node has run in the directory, which need not exist. Raises ``StorageError``."""
    try:
        return any(name in RUNTIME_FILES for name in list_data_directory(disk, directory))
    except NotFormatted:
        return False


def check_formatted(disk: Disk, directory: Path) -> list[str]:
    """Check that the directory is formatted, and return its sorted segment names.

    Raises ``NotFormatted`` or its subclass ``QuarantineInterrupted``; ``LogDamaged`` if the log or the identity file is
    missing and no crash explains it; ``OrphanedNodeFiles`` if both are missing although a node has run there.
    """
    names = list_data_directory(disk, directory)
    segments = [name for name in names if first_sequence_of(name) is not None]
    if IDENTITY_FILE in names:
        if not segments:
            raise LogDamaged(
                directory / segment_name(FIRST_SEQUENCE), 0, "the directory was formatted, but its log is missing"
            )
        return segments
    if segments and IDENTITY_FILE + COPY_SUFFIX in names:
        return segments
    if segments and IDENTITY_DRAFT not in names:
        raise LogDamaged(directory / IDENTITY_FILE, 0, "the directory holds a log, but its identity file is missing")
    if remains := [name for name in names if name in RUNTIME_FILES]:
        raise OrphanedNodeFiles(directory, remains)
    if aside := last_quarantine_number(names):
        raise QuarantineInterrupted(directory, directory / f"damaged-{aside}")
    raise NotFormatted(directory)


def last_quarantine_number(names: list[str]) -> int:
    """Return the highest n among the ``damaged-<n>`` folders, which hold files moved aside; 0 if there is none."""
    return max((int(match[1]) for name in names if (match := QUARANTINE_NAME.fullmatch(name))), default=0)


def _remove_partial_format(disk: Disk, directory: Path) -> None:
    """Remove the files of an interrupted formatting. The temporary identity file, which marks that state, goes last."""
    remove_draft(disk, directory / DRAFT_NAME)
    remove_draft(disk, directory / segment_name(FIRST_SEQUENCE))
    sync_directory(disk, directory)
    remove_draft(disk, directory / IDENTITY_DRAFT)


def _first_segment(identity: Identity, base: Base | None, size_bytes: int) -> bytes:
    header, crc = encode_segment_header(segment_header(identity, FIRST_SEQUENCE, 0, LogEnd(), size_bytes))
    drops = base is not None and base.index > 0
    frame, _ = encode_frame(frame_seed(identity), FIRST_SEQUENCE, crc, encode_record(None, (), base, drops=drops))
    return header + frame
