"""Reading a log back: which bytes are the log, which are a torn tail, and which are damage.

Theory of operation
-------------------
Each frame is synced before the next is written, each segment before the next is begun, and a segment gets its name when
it has its whole size and its header. So after a power loss only the very last frame can be incomplete, and everything
follows from that:

- *The end of the log* is where only zeros follow in the newest segment.
- *A torn tail* is a broken frame there with nothing recognisable after it, no longer than one frame up to the last byte
  that is not zero. It was never acknowledged. It is cut: overwritten with zeros.
- *Everything else is damage*: a file that is shorter than it was made; a broken frame with a later one after it, or in
  any segment but the newest (its successor names the frame that it continues, and that one is then missing); a broken
  header; a whole frame that does not continue the chain; a missing segment; a record that cannot follow the one before
  it. Damage is reported, never cut.
- *A segment that has a successor* ends before the frame with which the successor begins. Bytes after that end are
  ignored, even a whole frame for which a full disk had no room.

Segments before the oldest one may have been removed. The header of the oldest segment holds the state of the log at
that point; the entries between its base and the segment are a gap. A later base must cover the gap by the end of the
log, or part of the log is missing.

What this cannot tell apart
---------------------------
Damage to a durable *last* frame looks like a torn write, and is cut like one: this node then forgets the content of
that frame, entries or a vote that it may have acknowledged. The same is true of damage to the whole end of the log (no
more than one frame's length), of an end that was turned to zeros, and of newest segments that were removed. Within the
fault model (damage to one frame, not the last) nothing is lost silently. A second copy of term and vote would not help:
to tell damage from a torn write one must know that the frame had been synced, and recording that would take a second
sync for each frame; and entries would be lost all the same. A torn frame whose payload was forged to contain a later
frame of this log, right sequence number and checksum included, is taken for damage: the node refuses to start, but
nothing is lost.

This module only reads; ``wal`` carries out what it found.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import zip_longest
from pathlib import Path

import msgspec

from impl.raft.messages import Base, Entry, HardState
from impl.storage.codec import (
    FORMAT_VERSION,
    MAX_FRAME_BYTES,
    RECORD,
    Frame,
    NotRecognised,
    OtherFormat,
    Record,
    SegmentHeader,
    decode_frame,
    decode_record,
    decode_segment_header,
    find_frame,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from impl.storage.errors import FormatTooNew, FormatTooOld, LogDamaged, WrongIdentity
from impl.storage.identity import Identity
from impl.storage.record_validation import Discontinuity, LogEnd
from impl.storage.segments import Segment, Segments

_ZEROS = bytes(64 * 1024)


class Tail(msgspec.Struct, frozen=True):
    """Where the log ends: the newest segment."""

    name: str
    size_bytes: int  # of the segment up to the end of its last frame: the bytes after it are torn, or zeros
    last_frame_offset: int
    last_frame: bytes  # empty if the segment holds none yet


class Recovery:
    """Reads the segments ``names`` (sorted) of the log of ``identity`` in ``directory``, through ``read``.

    After ``run`` the public attributes hold the log. If the log must not be used, ``run`` raises ``LogDamaged``,
    ``FormatTooNew``, ``FormatTooOld`` or ``WrongIdentity``, and the attributes hold the part before the fault. Memory
    holds the entries after the base, one segment, and the next segment, which is read ahead.
    """

    def __init__(
        self, directory: Path, names: Sequence[str], read: Callable[[Path], bytes], identity: Identity
    ) -> None:
        self.end = LogEnd()
        self.entries: list[Entry] = []
        self.first_index = 1  # of the first of ``entries``, or of the next one
        self.next_sequence = 1
        self.chain_crc = 0  # the crc from which the next frame, or the next segment, continues
        self.segments = Segments()
        self.tail = Tail("", 0, 0, b"")
        self.cut_bytes = 0  # of the torn tail
        self._directory = directory
        self._names = names
        self._read = read
        self._identity = identity
        self._seed = frame_seed(identity)
        self._broken: tuple[Path, int, str] | None = None  # where the frames of the segment before end

    @property
    def hard_state(self) -> HardState:
        return self.end.hard_state

    @property
    def base(self) -> Base | None:
        return self.end.base

    def run(self) -> None:
        for position, (name, successor) in enumerate(zip_longest(self._names, self._names[1:])):
            self._read_segment(name, successor, first=position == 0)
        if self.first_index > self.end.base_index + 1:
            raise self._damage(
                self._directory / self._names[0],
                0,
                f"the log begins with entry {self.first_index}, but its base is at {self.end.base_index}; part of the "
                "log is missing",
            )

    def _damage(self, path: Path, offset: int, problem: str) -> LogDamaged:
        return LogDamaged(
            path,
            offset,
            problem,
            good_frames=sum(segment.frames for segment in self.segments.files),
            good_index=self.end.last_index,
        )

    def _read_segment(self, name: str, successor: str | None, *, first: bool) -> None:
        path = self._directory / name
        if first:
            self.next_sequence = first_sequence_of(name) or 0
        elif first_sequence_of(name) != self.next_sequence:
            self._blame_broken()
            expected = segment_name(self.next_sequence)
            raise self._damage(path, 0, f"the next segment should be {expected}; part of the log is missing")
        data = self._read(path)
        offset, previous_crc = self._read_header(path, data, first=first)
        self.segments.begin(Segment(name, self.next_sequence, len(data), offset, previous_crc))
        frame: Frame | None = None
        problem = ""
        end_sequence = first_sequence_of(successor) if successor is not None else None
        while offset < len(data) and self.next_sequence != end_sequence:
            try:
                found = decode_frame(self._seed, data, offset)
            except NotRecognised as error:
                problem = str(error)
                break
            frame = found
            self._check_place(path, frame)
            self._replay(path, frame)
            self.next_sequence += 1
            self.chain_crc = frame.crc
            offset = frame.end
        if successor is None:
            self._check_torn(path, data, offset, problem)
            self.tail = (
                Tail(name, offset, offset, b"")
                if frame is None
                else Tail(name, offset, frame.offset, data[frame.offset : frame.end])
            )
        self._broken = (path, offset, problem) if problem and end_of_data(data, offset) > offset else None

    def _blame_broken(self) -> None:
        """The segments do not continue each other: if the one before ends in a broken frame, report that instead."""
        if self._broken is not None:
            path, offset, problem = self._broken
            raise self._damage(path, offset, f"{problem}, and later segments exist")

    def _read_header(self, path: Path, data: bytes, *, first: bool) -> tuple[int, int]:
        """Check the header against the log so far. Returns where it ends, and the crc that it continues from."""
        try:
            header, header_end, crc = decode_segment_header(data)
        except OtherFormat as other:
            kind = FormatTooNew if other.version > FORMAT_VERSION else FormatTooOld
            raise kind(path, other.version, FORMAT_VERSION) from other
        except NotRecognised as problem:
            raise self._damage(path, 0, str(problem)) from problem
        if header.identity != self._identity:
            raise WrongIdentity(path, str(header.identity), str(self._identity))
        if first and self.next_sequence > 1:
            self._begin_in_the_middle(header)
        if len(data) < header.size_bytes:
            raise self._damage(
                path,
                len(data),
                f"the file ends here, but it was made with {header.size_bytes} bytes: it was cut short, and what stood "
                "behind may have been acknowledged",
            )
        expected = self._expected_header(
            header.previous_crc if first and self.next_sequence > 1 else self.chain_crc, header.size_bytes
        )
        if header != expected:
            self._blame_broken()
            raise self._damage(
                path, 0, f"the segment does not continue the log before it: its header says {header}, not {expected}"
            )
        self.chain_crc = crc
        return header_end, header.previous_crc

    def _begin_in_the_middle(self, header: SegmentHeader) -> None:
        self.end = LogEnd(header.hard_state, header.base, header.last_index, header.last_term)
        self.first_index = header.last_index + 1

    def _expected_header(self, previous_crc: int, size_bytes: int) -> SegmentHeader:
        return segment_header(self._identity, self.next_sequence, previous_crc, self.end, size_bytes)

    def _check_torn(self, path: Path, data: bytes, offset: int, problem: str) -> None:
        """Record the length of the torn tail. Raises ``LogDamaged`` unless it can be a torn write of the very last
        frame."""
        end = end_of_data(data, offset)
        self.cut_bytes = end - offset
        if not self.cut_bytes:
            return
        if self.cut_bytes > MAX_FRAME_BYTES:
            raise self._damage(path, offset, f"{problem}, and more follows than one torn write could leave")
        later = find_frame(self._seed, data, offset, self.next_sequence)
        if later is not None:
            raise self._damage(
                path, offset, f"{problem}, but frame {later.sequence} behind it, at {later.offset}, is whole"
            )

    def _check_place(self, path: Path, frame: Frame) -> None:
        if frame.sequence != self.next_sequence:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} stands where {self.next_sequence} must")
        if frame.previous_crc != self.chain_crc:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} does not continue the frame before it")

    def _replay(self, path: Path, frame: Frame) -> None:
        if frame.kind != RECORD:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} is of kind {frame.kind}, unknown here")
        try:
            record = decode_record(frame.body)
            self.end.check(record.hard_state, record.entries, record.base, drops=record.drops)
        except Discontinuity as problem:
            raise self._damage(path, frame.offset, f"frame {frame.sequence}: {problem}") from problem
        except ValueError as problem:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} cannot be read: {problem}") from problem
        self._follow(record)
        self.segments.follow(frame.end - frame.offset, record.entries, drops=record.drops)

    def _follow(self, record: Record) -> None:
        self.end.follow(record.hard_state, record.entries, record.base, drops=record.drops)
        if record.base is not None:
            self._follow_base(record.base, drops=record.drops)
        if record.entries:
            kept = record.entries[0].index - self.first_index
            if kept < 0:  # the first of them is in the gap
                self.first_index, kept = record.entries[0].index, 0
            del self.entries[kept:]
            self.entries.extend(record.entries)

    def _follow_base(self, base: Base, *, drops: bool) -> None:
        if drops:
            self.entries.clear()
        elif base.index < self.first_index:
            return
        else:
            del self.entries[: base.index + 1 - self.first_index]
        self.first_index = base.index + 1


def segment_header(
    identity: Identity, first_sequence: int, previous_crc: int, end: LogEnd, size_bytes: int
) -> SegmentHeader:
    """The header of a segment of at least ``size_bytes`` that begins where the log ends in ``end``."""
    return SegmentHeader(
        cluster=identity.cluster,
        node_id=identity.node_id,
        group=identity.group,
        incarnation=identity.incarnation,
        first_sequence=first_sequence,
        previous_crc=previous_crc,
        hard_state=end.hard_state,
        base=end.base,
        last_index=end.last_index,
        last_term=end.last_term,
        size_bytes=size_bytes,
    )


def end_of_data(data: bytes, start: int) -> int:
    """One past the last byte from ``start`` on that is not zero; ``start`` if all are."""
    end = len(data)
    while end > start:
        block = max(start, end - len(_ZEROS))
        if data[block:end] != _ZEROS[: end - block]:
            return block + len(data[block:end].rstrip(b"\0"))
        end = block
    return start
