"""Replay the log and distinguish its end, a torn tail and corruption. Read-only; ``wal`` acts on the result.

Each frame is synced before the next is written, each segment before the next is started, and a segment is named only
once it has its full size and header. So a power loss can leave only the very last frame incomplete:

- The *end of the log* is where only zeros follow in the newest segment.
- A *torn tail* is an invalid frame there, with no valid later frame and at most one frame's length of nonzero data. It
  was never acknowledged, and is overwritten with zeros.
- A segment with a successor ends before the successor's first sequence number. Later bytes are ignored, even a complete
  frame whose write failed on a full disk.
- *Everything else is damage*, which is reported and never truncated: a shortened file, an invalid header, an invalid
  frame followed by a valid one or in an older segment, a broken chain, a missing segment, or an invalid record.

If older segments were removed, the oldest header supplies the log's state, and the entries between its base and that
segment are a gap. A later base must cover the gap, or part of the log is missing.

Damage to a durable *last* frame also leaves such a tail. ``torn_write`` tells the two apart, for ``check_tail``. A log
whose end was zeroed, or whose newest segments were deleted, reads as an older log; ``sync_marker`` exposes that.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import zip_longest
from pathlib import Path

import msgspec

from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES, outline
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.codec import (
    FORMAT_VERSION,
    MAX_FRAME_BYTES,
    RECORD,
    Frame,
    InvalidEncoding,
    Record,
    SegmentHeader,
    UnsupportedFormat,
    decode_frame,
    decode_record,
    decode_segment_header,
    find_frame,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import FormatTooNew, FormatTooOld, LogDamaged, WrongIdentity, disk_operation
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.record_validation import Discontinuity, LogEnd
from telegraft.impl.storage.segments import Extent, Segment, Segments
from telegraft.impl.storage.sync_marker import read_sync_marker
from telegraft.impl.storage.torn_write import is_torn

_ZEROS = bytes(64 * 1024)


class Tail(msgspec.Struct, frozen=True):
    """The location of the log's end: the newest segment, its used size and its last frame."""

    name: str
    size_bytes: int  # up to the end of the last frame; the rest is torn or zero
    last_frame_offset: int
    last_frame: bytes  # empty if the segment holds none yet


class Recovery:
    """Reads the segments ``names`` (sorted) of the log of ``identity`` in ``directory``, through ``read``.

    After ``run`` the public attributes hold the log. If the log must not be used, ``run`` raises ``LogDamaged``,
    ``FormatTooNew``, ``FormatTooOld`` or ``WrongIdentity``, and the attributes hold the part before the fault. Memory
    holds the entries after the base, one segment, and the next segment, which is read ahead. Whenever the entries
    exceed ``max_memory_bytes``, all but those of the latest frame are reduced to their ``outline``.
    """

    def __init__(
        self,
        directory: Path,
        names: Sequence[str],
        read: Callable[[Path], bytes],
        identity: Identity,
        max_memory_bytes: float = math.inf,
    ) -> None:
        self.end = LogEnd()
        self.entries: list[Entry] = []
        self.first_index = 1  # of the first entry that was read, or of the next one
        self.next_sequence = 1
        self.chain_crc = 0  # the crc from which the next frame, or the next segment, continues
        self.segments = Segments()
        self.tail = Tail("", 0, 0, b"")
        self.torn_bytes = 0  # of the torn tail
        self._tail_damage: LogDamaged | None = None  # if that tail seems to have been written completely
        self._directory = directory
        self._names = names
        self._read = read
        self._identity = identity
        self._max_memory_bytes = max_memory_bytes
        self._memory_bytes = 0  # of the entries read since the last reduction
        self._seed = frame_seed(identity)
        self._broken: tuple[Path, int, str] | None = None  # the invalid frame that ended the previous segment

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

    def check_tail(self, disk: Disk) -> None:
        """After ``run``, raise ``LogDamaged`` if the log ends before a frame that was written completely."""
        if self._tail_damage is not None:
            raise self._tail_damage
        synced = read_sync_marker(disk, self._directory, self._identity).sequence
        if synced >= self.next_sequence:
            problem = f"the log ends after frame {self.next_sequence - 1}, but frame {synced} had been synced"
            raise self._damage(self._directory / self.tail.name, self.tail.size_bytes, problem)

    def _damage(self, path: Path, offset: int, problem: str) -> LogDamaged:
        frames = sum(segment.frames for segment in self.segments.files)
        return LogDamaged(path, offset, problem, good_frames=frames, good_index=self.end.last_index)

    def _read_segment(self, name: str, successor: str | None, *, first: bool) -> None:
        path = self._directory / name
        if first:
            self.next_sequence = first_sequence_of(name) or 0
        elif first_sequence_of(name) != self.next_sequence:
            self._report_broken_segment()
            expected = segment_name(self.next_sequence)
            raise self._damage(path, 0, f"the next segment should be {expected}; part of the log is missing")

        data = self._read(path)
        offset, previous_crc = self._read_header(path, data, first=first)
        self.segments.begin(Segment(name, self.next_sequence, len(data), offset, previous_crc))

        last_offset = offset  # of the last valid frame, if any
        problem = ""
        end_sequence = first_sequence_of(successor) if successor is not None else None
        while offset < len(data) and self.next_sequence != end_sequence:
            try:
                frame = decode_frame(self._seed, data, offset)
            except InvalidEncoding as error:
                problem = str(error)
                break
            self._check_chain(path, frame)
            self._replay(path, frame)
            self.next_sequence += 1
            self.chain_crc = frame.crc
            last_offset = frame.offset
            offset = frame.end

        if successor is None:
            self._check_torn(path, data, offset, problem)
            self.tail = Tail(name, offset, last_offset, data[last_offset:offset])
        self._broken = (path, offset, problem) if problem and end_of_data(data, offset) > offset else None

    def _report_broken_segment(self) -> None:
        """Raise ``LogDamaged`` if the previous segment ended in an invalid frame. Called when the next segment does not
        continue the log, to report the likely cause."""
        if self._broken is not None:
            path, offset, problem = self._broken
            raise self._damage(path, offset, f"{problem}, and later segments exist")

    def _read_header(self, path: Path, data: bytes, *, first: bool) -> tuple[int, int]:
        """Check that a segment's header continues the log. Return its end offset and its ``previous_crc``."""
        try:
            header, header_end, crc = decode_segment_header(data)
        except UnsupportedFormat as other:
            kind = FormatTooNew if other.version > FORMAT_VERSION else FormatTooOld
            raise kind(path, other.version, FORMAT_VERSION) from other
        except InvalidEncoding as problem:
            raise self._damage(path, 0, str(problem)) from problem

        if header.identity != self._identity:
            raise WrongIdentity(path, str(header.identity), str(self._identity))
        if first and self.next_sequence > 1:
            self.end = LogEnd(header.hard_state, header.base, header.last_index, header.last_term)
            self.first_index = header.last_index + 1
        if len(data) < header.size_bytes:
            raise LogDamaged(  # without counts, because this file's frames have not been read
                path,
                len(data),
                f"the file ends here, but it was made with {header.size_bytes} bytes: it was truncated, and the lost "
                "part may have been acknowledged",
            )

        previous_crc = header.previous_crc if first and self.next_sequence > 1 else self.chain_crc
        expected = segment_header(self._identity, self.next_sequence, previous_crc, self.end, header.size_bytes)
        if header != expected:
            self._report_broken_segment()
            raise self._damage(
                path, 0, f"the segment does not continue the log before it: its header says {header}, not {expected}"
            )
        self.chain_crc = crc
        return header_end, header.previous_crc

    def _check_torn(self, path: Path, data: bytes, offset: int, problem: str) -> None:
        """Record the size of a partly written last frame. Raise ``LogDamaged`` if a crash cannot explain the data."""
        end = end_of_data(data, offset)
        self.torn_bytes = end - offset
        if not self.torn_bytes:
            return
        if self.torn_bytes > MAX_FRAME_BYTES:
            raise self._damage(path, offset, f"{problem}, and more follows than one torn write could leave")
        later = find_frame(self._seed, data, offset, self.next_sequence)
        if later is not None:
            raise self._damage(
                path, offset, f"{problem}, but frame {later.sequence} after it, at {later.offset}, is intact"
            )
        if not is_torn(data[offset:end], self._seed, self.next_sequence, self.chain_crc):
            self._tail_damage = self._damage(path, offset, f"{problem}, although the last write seems complete")

    def _check_chain(self, path: Path, frame: Frame) -> None:
        if frame.sequence != self.next_sequence:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} found instead of {self.next_sequence}")
        if frame.previous_crc != self.chain_crc:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} does not continue the frame before it")

    def _replay(self, path: Path, frame: Frame) -> None:
        if frame.kind != RECORD:
            raise self._damage(path, frame.offset, f"frame {frame.sequence} has unknown kind {frame.kind}")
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
            self.first_index = min(self.first_index, record.entries[0].index)  # they may begin in the gap
            if self.entries and self.entries[-1].index >= record.entries[0].index:
                del self.entries[self._position(record.entries[0].index) :]
            size_bytes = sum([len(entry.payload) + ENTRY_OVERHEAD_BYTES for entry in record.entries])
            self._memory_bytes += size_bytes
            if self._memory_bytes > self._max_memory_bytes:
                self.entries = outline(self.entries)
                self._memory_bytes = size_bytes
            self.entries.extend(record.entries)

    def _position(self, index: int) -> int:
        return bisect_left(self.entries, index, key=lambda entry: entry.index)

    def _follow_base(self, base: Base, *, drops: bool) -> None:
        if drops:
            self.entries.clear()
        elif base.index < self.first_index:
            return
        else:
            del self.entries[: self._position(base.index + 1)]
        self.first_index = base.index + 1


def read_extent(disk: Disk, directory: Path, seed: int, extent: Extent) -> list[Entry]:
    """Read the entries of an extent. ``seed`` is the log's ``frame_seed``. Raises ``LogDamaged``, ``StorageFailed``."""
    path = directory / extent.name
    count = extent.last_index - extent.first_index + 1
    with disk_operation("read", path):
        data = disk.read_at(path, extent.offset, extent.end - extent.offset)
    entries: list[Entry] = []
    offset = 0
    while len(entries) < count:
        try:
            frame = decode_frame(seed, data, offset)
            entries += decode_record(frame.body).entries
        except ValueError as problem:
            raise LogDamaged(path, extent.offset + offset, str(problem)) from problem
        offset = frame.end
    return entries[:count]


def segment_header(
    identity: Identity, first_sequence: int, previous_crc: int, end: LogEnd, size_bytes: int
) -> SegmentHeader:
    """Return the header for a new segment of ``size_bytes`` that continues a log whose state is ``end``."""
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
    """Return the offset after the last nonzero byte from ``start`` on, or ``start`` if there is none."""
    end = len(data)
    while end > start:
        block = max(start, end - len(_ZEROS))
        if not data.startswith(_ZEROS[: end - block], block):  # unlike a slice of the data, this copies nothing
            return block + len(data[block:end].rstrip(b"\0"))
        end = block
    return start
