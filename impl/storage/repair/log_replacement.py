"""Replaces a damaged log with a new one, and keeps the old segments as a safety copy.

The new segments are written one at a time, under *staged* names. The name of the first one says how far the work has
come, so that the next start can finish it:

1. While it is a draft, the old log counts, and staged segments are leftovers.
2. ``REPLACEMENT_NAME`` is the commit point. All segments with ordinary names are old, and move to the copy.
3. Once it is staged too, the new segments get their ordinary names, newest first. So a part of the new log lacks its
   beginning, and no reader takes it for a shorter log.

The caller must hold the directory's lock.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.codec import (
    Record,
    encode_frame,
    encode_record,
    encode_segment_header,
    first_sequence_of,
    frame_bytes,
    frame_seed,
    segment_name,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import DiskFull, disk_operation
from telegraft.impl.storage.identity import Identity, list_data_directory
from telegraft.impl.storage.initialization import FIRST_SEQUENCE
from telegraft.impl.storage.record_validation import LogEnd
from telegraft.impl.storage.recovery import segment_header
from telegraft.impl.storage.repair.safety_copies import DAMAGED_LOG_PREFIX, copies_of, new_copy, number_of
from telegraft.impl.storage.segments import DRAFT_NAME, Segment, remove_draft, rename_draft, sync_directory, write_draft
from telegraft.impl.storage.sync_marker import remove_sync_marker

REPLACEMENT_NAME = "log.replacement"
STAGED_PREFIX = "log.staged-"

FRAME_BYTES = 256 * 1024
"""Entries are grouped into frames of at most this size, unless one alone is larger."""


def segment_names(disk: Disk, directory: Path) -> list[str]:
    return [name for name in list_data_directory(disk, directory) if first_sequence_of(name) is not None]


def damaged_log_folders(disk: Disk, directory: Path) -> list[Path]:
    """Return the folders with the segments of replaced logs, the oldest first."""
    names = list_data_directory(disk, directory)
    of_earlier_releases = [directory / name for name in names if re.fullmatch(f"{DAMAGED_LOG_PREFIX}[0-9]+", name)]
    return [*sorted(of_earlier_releases, key=number_of), *copies_of(disk, directory, "log")]


def folder_for_segments(disk: Disk, directory: Path) -> Path:
    """Return the folder for the old segments: that of an unfinished replacement, or else a new one."""
    folders = damaged_log_folders(disk, directory)
    if folders and REPLACEMENT_NAME in list_data_directory(disk, directory):
        sync_directory(disk, directory)  # makes the commit point durable
        return folders[-1]
    return new_copy(disk, directory, "log")


def replace_log(
    disk: Disk,
    directory: Path,
    identity: Identity,
    hard_state: HardState,
    base: Base,
    entries: Iterable[Entry],
    *,
    segment_bytes: int,
) -> None:
    """Replace the log with one of this content. Raises ``StorageFailed``, or ``DiskFull``, which keeps the old one."""
    first_record = Record(hard_state, (), base, drops=base.index > 0)
    records = chain([first_record], (Record(None, tuple(group)) for group in _groups(entries)))

    folder_for_segments(disk, directory)
    _remove_uncommitted(disk, directory)
    try:
        for segment, content in _segments(identity, records, segment_bytes):
            is_first = segment.first_sequence == FIRST_SEQUENCE
            name = DRAFT_NAME if is_first else _staged_name(segment.first_sequence)
            write_draft(disk, directory / name, content, segment.size_bytes)
        sync_directory(disk, directory)
        rename_draft(disk, directory / DRAFT_NAME, directory / REPLACEMENT_NAME)
    except DiskFull:
        _remove_uncommitted(disk, directory)
        raise
    finish_replacement(disk, directory)


def _segments(identity: Identity, records: Iterable[Record], segment_bytes: int) -> Iterator[tuple[Segment, bytes]]:
    """Yield the segments of a new log, each with its header and frames."""
    seed = frame_seed(identity)
    end = LogEnd()
    crc = 0
    segment: Segment | None = None
    parts: list[bytes] = []

    for sequence, record in enumerate(records, FIRST_SEQUENCE):
        body = encode_record(record.hard_state, record.entries, record.base, drops=record.drops)
        if segment is not None and segment.used_bytes + frame_bytes(len(body)) > segment.reserve_offset:
            yield segment, b"".join(parts)
            segment = None
        if segment is None:
            size_bytes = segment_bytes + frame_bytes(len(body))  # so that any first frame fits
            header, header_crc = encode_segment_header(segment_header(identity, sequence, crc, end, size_bytes))
            segment = Segment(segment_name(sequence), sequence, size_bytes, len(header), crc)
            parts = [header]
            crc = header_crc

        frame, crc = encode_frame(seed, sequence, crc, body)
        parts.append(frame)
        segment.used_bytes += len(frame)
        end.follow(record.hard_state, record.entries, record.base, drops=record.drops)

    assert segment is not None, "a log has at least the record of its base"
    yield segment, b"".join(parts)


def _groups(entries: Iterable[Entry]) -> Iterator[list[Entry]]:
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
    if REPLACEMENT_NAME in list_data_directory(disk, directory):
        _move_old_segments(disk, directory)
        _rename(disk, directory, REPLACEMENT_NAME, _staged_name(FIRST_SEQUENCE))

    staged = _staged_sequences(disk, directory)
    if FIRST_SEQUENCE in staged:
        sync_directory(disk, directory)  # an interrupted process may not have
        for sequence in reversed(staged):
            _rename(disk, directory, _staged_name(sequence), segment_name(sequence))
    elif staged:
        _remove_uncommitted(disk, directory)


def _move_old_segments(disk: Disk, directory: Path) -> None:
    folder = folder_for_segments(disk, directory)
    for name in segment_names(disk, directory):
        with disk_operation("move", directory / name):
            disk.rename(directory / name, folder / name)
    remove_sync_marker(disk, directory)  # the new log numbers its frames anew
    sync_directory(disk, folder)
    sync_directory(disk, directory)


def _rename(disk: Disk, directory: Path, old: str, new: str) -> None:
    with disk_operation("rename", directory / old):
        disk.rename(directory / old, directory / new)
    sync_directory(disk, directory)


def _staged_name(first_sequence: int) -> str:
    return f"{STAGED_PREFIX}{first_sequence:020d}"


def _staged_sequences(disk: Disk, directory: Path) -> list[int]:
    """Return the first sequence number of each staged segment, in order."""
    matches = (re.fullmatch(STAGED_PREFIX + "([0-9]{20})", name) for name in list_data_directory(disk, directory))
    return [int(match[1]) for match in matches if match]


def _remove_uncommitted(disk: Disk, directory: Path) -> None:
    remove_draft(disk, directory / DRAFT_NAME)
    for sequence in _staged_sequences(disk, directory):
        remove_draft(disk, directory / _staged_name(sequence))
