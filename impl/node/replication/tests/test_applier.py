"""An applier under entries, snapshots, queries, jobs, cancellations and disk errors in any order."""

import errno
import math
from functools import partial
from itertools import count, product
from random import Random

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.futures import DeadlineExceeded, Tokens
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import application
from telegraft.impl.node.tests.counting_machine import CountingMachine, EngineError, Query
from telegraft.impl.node.tests.steps import MS, outcome_of, play, settle, step, step_lists
from telegraft.impl.node.threads.disk_io import HANGS_AFTER_S, RETRY_S, DiskMonitor
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.tests.budget import examples

BOTH = (False, True)
PATIENCE_S = (1.0, 0.5, 100 * MS, 0.0, MS, 4 * MS)
AHEAD = (0, None, -2, 1, 4)
"""The index that a caller waits for, relative to the last committed one. None accepts any state."""

STEPS = step_lists(
    {
        step("release", length=(1, 2, 4, 7), may_delay=BOTH): 9,
        step("query", ahead=AHEAD, is_short=BOTH, needs_space=BOTH, timeout_s=PATIENCE_S, patience_s=PATIENCE_S): 6,
        step("query_together", ahead=(0, 1), is_short=BOTH): 1,
        step("run_job", ahead=AHEAD, patience_s=PATIENCE_S, leaves_at_result=BOTH, precedes_entry=BOTH): 3,
        step("install", ahead=(1, 5, 0)): 1,
        step("rebuild", behind=(0, 1, 7)): 1,
        step("fill_disk", duration_s=(2 * MS, 20 * MS, 1.2 * RETRY_S)): 1,
        step("stall_log", age_s=(0.0, HANGS_AFTER_S)): 1,
    },
    pauses_s=(0, None, None, MS, 2 * MS, 4 * MS, 10 * MS, 60 * MS, RETRY_S),
    min_size=30,
)
LIMITS = st.builds(
    Limits,
    max_apply_entries=st.sampled_from((64, 3, 1)),
    max_apply_bytes=st.sampled_from((1000, 8)),
    max_inline_entries=st.sampled_from((4, 1)),
    max_batch_delay_s=st.sampled_from((4 * MS, 50 * MS)),
    max_turn_queries=st.sampled_from((2, 1, 32)),
    commit_entries=st.sampled_from((1000, 4)),
    commit_period_s=st.sampled_from((0.25, 20 * MS)),
    min_watched_deadlines=st.just(2),
)


def entries(first, last):
    return [Entry(index, 1, bytes(index % 7)) for index in range(first, last + 1)]


class Model:
    """An applier, its callers, and a log that keeps ``in_memory`` entries and begins with ``on_disk`` evicted ones."""

    def __init__(self, limits, *, in_memory=1000, on_disk=0, is_remote=False, latency_s=lambda: MS):
        self.limits = limits
        self.in_memory = in_memory
        self.is_remote = is_remote
        self.latency_s = latency_s
        self.blocking_calls = 0

        self.base = 0  # of the log; beyond ``released`` while a snapshot is on its way
        self.released = on_disk
        self.announced = 0
        self.due_s = {}  # by when each released index must be announced
        self.is_rebuilding = False
        self.commits_heard = 0

        self.numbers = count()
        self.queries = {}  # the index that each waits for
        self.jobs = {}  # likewise
        self.unclaimed = set()  # the jobs whose results were neither returned nor released

        self.monitor = DiskMonitor(lambda _: None)
        self.machine = CountingMachine(limits, self.work, self.may_block)
        self.tokens = Tokens(limits)
        self.applier = Applier(
            machine=self.machine,
            read_snapshot=lambda base: [b"%d" % base.index],
            run_blocking=self.machine.run_blocking,
            disk_monitor=self.monitor,
            tokens=self.tokens,
            on_applied=self.on_applied,
            on_restored=lambda base: self.announce(base.index),
            application=application(
                may_block=is_remote, is_short=lambda query: query.is_short, storage_errors=(EngineError,)
            ),
            read_log=self.read_log,
            limits=limits,
        )

    async def start(self, nursery):
        nursery.start_soon(self.applier.run)
        nursery.start_soon(self.tokens.deadlines.run)
        nursery.start_soon(self.hear_commits)
        await self.release(1, may_delay=False)

    # --- the applier's surroundings ----------------------------------------------------------------------------------

    async def work(self):
        self.blocking_calls += 1
        with trio.CancelScope(shield=True):
            await trio.sleep(self.latency_s())
        self.blocking_calls -= 1

    def may_block(self):
        is_log_stalled = trio.current_time() > self.monitor.log_writes_since_s + HANGS_AFTER_S
        return self.is_remote or self.monitor.is_full or is_log_stalled

    async def read_log(self, first, last):
        assert first <= last <= self.released
        self.machine.counts["log reads"] += 1
        await self.work()
        is_compacted = first <= self.base
        await self.work()
        return () if is_compacted else entries(first, min(last, first + 4))

    def on_applied(self, batch, replies):
        assert batch[0].index == self.announced + 1
        assert replies == [entry.index for entry in batch]
        self.announce(batch[-1].index)
        self.machine.note_announced()

    def announce(self, index):
        assert index == self.applier.applied_index
        self.announced = index

    async def hear_commits(self):
        while True:
            await self.applier.wait_for_commit()
            self.commits_heard += 1
            assert self.commits_heard <= self.machine.counts["commits"]

    # --- steps -------------------------------------------------------------------------------------------------------

    async def release(self, length, may_delay):
        if self.base > self.released:
            return
        first = self.released + 1
        self.released += length
        self.due_s[self.released] = trio.current_time() + (self.limits.max_batch_delay_s if may_delay else 0)

        evicted = max(first - 1 - self.in_memory, 0)
        self.applier.take(entries(first, self.released), may_delay=may_delay, evicted=evicted)
        if may_delay or length > self.limits.max_inline_entries:
            assert self.announced < first, "the core waits only for a small and urgent batch"

    async def install(self, ahead):
        if self.base > self.released:
            return
        self.base = self.released + ahead
        if ahead:
            await trio.sleep(self.latency_s() / 2)
        self.released = self.base
        self.due_s[self.base] = trio.current_time()
        self.applier.take_snapshot(Base(self.base))

    async def rebuild(self, behind):
        if self.is_rebuilding or self.announced < self.base:
            return
        before = self.machine.counts["rebuilds"]
        self.is_rebuilding = True
        await self.applier.rebuild(Base(max(self.base, self.announced - behind)))
        self.is_rebuilding = False
        assert self.machine.counts["rebuilds"] == before + 1

    async def fill_disk(self, duration_s, error=errno.ENOSPC):
        self.machine.error = error
        await trio.sleep(duration_s)
        self.machine.error = 0

    async def stall_log(self, age_s):
        self.monitor.log_writes_since_s = trio.current_time() - age_s
        await trio.sleep(HANGS_AFTER_S / 2)
        self.monitor.log_writes_since_s = math.inf

    def index_at(self, ahead):
        return 0 if ahead is None else max(self.released + ahead, 0)

    async def query(self, ahead, is_short, needs_space=False, timeout_s=1.0, patience_s=2.0):
        query = Query(next(self.numbers), is_short, needs_space)
        index = self.index_at(ahead)
        deadline = trio.current_time() + timeout_s
        before = self.machine.counts.copy()

        self.queries[query] = index
        with trio.move_on_after(patience_s) as patience:
            outcome = await outcome_of(self.applier.query(query, index, deadline))
        del self.queries[query]
        assert trio.current_time() <= deadline
        if patience.cancelled_caught:
            return

        if isinstance(outcome, DeadlineExceeded):
            assert trio.current_time() == deadline
        elif isinstance(outcome, NotDone):
            since = self.machine.counts - before
            is_behind = index > self.announced or since["replacements"]
            assert outcome.reason == "disk-full"
            assert (needs_space and since["errors"]) or (is_behind and self.monitor.is_full)
        else:
            assert outcome[0] == query
            assert outcome[1] >= index

    async def query_together(self, ahead, is_short):
        async with trio.open_nursery() as callers:
            for _ in range(3):
                callers.start_soon(self.query, ahead, is_short)

    async def run_job(self, ahead, patience_s=9.0, leaves_at_result=False, precedes_entry=False):
        number = next(self.numbers)
        index = self.index_at(ahead)
        is_in_time = index >= self.released and not self.is_rebuilding
        replacements = self.machine.counts["replacements"]
        self.machine.counts["jobs"] += 1

        def job(machine):
            machine.enter(needs_space=False)
            assert not machine.uncommitted
            assert machine.applied_index >= index
            if is_in_time and machine.counts["replacements"] == replacements:
                assert machine.applied_index == index
            self.unclaimed.add(number)
            if leaves_at_result:
                machine.on_return.append(patience.cancel)
            return number

        def claim(result):
            assert result == number
            self.unclaimed.remove(number)

        self.jobs[number] = index
        with trio.move_on_after(patience_s) as patience:
            if index:
                wait_for_result = self.applier.schedule(job, claim, index)
                if precedes_entry:  # before the applier has a turn
                    await self.release(1, may_delay=False)
                claim(await wait_for_result())
            else:
                claim(await self.applier.between_batches(job, claim))
        del self.jobs[number]

    # --- checks ------------------------------------------------------------------------------------------------------

    def check(self):
        self.applier.check_invariants()
        self.tokens.deadlines.check_invariants()
        reported = self.applier.statistics()
        assert reported.waiting_queries == len(self.queries)
        assert reported.open_requests == len(self.queries) + len(self.jobs)
        if self.blocking_calls:
            return

        counts = self.machine.counts
        assert not self.unclaimed
        assert self.commits_heard == counts["commits"]
        assert reported.queries == counts["queries"]
        assert (reported.restored, reported.rebuilds) == (counts["replacements"], counts["rebuilds"])
        assert self.applier.is_blocked_by_full_disk == (self.monitor.is_full and self.announced < self.released)
        if self.monitor.is_full:
            assert not self.queries, "no query waits for disk space"
        elif self.base <= self.released:
            assert reported.backlog == self.released - self.announced
            self.check_nothing_is_due()

    def check_nothing_is_due(self):
        now_s = trio.current_time()
        assert not self.is_rebuilding
        assert now_s < self.machine.commit_due_s
        assert self.machine.uncommitted < self.limits.commit_entries
        assert all(now_s < due_s for index, due_s in self.due_s.items() if index > self.announced)
        assert all(index > self.released for index in (*self.queries.values(), *self.jobs.values()))

    async def finish(self):
        periods = trio.current_time() / self.limits.commit_period_s
        counts = self.machine.counts
        assert counts["small commits"] <= periods + counts["jobs"] + counts["replacements"]

        await settle(60.0)
        self.check()
        assert not self.blocking_calls
        assert not self.monitor.is_full
        assert self.announced == self.released


@pytest.mark.long
@settings(max_examples=examples(40, 80))
@given(LIMITS, st.sampled_from((1000, 3, 0)), st.sampled_from((0, 12)), st.booleans(), st.integers(0, 255), STEPS)
def test_applier_does_all_work_once_in_order_and_when_it_is_due(limits, in_memory, on_disk, is_remote, seed, steps):
    latency_s = partial(Random(seed).choice, (0, MS, 2 * MS))
    play(Model(limits, in_memory=in_memory, on_disk=on_disk, is_remote=is_remote, latency_s=latency_s), steps, seed)


ENTRY = ("release", {"length": 1, "may_delay": False})
DELAYED_ENTRY = ("release", {"length": 1, "may_delay": True})
SHORT_QUERY = ("query", {"ahead": 0, "is_short": True, "needs_space": True})
LONG_QUERY = ("query", {"ahead": 0, "is_short": False})
FULL_DISK = ("fill_disk", {"duration_s": RETRY_S + 0.1})
AT_REST = (SHORT_QUERY, 1.0)
TYPICAL_STEPS = (
    ENTRY,
    DELAYED_ENTRY,
    ("release", {"length": 2, "may_delay": False}),
    SHORT_QUERY,
    ("query", {"ahead": 1, "is_short": True}),
    *(("run_job", {"ahead": ahead, "precedes_entry": ahead == 0}) for ahead in (0, 1)),
    ("install", {"ahead": 2}),
    ("rebuild", {"behind": 1}),
)
CONDITIONS = {
    "idle": [AT_REST],
    "busy worker": [AT_REST, (LONG_QUERY, 0)],
    "reading the log": [(LONG_QUERY, MS)],
    "commit on a full disk": [AT_REST, (ENTRY, 0), (FULL_DISK, 0.3)],
}


@pytest.mark.long
@pytest.mark.parametrize("condition", CONDITIONS)
def test_applier_handles_every_pair_of_typical_steps(condition):
    limits = Limits(max_apply_bytes=4, max_apply_entries=2, commit_period_s=0.25)
    for first, second in product(TYPICAL_STEPS, repeat=2):
        play(Model(limits, on_disk=1), [*CONDITIONS[condition], (first, 0), (second, 20 * MS)], 0)


@pytest.mark.parametrize("is_remote", BOTH)
@pytest.mark.parametrize("use", [ENTRY, SHORT_QUERY])
def test_io_error_of_the_state_machine_stops_the_applier(use, is_remote):
    steps = [AT_REST, (("fill_disk", {"duration_s": 1.0, "error": errno.EIO}), 0), (use, 0)]
    with pytest.RaisesGroup(EngineError, flatten_subgroups=True):
        play(Model(Limits(), is_remote=is_remote), steps, 0)


@pytest.mark.parametrize(("in_memory", "log_reads"), [(0, 1), (1, 0)])
def test_queued_entry_is_dropped_and_read_again_only_if_the_log_evicts_it(in_memory, log_reads):
    model = Model(Limits(), in_memory=in_memory)
    play(model, [AT_REST, (DELAYED_ENTRY, 0), (DELAYED_ENTRY, 0)], 0)
    assert model.machine.counts["log reads"] == log_reads
