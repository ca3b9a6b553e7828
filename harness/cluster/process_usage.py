"""Tells from its memory and its CPU time whether a member is at work."""

import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

lazy import psutil

from telegraft.harness.cluster.machine_load import CpuTimes, cpu_times_of

MEMORY_STEP_BYTES = 1 << 20

BUSY_SHARE = 0.2
BUSY_SPAN_S = 2.0
"""A member computes if it uses ``BUSY_SHARE`` of a CPU for this long. Its time in the run queue is left out."""


class Usage:
    """The memory and the CPU time of a member's processes, where the OS reports them."""

    def __init__(self) -> None:
        self._peak_bytes = 0
        self._cpu_s: dict[int, float] = {}
        self._threads: dict[Path, CpuTimes] = {}
        self._measured_s = time.monotonic()

    def has_grown(self, pids: Iterable[int]) -> bool:
        resident_bytes = sum(map(_resident_bytes, pids))
        if resident_bytes < self._peak_bytes + MEMORY_STEP_BYTES:
            return False
        self._peak_bytes = resident_bytes
        return True

    def is_busy(self, pids: Iterable[int]) -> bool:
        span_s = time.monotonic() - self._measured_s
        if span_s < BUSY_SPAN_S:
            return False
        cpu_s = {pid: _cpu_s(pid) for pid in pids}
        threads = {thread: times for pid in cpu_s for thread, times in _thread_times(pid)}
        used_s = sum(max(total_s - self._cpu_s.get(pid, 0.0), 0.0) for pid, total_s in cpu_s.items())
        living = sum((times - self._threads.get(thread, CpuTimes()) for thread, times in threads.items()), CpuTimes())
        self._cpu_s = cpu_s
        self._threads = threads
        self._measured_s += span_s

        # Threads and children that have ended are taken to have waited in the same proportion as the others.
        waited_s = living.waited_s * max(used_s / living.ran_s, 1) if living.ran_s > 0 else 0.0
        return used_s >= BUSY_SHARE * (span_s - waited_s)


def _cpu_s(pid: int) -> float:
    """Return the CPU time of a process, with that of the children which it has waited for."""
    with suppress(psutil.Error, OSError):
        times = psutil.Process(pid).cpu_times()
        return times.user + times.system + times.children_user + times.children_system
    return 0.0


def _thread_times(pid: int) -> Iterator[tuple[Path, CpuTimes]]:
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            if times := cpu_times_of(thread.name, thread.parent):
                yield thread, times


def _resident_bytes(pid: int) -> int:
    with suppress(psutil.Error, OSError):
        return psutil.Process(pid).memory_info().rss
    return 0
