"""Learns from finished runs how long the next ones take, and counts those that are running."""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from statistics import median

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real.capacity import Capacity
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

LEAST_FAULTS_S = 12.0
"""A run that would have to end its faults sooner than this is not worth its start."""

IMAGE_DURATIONS = 3
"""A search of crash images has tried its first places after about this multiple of its duration."""


class Pace:
    """``jobs`` runs execute at a time. With a ``capacity``, that is the number of cores, which runs may share."""

    def __init__(self, jobs: int, *, capacity: Capacity | None = None, is_mixed: bool = False) -> None:
        self._is_mixed = is_mixed  # some runs take crash images, and others do not
        self._jobs = jobs
        self._capacity = capacity
        self._running: Counter[bool] = Counter()  # by ``_is_apart``
        self._times: deque[float] = deque(maxlen=SAMPLES)  # relative to the planned time
        self._overheads_s: deque[float] = deque([OVERHEAD_S], maxlen=SAMPLES)  # before and after the workload

    @property
    def cores(self) -> int:
        return self._jobs

    def watch(self, plans: Iterable[RunPlan]) -> Iterator[RunPlan]:
        """Yield the plans, and count each as it starts."""
        self._running.clear()  # the runs of earlier plans have ended, or were canceled without a result
        for plan in plans:
            self._running[self._is_apart(plan)] += 1
            yield plan

    def _is_apart(self, plan: RunPlan) -> bool:
        """Crash images say nothing about the time of other runs, and take none of their jobs."""
        return self._is_mixed and bool(plan.params.image_faults)

    def add(self, plan: RunPlan, outcome: RunOutcome | NoResult) -> None:
        self._running[self._is_apart(plan)] -= 1
        if self._is_apart(plan) or isinstance(outcome, NoResult):
            return
        self._overheads_s.append(outcome.elapsed_s - (outcome.result.duration_s or plan.params.duration_s))
        self._times.append(outcome.elapsed_s / _planned_s(plan))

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
        return median(self._overheads_s) + min(params.duration_s, LEAST_FAULTS_S)

    def jobs(self) -> int:
        """Return how many runs to execute at a time. Most of them wait for timers, and need a fraction of a core."""
        if self._capacity is None:
            return self._jobs
        return self._capacity.jobs(self._running[False]) + self._running[True]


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
