"""Drives an applier by itself: entries, snapshots, queries, jobs, cancellations and disk errors in any order.

On a whole node, these meet in the same millisecond only a few times per run.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Sequence
from random import Random
from typing import Any

import trio

from harness.simulation.checks.node.applier import ApplierCheck
from harness.simulation.checks.node.watch import INSTANT_S, Watch, outcome_of
from harness.simulation.cluster.environment import SimulatedThreads
from harness.simulation.runtime.scheduler import Process, wait_out
from harness.simulation.workloads.raft.counting_machine import CountingMachine, EngineError, Query
from harness.simulation.workloads.workload import Workload
from impl.node import reasons
from impl.node.applier import Applier
from impl.node.disk_io import RETRY_S, DiskMonitor
from impl.node.futures import DeadlineExceeded, Tokens
from impl.node.service import NotDone
from impl.node.state_machine import Application
from impl.raft.messages import Base, Entry
from impl.runtime.limits import Limits

OPERATIONS_PER_APPLIER = 100
PAUSES_S = (0.0, 0.0, 0.0, 0.001, 0.002, 0.004, 0.01, 0.06)
PATIENCE_S = (0.0, 0.001, 0.003, 0.01, 0.1, 1.0, 1.0, 1.0, 1.0)
WORK_S = (0.0, 0.001, 0.002, 0.004)
"""The times of blocking calls. They are round, so that results and cancellations often come in the same instant."""

REBUILD_S = 10.0
"""Longer than all operations together can keep the disk full."""

SETTLE_S = RETRY_S + 2.0


async def drive_appliers(workload: Workload) -> None:
    """Run one applier per step, each with limits of its own, until an I/O error stops it."""
    async with trio.open_nursery() as nursery:
        for number in range(workload.steps):
            watch = Watch(f"applier {number + 1}", Process(workload.cluster.clock, ""), workload.journal)
            nursery.start_soon(_Trial(watch, Random(workload.random.getrandbits(32))).run)


def _entries(first: int, last: int) -> list[Entry]:
    return [Entry(index, 1, bytes(index % 7)) for index in range(first, last + 1)]


class _Trial:
    """One applier, and the log that feeds it."""

    def __init__(self, watch: Watch, random: Random) -> None:
        self._watch = watch
        self._random = random
        self._limits = Limits(
            max_apply_entries=random.choice((1, 3, 64)),
            max_apply_bytes=random.choice((8, 1000)),
            max_inline_entries=random.choice((1, 4)),
            max_batch_delay_s=random.choice((0.005, 0.05)),
            max_turn_queries=random.choice((1, 2, 32)),
            commit_entries=random.choice((4, 1000)),
            commit_period_s=random.choice((0.02, 0.25)),
            min_watched_deadlines=2,
        )
        self._kept_entries = random.choice((0, 3, 1000))  # in the log's memory
        self._is_remote = random.random() < 0.3
        self._started_s = watch.clock.now

        self._base = 0  # of the log; beyond ``_released`` while a snapshot is on its way
        self._released = 0
        self._announced = 0
        self._open_queries = 0
        self._jobs = 0
        self._unclaimed: set[int] = set()  # the jobs whose results were neither returned nor released
        self._is_rebuilding = False
        self._commits_heard = 0

        self._threads = SimulatedThreads(watch.process, lambda: random.choice(WORK_S))
        self._monitor = DiskMonitor(lambda _: None)
        self._machine = CountingMachine(watch, self._limits, self._threads, self._may_block)
        self._tokens = Tokens(self._limits)
        self._applier = self._new_applier()
        self._check = ApplierCheck(watch, self._applier, lambda: self._monitor.is_full or self._base > self._released)
        watch.inspections.append(self._inspect)

    def _new_applier(self) -> Applier[Any]:
        application = Application(
            to_entry=bytes,
            encode_command=bytes,
            decode_command=bytes,
            encode_response=bytes,
            decode_response=bytes,
            may_block=self._is_remote,
            is_short=lambda query: query.is_short,
            storage_errors=(EngineError,),
        )
        return Applier[Any](
            machine=self._machine,
            read_snapshot=lambda base: [b"%d" % base.index],
            run_blocking=self._machine.run_blocking,
            disk_monitor=self._monitor,
            tokens=self._tokens,
            on_applied=self._on_applied,
            on_restored=lambda base: self._announce(base.index),
            application=application,
            read_log=self._read_log,
            limits=self._limits,
        )

    async def run(self) -> None:
        with self._watch.process.entered():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_applier, nursery.cancel_scope)
                nursery.start_soon(self._tokens.deadlines.run)
                nursery.start_soon(self._hear_commits)
                await self._operate()
                await self._check_at_rest()
                await self._break_disk()
                nursery.cancel_scope.cancel()

    async def _run_applier(self, trial: trio.CancelScope) -> None:
        try:
            await self._applier.run()
        except* EngineError:
            if self._machine.error != errno.EIO:
                self._watch.fail("unexpected-exit", "stops, although its disk is only full")
        finally:
            self._watch.process.is_stopping = True
            trial.cancel()

    async def _operate(self) -> None:
        random = self._random
        weights = {
            self._release: 10,
            self._query: random.choice((2, 10)),
            self._run_job: random.choice((0, 2, 5)),
            self._install: random.choice((0, 1)),
            self._rebuild: random.choice((0, 1)),
            self._fill_disk: random.choice((0, 0.5)),
            self._stall_log: 0.5,
        }
        await self._release(omitted=random.choice((0, 12)))  # as after a restart with a long log
        async with trio.open_nursery() as callers:
            for operation in random.choices([*weights], [*weights.values()], k=OPERATIONS_PER_APPLIER):
                callers.start_soon(operation)
                await trio.sleep(random.choice(PAUSES_S))

    # --- the log -----------------------------------------------------------------------------------------------------

    async def _release(self, omitted: int = 0) -> None:
        if self._base > self._released:
            return
        first = self._released + omitted + 1
        self._released = first + self._random.choice((0, 0, 1, 3, 6))
        may_delay = self._random.random() < 0.4
        self._check.released(self._released, self._limits.max_batch_delay_s if may_delay else 0.0)
        evicted = max(first - 1 - self._kept_entries, 0)
        self._applier.take(_entries(first, self._released), may_delay=may_delay, evicted=evicted)
        if self._announced >= first and (may_delay or self._released - first >= self._limits.max_inline_entries):
            self._watch.fail("state-machine-use", "makes the Raft core wait for a batch that is large or not urgent")

    async def _read_log(self, first: int, last: int) -> Sequence[Entry]:
        if not first <= last <= self._released:
            self._watch.fail("state-machine-use", f"reads the entries {first} to {last}, of {self._released} committed")
        entries = await self._threads(_entries, first, min(last, first + 4))
        self._watch.touch()
        return entries if first > self._base else ()

    async def _install(self) -> None:
        if self._base > self._released:
            return
        self._base = self._released + self._random.randint(1, 5)
        await trio.sleep(self._random.choice(WORK_S))
        self._released = self._base
        self._check.released(self._base, 0.0)
        self._applier.take_snapshot(Base(self._base))

    async def _rebuild(self) -> None:
        if self._is_rebuilding or self._announced < self._base:
            return
        before = self._machine.counts["rebuilds"]
        self._is_rebuilding = True
        self._watch.touch()
        with trio.move_on_after(REBUILD_S):
            await self._applier.rebuild(Base(max(self._base, self._announced - self._random.randrange(8))))
        self._is_rebuilding = False
        self._check.released(self._released, self._limits.max_batch_delay_s)
        self._check.reported(self._announced)
        self._watch.compare("rebuilds", before + 1, self._machine.counts["rebuilds"])

    def _on_applied(self, entries: Sequence[Entry], replies: Sequence[int]) -> None:
        if entries[0].index != self._announced + 1 or replies != [entry.index for entry in entries]:
            self._watch.fail("apply-order", f"announces the replies to {replies} after entry {self._announced}")
        self._announce(entries[-1].index)
        if self._machine.commit_due_s == math.inf:
            self._machine.commit_due_s = self._watch.clock.now + self._limits.commit_period_s
            self._watch.after(self._machine.commit_due_s, self._inspect)

    def _announce(self, index: int) -> None:
        self._announced = index
        self._check.reported(index)
        self._watch.compare("applied entries", index, self._machine.applied_index)

    # --- the disk ----------------------------------------------------------------------------------------------------

    def _may_block(self) -> bool:
        return self._is_remote or self._monitor.is_full or self._monitor.log_writes_since_s == -math.inf

    async def _fill_disk(self) -> None:
        self._machine.error = errno.ENOSPC
        await trio.sleep(self._random.choice((0.002, 0.02, 0.02, 1.2 * RETRY_S)))
        self._machine.error = 0

    async def _stall_log(self) -> None:
        self._monitor.log_writes_since_s = -math.inf
        await trio.sleep(0.05)
        self._monitor.log_writes_since_s = math.inf

    async def _break_disk(self) -> None:
        self._machine.error = errno.EIO
        if self._random.random() < 0.5:
            await self._release()
        else:
            await outcome_of(self._applier.query(Query(0, is_short=True, needs_space=True), 0))
        await trio.sleep(RETRY_S)
        self._watch.fail("survived-disk-error", "keeps running after an I/O error of its state machine")

    # --- callers -----------------------------------------------------------------------------------------------------

    def _draw_index(self) -> int:
        return self._random.choice((0, self._announced, self._released, self._released + self._random.randint(1, 6)))

    async def _query(self) -> None:
        random = self._random
        query = Query(random.getrandbits(32), is_short=random.random() < 0.7, needs_space=random.random() < 0.3)
        index = self._draw_index()
        errors = self._machine.counts["ENOSPC"]
        replacements = self._machine.counts["replacements"]
        self._open_queries += 1
        with trio.move_on_after(random.choice(PATIENCE_S)) as patience:
            outcome = await outcome_of(
                self._applier.query(query, index, trio.current_time() + random.choice(PATIENCE_S))
            )
        self._open_queries -= 1
        if patience.cancelled_caught or isinstance(outcome, DeadlineExceeded):
            return

        if isinstance(outcome, NotDone):
            has_failed = query.needs_space and self._machine.counts["ENOSPC"] > errors
            is_behind = index > self._announced or self._machine.counts["replacements"] > replacements
            if outcome.reason != reasons.DISK_FULL or not (has_failed or (is_behind and self._monitor.is_full)):
                self._watch.fail("needless-refusal", f"refuses a query for entry {index} as {outcome.reason}")
        elif outcome[0] != query or outcome[1] < index:
            self._watch.fail("early-query", f"answers {query} for entry {index} with {outcome}")

    async def _run_job(self) -> None:
        self._jobs += 1
        number = self._jobs
        index = self._draw_index()
        is_ahead = index >= self._released and not self._is_rebuilding
        replacements = self._machine.counts["replacements"]

        def job(machine: CountingMachine) -> int:
            machine.enter("runs a job", needs_space=False)
            is_late = is_ahead and machine.applied_index > index and machine.counts["replacements"] == replacements
            if machine.applied_index < index or is_late or machine.uncommitted:
                state = f"entry {machine.applied_index}, with {machine.uncommitted} uncommitted"
                self._watch.fail("state-machine-use", f"runs a job for entry {index} at {state}")
            self._unclaimed.add(number)
            if number % 4 == 0:
                machine.on_return = patience.cancel
            return number

        def claim(result: int) -> None:
            if result != number or number not in self._unclaimed:
                self._watch.fail("wrong-outcome", f"hands out the result {result} for job {number}, or does so twice")
            self._unclaimed.discard(number)

        # Some callers give up in the very instant in which the worker returns.
        patience = trio.move_on_after(self._random.choice(PATIENCE_S))
        with patience:
            if index:
                claim(await self._applier.schedule(job, claim, index)())
            else:
                claim(await self._applier.between_batches(job, claim))

    async def _hear_commits(self) -> None:
        while True:
            await self._applier.wait_for_commit()
            self._commits_heard += 1
            if self._commits_heard > self._machine.counts["commits"]:
                return

    # --- checks ------------------------------------------------------------------------------------------------------

    def _inspect(self) -> None:
        watch = self._watch
        machine = self._machine
        if watch.process.blocking_calls:
            return
        if self._unclaimed:
            watch.fail("leak", f"has neither returned nor released the result of job {min(self._unclaimed)}")
        watch.compare("commits", self._commits_heard, machine.counts["commits"])
        if self._applier.is_blocked_by_full_disk != (self._monitor.is_full and self._announced < self._released):
            watch.fail("wrong-readiness", "is wrong about whether a full disk keeps it from applying entries")

        if self._monitor.is_full:
            if self._open_queries:
                watch.fail("needless-wait", "lets a query wait for disk space, instead of answering or refusing it")
            return
        is_old = watch.clock.now > machine.commit_due_s + INSTANT_S / 2
        if is_old or machine.uncommitted >= self._limits.commit_entries or self._is_rebuilding:
            watch.fail("needless-wait", "is idle, although a commit or a rebuild is due")

    async def _check_at_rest(self) -> None:
        watch = self._watch
        counts = self._machine.counts

        def has_work() -> bool:
            return bool(self._monitor.is_full or watch.process.blocking_calls or self._announced < self._released)

        if await wait_out(has_work, SETTLE_S):
            watch.fail("liveness", f"has applied {self._announced} of {self._released} entries, or never rests")

        reported = self._applier.statistics()
        watch.compare("answered queries", reported.queries, counts["queries"])
        watch.compare("restored snapshots", reported.restored, counts["replacements"])
        watch.compare("rebuilds", reported.rebuilds, counts["rebuilds"])
        watch.compare("open queries and jobs", reported.open_requests, 0)
        periods = (watch.clock.now - self._started_s) / self._limits.commit_period_s
        if counts["small commits"] > periods + self._jobs + counts["replacements"]:
            watch.fail("state-machine-use", f"commits {counts['small commits']} times before that is due")
        watch.journal.digest.update(repr(sorted(counts.items())).encode())
