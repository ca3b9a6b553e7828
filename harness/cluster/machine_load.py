"""Measures machine load during a run, to distinguish a slow cluster from a busy machine.

The *slowdown* is (CPU time + run-queue wait) / CPU time over the run's processes. Where the OS does not report the wait
(macOS), the load average per CPU is used. Steal time and the harness's own wake-up latency are recorded too.

Timeouts are specified for an idle machine. ``LoadMonitor.move_on_after`` extends the deadline by the slowdown.
"""

import math
import os
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
lazy import psutil

SAMPLE_S = 0.25

WINDOW_S = 10.0
"""Averaging window of the current slowdown, long enough to include work by every process."""

BUSY_SLOWDOWN = 1.5
"""Slowdown at which the machine counts as busy. A single run on two idle cores stays below it."""

MAX_SLOWDOWN = 10.0
"""Maximum factor by which timeouts are extended, so that a run always ends."""

PROC = Path("/proc")


@dataclass(frozen=True)
class CpuTimes:
    """CPU time and run-queue wait time, in seconds."""

    ran_s: float = 0.0
    waited_s: float = 0.0

    def __add__(self, other: CpuTimes) -> CpuTimes:
        return CpuTimes(self.ran_s + other.ran_s, self.waited_s + other.waited_s)

    def __sub__(self, other: CpuTimes) -> CpuTimes:
        return CpuTimes(self.ran_s - other.ran_s, self.waited_s - other.waited_s)


class LoadMonitor:
    """Measures how much other load on the machine slows the run down. ``processes`` returns the run's current PIDs."""

    def __init__(self, processes: Callable[[], Iterable[int]], proc: Path = PROC) -> None:
        self._processes = [processes]
        self._proc = proc
        self._last: dict[int, CpuTimes] = {}  # last reading by PID
        self._sums: deque[tuple[float, CpuTimes]] = deque([(0.0, CpuTimes())])  # (time, cumulative total)
        self._steal_at_start = _total_and_stolen_s()
        self._limits: dict[trio.CancelScope, float] = {}  # with the latest deadline of each
        self.late_s = 0.0  # maximum wake-up latency of the harness
        self.sample(0.0)

    async def watch(self) -> None:
        """Sample the load and extend active deadlines, until canceled."""
        while True:
            began_s = trio.current_time()
            await trio.sleep(SAMPLE_S)
            passed_s = trio.current_time() - began_s
            self.late_s = max(self.late_s, passed_s - SAMPLE_S)
            self.sample(trio.current_time())
            for limit, latest_s in self._limits.items():
                limit.deadline = min(limit.deadline + passed_s * (1 - 1 / self.slowdown), latest_s)

    @contextmanager
    def move_on_after(self, seconds: float, latest_s: float = math.inf) -> Iterator[trio.CancelScope]:
        """Like ``trio.move_on_after``, but extend the deadline while the machine is busy, at most to ``latest_s``."""
        with trio.move_on_at(min(trio.current_time() + seconds, latest_s)) as scope:
            self._limits[scope] = latest_s
            try:
                yield scope
            finally:
                del self._limits[scope]

    def include(self, processes: Callable[[], Iterable[int]]) -> None:
        """Measure these processes too, such as those that stand in for the nodes."""
        self._processes.append(processes)

    def sample(self, now_s: float) -> None:
        """Read the CPU time and run-queue wait of the run's processes, and add them to the sliding window."""
        _, total = self._sums[-1]
        for process in (process for processes in self._processes for process in processes()):
            share = cpu_times_of(process, self._proc)
            if share is not None:
                total += share - self._last.get(process, CpuTimes())
                self._last[process] = share
        self._sums.append((now_s, total))
        while len(self._sums) > 2 and self._sums[1][0] < now_s - WINDOW_S:
            self._sums.popleft()

    @property
    def slowdown(self) -> float:
        """How many times longer work takes now than on an idle machine, from 1 to ``MAX_SLOWDOWN``."""
        return min(slowdown(self._sums[-1][1] - self._sums[0][1]), MAX_SLOWDOWN)

    def record(self) -> dict[str, Any]:
        """Return the load statistics for verdict.json. The key ``busy`` has a warning if the machine was busy."""
        _, total = self._sums[-1]
        passed, stolen = (now - then for now, then in zip(_total_and_stolen_s(), self._steal_at_start, strict=True))
        processors = os.cpu_count() or 1
        load = round(os.getloadavg()[0], 1)
        factor = slowdown(total)
        steal = round(stolen / passed, 3) if passed else 0.0
        busy = (
            f"the machine was busy: the run's work took {factor:.1f} times as long as on an idle one "
            f"(load {load:g} on {processors} CPUs, {steal:.0%} stolen by the "
            f"hypervisor, timers up to {self.late_s * 1000:,.0f} ms late)"
        )
        return {
            "processors": processors,
            "load": load,
            "processor_s": round(total.ran_s, 3),
            "waited_for_processor_s": round(total.waited_s, 3),
            "slowdown": round(factor, 2),
            "steal": steal,
            "latest_wake_up_s": round(self.late_s, 3),
            "busy": busy if factor >= BUSY_SLOWDOWN else "",
        }


def _total_and_stolen_s() -> tuple[float, float]:
    """Return the time of all CPUs: the total, and the part that the hypervisor has stolen."""
    times = psutil.cpu_times()._asdict()
    guests_s = times.get("guest", 0.0) + times.get("guest_nice", 0.0)  # the user time includes them
    return sum(times.values()) - guests_s, times.get("steal", 0.0)


def cpu_times_of(process: int | str, proc: Path = PROC) -> CpuTimes | None:
    """Return a process's total CPU time and run-queue wait, or None if it has exited or the OS does not report them."""
    try:
        ran_ns, waited_ns, _ = (proc / str(process) / "schedstat").read_text().split()
    except OSError, ValueError:
        return None
    return CpuTimes(int(ran_ns) / 1e9, int(waited_ns) / 1e9)


def process_cpu_s(pid: int) -> float | None:
    """Return the CPU time of all threads of a process, or None if it has exited or the OS does not report it."""
    if sys.platform == "linux":
        clock = ~pid << 3 | 2  # as clock_getcpuclockid(3), which Python lacks
        with suppress(OSError):
            return time.clock_gettime(clock)
    return None


def slowdown(share: CpuTimes) -> float:
    """Return (CPU time + wait) / CPU time, or the load average per CPU if there is no CPU time; at least 1."""
    load_per_processor = os.getloadavg()[0] / (os.cpu_count() or 1)
    factor = (share.ran_s + share.waited_s) / share.ran_s if share.ran_s else load_per_processor
    return max(1.0, factor)
