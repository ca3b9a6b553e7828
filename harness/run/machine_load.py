"""The load of the machine under a run: how much processor time the run gets beside other work.

Theory of operation
-------------------
A slow cluster and a busy machine look the same to clients. These measurements, taken during the run, tell them apart:

* how long the processes of the run had a processor, and how long they waited for one: Linux counts both. Their sum, per
  second with a processor, is the *slowdown*: work that takes a second on an idle machine takes this many seconds;
* the share of time that the hypervisor gave to other machines (*steal*), and the load average;
* how late the harness itself wakes up.

Time limits are written down for an idle machine. ``Machine.move_on_after`` applies one: while the machine is busy, it
moves the deadline back, so that the code under it gets as much work done as on an idle machine. Where the system does
not count waiting (macOS), the load average per processor stands in for it.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

SAMPLE_S = 0.25

WINDOW_S = 10.0
"""The window of the current slowdown: long enough to hold work of every process."""

BUSY_FROM = 1.5
"""The least slowdown of a whole run at which the machine counts as busy. On two idle cores a run alone stays below."""

MAX_SLOWDOWN = 10.0
"""No time limit is stretched further: a run ends, however busy the machine is."""

PROC = Path("/proc")


@dataclass(frozen=True)
class Share:
    """The seconds that processes had a processor, and the seconds that they waited for one."""

    ran_s: float = 0.0
    waited_s: float = 0.0

    def __add__(self, other: Share) -> Share:
        return Share(self.ran_s + other.ran_s, self.waited_s + other.waited_s)

    def __sub__(self, other: Share) -> Share:
        return Share(self.ran_s - other.ran_s, self.waited_s - other.waited_s)


class Machine:
    """Measures from its creation on. ``processes`` returns the ids of the run's current processes."""

    def __init__(self, processes: Callable[[], Iterable[int]], proc: Path = PROC) -> None:
        self._processes = processes
        self._proc = proc
        self._last: dict[int, Share] = {}  # of each process, as last read
        self._sums: deque[tuple[float, Share]] = deque([(0.0, Share())])  # when, and of all processes so far
        self._ticks_at_start = self._ticks()
        self._limits: list[trio.CancelScope] = []
        self.late_s = 0.0  # the latest wake-up of the harness
        self.sample(0.0)

    async def watch(self) -> None:
        """Measure until cancelled."""
        while True:
            began_s = trio.current_time()
            await trio.sleep(SAMPLE_S)
            passed_s = trio.current_time() - began_s
            self.late_s = max(self.late_s, passed_s - SAMPLE_S)
            self.sample(trio.current_time())
            for limit in self._limits:
                limit.deadline += passed_s * (1 - 1 / self.slowdown)

    @contextmanager
    def move_on_after(self, seconds: float) -> Iterator[trio.CancelScope]:
        """Like trio's, in seconds of an idle machine."""
        with trio.move_on_after(seconds) as scope:
            self._limits.append(scope)
            try:
                yield scope
            finally:
                self._limits.remove(scope)

    def sample(self, now_s: float) -> None:
        """Read the system's counters."""
        _, total = self._sums[-1]
        for process in self._processes():
            share = share_of(process, self._proc)
            if share is not None:
                total += share - self._last.get(process, Share())
                self._last[process] = share
        self._sums.append((now_s, total))
        while len(self._sums) > 2 and self._sums[1][0] < now_s - WINDOW_S:
            self._sums.popleft()

    @property
    def slowdown(self) -> float:
        """How many times longer work takes now than on an idle machine, from 1 to ``MAX_SLOWDOWN``."""
        return min(slowdown(self._sums[-1][1] - self._sums[0][1]), MAX_SLOWDOWN)

    def record(self) -> dict[str, Any]:
        """The record of the machine in verdict.json; ``busy`` is in words, and empty if the machine was not busy."""
        _, total = self._sums[-1]
        passed, stolen = (now - then for now, then in zip(self._ticks(), self._ticks_at_start, strict=True))
        found: dict[str, Any] = {
            "processors": os.cpu_count() or 1,
            "load": round(os.getloadavg()[0], 1),
            "processor_s": round(total.ran_s, 3),
            "waited_for_processor_s": round(total.waited_s, 3),
            "slowdown": round(slowdown(total), 2),
            "steal": round(stolen / passed, 3) if passed else 0.0,
            "latest_wake_up_s": round(self.late_s, 3),
        }
        return found | {"busy": busy_words(found) if slowdown(total) >= BUSY_FROM else ""}

    def _ticks(self) -> tuple[int, int]:
        """The ticks that have passed on all processors together, and the number of them that were stolen."""
        try:
            with (self._proc / "stat").open() as lines:
                ticks = [int(field) for field in next(lines).split()[1:9]]  # the next fields are parts of the first
        except (OSError, ValueError, StopIteration):
            return 0, 0
        return sum(ticks), ticks[7]


def share_of(process: int | str, proc: Path = PROC) -> Share | None:
    """The share of one process since its start; None if it has ended, or if this system does not count."""
    try:
        ran_ns, waited_ns, _ = (proc / str(process) / "schedstat").read_text().split()
    except (OSError, ValueError):
        return None
    return Share(int(ran_ns) / 1e9, int(waited_ns) / 1e9)


def slowdown(share: Share) -> float:
    """The slowdown of processes that had this share; where the system does not count, the load per processor."""
    load_per_processor = os.getloadavg()[0] / (os.cpu_count() or 1)
    factor = (share.ran_s + share.waited_s) / share.ran_s if share.ran_s else load_per_processor
    return max(1.0, factor)


def busy_words(found: dict[str, Any]) -> str:
    """The record of a busy machine in one sentence."""
    return (
        f"the machine was busy: the run's work took {found['slowdown']:.1f} times as long as on an idle one "
        f"(load {found['load']:g} on {found['processors']} processors, {found['steal']:.0%} of them taken by the "
        f"hypervisor, wake-ups up to {found['latest_wake_up_s']:.1f} s late)"
    )
