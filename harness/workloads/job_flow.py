"""Follows the adds of an application with workers while the clients run, and decides when they may add more.

An add is a job from its acknowledgment until a read shows it. Clients can enqueue far more than ordinary workers
finish, so they wait while the jobs exceed a limit. That limit is a few seconds of work, which leaves each fault
something to lose.

A job that is lost or leased must not hold the clients for ever. So when nothing arrives, single adds get through, and
the jobs that a later one has overtaken no longer count. All this only steers the run:
``telegraft.harness.workloads.add_backlog`` and the checker judge the final reads.
"""

import math
from collections import defaultdict, deque
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median_low
from typing import Any

import trio

from linearizability.values import as_integer, as_value
from telegraft.harness.workloads.workload import Request

MIN_BACKLOG = 20
"""The jobs that may wait before any has arrived."""

BACKLOG_S = 2.0
"""Beyond those, as many may wait as the workers have ever finished in this time."""

READ_INTERVAL_S = 0.1
"""The pause between the extra reads that look for jobs."""

STALL_S = (1.0, 5.0)
"""The work has stalled after twice the usual pause between arrivals, within these bounds."""

PAUSES_KEPT = 5


@dataclass
class _Job:
    mark: Any  # the element of a set, or the sum that a counter has with this add
    added_s: float
    missing_s: float  # the last moment at which it had not arrived


@dataclass
class _Key:
    jobs: list[_Job] = field(default_factory=list)
    total: int = 0  # of a counter's acknowledged adds
    read_s: float = -math.inf
    level: int = 0  # the most by which a read has shown a counter to have risen
    level_s: float = -math.inf  # the last moment at which it was no higher


class JobFlow:
    """Implements ``telegraft.harness.faults.family.Jobs``. Unless ``is_paced``, only ``draining`` holds the clients."""

    def __init__(self, *, is_counter: bool, is_paced: bool, initial: Any = None) -> None:
        self._is_counter = is_counter
        self._is_paced = is_paced
        self._initial = initial if isinstance(initial, int) else 0
        self._keys: defaultdict[Hashable, _Key] = defaultdict(_Key)
        self.waiting = 0
        self.worked_s = -math.inf
        self._newest_s = -math.inf  # when the newest job that has arrived was added
        self._arrivals_s: deque[float] = deque()  # within ``BACKLOG_S`` of the last
        self._pauses_s: deque[float] = deque(maxlen=PAUSES_KEPT)
        self._limit = MIN_BACKLOG
        self._moved_s = -math.inf  # the last arrival, or the last add that got through
        self._next_read_s = -math.inf
        self._watchers = 0
        self._is_draining = False

    def note_add(self, add: Request, called_s: float) -> None:
        """Take note of an add that was acknowledged."""
        key = self._keys[add.key]
        if self._is_counter:
            key.total += add.value
        mark = self._initial + key.total if self._is_counter else as_value(add.value)
        key.jobs.append(_Job(mark, called_s, called_s))
        self.waiting += 1

    def note_read(self, name: Hashable, reply: Any, called_s: float) -> None:
        """Take note of a successful read. A reply of the wrong type shows no job, and is left to the checker."""
        key = self._keys[name]
        key.read_s = trio.current_time()
        shown = self._shown(key.jobs, reply)
        may_show_work = not self._is_counter or self._note_sum(key, reply, called_s)
        for job in key.jobs:
            if job.mark in shown:
                if may_show_work:
                    self.worked_s = max(self.worked_s, job.missing_s)
                self._note_arrival(job, key.read_s)
            else:
                job.missing_s = max(job.missing_s, called_s)
        self._keep(key, [job for job in key.jobs if job.mark not in shown])

    def _note_sum(self, key: _Key, reply: Any, called_s: float) -> bool:
        """Return whether a counter has risen. Unlike the marks, that shows work despite lost and unknown adds."""
        total = as_integer(reply)
        level = total - self._initial if isinstance(total, int) else 0
        has_risen = level > key.level
        if has_risen:
            key.level = level
            self.worked_s = max(self.worked_s, key.level_s)
        key.level_s = max(key.level_s, called_s)
        return has_risen

    def _shown(self, jobs: list[_Job], reply: Any) -> set[Any]:
        if self._is_counter and isinstance(total := as_integer(reply), int):
            return {job.mark for job in jobs if job.mark <= total}
        if not self._is_counter and isinstance(reply, list | tuple | set | frozenset):
            return set(map(as_value, reply))
        return set()

    def _keep(self, key: _Key, jobs: list[_Job]) -> None:
        self.waiting -= len(key.jobs) - len(jobs)
        key.jobs = jobs

    def _note_arrival(self, job: _Job, now_s: float) -> None:
        self._newest_s = max(self._newest_s, job.added_s)
        self._moved_s = now_s

        arrivals_s = self._arrivals_s
        if arrivals_s and arrivals_s[-1] < now_s:
            self._pauses_s.append(now_s - arrivals_s[-1])
        arrivals_s.append(now_s)
        while arrivals_s[0] < now_s - BACKLOG_S:
            arrivals_s.popleft()
        self._limit = max(self._limit, MIN_BACKLOG + len(arrivals_s))

    @property
    def _is_holding(self) -> bool:
        return self._is_draining or (self._is_paced and self.waiting >= self._limit)

    def take_turn(self) -> bool:
        """Return whether a client may make its next operation now."""
        now_s = trio.current_time()
        if self._is_holding:
            shortest_s, longest_s = STALL_S
            stall_s = min(max(2 * median_low(self._pauses_s or [0.0]), shortest_s), longest_s)
            if now_s - self._moved_s < stall_s:
                return False
            for key in self._keys.values():
                self._keep(key, [job for job in key.jobs if job.added_s > self._newest_s])
            if self._is_draining and not self.waiting:
                return False
        self._moved_s = now_s
        return True

    def take_read(self) -> Hashable | None:
        """Return the key that a client should read to look for jobs, if any. The workload may have retired it."""
        now_s = trio.current_time()
        is_wanted = self._is_holding or self._watchers
        if not is_wanted or not self.waiting or now_s < self._next_read_s:
            return None
        self._next_read_s = now_s + READ_INTERVAL_S
        name = min((name for name, key in self._keys.items() if key.jobs), key=lambda name: self._keys[name].read_s)
        self._keys[name].read_s = now_s
        return name

    @contextmanager
    def watching(self) -> Iterator[None]:
        self._watchers += 1
        try:
            yield
        finally:
            self._watchers -= 1

    @contextmanager
    def draining(self) -> Iterator[None]:
        self._is_draining = True
        try:
            yield
        finally:
            self._is_draining = False
