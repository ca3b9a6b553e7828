"""Measures the processes of a cluster under load, waits for their background work, and suspends them."""

import math
import os
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.cluster.machine_load import process_cpu_s
from telegraft.harness.cluster.node import SupervisedNode

IDLE_SHARE = 0.1
"""Nodes are idle while they use on average less than this share of a core."""

BUSY_TIMEOUT_S = 900.0
"""How long nodes may stay busy without requests."""


def cpu_time_s(node: SupervisedNode) -> float | None:
    """Return the CPU time of all threads of a node, or None if the system does not report it.

    Unlike the node's metrics, this costs the node nothing, and is not rounded to 10 ms.
    """
    return process_cpu_s(node.pids[0])


def peak_rss_mb(node: SupervisedNode) -> float | None:
    """Return a node's peak RSS, or None if the system does not report it."""
    with suppress(OSError):
        if match := re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{node.pids[0]}/status").read_text()):
            return int(match[1]) * 1024 / 1e6
    return None


def disk_bytes(folder: Path) -> int:
    """Return the total size of the files in a folder."""
    total = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):  # the node is running
            total += path.stat().st_size
    return total


def wait_until_idle(read_cpu_s: Callable[[], Sequence[float | None]], idle_s: float) -> Sequence[float | None]:
    """Wait until the nodes have been idle for ``idle_s``, and return their CPU times from before that period.

    If a CPU time is unknown, return at once. Raises ``BenchmarkError``.
    """
    deadline_s = time.monotonic() + BUSY_TIMEOUT_S
    before = read_cpu_s()
    while None not in before:
        time.sleep(idle_s)
        after = read_cpu_s()
        if total_s(after) - total_s(before) < idle_s * IDLE_SHARE * len(before):
            break
        if time.monotonic() > deadline_s:
            raise BenchmarkError(f"the nodes are still busy {BUSY_TIMEOUT_S:g} s after the last request")
        before = after
    return before


def total_s(times_s: Sequence[float | None]) -> float:
    """Return the sum of these times, or NaN if one is unknown."""
    return sum(math.nan if time_s is None else time_s for time_s in times_s)


def wall_time_s(cpu_times_s: Sequence[float]) -> float:
    """Return how long nodes need for this work if each uses one thread, and they share the available cores."""
    cores = os.process_cpu_count() or 1
    return max([*cpu_times_s, sum(cpu_times_s) / cores])


@contextmanager
def suspended(nodes: Sequence[SupervisedNode]) -> Iterator[None]:
    """Keep the nodes from running until the block ends, so that none of their timers disturbs a measurement."""
    try:
        for node in nodes:
            node.pause()
        yield
    finally:
        for node in nodes:
            node.resume()
