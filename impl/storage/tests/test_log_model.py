"""The write-ahead log against its model, under crashes, failing calls and full disks.

A restart finds one of the states from the last synced to the last attempted one. A separate decoder reads the files.
"""

import math
from functools import partial

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from telegraft.harness.simulation.checks.stored_log import FRAME_HEADER, LogState, Record, read_segments, state_of
from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES, RaftLog
from telegraft.impl.raft.messages import CONFIGURATION, Base, Entry, HardState
from telegraft.impl.storage import reserved_space
from telegraft.impl.storage.codec import encode_record
from telegraft.impl.storage.errors import DirectoryInUse, DiskFull, LogDamaged, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.record_validation import Discontinuity
from telegraft.impl.storage.segments import DRAFT_NAME, EXTENT_PART, RESERVE_PART
from telegraft.impl.storage.sync_marker import read_sync_marker
from telegraft.impl.storage.tests.faulty_host import (
    DIRECTORY,
    ERROR,
    FINE_TEAR,
    KILL,
    NO_SPACE,
    POWER_LOSS,
    REORDERING,
    SECTORS,
    Host,
    at_every_call,
    crashes,
    fault_lists,
    run_machine,
    seeds,
)
from telegraft.impl.storage.tests.log_changes import Change, changes
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long

IDENTITY = Identity("logs", 2, 3, 4)
RESERVE_FILE_BYTES = 200
MAX_VOTE_BYTES = 40
LATE_VOTE = HardState(2**40)

batches = st.lists(changes, min_size=1, max_size=4)
memory_limits = st.sampled_from((math.inf, 0, 1000, 3000))


@pytest.fixture(autouse=True)
def small_reserve(monkeypatch):
    monkeypatch.setattr(reserved_space, "FILE_BYTES", RESERVE_FILE_BYTES)


class LogMachine(RuleBasedStateMachine):
    @initialize(segment_bytes=st.sampled_from((800, 400, 1600, 8000)), batch=batches, faults=fault_lists, seed=seeds)
    def create(self, segment_bytes, batch, faults=(), seed=0):
        self.host = Host(seed)
        self.segment_bytes = segment_bytes
        self.max_memory_bytes = math.inf
        self.has_marker = True
        self.state = LogState()
        self.synced = self.state
        self.attempted = []  # by writes that failed, whose frames may be complete nonetheless
        self.may_seem_damaged = False  # because the last frame is a mix that no tear at sectors could leave

        self.open_log(format_new=True)[0].close()
        self.reopen(KILL)
        self.write(batch)
        self.host.faults = list(faults)

    def segments(self):
        return read_segments(self.host.files())

    def live_frames(self, segments):
        """Return the frame that holds each entry of the log."""
        frames = [frame for segment in segments for frame in segment.frames]
        latest = {entry.index: frame for frame in frames for entry in frame.record.entries}
        return {entry.index: latest[entry.index] for entry in self.state.entries}

    def reserve_sizes(self):
        files = self.host.files()
        return [len(files[name]) for name in self.reserve_names if name in files]

    # Writing

    @rule(batch=batches)
    def write(self, batch):
        for change in batch:
            self.append(change)
            attempt = self.host.attempt(self.wal.sync, waits_for_space=True)
            if attempt.must_restart:
                self.recover_from(attempt)
            elif self.is_unsynced:
                self.check_synced(attempt)
            else:
                assert self.host.changes == []

    @rule(change=changes)
    def append(self, change):
        record = change.record(self.state)
        later = self.state.after(record)
        newest = self.segments()[-1]
        reserve_files = self.reserve_sizes().count(RESERVE_FILE_BYTES)

        attempt = self.host.attempt(partial(self.wal.append, *record), waits_for_space=True)
        if any(failed.lacks_space and failed.path.suffix == ".segment" for failed in attempt.failed_calls):
            self.may_seem_damaged = True
        if attempt.must_restart:
            self.attempted.append(later)
            self.recover_from(attempt)
            return

        self.synced = self.state  # at most one frame is unsynced
        self.is_unsynced = attempt.succeeded
        if attempt.succeeded:
            self.state = later
            self.check_placement(newest, attempt)
        elif attempt.has_failed("write", ".segment"):
            self.attempted.append(later)
        self.check_use_of_space(record, attempt, reserve_files)
        self.wal.check_invariants()

    @rule()
    def append_nothing_valid(self):
        last = self.state.last
        self.host.changes = []
        self.wal.append(None, ())
        for record in (
            Record(HardState(self.state.hard_state.term - 1)),
            Record(entries=(Entry(last.index + 2, last.term + 1, b""),)),
            Record(base=Base(self.state.base.index, last.term + 1)),
        ):
            with pytest.raises(Discontinuity):
                self.wal.append(*record)
        assert self.host.changes == []

    @rule(
        batch=batches,
        room_bytes=st.sampled_from((0, 30, 300)),
        copies_on_write=st.booleans(),
        crash=st.none() | crashes,
    )
    def write_on_full_disk(self, batch, room_bytes=0, copies_on_write=True, crash=None):
        self.host.disk.capacity_bytes = self.host.disk.used_bytes + room_bytes
        self.host.disk.copies_on_write = copies_on_write
        self.write([*batch, Change("vote")])
        if crash:
            self.reopen(crash)
        self.host.disk.capacity_bytes = None

    @rule(then=changes, crash=crashes)
    def refuse_whole_frame(self, then, crash):
        """Leave space for all of a frame but its padding."""
        change = Change(entries=("medium",))
        size_bytes = FRAME_HEADER.size + len(encode_record(*change.record(self.state)))
        self.host.disk.capacity_bytes = self.host.disk.used_bytes + size_bytes
        self.host.disk.copies_on_write = True
        self.append(change)

        self.host.disk.capacity_bytes = None
        self.append(then)
        self.reopen(crash)

    @precondition(lambda self: not self.attempted)  # or the files may show a frame that the log does not have
    @rule()
    def begin_file(self):
        before = self.segments()
        indexes = [entry.index for frame in before[-1].frames for entry in frame.record.entries]
        has_compacted = any(index <= self.state.base.index for index in indexes)
        is_due = has_compacted and all(frame.segment == before[-1].name for frame in self.live_frames(before).values())

        attempt = self.host.attempt(self.wal.begin_file, waits_for_space=True)
        if attempt.must_restart:
            self.recover_from(attempt)
            return

        newest = self.segments()[-1]
        self.seen_segments.add(newest.name)
        assert (newest.name != before[-1].name) == (is_due and attempt.succeeded)
        self.check_synced(attempt, has_marked=self.is_unsynced)

    def check_placement(self, before, attempt):
        """Check that a new frame leaves the end of its segment to votes, and that no segment is wasted."""
        newest = self.segments()[-1]
        frame = newest.frames[-1]
        size_bytes = len(newest.content)
        assert newest.header.size_bytes == size_bytes
        if not attempt.failed_calls or is_ordinary(frame.record):
            assert frame.end <= usable_bytes(newest) + 8  # the header of an enlarged segment may take another word
        if newest.header != before.header:
            assert before.used_bytes + frame.end - frame.offset > usable_bytes(before)
            assert size_bytes >= self.segment_bytes
            assert size_bytes == self.segment_bytes or usable_bytes(newest) <= frame.end + 1
            self.may_be_full = False

    def check_use_of_space(self, record, attempt, reserve_files_before):
        """Check that the reserves serve votes and compactions, and nothing else."""
        newest = self.segments()[-1]
        self.seen_segments.add(newest.name)
        reserve_files = self.reserve_sizes().count(RESERVE_FILE_BYTES)
        if reserve_files < reserve_files_before:
            assert attempt.failed_calls
            assert not is_ordinary(record)
            self.is_reserve_spent = True
        elif reserve_files == len(self.reserve_names):
            self.is_reserve_spent = False

        if is_ordinary(record):
            assert not (attempt.succeeded and self.is_reserve_spent)
        elif attempt.error and attempt.has_failed("write", ".segment"):
            assert not reserve_files
        elif attempt.error and record.base is None:
            assert len(newest.content) - newest.used_bytes < MAX_VOTE_BYTES

        lacks_segment = any(failed.path.name == DRAFT_NAME for failed in attempt.failed_calls)
        if lacks_segment:
            self.may_be_full = True
        if lacks_segment or self.is_reserve_spent:
            assert self.wal.statistics().full

    def check_synced(self, attempt, has_marked=True):
        """Check the files of a log that has just made everything durable."""
        host = self.host
        self.synced = self.state
        self.attempted = []
        self.is_unsynced = False
        self.wal.check_invariants()
        assert state_of(read_segments(host.disk.files(DIRECTORY, durable=True))) == self.state

        segments = self.segments()
        newest = segments[-1]
        assert torn_bytes(newest) == 0
        assert DRAFT_NAME not in host.files()
        assert len(host.view.open_files) <= (2 if self.has_marker else 1)
        assert self.wal.path.name == newest.name
        assert self.wal.is_in_place()

        live = {frame.segment for frame in self.live_frames(segments).values()}
        with_entries = {frame.segment for segment in segments for frame in segment.frames if frame.record.entries}
        needed = set(self.wal.needed_segments())
        assert live <= needed <= with_entries
        assert min(needed, default=None) == min(live, default=None)
        if not attempt.failed_calls:
            assert segments[0].name == min(live, default=newest.name)
            if self.has_marker and has_marked and not self.is_reserve_spent:
                end = (self.state.last.term, self.state.last.index)
                assert read_sync_marker(host.disk, DIRECTORY, IDENTITY) == (newest.last_sequence, end)
        self.check_statistics(segments)

    def check_statistics(self, segments):
        reported = self.wal.statistics()
        assert reported.frames == sum(len(segment.frames) for segment in segments)
        assert reported.bytes == sum(segment.used_bytes for segment in segments)
        assert reported.allocated_bytes == sum(len(segment.content) for segment in segments)
        assert reported.segments == len(segments)
        assert reported.removed_segments == len(self.seen_segments) - len(segments)
        assert reported.syncs == segments[-1].last_sequence - self.first_sequence
        assert (reported.base_index, reported.last_index) == (self.state.base.index, self.state.last.index)

        if any(call == "remove" and not self.host.disk.exists(path) for call, path in self.host.changes[-2:-1]):
            self.may_be_full = False  # a segment's space is free again
        assert self.may_be_full or reported.full == self.is_reserve_spent

    # Reading

    @precondition(lambda self: not self.is_unsynced and not self.attempted)
    @rule(length=st.integers(0, 8))
    def read(self, length):
        state = self.state
        segments = self.segments()
        frames = self.live_frames(segments)
        assert self.wal.read(state.last.index + 1, state.last.index + 5) == ()

        for first in frames:
            last = min(first + length, state.last.index)
            attempt = self.host.attempt(partial(self.wal.read, first, last))
            if attempt.succeeded:
                end = attempt.value[-1].index
                assert attempt.value == state.between(first, min(end, last))
                if end < last:
                    self.check_end_of_extent(frames[end], frames[end + 1], end)

            wanted = {frames[index][:4] for index in range(first, last + 1)}
            least_bytes = sum(end - offset for _, _, offset, end in wanted)
            most_bytes = sum(extent_bytes(segment, frames[first], frames[last]) for segment in segments)
            assert least_bytes <= self.wal.bytes_between(first, last) <= most_bytes
            assert self.wal.bytes_between(first, first - 1) == 0

    def check_end_of_extent(self, frame, following, index):
        """Check that a read stops after entry ``index`` only where the log is not contiguous, or an extent is full."""
        assert following != frame
        is_adjacent = (following.segment, following.offset) == (frame.segment, frame.end)
        if is_adjacent and frame.record.entries[-1].index == index:
            assert self.wal.bytes_between(index, index) >= len(self.host.files()[frame.segment]) // EXTENT_PART

    # Stopping and opening

    @rule(change=changes, tear_bytes=st.sampled_from((SECTORS, (8,))), max_memory_bytes=memory_limits)
    def tear_write(self, change, tear_bytes, max_memory_bytes=math.inf):
        self.append(change._replace(entries=(*change.entries, "sectors")) if tear_bytes == SECTORS else change)
        for _ in range(6):  # most power losses keep all of a write or nothing
            disk = self.host.disk.crash(self.host.random, tear_bytes)
            if torn_bytes(read_segments(disk.files(DIRECTORY))[-1]):
                break

        self.host.use(disk)
        self.may_seem_damaged |= tear_bytes != SECTORS
        self.max_memory_bytes = max_memory_bytes
        self.reopen(KILL)

    @rule(change=changes, max_memory_bytes=memory_limits)
    def close(self, change, max_memory_bytes=math.inf):
        with self.host.refusing(DirectoryInUse):
            self.open_log()
        self.append(change)
        attempt = self.host.attempt(self.wal.close, waits_for_space=True)
        if attempt.must_restart:
            self.recover_from(attempt)
            return

        self.synced = self.state
        self.check_stopped(ValueError)
        self.max_memory_bytes = max_memory_bytes
        self.reopen(POWER_LOSS)

    def check_stopped(self, error):
        self.host.changes = []
        with pytest.raises(error):
            self.wal.sync()
        with pytest.raises(error):
            self.wal.append(LATE_VOTE, ())
        self.wal.close()
        assert self.host.changes == []
        self.host.check_released()

    def recover_from(self, attempt):
        self.may_seem_damaged |= attempt.has_failed("sync", ".segment")
        if not attempt.has_crashed:
            self.check_stopped(StorageFailed)
        self.reopen()

    def open_log(self, **options):
        return Wal.open(self.host.view, DIRECTORY, IDENTITY, segment_bytes=self.segment_bytes, **options)

    def reopen(self, crash=None, has_marker=True):
        self.may_seem_damaged |= self.host.restart(crash) == FINE_TEAR
        self.has_marker = has_marker
        found = self.segments()
        count = reserved_space.reserve_file_count(len(found[-1].content))
        self.reserve_names = [f"log.reserve-{number + 1}" for number in range(count)]
        self.is_reserve_spent = any(size != RESERVE_FILE_BYTES for size in self.reserve_sizes())

        open_log = partial(self.open_log, max_memory_bytes=self.max_memory_bytes, check_tail=has_marker)
        attempt = self.host.attempt(open_log, LogDamaged)
        if not attempt.succeeded:
            self.retry_opening(attempt)
            return

        self.wal, recovered = attempt.value
        self.check_recovered(recovered, found)
        self.may_seem_damaged = not self.host.disk.is_durable(self.wal.path)
        self.may_be_full = False
        self.seen_segments = {segment.name for segment in found}
        self.first_sequence = found[-1].last_sequence
        self.is_reserve_spent |= 0 in self.reserve_sizes()
        if not attempt.failed_calls and not self.is_reserve_spent:
            assert self.reserve_sizes() == [RESERVE_FILE_BYTES] * count
        self.check_synced(attempt)

    def retry_opening(self, attempt):
        assert not isinstance(attempt.error, DiskFull), "a log opens without space for its reserve"
        self.host.check_released()
        if isinstance(attempt.error, LogDamaged):
            assert self.may_seem_damaged, attempt.error
            assert self.has_marker, attempt.error
            self.reopen(KILL, has_marker=False)
            return

        if attempt.error:
            cause = next(failed for failed in attempt.failed_calls if failed.error is attempt.error.error)
            if cause.lacks_space and cause.call == "write":
                assert RESERVE_FILE_BYTES not in self.reserve_sizes()
            self.host.disk.capacity_bytes = None
        self.may_seem_damaged |= attempt.has_failed("write", ".segment") or attempt.has_failed("sync", ".segment")
        self.reopen()

    def check_recovered(self, recovered, found):
        state = state_of(found)
        assert state in (self.synced, self.state, *self.attempted)
        self.state = state
        assert (recovered.hard_state, recovered.base or Base()) == (state.hard_state, state.base)
        assert recovered.torn_bytes == torn_bytes(found[-1])

        # Entries may be left on disk, but only if memory requires it, and never so that the core is misled.
        sizes = [memory_bytes(frame.record.entries) for segment in found for frame in segment.frames]
        if sum(sizes) <= self.max_memory_bytes:
            assert tuple(recovered.entries) == state.entries
        log = RaftLog(recovered.entries, recovered.base)
        assert log.last_index == state.last.index
        assert set(recovered.entries) <= set(state.entries)
        for entry in state.entries:
            assert log.term_at(entry.index) == entry.term
            assert entry.kind != CONFIGURATION or entry in recovered.entries

        plain = [entry for entry in recovered.entries[1:] if entry.kind != CONFIGURATION]
        optional = [entry for entry in plain if entry.term == state.term_at(entry.index - 1)]
        assert memory_bytes(optional) <= max([self.max_memory_bytes, *sizes])


def torn_bytes(segment):
    return len(segment.content[segment.used_bytes :].rstrip(b"\0"))


def usable_bytes(segment):
    return len(segment.content) - len(segment.content) // RESERVE_PART


def extent_bytes(segment, first, last):
    """Return how much of a segment the extents from one frame to another can cover at most."""
    if not first.segment <= segment.name <= last.segment:
        return 0
    end = segment.used_bytes
    if segment.name == last.segment:
        full_at = last.offset + len(segment.content) // EXTENT_PART
        end = next((frame.end for frame in segment.frames if frame.record.entries and frame.end >= full_at), end)
    return end - segment.header_end


def is_ordinary(record):
    """Return whether a record neither only votes nor frees space."""
    return bool(record.entries) and record.base is None


def memory_bytes(entries):
    return sum(len(entry.payload) + ENTRY_OVERHEAD_BYTES for entry in entries)


@pytest.mark.hypothesis
def test_log_matches_its_model_after_any_steps():
    run_machine(LogMachine, in_gate=50, steps=20)


@pytest.mark.parametrize("kinds", [[ERROR], [NO_SPACE], [NO_SPACE, ERROR], [KILL], [REORDERING]], ids=", ".join)
def test_log_matches_its_model_with_a_fault_at_any_call(kinds):
    large = Change(entries=("sectors",))
    for faults in at_every_call(*kinds):
        log = LogMachine()
        log.create(800, [Change(), large], seed=faults[0].delay)
        log.host.faults = faults
        log.read(1)
        log.write_on_full_disk([Change()])
        log.write([large, Change("compact")])
        log.close(Change())


def test_vote_on_a_full_disk_uses_the_segment_up_and_a_compaction_frees_space():
    log = LogMachine()
    log.create(400, [Change(entries=("long",))] * 4)
    log.write_on_full_disk([*[Change()] * 8, Change("compact")], copies_on_write=False)
    log.write_on_full_disk([Change("vote")] * 30, copies_on_write=False, crash=KILL)
    log.write([Change()])
