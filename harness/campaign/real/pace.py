"""Learns from finished runs how long the next ones take, and how many the machine can execute at a time."""

from __future__ import annotations

from collections import deque
from statistics import mean, median

from harness.campaign.real.processes import RunOutcome, RunPlan

OVERHEAD_S = 8.0
"""The assumed time of a run beyond its duration: start, final reads and check."""

SAMPLES = 8

HEADROOM = 1.25
"""How much slower than the slowest recent run the next one may be."""

CPU_SHARE = 0.65
"""The load up to which jobs are added. On a fuller machine, runs would stretch their faults and timeouts."""

MAX_JOBS = 8
"""Each job is a cluster with its own memory, so only the number of cores raises the number of jobs above this."""


class Pace:
    """``jobs`` runs execute at a time. With ``adapts``, that is the number of cores, and more runs may share them."""

    def __init__(self, jobs: int, *, adapts: bool = False) -> None:
        self._jobs = jobs
        self._adapts = adapts
        self._times: deque[float] = deque(maxlen=SAMPLES)  # relative to the planned time
        self._loads: deque[float] = deque(maxlen=SAMPLES)  # in cores

    def add(self, plan: RunPlan, outcome: RunOutcome) -> None:
        self._times.append(outcome.elapsed_s / _planned_s(plan))
        self._loads.append(outcome.cpu_s / _planned_s(plan))  # by elapsed time, a run would seem light when starved

    def typical_s(self, plan: RunPlan) -> float:
        return median(self._times or [1.0]) * _planned_s(plan)

    def longest_s(self, plan: RunPlan) -> float:
        return HEADROOM * max(self._times, default=1.0) * _planned_s(plan)

    def jobs(self) -> int:
        """Return how many runs to execute at a time. Most of them wait for timers, and need a fraction of a core."""
        if not self._adapts or not any(self._loads):
            return self._jobs
        return max(self._jobs, min(int(CPU_SHARE * self._jobs / mean(self._loads)), MAX_JOBS))


def _planned_s(plan: RunPlan) -> float:
    return plan.params.duration_s + OVERHEAD_S
