"""Decides whether the harness, rather than the system or ``--rate``, limited a run's rate of operations.

The clients and the proxies share one Python process, and so about one core. That process is the limit in an interval if
the clients fell short of the requested rate while it was hardly ever idle. Waiting for a core counts as busy only if
the harness uses more CPU time than the nodes together: a system that takes the cores is itself the limit.
"""

import os
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import trio

from telegraft.harness.cluster.machine_load import CpuTimes, cpu_times_of, process_cpu_s
from telegraft.harness.verdict.result_keys import Rate

INTERVAL_S = 1.0

SATURATED_SHARE = 0.8
"""The share of an interval for which a saturated harness is busy."""

SHORTFALL = 0.8
"""The share of the requested rate below which the clients have fallen short. Their pauses are random."""

LIMITED_SHARE = 1 / 3
"""The share of the run from which the limit is reported. During faults, the clients mostly wait for the system."""


class Interval(NamedTuple):
    """What happened in a part of the workload."""

    seconds: float
    operations: int
    cpu_s: float  # of all threads of the harness
    waited_s: float  # by the harness, for a core
    nodes_cpu_s: float

    def is_limited(self, requested_per_s: float) -> bool:
        busy_s = self.cpu_s
        if self.cpu_s > self.nodes_cpu_s:
            busy_s += self.waited_s
        has_fallen_short = self.operations < SHORTFALL * requested_per_s * self.seconds
        return has_fallen_short and busy_s >= SATURATED_SHARE * self.seconds


class RateMonitor:
    """Compares the rate of a workload with ``requested_per_s``, and the harness's CPU time with the elapsed time."""

    def __init__(self, requested_per_s: float) -> None:
        self._requested_per_s = requested_per_s
        self.intervals: list[Interval] = []

    async def watch(self, operations: Callable[[], int], node_pids: Callable[[], Iterable[int]]) -> None:
        """Add intervals until canceled. ``operations`` returns the number of completed operations."""
        before = _Reading(operations(), node_pids())
        while True:
            await trio.sleep(INTERVAL_S)
            now = _Reading(operations(), node_pids())
            self.intervals.append(now.since(before))
            before = now

    def record(self) -> dict[str, Any]:
        """Return the key ``rate`` of verdict.json. ``harness_limit`` is a message, or empty if there was no limit."""
        if not self.intervals:
            return Rate(requested_per_s=self._requested_per_s, harness_limit="").record()

        seconds = sum(interval.seconds for interval in self.intervals)
        reached_per_s = sum(interval.operations for interval in self.intervals) / seconds
        limited_s = sum(interval.seconds for interval in self.intervals if interval.is_limited(self._requested_per_s))
        message = (
            f"the harness, not the system, limited the rate to {reached_per_s:,.0f} of the requested "
            f"{self._requested_per_s:,.0f} operations per second: its process, which runs the clients and the proxies, "
            f"was saturated for {limited_s:.0f} of {seconds:.0f} s"
        )
        return Rate(
            requested_per_s=self._requested_per_s,
            reached_per_s=round(reached_per_s, 1),
            harness_cores=round(sum(interval.cpu_s for interval in self.intervals) / seconds, 2),
            harness_limit=message if limited_s > LIMITED_SHARE * seconds else "",
        ).record()


class _Reading:
    """The cumulative counters at one moment."""

    def __init__(self, operations: int, node_pids: Iterable[int]) -> None:
        self.time_s = trio.current_time()
        self.operations = operations
        self.cpu_s = time.process_time()
        self.main_thread = cpu_times_of(os.getpid()) or CpuTimes()
        self.nodes_cpu_s = {pid: cpu_s for pid in node_pids if (cpu_s := process_cpu_s(pid)) is not None}

    def since(self, before: _Reading) -> Interval:
        cpu_s = self.cpu_s - before.cpu_s
        main = self.main_thread - before.main_thread
        return Interval(
            seconds=self.time_s - before.time_s,
            operations=self.operations - before.operations,
            cpu_s=cpu_s,
            # The threads of a blocking adapter take turns with the main thread, and are assumed to wait in proportion.
            waited_s=main.waited_s * cpu_s / main.ran_s if main.ran_s else 0.0,
            nodes_cpu_s=sum(total_s - before.nodes_cpu_s.get(pid, 0) for pid, total_s in self.nodes_cpu_s.items()),
        )
