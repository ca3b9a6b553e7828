"""Damages the files of a log, and works out from the originals what is left of it."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import NamedTuple

import msgspec

from harness.simulation.checks.stored_log import FRAME_HEADER, SEGMENT_PREAMBLE, Frame, Record, Segment, padded
from harness.simulation.workloads.storage.snapshot_files import flipped
from impl.raft.configuration import configuration_of
from impl.raft.messages import Base, Configuration, Entry, HardState
from impl.runtime import formats
from impl.runtime.checksum import crc32c

KINDS = (
    *("flip", "flip", "flip", "garbage", "zeros", "zeroed end", "cut", "cut", "missing bytes", "removal"),
    *("header flip", "header cut", "unreadable header", "unknown kind", "unreadable record"),
)


def with_header(segment: Segment, header: object, version: int = formats.LOG_SEGMENT) -> bytes:
    """Return a segment with another header that has a correct checksum."""
    body = msgspec.msgpack.encode(header)
    padded_body = body.ljust(padded(len(body)), b"\0")
    crc = crc32c(SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), 0, 0)[:16] + padded_body)
    forged = SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), crc, 0) + padded_body
    return forged + segment.content[len(forged) :]


def with_frame(segment: Segment, frame: Frame, *, field: int = 0, body: bytes = b"") -> bytes:
    """Return a segment in which a frame has a correct checksum, but another ``body`` or ``field`` of its header."""
    header = list(FRAME_HEADER.unpack_from(segment.content, frame.offset))
    body = body or segment.content[frame.offset + FRAME_HEADER.size :][: header[2]]
    header[2] = len(body)
    if field:
        header[field] ^= 2
    body = body.ljust(padded(len(body)), b"\0")
    header[-1] = segment.header.frame_crc(FRAME_HEADER.pack(*header) + body)
    return _overwritten(segment.content, frame.offset, FRAME_HEADER.pack(*header) + body)


def _overwritten(content: bytes, offset: int, data: bytes) -> bytes:
    return content[:offset] + data + content[offset + len(data) :]


def damaged(kind: str, segment: Segment, frame: Frame, random: Random) -> bytes | None:
    """Return a segment's content after damage of one of the ``KINDS``, to ``frame`` or to its header."""
    content = segment.content
    data_end = len(content[: frame.end].rstrip(b"\0"))
    offset = random.randrange(frame.offset, random.choice((frame.offset + FRAME_HEADER.size, data_end)))
    header_offset = random.randrange(random.choice((SEGMENT_PREAMBLE.size, segment.header_end)))
    match kind:
        case "flip":
            return flipped(content, offset, random)
        case "garbage":
            originals = content[offset : min(offset + random.choice((2, 12)), data_end)]
            return _overwritten(content, offset, bytes(byte % 255 + 1 for byte in originals))
        case "zeros":
            return _overwritten(content, offset, bytes(frame.end - offset))
        case "zeroed end":
            return content[: random.choice((offset, frame.offset))].ljust(len(content), b"\0")
        case "cut":
            return content[: random.choice((offset, frame.offset, segment.used_bytes, len(content) - 1))]
        case "missing bytes":
            return content[: frame.offset] + content[frame.offset + 3 :] + bytes(3)
        case "header flip":
            return flipped(content, header_offset, random)
        case "header cut":
            return content[:header_offset]
        case "unreadable header":
            return with_header(segment, random.choice(("?", segment.header._replace(node_id=0))))
        case "unknown kind":
            return with_frame(segment, frame, field=1)
        case "unreadable record":
            return with_frame(segment, frame, body=b"?" * (data_end - frame.offset - FRAME_HEADER.size))
    return None


class Loss(NamedTuple):
    """A header or a frame that is no longer intact."""

    segment: str
    offset: int
    frames_before: int


class Remains:
    """What the intact headers and frames of a log say. A *stretch* is a series of them without a loss in between."""

    def __init__(self, originals: list[Segment], files: Mapping[str, bytes]) -> None:
        self.losses: list[Loss] = []
        self.hard_state = HardState()
        self.bases: list[tuple[Base, int]] = []  # each with its stretch
        self.entries: dict[int, tuple[Entry, int]] = {}
        self.last_index = 0
        self.shows_end = False
        """Whether something that fixes the last index follows the last loss."""
        self.lost_last_frames = 0

        frames = 0
        for segment in originals:
            content = files.get(segment.name, b"")
            if content.startswith(segment.content[: segment.header_end]):
                self._keep(Record(segment.header.hard_state, (), segment.header.base), segment.header.last_index)
            else:
                self._lose(Loss(segment.name, 0, frames))
            if segment.name in files:
                self.lost_last_frames = 0
            for frame in segment.frames:
                if segment.content[frame.offset : frame.end] in content:
                    self._keep_frame(frame)
                else:
                    self._lose(Loss(segment.name, frame.offset, frames))
                    self.lost_last_frames += 1
                frames += 1

    def _lose(self, loss: Loss) -> None:
        self.losses.append(loss)
        self.shows_end = False

    def _keep_frame(self, frame: Frame) -> None:
        record = frame.record
        self.lost_last_frames = 0
        last_index = None
        if frame.drops and record.base:
            self.entries = {}
            last_index = record.base.index
        self._keep(record, record.entries[-1].index if record.entries else last_index)

    def _keep(self, record: Record, last_index: int | None) -> None:
        stretch = len(self.losses)
        self.hard_state = record.hard_state or self.hard_state
        self.entries |= {entry.index: (entry, stretch) for entry in record.entries}
        if record.base is not None:
            self.bases.append((record.base, stretch))
            self.last_index = max(self.last_index, record.base.index)
        if last_index is not None:
            self.entries = {index: kept for index, kept in self.entries.items() if index <= last_index}
            self.last_index = last_index
            self.shows_end = True

    def proven_after(self, base: Base, *, is_append_only: bool) -> list[Entry]:
        """Return entries that provably follow ``base``: each shares its term or its stretch with its predecessor."""
        stretches = {stretch for known, stretch in self.bases if known == base}
        if base.index in self.entries:
            entry, stretch = self.entries[base.index]
            if entry.term != base.term:
                return []
            stretches.add(stretch)

        proven: list[Entry] = []
        term = base.term
        while kept := self.entries.get(base.index + len(proven) + 1):
            entry, stretch = kept
            if not (is_append_only or term in (0, entry.term) or stretch in stretches):
                break
            proven.append(entry)
            term = entry.term
            stretches = {stretch}
        return proven

    def configuration_at(self, index: int, known: Base) -> tuple[int, Configuration]:
        """Return the latest configuration up to ``index`` that is left, with its index."""
        found = {base.configuration_index: base.configuration for base, _ in ((known, 0), *self.bases)}
        for entry, _ in self.entries.values():
            if configuration := configuration_of(entry):
                found[entry.index] = configuration
        return max(item for item in found.items() if item[0] <= index)

    @property
    def last_position(self) -> tuple[int, int]:
        ends: list[Base | Entry] = [Base(), *(base for base, _ in self.bases)]
        if self.entries:
            ends.append(self.entries[max(self.entries)][0])
        return max((end.term, end.index) for end in ends)
