"""Replaces a damaged log with a new one, and keeps the old segments in a folder.

The new log is one segment, which is made durable under another name. That is the commit point: whoever finds it moves
the remaining old segments away and renames it. The caller must hold the directory's lock.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Base, Entry, HardState
from impl.storage.codec import (
    encode_frame,
    encode_record,
    encode_segment_header,
    first_sequence_of,
    frame_bytes,
    frame_seed,
    segment_name,
)
from impl.storage.disk import Disk
from impl.storage.errors import disk_operation
from impl.storage.identity import Identity, list_data_directory
from impl.storage.initialization import FIRST_SEQUENCE
from impl.storage.record_validation import LogEnd
from impl.storage.recovery import segment_header
from impl.storage.segments import DRAFT_NAME, remove_draft, rename_draft, sync_directory, write_draft
from impl.storage.sync_marker import remove_sync_marker

REPLACEMENT_NAME = "log.replacement"
FOLDER_PREFIX = "damaged-log-"

FRAME_BYTES = 256 * 1024
"""Entries are grouped into frames of at most this size, unless one alone is larger."""


def segment_names(disk: Disk, directory: Path) -> list[str]:
    return [name for name in list_data_directory(disk, directory) if first_sequence_of(name) is not None]


def damaged_log_folders(disk: Disk, directory: Path) -> list[Path]:
    """Return the folders with the segments of replaced logs."""
    names = list_data_directory(disk, directory)
    return [directory / name for name in names if re.fullmatch(f"{FOLDER_PREFIX}[0-9]+", name)]


def folder_for_segments(disk: Disk, directory: Path) -> Path:
    """Return the folder for the old segments: that of an unfinished replacement, or else a new one."""
    names = list_data_directory(disk, directory)
    folders = damaged_log_folders(disk, directory)
    number = max((int(folder.name.removeprefix(FOLDER_PREFIX)) for folder in folders), default=0)
    folder = directory / f"{FOLDER_PREFIX}{number}"
    with disk_operation("make", folder):
        if not number or (REPLACEMENT_NAME not in names and disk.list_directory(folder)):
            folder = directory / f"{FOLDER_PREFIX}{number + 1}"
            disk.make_directory(folder)
    sync_directory(disk, directory)
    return folder


def replace_log(
    disk: Disk,
    directory: Path,
    identity: Identity,
    hard_state: HardState,
    base: Base,
    entries: Sequence[Entry],
    *,
    segment_bytes: int,
) -> None:
    """Replace the log with one of this content. Raises ``StorageFailed``, or ``DiskFull``, which keeps the old one."""
    bodies = [encode_record(hard_state, (), base, drops=base.index > 0)]
    bodies += [encode_record(None, group) for group in _groups(entries)]
    size_bytes = segment_bytes + sum(frame_bytes(len(body)) for body in bodies)

    header, crc = encode_segment_header(segment_header(identity, FIRST_SEQUENCE, 0, LogEnd(), size_bytes))
    parts = [header]
    for sequence, body in enumerate(bodies, FIRST_SEQUENCE):
        frame, crc = encode_frame(frame_seed(identity), sequence, crc, body)
        parts.append(frame)

    folder_for_segments(disk, directory)
    draft = directory / DRAFT_NAME
    remove_draft(disk, draft)
    write_draft(disk, draft, b"".join(parts), size_bytes)
    rename_draft(disk, draft, directory / REPLACEMENT_NAME)
    finish_replacement(disk, directory)


def _groups(entries: Sequence[Entry]) -> Iterator[list[Entry]]:
    group: list[Entry] = []
    group_bytes = 0
    for entry in entries:
        entry_bytes = len(entry.payload) + ENTRY_OVERHEAD_BYTES
        if group and group_bytes + entry_bytes > FRAME_BYTES:
            yield group
            group = []
            group_bytes = 0
        group.append(entry)
        group_bytes += entry_bytes
    if group:
        yield group


def finish_replacement(disk: Disk, directory: Path) -> None:
    """Put the new log in place, if there is one. Raises ``StorageFailed``."""
    if REPLACEMENT_NAME not in list_data_directory(disk, directory):
        return
    folder = folder_for_segments(disk, directory)
    for name in segment_names(disk, directory):
        with disk_operation("move", directory / name):
            disk.rename(directory / name, folder / name)
    remove_sync_marker(disk, directory)  # the new log numbers its frames anew
    sync_directory(disk, folder)
    sync_directory(disk, directory)

    with disk_operation("rename", directory / REPLACEMENT_NAME):
        disk.rename(directory / REPLACEMENT_NAME, directory / segment_name(FIRST_SEQUENCE))
    sync_directory(disk, directory)
