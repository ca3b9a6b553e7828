"""Learns from finished runs how long the next ones take, and how many the machine can execute at a time."""

from collections import deque
from collections.abc import Iterable, Iterator
from statistics import mean, median

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.faults.chain import longest_chain_s
from telegraft.harness.faults.families.kill import REPEAT_S, longest_aiming_s
from telegraft.harness.faults.schedule import draw_schedule

OVERHEAD_S = 8.0
"""The assumed time of a run beyond its duration: start, final reads and check."""

OVERHEAD_ROUND_TRIPS = 300
"""What the setup and the final checks add to that if the nodes are far apart."""

FINAL_READS_PER_S = 500
CHECKED_PER_S = 5000
"""Cautious speeds, for the time that a shape with many keys or operations adds to a run."""

SAMPLES = 8

HEADROOM = 1.25
"""How much slower than the slowest recent run the next one may be."""

CPU_SHARE = 0.65
"""The load up to which jobs are added. On a fuller machine, runs would stretch their faults and timeouts."""

LEAST_FAULTS_S = 12.0
"""A run that would have to end its faults sooner than this is not worth its start."""

IMAGE_DURATIONS = 3
"""A search of crash images has tried its first places after about this multiple of its duration."""

MAX_JOBS = 8
"""Each job is a cluster with its own memory, so only the number of cores raises the number of jobs above this."""


class Pace:
    """``jobs`` runs execute at a time. With ``adapts``, that is the number of cores, and more runs may share them."""

    def __init__(self, jobs: int, *, adapts: bool = False, is_mixed: bool = False) -> None:
        self._is_mixed = is_mixed  # some runs take crash images, and others do not
        self._jobs = jobs
        self._adapts = adapts
        self._times: deque[float] = deque(maxlen=SAMPLES)  # relative to the planned time
        self._loads: deque[tuple[float, float]] = deque(maxlen=SAMPLES)  # the planned rate, and the cores used
        self._started: deque[float] = deque(maxlen=SAMPLES)  # the planned rates
        self._overheads_s: deque[float] = deque([OVERHEAD_S], maxlen=SAMPLES)  # before and after the workload
        self._busy_cores = 0  # one for each running search of crash images

    @property
    def cores(self) -> int:
        return self._jobs

    def watch(self, plans: Iterable[RunPlan]) -> Iterator[RunPlan]:
        """Yield the plans, and note the rate of each as it starts."""
        self._busy_cores = 0  # the runs of earlier plans have ended, or were canceled without a result
        for plan in plans:
            if self._is_apart(plan):
                self._busy_cores += 1
            else:
                self._started.append(_rate(plan))
            yield plan

    def _is_apart(self, plan: RunPlan) -> bool:
        """Crash images say nothing about the time and the load of other runs."""
        return self._is_mixed and bool(plan.params.image_faults)

    def add(self, plan: RunPlan, outcome: RunOutcome | NoResult) -> None:
        if self._is_apart(plan):
            self._busy_cores -= 1
            return
        if isinstance(outcome, NoResult):
            return
        self._overheads_s.append(outcome.elapsed_s - (outcome.result.duration_s or plan.params.duration_s))
        self._times.append(outcome.elapsed_s / _planned_s(plan))
        cores = outcome.cpu_s / _planned_s(plan)  # by elapsed time, a run would seem light when starved
        self._loads.append((_rate(plan), cores))

    def typical_s(self, plan: RunPlan) -> float:
        return median(self._times or [1.0]) * _planned_s(plan)

    def longest_s(self, plan: RunPlan) -> float:
        measured_s = max(self._times, default=1.0) * _planned_s(plan)
        aimed_s = _planned_s(plan) + _aiming_s(plan)  # the finished runs may have had no aimed kills
        return HEADROOM * max(measured_s, aimed_s) + _shape_overhead_s(plan)

    def least_s(self, plan: RunPlan) -> float:
        """Return the time in which a run gives some result. With ``--system``, it can end its faults early."""
        params = plan.params
        if params.image_faults:
            return max(self._overheads_s) + IMAGE_DURATIONS * params.duration_s
        if not params.subject.has_adapter or params.topology.tiers:
            return self.longest_s(plan)
        return max(self._overheads_s) + min(params.duration_s, LEAST_FAULTS_S)

    def jobs(self) -> int:
        """Return how many runs to execute at a time. Most of them wait for timers, and need a fraction of a core."""
        if not self._adapts or not self._loads:
            return self._jobs

        # Count the latest runs, which are probably still running, until they fill the machine.
        rates = list(reversed(self._started)) or [rate for rate, _ in self._loads]
        loads = [self._cores(rate) for rate in rates]
        if not any(loads):
            return self._jobs
        free_cores = self._jobs - self._busy_cores
        fitting = 0
        while fitting < MAX_JOBS and (fitting + 1) * mean(loads[: fitting + 1]) <= CPU_SHARE * free_cores:
            fitting += 1
        return max(self._jobs, self._busy_cores + fitting)

    def _cores(self, rate: float) -> float:
        """Estimate the load of a run from the finished ones with the nearest rate."""
        nearest = min((known for known, _ in self._loads), key=lambda known: abs(known - rate))
        scale = max(rate / nearest, 1)  # a run at a higher rate may have been saturated
        return scale * mean(cores for known, cores in self._loads if known == nearest)


def _rate(plan: RunPlan) -> float:
    return plan.params.planned_operations / plan.params.duration_s


def _aiming_s(plan: RunPlan) -> float:
    """Return about how long the schedule may stop for aimed kills and chains."""
    faults = draw_schedule(plan.params).faults
    crashes_s = sum(min(longest_aiming_s(fault), 2 * REPEAT_S) for fault in faults)
    return min(plan.params.duration_s, crashes_s) + sum(min(longest_chain_s(fault), 2 * REPEAT_S) for fault in faults)


def _shape_overhead_s(plan: RunPlan) -> float:
    """Return how much longer the final reads and the check may take than in a run of another shape."""
    params = plan.params
    shape = params.shape
    if not shape.key_updates:
        return 0.0
    mean_steps = (1 + (shape.max_steps or 1)) / 2
    updates = params.planned_operations * mean_steps * (1 - (shape.read_percent or 0) / 100)
    per_node_s = (
        updates / shape.key_updates / FINAL_READS_PER_S + params.planned_operations / CHECKED_PER_S / params.nodes
    )
    return params.nodes * min(per_node_s, params.duration_s)  # a saturated system falls short of the plan


def _planned_s(plan: RunPlan) -> float:
    distance = plan.params.distance
    waiting_s = OVERHEAD_ROUND_TRIPS * distance.round_trip_s if distance else 0.0
    return plan.params.duration_s + draw_schedule(plan.params).overrun_s + OVERHEAD_S + waiting_s
