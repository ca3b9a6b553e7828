"""Decides how many runs the machine carries at a time, from how long its cores are idle."""

import os
import sys
import time
from collections.abc import Callable

lazy import psutil

WINDOW_S = 5.0
"""The time over which the idle cores are measured. A further run has started its nodes by then."""

ROOM_CORES = 0.4
"""A light run needs about this much, so it starves none of the others."""

FULL_CORES = 0.04
"""With less idle time, the next run that ends is not replaced."""

MAX_JOBS = 8
"""Each job is a cluster with its own memory, so only the number of cores raises the number of jobs above this."""


def total_busy_s() -> float:
    """Return how long the cores on which this process may run have been busy in all."""
    times = psutil.cpu_times(percpu=True)
    usable = os.sched_getaffinity(0) if sys.platform == "linux" else range(len(times))
    return float(sum(_busy_s(core._asdict()) for number, core in enumerate(times) if number in usable))


def _busy_s(times: dict[str, float]) -> float:
    return sum(times.get(name, 0.0) for name in ("user", "nice", "system", "irq", "softirq", "steal"))


class Capacity:
    """There is at least one job for each of the ``cores``. Under a CPU quota, those may be fewer than the machine's."""

    def __init__(
        self, cores: int, busy_s: Callable[[], float] = total_busy_s, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._cores = cores
        self._busy_s = busy_s
        self._clock = clock
        self._jobs = cores
        self._idle_cores: float = cores  # in the last window
        self._begin_window()

    def _begin_window(self) -> None:
        self._began_s = self._clock()
        self._earlier_busy_s = self._busy_s()

    def jobs(self, running: int) -> int:
        passed_s = self._clock() - self._began_s
        if passed_s < WINDOW_S:
            return self._jobs

        idle_cores = self._cores - (self._busy_s() - self._earlier_busy_s) / passed_s
        self._begin_window()
        recent = (idle_cores, self._idle_cores)  # a run may have been waiting or starting for a moment
        self._idle_cores = idle_cores
        if min(recent) >= ROOM_CORES and running >= self._jobs:
            self._jobs = max(self._cores, min(running + 1, MAX_JOBS))
        elif max(recent) < FULL_CORES:
            self._jobs = max(self._cores, min(self._jobs, running - 1))
        return self._jobs
