"""Models a log, and reads its files as their documented format says. It shares no code with ``impl/storage``."""

import struct
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

import msgspec

from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime.checksum import crc32c

SEGMENT_PREAMBLE = struct.Struct("<8sIIII")  # magic, format, length, CRC, zero
FRAME_HEADER = struct.Struct("<3sBIQII")  # magic, kind, length, sequence, previous CRC, CRC


class Record(NamedTuple):
    """One atomic change of a log."""

    hard_state: HardState | None = None
    entries: tuple[Entry, ...] = ()
    base: Base | None = None

    def __str__(self) -> str:
        parts = []
        if self.hard_state is not None:
            parts.append(f"term {self.hard_state.term}, vote {self.hard_state.voted_for}")
        if base := self.base:
            parts.append(f"base {base.index} of term {base.term} and configuration {base.configuration_index}")
        parts += [f"entry {entry.index} of term {entry.term}" for entry in self.entries]
        return f"a record with {', '.join(parts) or 'no content'}"


class LogState(NamedTuple):
    """The content of a log."""

    hard_state: HardState = HardState()
    base: Base = Base()
    entries: tuple[Entry, ...] = ()

    @property
    def last(self) -> Base | Entry:
        return self.entries[-1] if self.entries else self.base

    def between(self, first: int, last: int) -> tuple[Entry, ...]:
        return tuple(entry for entry in self.entries if first <= entry.index <= last)

    def term_at(self, index: int) -> int | None:
        if self.base.index < index <= self.last.index:
            return self.entries[index - self.base.index - 1].term
        return self.base.term if index == self.base.index else None

    def after(self, record: Record) -> LogState:
        base = record.base or self.base
        entries: tuple[Entry, ...] = ()
        if self.term_at(base.index) == base.term:
            entries = self.entries[base.index - self.base.index :]
        if record.entries:
            entries = entries[: max(record.entries[0].index - base.index - 1, 0)] + record.entries
        return LogState(record.hard_state or self.hard_state, base, entries)

    def __str__(self) -> str:
        return (
            f"term {self.hard_state.term}, vote {self.hard_state.voted_for}, base {self.base.index} and "
            f"{len(self.entries)} entries up to {self.last.index} of term {self.last.term}"
        )


class Header(NamedTuple):
    cluster: str
    node_id: int
    group: int
    incarnation: int
    first_sequence: int
    previous_crc: int
    hard_state: HardState
    base: Base | None
    last_index: int
    last_term: int
    size_bytes: int = 0

    def frame_crc(self, frame: bytes) -> int:
        """Return the checksum that a padded frame of this segment must have."""
        covered = frame[: FRAME_HEADER.size - 4] + frame[FRAME_HEADER.size :]
        return crc32c(msgspec.msgpack.encode(self[:4]) + covered)


class Frame(NamedTuple):
    segment: str
    sequence: int
    offset: int
    end: int
    record: Record
    drops: bool


class Segment(NamedTuple):
    name: str
    content: bytes
    header: Header
    header_end: int
    frames: tuple[Frame, ...]

    @property
    def used_bytes(self) -> int:
        return self.frames[-1].end if self.frames else self.header_end

    @property
    def last_sequence(self) -> int:
        return self.header.first_sequence + len(self.frames) - 1


_headers = msgspec.msgpack.Decoder(Header)
_bodies = msgspec.msgpack.Decoder(tuple[HardState | None, tuple[Entry, ...], Base | None, bool])


def padded(size_bytes: int) -> int:
    return size_bytes + -size_bytes % 8


@lru_cache(maxsize=64)
def _read_segment(name: str, content: bytes, end_sequence: int) -> Segment:
    length = SEGMENT_PREAMBLE.unpack_from(content)[2]
    header = _headers.decode(content[SEGMENT_PREAMBLE.size : SEGMENT_PREAMBLE.size + length])
    header_end = SEGMENT_PREAMBLE.size + padded(length)

    frames: list[Frame] = []
    offset = header_end
    while offset + FRAME_HEADER.size <= len(content):
        _, kind, length, sequence, _, crc = FRAME_HEADER.unpack_from(content, offset)
        start = offset + FRAME_HEADER.size
        end = start + padded(length)
        is_next = kind == 1 and sequence == header.first_sequence + len(frames)
        if not is_next or sequence == end_sequence or header.frame_crc(content[offset:end]) != crc:
            break
        hard_state, entries, base, drops = _bodies.decode(content[start : start + length])
        frames.append(Frame(name, sequence, offset, end, Record(hard_state, entries, base), drops))
        offset = end
    return Segment(name, content, header, header_end, tuple(frames))


def read_segments(files: Mapping[str, bytes]) -> list[Segment]:
    """Return the segments among a directory's files, each up to its first invalid frame or the start of the next."""
    segments: list[Segment] = []
    end_sequence = 0
    for name in sorted(files, reverse=True):
        if name.endswith(".segment"):
            segments.insert(0, _read_segment(name, files[name], end_sequence))
            end_sequence = segments[0].header.first_sequence
    return segments


def state_of(segments: list[Segment]) -> LogState:
    """Return the log that these segments hold."""
    hard_state = segments[0].header.hard_state
    base = segments[0].header.base or Base()
    entries: list[Entry] = []
    for segment in segments:
        for frame in segment.frames:
            record = frame.record
            hard_state = record.hard_state or hard_state
            base = record.base or base
            if frame.drops:
                entries = []
            while entries and record.entries and entries[-1].index >= record.entries[0].index:
                entries.pop()
            entries += record.entries
    return LogState(hard_state, base, tuple(entry for entry in entries if entry.index > base.index))
