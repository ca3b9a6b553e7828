"""Reads what is intact in a damaged log. Read-only; ``telegraft.impl.node.integrity`` acts on the result.

Every valid header and frame is used, also after the damage. A lost frame may have replaced earlier entries, so each
gap starts a new *run* of entries. Memory holds one segment and an index, through which entries are read again.
"""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.messages import CONFIGURATION, Base, Entry, HardState
from telegraft.impl.storage.codec import (
    FORMAT_VERSION,
    FRAME_HEADER_BYTES,
    RECORD,
    Frame,
    InvalidEncoding,
    UnsupportedFormat,
    decode_record,
    decode_segment_header,
    find_frame,
    first_sequence_of,
    frame_seed,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import FormatTooNew, FormatTooOld, WrongIdentity, disk_operation
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.recovery import end_of_data, read_extent
from telegraft.impl.storage.segments import Extent
from telegraft.impl.storage.spans import Position, Span, spans_of
from telegraft.impl.storage.sync_marker import read_sync_marker
from telegraft.impl.storage.torn_write import is_torn

EXTENT_BYTES = 256 * 1024
"""Adjacent frames share an item of the index until it covers this much."""


class _Run:
    """The places, terms and configurations of consecutive entries."""

    def __init__(self, first: Position) -> None:
        self.first = first
        self.extents: list[Extent] = []
        self.term_starts: dict[int, int] = {}
        self.configuration_entries: list[Entry] = []
        self._open_end: tuple[str, int] | None = None  # the segment and offset at which the last extent can grow

    @property
    def last(self) -> Position:
        return Position(next(reversed(self.term_starts)), self.extents[-1].last_index)

    def add(self, name: str, frame: Frame, entries: Sequence[Entry]) -> None:
        """Append the entries of a frame of the segment ``name``."""
        if self._open_end != (name, frame.offset):
            self.extents.append(Extent(name, frame.offset, frame.end, entries[0].index, entries[-1].index))
        extent = self.extents[-1]
        extent.end = frame.end
        extent.last_index = entries[-1].index
        self._open_end = (name, frame.end) if extent.end - extent.offset < EXTENT_BYTES else None

        for entry in entries:
            self.term_starts.setdefault(entry.term, entry.index)
            if entry.kind == CONFIGURATION:
                self.configuration_entries.append(entry)

    def cut_after(self, index: int) -> None:
        """Drop the entries after ``index``, which must not precede the first."""
        if index >= self.extents[-1].last_index:
            return
        while self.extents[-1].first_index > index:
            self.extents.pop()
        self.extents[-1].last_index = index
        self._open_end = None
        self.term_starts = {term: first for term, first in self.term_starts.items() if first <= index}
        self.configuration_entries = [entry for entry in self.configuration_entries if entry.index <= index]


class Salvage:
    """The intact parts of the segments ``names``. Raises ``WrongIdentity``, a format error or ``StorageFailed``."""

    def __init__(self, disk: Disk, directory: Path, names: Sequence[str], identity: Identity) -> None:
        self.hard_state = HardState()
        self.bases: list[Base] = []
        self.last_index = 0
        """Where the log ended, as far as the intact parts show."""
        self.may_lack_end = True
        """Whether a lost frame may have held later entries."""
        self.may_lack_vote = True
        """Whether a lost frame may have held a later term or vote."""
        self.is_cut = True
        """Whether the log has lost its end, and with it any number of frames."""
        self.lost_end = Position()
        """Where the log ended before it lost its last frames, if that is known."""
        self._runs: list[_Run] = []
        self._header_end = Position()  # of the log before the last intact header
        self._is_after_gap = True
        self._base: Base | None = None  # the current one, unless a gap has followed it
        self._terms_before: dict[Position, int] = {}  # of each entry that follows a base
        self._disk = disk
        self._directory = directory
        self._identity = identity
        self._seed = frame_seed(identity)
        self._sequence = 1
        self._crc = 0

        for name, successor in zip_longest(names, names[1:]):
            with disk_operation("read", directory / name):
                data = disk.read_file(directory / name)
            self._read_segment(directory / name, data, first_sequence_of(successor or "") or math.inf)

        synced = read_sync_marker(disk, directory, identity)
        lost_frames = synced.sequence + 1 - self._sequence
        if lost_frames > 0:
            self.may_lack_end = True
            self.lost_end = synced.end
        if lost_frames > 1:
            self.is_cut = True

    def _read_segment(self, path: Path, data: bytes, end_sequence: float) -> None:
        offset, size_bytes = self._read_header(path, data)
        while (frame := find_frame(self._seed, data, offset, self._sequence)) and frame.sequence < end_sequence:
            self._read_frame(path.name, frame)
            offset = frame.end
        if end_sequence < math.inf:
            return

        end = end_of_data(data, offset)
        ends_in_free_space = end == offset and len(data) - end >= FRAME_HEADER_BYTES
        self.is_cut = len(data) < size_bytes and not ends_in_free_space
        if self.is_cut or not is_torn(data[offset:end], self._seed, self._sequence, self._crc):
            self.may_lack_end = True

    def _read_header(self, path: Path, data: bytes) -> tuple[int, float]:
        """Return where the frames begin, and the size with which the file was made; infinity if that is unknown."""
        first_sequence = first_sequence_of(path.name) or 0
        if first_sequence != self._sequence:
            self._note_gap()
        self._sequence = first_sequence
        try:
            header, offset, self._crc = decode_segment_header(data)
        except UnsupportedFormat as other:
            kind = FormatTooNew if other.version > FORMAT_VERSION else FormatTooOld
            raise kind(path, other.version, FORMAT_VERSION) from other
        except InvalidEncoding:
            # A header only repeats what the earlier frames hold, so its loss is no gap.
            frame = find_frame(self._seed, data, 0, first_sequence)
            if frame is None:
                self._note_gap()
            else:
                self._crc = frame.previous_crc
            return 0, math.inf
        if header.identity != self._identity:
            raise WrongIdentity(path, str(header.identity), str(self._identity))
        self._follow(header.hard_state, header.base)
        self._end_at(header.last_index)
        self._header_end = Position(header.last_term, header.last_index)
        self._link_run_to_base()
        return offset, header.size_bytes

    def _read_frame(self, name: str, frame: Frame) -> None:
        if (frame.sequence, frame.previous_crc) != (self._sequence, self._crc):
            self._note_gap()
        self._sequence = frame.sequence + 1
        self._crc = frame.crc
        try:
            record = decode_record(frame.body if frame.kind == RECORD else b"")
        except ValueError:
            self._note_gap()
            return

        self._follow(record.hard_state, record.base)
        if record.base is not None and record.drops:
            self._runs = []
            self._end_at(record.base.index)
        if record.entries:
            self._end_at(record.entries[0].index - 1)
            if self._is_after_gap or not self._runs or self._runs[-1].last.log_index != self.last_index:
                self._runs.append(_Run(Position.of(record.entries[0])))
            self._runs[-1].add(name, frame, record.entries)
            self._is_after_gap = False
            self.last_index = record.entries[-1].index
        self._link_run_to_base()

    def _link_run_to_base(self) -> None:
        """If the current run begins right after the current base, record the term that precedes it."""
        if self._base is not None and self._runs and not self._is_after_gap:
            first = self._runs[-1].first
            if first.log_index == self._base.index + 1:
                self._terms_before[first] = self._base.term

    def _note_gap(self) -> None:
        self._base = None
        self._is_after_gap = True
        self.may_lack_end = True
        self.may_lack_vote = True

    def _follow(self, hard_state: HardState | None, base: Base | None) -> None:
        if hard_state is not None:
            self.hard_state = hard_state
            self.may_lack_vote = False
        if base is not None:
            self._base = base
            self.bases.append(base)
            self.last_index = max(self.last_index, base.index)

    def _end_at(self, index: int) -> None:
        """Record that the log ended at ``index`` at this point, and drop the entries that it no longer had."""
        while self._runs and self._runs[-1].first.log_index > index:
            self._runs.pop()
            self._is_after_gap = True
        for run in self._runs[-1:]:
            run.cut_after(index)
        if index < self._header_end.log_index:
            self._header_end = Position()
        self.last_index = index
        self.may_lack_end = False

    @property
    def max_term(self) -> float:
        """The highest term that the node can have reached."""
        return math.inf if self.may_lack_vote or self.may_lack_end else self.hard_state.term

    def last_position(self) -> Position:
        """Return the last entry that the intact parts hold or mention."""
        return max([self._header_end, *map(Position.of, self.bases), *(run.last for run in self._runs[-1:])])

    def spans(self) -> list[Span]:
        """Return the intact entries. They can be read as long as the segments stay in place."""
        spans: list[Span] = []
        for run in self._runs:
            previous_term = self._terms_before.get(run.first)
            spans += spans_of(run.term_starts, run.last.log_index, previous_term, partial(self._read_entries, run))
        return spans

    def _read_entries(self, run: _Run, first: int, last: int) -> Iterator[Entry]:
        for extent in run.extents:
            if extent.first_index <= last and first <= extent.last_index:
                entries = read_extent(self._disk, self._directory, self._seed, extent)
                yield from (entry for entry in entries if first <= entry.index <= last)

    def initial_base(self) -> Base | None:
        """Return the base of the empty log, if the initial members are still recorded."""
        return next(
            (Base(configuration=base.configuration) for base in self.bases if not base.configuration_index), None
        )

    def base_at(self, index: int, term: int, known: Base) -> Base:
        """Return a base with the latest configuration up to ``index`` that is intact, or else that of ``known``."""
        bases = (base for base in (known, *self.bases) if base.configuration_index <= index)
        configurations = {base.configuration_index: base.configuration for base in bases}
        for run in self._runs:
            for entry in run.configuration_entries:
                if entry.index <= index and (configuration := configuration_of(entry)):
                    configurations[entry.index] = configuration
        latest = max(configurations)
        return Base(index, term, configurations[latest], latest)
