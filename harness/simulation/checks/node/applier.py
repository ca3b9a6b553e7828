"""Checks that an applier runs entries, queries and jobs as soon as they are due, and no sooner."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from harness.simulation.checks.node.watch import (
    INSTANT_S,
    NodeWatch,
    Original,
    Wait,
    Watch,
    intercept,
    outcome_of,
    unwrap,
)
from impl.node.applier import Applier
from impl.node.futures import DeadlineExceeded
from impl.raft.messages import Entry


class ApplierCheck:
    """``is_blocked`` returns whether the applier has to wait for disk space, or for a snapshot that is on its way."""

    def __init__(self, watch: Watch, applier: Applier[Any], is_blocked: Callable[[], bool]) -> None:
        self._watch = watch
        self._applier = applier
        self._is_blocked = is_blocked
        self._released_index = applier.applied_index
        self._reported_index = applier.applied_index
        self._unapplied: deque[tuple[int, float, float]] = deque()  # last index, time of release, allowed delay
        self._queries: dict[Wait, int] = {}  # with the index that each waits for
        self._jobs: dict[Wait, int] = {}
        self._asked = 0
        self._answered = 0

        intercept(applier, "query", self._query)
        intercept(applier, "schedule", self._schedule)
        watch.inspections.append(self._inspect)
        watch.audits.append(self._audit)

    @classmethod
    def of_node(cls, watch: NodeWatch) -> None:
        """Observe the applier of a whole node."""
        core = watch.core
        applier = watch.raft.applier

        def is_blocked() -> bool:
            lacks_state = watch.raft.snapshotter.newest is None and applier.applied_index < core.log.base.index
            return lacks_state or core.durability.disk_full or core.released_index < core.log.base.index

        check = cls(watch, applier, is_blocked)
        check._released_index = core.released_index  # ahead of the applier if the state is lost

        def release(entries: Sequence[Entry]) -> None:
            is_awaited = core.role == "leader" or watch.has_subscribers()
            check.released(entries[-1].index, 0.0 if is_awaited else watch.raft.limits.max_batch_delay_s)

        def take(original: Original, entries: Sequence[Entry], **options: int) -> None:
            is_awaited = core.role == "leader" or watch.has_subscribers()
            if options.get("may_delay", False) == is_awaited or options.get("evicted", 0) != core.log.evicted:
                watch.fail("wrong-effect", f"misinforms its applier of who waits or of what is in memory: {options}")
            original(entries, **options)

        def report(original: Original, index: int) -> None:
            check.reported(index)
            original(index)

        watch.on_effect["apply"].append(release)
        watch.on_effect["restore"].append(lambda base: check.released(base.index, 0.0))
        intercept(applier, "take", take)
        intercept(watch.raft.driver, "applied", report)

    def released(self, index: int, delay_s: float) -> None:
        """Record that the applier may advance to this index, and must do so within ``delay_s``."""
        watch = self._watch
        self._released_index = index
        self._unapplied.append((index, watch.clock.now, delay_s))
        watch.touch()
        if delay_s:
            watch.after(watch.clock.now + delay_s, self._inspect)

    def reported(self, index: int) -> None:
        """Record that the applier has announced this applied index."""
        self._reported_index = index
        while self._unapplied and self._unapplied[0][0] <= index:
            self._unapplied.popleft()
        self._watch.touch()

    async def _query(self, original: Original, query: Any, index: int, deadline: float = math.inf) -> Any:
        watch = self._watch
        wait = Wait("a query")
        self._queries[wait] = index
        self._asked += 1
        watch.touch()
        watch.require_end(wait, "its deadline has passed", deadline)
        try:
            with wait:
                outcome = await outcome_of(original(query, index, deadline))
        finally:
            del self._queries[wait]
            watch.touch()

        if isinstance(outcome, DeadlineExceeded) and watch.clock.now < deadline:
            watch.fail("needless-refusal", f"times a query out {deadline - watch.clock.now:.3f} s early")
        if not isinstance(outcome, Exception):
            self._answered += 1
            if self._reported_index < index:
                watch.fail("early-query", f"answers a query for entry {index} at entry {self._reported_index}")
        return unwrap(outcome)

    def _schedule(
        self, original: Original, job: Original, release: Original, index: int
    ) -> Callable[[], Awaitable[Any]]:
        wait = Wait("a job")
        wait_for_result = original(job, release, index)
        self._watch.touch()

        async def observed() -> Any:
            self._jobs[wait] = index
            try:
                return await wait_for_result()
            finally:
                del self._jobs[wait]
                self._watch.touch()

        return observed

    def _is_free(self) -> bool:
        return not self._watch.process.blocking_calls and not self._is_blocked()

    def _inspect(self) -> None:
        watch = self._watch
        if not (self._unapplied or self._queries or self._jobs) or not self._is_free():
            return

        for index, released_s, delay_s in self._unapplied:
            if watch.clock.now > max(released_s, watch.process.resumed_s) + delay_s + INSTANT_S / 2:
                watch.fail("needless-wait", f"is idle, but has not reported the committed entry {index} as applied")
        for wait, index in (*self._queries.items(), *self._jobs.items()):
            if index <= self._released_index:
                watch.fail("needless-wait", f"is idle, but keeps {wait.name} waiting for the committed entry {index}")

    def _audit(self) -> None:
        watch = self._watch
        reported = self._applier.statistics()
        watch.compare("waiting queries", reported.waiting_queries, len(self._queries))
        watch.compare("answered queries", reported.queries, self._answered, self._asked)
        watch.compare("open queries and jobs", reported.open_requests, len(self._queries) + len(self._jobs), math.inf)
        if self._is_free():
            watch.compare("unapplied entries", reported.backlog, self._released_index - self._reported_index)
