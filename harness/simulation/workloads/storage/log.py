"""Drives the write-ahead log through crashes, failing calls and full disks.

After a restart it must hold exactly one of the states from the last synced to the last attempted one. In between, its
files must be those that the model and the documented layout call for, and all that it reports about them must be true.
"""

from __future__ import annotations

import math
from functools import partial

import msgspec

from harness.simulation.checks.stored_log import FRAME_HEADER, Frame, LogState, Record, Segment, read_segments, state_of
from harness.simulation.workloads.storage.promises import require, require_equal, require_within
from harness.simulation.workloads.storage.records import FRAME_MAGIC, KINDS, draw_near_miss, draw_record
from harness.simulation.workloads.storage.rig import DIRECTORY, FINE_TEAR, SECTORS, Attempt, Rig, substituted
from impl.raft.log import ENTRY_OVERHEAD_BYTES, RaftLog
from impl.raft.messages import CONFIGURATION, Base, Entry, HardState
from impl.storage import codec, reserved_space, wal
from impl.storage.errors import DirectoryInUse, DiskFull, LogDamaged, StorageFailed
from impl.storage.identity import Identity
from impl.storage.record_validation import Discontinuity
from impl.storage.wal import Recovered, Wal

IDENTITY = Identity("logs", 2, 3, 4)
STEPS = 70
TEAR_ATTEMPTS = 6
MAX_BODY_BYTES = 16 * 1024
MAX_VOTE_BYTES = 40


def run_round(rig: Rig) -> None:
    segment_bytes = rig.deal("segment", (400, 800, 800, 1600, 16_000))
    reserve_bytes = segment_bytes // rig.deal("reserve", (1, 4, 8, 12))
    with (
        substituted(reserved_space, FILE_BYTES=reserve_bytes),
        substituted(wal, MAX_BODY_BYTES=MAX_BODY_BYTES),
        substituted(codec, MAX_BODY_BYTES=MAX_BODY_BYTES),
    ):
        _LogRound(rig, segment_bytes, reserve_bytes).run()


class _LogRound:
    _wal: Wal

    def __init__(self, rig: Rig, segment_bytes: int, reserve_bytes: int) -> None:
        self._rig = rig
        self._random = rig.random
        self._segment_bytes = segment_bytes
        self._reserve_bytes = reserve_bytes
        self._state = LogState()
        self._synced = self._state
        self._attempted: list[LogState] = []  # by writes that failed, whose frames may be complete nonetheless
        self._is_unsynced = False
        self._may_seem_damaged = False  # because the last frame is a mix that no tear at sectors could leave

        # These are about the current process.
        self._has_marker = False
        self._reserve_names: list[str] = []
        self._is_reserve_spent = False
        self._may_be_full = False
        self._seen_segments: set[str] = set()
        self._first_sequence = 0

    def run(self) -> None:
        Wal.open(self._rig.view, DIRECTORY, IDENTITY, segment_bytes=self._segment_bytes, format_new=True)[0].close()
        self._open()
        steps = {
            self._append_and_sync: 26,
            self._append: 4,
            self._append_near_misses: 4,
            self._refuse_whole_frame: 1,
            self._tear_write: 5,
            self._read: 7,
            self._begin_file: 3,
            self._change_space: 4,
            self._close: 1,
        }
        self._append_near_misses()
        for _ in range(STEPS):
            self._rig.pick(steps)()

    def _segments(self) -> list[Segment]:
        return read_segments(self._rig.files())

    def _live_frames(self, segments: list[Segment]) -> dict[int, Frame]:
        """Return the frame that holds each entry of the log."""
        frames = [frame for segment in segments for frame in segment.frames]
        latest = {entry.index: frame for frame in frames for entry in frame.record.entries}
        return {entry.index: latest[entry.index] for entry in self._state.entries}

    def _reserve_sizes(self) -> list[int]:
        files = self._rig.files()
        return [len(files[name]) for name in self._reserve_names if name in files]

    # --- opening and stopping ----------------------------------------------------------------------------------------

    def _crash(self) -> None:
        if self._rig.restart() == FINE_TEAR:
            self._may_seem_damaged = True

    def _open(self) -> None:
        rig = self._rig
        self._has_marker = rig.chance(0.9)
        max_memory_bytes = self._random.choice((math.inf, 0, 1000, 3000))
        while True:
            found = self._segments()
            count = len(found[-1].content) // 4 // self._reserve_bytes
            self._reserve_names = [f"log.reserve-{number + 1}" for number in range(count)]
            self._is_reserve_spent = any(size != self._reserve_bytes for size in self._reserve_sizes())
            attempt = rig.attempt("open", partial(self._open_log, max_memory_bytes), LogDamaged)
            if attempt.value is not None:
                break

            require(not isinstance(attempt.error, DiskFull), "the log does not open without space for its reserve")
            if not attempt.has_crashed:
                rig.require_released()
            if isinstance(attempt.error, LogDamaged):
                require(self._may_seem_damaged and self._has_marker, f"a crash is taken for damage: {attempt.error}")
                self._has_marker = False
                continue
            if isinstance(attempt.error, StorageFailed) and attempt.failed_calls[-1].lacks_space:
                if attempt.failed_calls[-1].call == "write":
                    require(self._reserve_bytes not in self._reserve_sizes(), "it fails without using its reserve")
                rig.disk.capacity_bytes = None
            if attempt.has_failed("write", ".segment") or attempt.has_failed("sync", ".segment"):
                self._may_seem_damaged = True
            self._crash()

        self._wal, recovered = attempt.value
        self._check_recovered(recovered, found, max_memory_bytes)
        self._may_seem_damaged = not rig.disk.is_durable(self._wal.path)
        self._may_be_full = False
        self._seen_segments = {segment.name for segment in found}
        self._first_sequence = found[-1].last_sequence
        if 0 in self._reserve_sizes():
            self._is_reserve_spent = True
        if not attempt.failed_calls and not self._is_reserve_spent:
            require_equal("the reserve", self._reserve_sizes(), [self._reserve_bytes] * count)
        self._check_synced(has_failed_calls=bool(attempt.failed_calls))

    def _open_log(self, max_memory_bytes: float = math.inf) -> tuple[Wal, Recovered]:
        return Wal.open(
            self._rig.view,
            DIRECTORY,
            IDENTITY,
            segment_bytes=self._segment_bytes,
            max_memory_bytes=max_memory_bytes,
            check_tail=self._has_marker,
        )

    def _check_recovered(self, recovered: Recovered, found: list[Segment], max_memory_bytes: float) -> None:
        state = state_of(found)
        is_permitted = state in (self._synced, self._state, *self._attempted)
        require(is_permitted, f"the log had synced {self._synced}, but holds {state}")
        self._state = state
        require_equal("the recovered term and vote", recovered.hard_state, state.hard_state)
        require_equal("the recovered base", recovered.base or Base(), state.base)

        torn_bytes = len(found[-1].content[found[-1].used_bytes :].rstrip(b"\0"))
        require_equal("the size of the torn tail", recovered.torn_bytes, torn_bytes)
        self._rig.journal.cover_if("storage: torn write", torn_bytes > 0)

        # Entries may be left on disk, but only if memory requires it, and never so that the core is misled.
        sizes = [_memory_bytes(frame.record.entries) for segment in found for frame in segment.frames]
        if sum(sizes) <= max_memory_bytes:
            require_equal("the recovered log", tuple(recovered.entries), state.entries)
        log = RaftLog(recovered.entries, recovered.base)
        require_equal("the last recovered index", log.last_index, state.last.index)
        require(set(recovered.entries) <= set(state.entries), "entries are recovered that the log no longer has")
        for entry in state.entries:
            require_equal("a recovered term", log.term_at(entry.index), entry.term)
            require(entry.kind != CONFIGURATION or entry in recovered.entries, "a configuration is not recovered")
        optional = tuple(
            entry
            for entry in recovered.entries[1:]
            if entry.kind != CONFIGURATION and entry.term == state.term_at(entry.index - 1)
        )
        require_within("the memory of the entries", _memory_bytes(optional), 0, max([max_memory_bytes, *sizes]))

    def _recover_from(self, attempt: Attempt[None]) -> None:
        """Check that a failed log takes no more work, and start the next process."""
        rig = self._rig
        if attempt.has_failed("sync", ".segment"):
            self._may_seem_damaged = True
        if not attempt.has_crashed:
            rig.changes = []
            for operation in (self._wal.sync, partial(self._wal.append, HardState(2**40), ())):
                try:
                    operation()
                except StorageFailed:
                    continue
                require(False, "a log that has failed takes more work")
            self._wal.close()
            require_equal("the list of changes by a failed log", rig.changes, [])
            rig.require_released()
        self._crash()
        self._open()

    def _tear_write(self) -> None:
        last = self._state.last
        payload = self._random.choice((b"w", b"w", b"w" * 20 + bytes(600))) * 1500
        entry = Entry(last.index + 1, max(last.term, 1), payload[: self._random.randrange(300, 1500)] + b"w")
        self._append(self._random.choice((None, Record(entries=(entry,)))))

        # Most power losses keep all of a write or nothing.
        rig = self._rig
        for _ in range(TEAR_ATTEMPTS):
            tear_bytes = self._random.choice((SECTORS, SECTORS, (8,)))
            disk = rig.disk.crash(self._random, tear_bytes)
            newest = read_segments(disk.files(DIRECTORY))[-1]
            if newest.content[newest.used_bytes :].strip(b"\0"):
                break
        rig.note(f"a power loss tears the write at multiples of {tear_bytes[0]} bytes")
        rig.use(disk)
        if tear_bytes != SECTORS:
            self._may_seem_damaged = True
        self._open()

    def _close(self) -> None:
        rig = self._rig
        rig.require_refusal("open twice", self._open_log, DirectoryInUse)
        self._append()
        attempt = rig.attempt("close", self._wal.close, waits_for_space=True)
        if attempt.must_restart:
            self._recover_from(attempt)
            return
        self._synced = self._state
        self._wal.close()
        rig.require_released()
        rig.require_refusal("sync after closing", self._wal.sync, ValueError)
        rig.require_refusal("append after closing", partial(self._wal.append, HardState(2**40), ()), ValueError)
        self._crash()
        self._open()

    # --- writing -----------------------------------------------------------------------------------------------------

    def _change_space(self) -> None:
        disk = self._rig.disk
        if disk.capacity_bytes is None and self._rig.chance(0.6):
            disk.capacity_bytes = disk.used_bytes + self._random.choice((0, 0, 30, 300))
            disk.copies_on_write = self._rig.chance(0.65)
            self._rig.note("the disk fills up")
        else:
            disk.capacity_bytes = None
            disk.copies_on_write = False

    def _append_and_sync(self) -> None:
        self._append()
        attempt = self._rig.attempt("sync", self._wal.sync, waits_for_space=True)
        if attempt.must_restart:
            self._recover_from(attempt)
        elif self._is_unsynced:
            self._check_synced(has_failed_calls=bool(attempt.failed_calls))
        else:
            require_equal("the list of changes by a needless sync", self._rig.changes, [])

    def _refuse_whole_frame(self) -> None:
        """Leave space for all of a frame but its padding. Then write another, which may begin a segment, and crash."""
        disk = self._rig.disk
        last = self._state.last
        entries = (Entry(last.index + 1, max(last.term, 1), b"refused" * 5),)
        body = msgspec.msgpack.encode((None, entries, None, False))
        disk.capacity_bytes = disk.used_bytes + FRAME_HEADER.size + len(body)
        disk.copies_on_write = True
        self._append(Record(entries=entries))
        self._change_space()

        last = self._state.last
        payload = b"w" * self._random.choice((1, self._segment_bytes))
        self._append(Record(entries=(Entry(last.index + 1, last.term + 1, payload),)))
        self._crash()
        self._open()

    def _append_near_misses(self) -> None:
        rig = self._rig
        rig.changes = []
        self._wal.append(None, ())
        valid = None
        for _ in range(4):
            record = draw_near_miss(self._random, self._state)
            if self._state.may_become(self._state.after(record)):
                valid = record
                continue
            try:
                self._wal.append(*record)
            except Discontinuity:
                continue
            require(False, f"a log with {self._state} accepts {record}")
        require_equal("the list of changes by empty and invalid records", rig.changes, [])

        huge = Entry(self._state.last.index + 1, self._state.last.term + 1, bytes(MAX_BODY_BYTES))
        rig.require_refusal("append too much", partial(self._wal.append, None, [huge]), codec.RecordTooLarge)
        if valid is not None and any(valid):
            self._append(valid)

    def _append(self, record: Record | None = None) -> None:
        rig = self._rig
        newest = self._segments()[-1]
        old_frames = (newest.content[frame.offset : frame.end] for frame in newest.frames[:-1])
        kinds = KINDS if rig.disk.capacity_bytes is None else ("entries", "entries", "vote", "vote", "compact")
        record = record or draw_record(self._random, self._state, kinds, decoy=next(old_frames, FRAME_MAGIC)[:200])
        reserve_files = self._reserve_sizes().count(self._reserve_bytes)
        later = self._state.after(record)

        attempt = rig.attempt(f"append for {later}", partial(self._wal.append, *record), waits_for_space=True)
        if any(failed.lacks_space and failed.path.suffix == ".segment" for failed in attempt.failed_calls):
            self._may_seem_damaged = True
        if attempt.must_restart:
            self._attempted.append(later)
            self._recover_from(attempt)
            return

        self._synced = self._state  # at most one frame is unsynced
        self._is_unsynced = attempt.succeeded
        if attempt.succeeded:
            self._state = later
            self._check_placement(newest, attempt)
        elif attempt.has_failed("write", ".segment"):
            self._attempted.append(later)
        self._check_use_of_space(record, attempt, reserve_files)

    def _check_placement(self, before: Segment, attempt: Attempt[None]) -> None:
        """Check that a new frame leaves the last eighth of its segment to votes, and that no segment is wasted."""
        newest = self._segments()[-1]
        frame = newest.frames[-1]
        size_bytes = len(newest.content)
        require_equal("the size in the segment's header", newest.header.size_bytes, size_bytes)
        if not attempt.failed_calls or _is_ordinary(frame.record):
            require_within("the end of the frame", frame.end, 0, size_bytes * 7 // 8 + 9)
        if newest.header != before.header:
            would_end = before.used_bytes + frame.end - frame.offset
            require(would_end > len(before.content) - len(before.content) // 8, "a segment is begun too early")
            most_bytes = max(self._segment_bytes, frame.end * 8 // 7 + 1)
            require_within("the size of the new segment", size_bytes, self._segment_bytes, most_bytes)
            self._may_be_full = False

    def _check_use_of_space(self, record: Record, attempt: Attempt[None], reserve_files_before: int) -> None:
        """Check that the reserves serve votes and compactions, and nothing else."""
        rig = self._rig
        segments = self._segments()
        self._seen_segments.add(segments[-1].name)
        reserve_files = self._reserve_sizes().count(self._reserve_bytes)
        if reserve_files < reserve_files_before:
            require(attempt.failed_calls and not _is_ordinary(record), "the reserve is used without need")
            self._is_reserve_spent = True
            rig.journal.coverage["storage: reserve used"] += 1
        elif reserve_files == len(self._reserve_names):
            self._is_reserve_spent = False

        if _is_ordinary(record):
            require(not (attempt.succeeded and self._is_reserve_spent), "entries take the space of the reserve")
        elif isinstance(attempt.error, DiskFull) and attempt.has_failed("write", ".segment"):
            require(not reserve_files, "a vote or a compaction is refused although the reserve has space")
        elif isinstance(attempt.error, DiskFull) and record.base is None:
            room_bytes = len(segments[-1].content) - segments[-1].used_bytes
            require(room_bytes < MAX_VOTE_BYTES, "a vote is refused although its segment has room")

        lacks_segment = any(failed.path.name == "log.draft" for failed in attempt.failed_calls)
        if lacks_segment:
            self._may_be_full = True
        if lacks_segment or self._is_reserve_spent:
            require(self._wal.statistics().full, "the statistics do not show the full disk")

    def _begin_file(self) -> None:
        if self._attempted:
            return  # the files may show a frame that the log does not have
        before = self._segments()
        live = self._live_frames(before).values()
        indexes = [entry.index for frame in before[-1].frames for entry in frame.record.entries]
        has_compacted = any(index <= self._state.base.index for index in indexes)
        is_due = has_compacted and all(frame.segment == before[-1].name for frame in live)

        attempt = self._rig.attempt("begin a file", self._wal.begin_file, waits_for_space=True)
        if attempt.must_restart:
            self._recover_from(attempt)
            return
        newest = self._segments()[-1]
        self._seen_segments.add(newest.name)
        require_equal("whether a file was begun", newest.name != before[-1].name, is_due and attempt.succeeded)
        self._check_synced(has_failed_calls=bool(attempt.failed_calls), has_marked=self._is_unsynced)

    def _check_synced(self, *, has_failed_calls: bool, has_marked: bool = True) -> None:
        """Check the files and the statistics of a log that has just made everything durable."""
        rig = self._rig
        self._synced = self._state
        self._attempted = []
        self._is_unsynced = False
        durable = state_of(read_segments(rig.disk.files(DIRECTORY, durable=True)))
        if durable != self._state:
            require(False, f"{self._state} is reported as durable, but a power loss leaves {durable}")

        files = rig.files()
        segments = read_segments(files)
        newest = segments[-1]
        require(not newest.content[newest.used_bytes :].strip(b"\0"), "remains of a write follow the last frame")
        require("log.draft" not in files, "a draft is left behind")
        require_within("the number of open files", len(rig.view.open_files), 1, 2 if self._has_marker else 1)
        require(self._wal.path.name == newest.name and self._wal.is_in_place(), "the log misses its newest segment")

        live = {frame.segment for frame in self._live_frames(segments).values()}
        oldest_live = min(live, default="none")
        with_entries = {frame.segment for segment in segments for frame in segment.frames if frame.record.entries}
        needed = set(self._wal.needed_segments())
        require(live <= needed <= with_entries, "the log is wrong about the segments that it needs")
        require_equal("the oldest needed segment", min(needed, default="none"), oldest_live)
        if not has_failed_calls:
            require_equal("the oldest segment", segments[0].name, min(oldest_live, newest.name))
            if self._has_marker and has_marked and not self._is_reserve_spent:
                marked = int.from_bytes(files.get("log.synced", b"")[:8], "little")
                require_equal("the frame in the sync marker", marked, newest.last_sequence)
        self._check_statistics(segments)

    def _check_statistics(self, segments: list[Segment]) -> None:
        reported = self._wal.statistics()
        expected = {
            "frames": sum(len(segment.frames) for segment in segments),
            "bytes": sum(segment.used_bytes for segment in segments),
            "segments": len(segments),
            "syncs": segments[-1].last_sequence - self._first_sequence,
            "last_index": self._state.last.index,
            "base_index": self._state.base.index,
            "allocated_bytes": sum(len(segment.content) for segment in segments),
            "removed_segments": len(self._seen_segments) - len(segments),
        }
        if any(call == "remove" and not self._rig.disk.exists(path) for call, path in self._rig.changes[-2:-1]):
            self._may_be_full = False  # a segment's space is free again
        if not self._may_be_full:
            expected["full"] = self._is_reserve_spent
        for name, value in expected.items():
            require_equal(f"the statistic {name}", getattr(reported, name), value)

    # --- reading -----------------------------------------------------------------------------------------------------

    def _read(self) -> None:
        state = self._state
        if self._is_unsynced or self._attempted:
            return
        require_equal("a read past the end", self._wal.read(state.last.index + 1, state.last.index + 5), ())
        segments = self._segments()
        frames = self._live_frames(segments)
        for first in self._random.sample(list(frames), min(len(frames), 3)):
            last = self._random.randint(first, state.last.index)
            attempt = self._rig.attempt(f"read {first} to {last}", partial(self._wal.read, first, last))
            if attempt.succeeded:
                count = max(len(attempt.value or ()), 1)
                require_equal("the result", attempt.value, state.between(first, last)[:count])
                if first + count <= last:
                    self._check_end_of_extent(frames[first + count - 1], frames[first + count], first + count - 1)

            # The size is rounded up to extents: a 64th of a segment, and then up to the next frame with entries.
            wanted = {frames[index][:4] for index in range(first, last + 1)}
            least_bytes = sum(end - offset for _, _, offset, end in wanted)
            most_bytes = sum(_extent_bytes(segment, frames[first], frames[last]) for segment in segments)
            require_within("the size of these entries", self._wal.bytes_between(first, last), least_bytes, most_bytes)
            require_equal("the size of no entries", self._wal.bytes_between(first, first - 1), 0)

    def _check_end_of_extent(self, frame: Frame, following: Frame, index: int) -> None:
        """Check that a read stops after entry ``index`` only where the log is not contiguous, or an extent is full."""
        require(following != frame, "a read stops within a frame")
        is_adjacent = (following.segment, following.offset) == (frame.segment, frame.end)
        if is_adjacent and frame.record.entries[-1].index == index:
            full_bytes = len(self._rig.files()[frame.segment]) // 64
            require(self._wal.bytes_between(index, index) >= full_bytes, "the log's index has needlessly many extents")


def _extent_bytes(segment: Segment, first: Frame, last: Frame) -> int:
    """Return how much of a segment the extents from one frame to another can cover at most."""
    if not first.segment <= segment.name <= last.segment:
        return 0
    end = segment.used_bytes
    if segment.name == last.segment:
        full_at = last.offset + len(segment.content) // 64
        end = next((frame.end for frame in segment.frames if frame.record.entries and frame.end >= full_at), end)
    return end - segment.header_end


def _is_ordinary(record: Record) -> bool:
    """Return whether a record neither only votes nor frees space."""
    return bool(record.entries) and record.base is None


def _memory_bytes(entries: tuple[Entry, ...]) -> int:
    return sum(len(entry.payload) + ENTRY_OVERHEAD_BYTES for entry in entries)
