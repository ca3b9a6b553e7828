"""Adds a run's actions to its drawn faults, which stay as they are.

An action with only ``run`` has one plan, which ``repeated_calls`` repeats until the faults end.
Some damage shows only at the next start, so a *closing kill* follows, once every member serves and shows all data.

The schedule stops for an action with ``while_down``. Those go through the members, between the other faults.
"""

import random
from collections.abc import Iterator, Sequence
from itertools import cycle

from msgspec.structs import replace

from telegraft.harness.cluster.topology import ALL_TIERS, FRONT
from telegraft.harness.faults.families.action import CALLS, IN_TURN, REPEATED, CallAction, DownAction
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.family import TARGETS, Aim, FaultPlan
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule_slots import ScheduleParams, fault_interval
from telegraft.harness.randomness import substream

CLOSING = "after-actions"
"""The ``FaultPlan.kind`` of a kill that waits for all other faults of the schedule, and for their retries."""

CLOSING_S = 0.5

RUN_PER_STOP_S = 10.0
LATER_RUN_PER_STOP_S = 30.0
"""A run has one action with ``while_down`` for each such interval, but at least one of each. The longer interval
applies once there has been one for each member, so that a long run spends most of its time on other faults."""

DOWN_S = 1.0

USUAL_STOP_S = 15.0
"""About how long the schedule stops for one."""

AIMS: dict[str, Aim] = {"leader": "leader", "follower": "follower"}


def with_actions(plans: tuple[FaultPlan, ...], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the plans and those of the actions, in the order in which they start."""
    families = [params.families[name] for name in params.faults]
    has_images = any(family.requires == "images" for family in families)  # which make the calls themselves
    calls = [family.name for family in families if isinstance(family, CallAction) and not has_images]
    stops = [family.name for family in families if isinstance(family, DownAction)]
    if not calls and not stops:
        return plans

    planner = _Planner(plans, params)
    added = [*planner.stops(stops), *planner.calls_and_kill(calls)]
    added.sort(key=lambda plan: plan.start_ms)
    numbered = (replace(plan, index=index) for index, plan in enumerate(added, len(plans)))
    return tuple(sorted((*plans, *numbered), key=lambda plan: (is_outage(plan), plan.start_ms)))


class _Planner:
    def __init__(self, plans: Sequence[FaultPlan], params: ScheduleParams) -> None:
        self._params = params
        self._rng = substream(params.seed, "schedule", "actions")
        self._tier = FRONT if params.topology.tiers else ALL_TIERS
        self._members = params.topology.nodes_of(self._tier)
        self._roles = [target for target in params.targets if target in TARGETS]
        self._on_quorum = [plan for plan in plans if params.families[plan.family].removes_nodes and not is_outage(plan)]
        self._begin_ms, self._end_ms = (round(1000 * at_s) for at_s in fault_interval(params.duration_s))

    def _plan(
        self, name: str, kind: str, start_ms: int, duration_s: float, aim: Aim, order: tuple[int, ...]
    ) -> FaultPlan:
        left_ms = int(1000 * self._params.duration_s) - start_ms
        return FaultPlan(
            index=0,
            start_ms=start_ms,
            duration_ms=min(round(1000 * duration_s), left_ms),
            family=name,
            kind=kind,
            aim=aim,
            count=1,
            order=order,
            reset=False,
            seed=self._params.seed,
            tier=self._tier,
        )

    def _turns(self, rng: random.Random) -> Iterator[tuple[Aim, tuple[int, ...]]]:
        """Yield the aim and the order of an action's faults, so that each begins with another member."""
        order = tuple(rng.sample(self._members, len(self._members)))
        for role in cycle(self._roles or [""]):
            yield AIMS.get(role, "anyone"), order
            order = (*order[1:], order[0])

    def stops(self, names: list[str]) -> Iterator[FaultPlan]:
        self._rng.shuffle(names)
        turns = {name: self._turns(self._rng) for name in names}
        duration_s = self._params.duration_s
        early = min(int(duration_s // RUN_PER_STOP_S), len(self._members))
        later = int((duration_s - early * RUN_PER_STOP_S) // LATER_RUN_PER_STOP_S)
        count = max(len(names), early + later)
        down_s = min(self._params.fault_duration_s or [DOWN_S])
        for number, name in zip(range(count), cycle(names)):
            at_ms = self._begin_ms + round((self._end_ms - self._begin_ms) * (number + self._rng.random() / 2) / count)
            at_ms = max([at_ms, *(plan.end_ms for plan in self._on_quorum if plan.start_ms <= at_ms)])
            yield self._plan(name, IN_TURN, min(at_ms, self._end_ms), down_s, *next(turns[name]))

    def calls_and_kill(self, names: list[str]) -> Iterator[FaultPlan]:
        aim = AIMS.get(self._roles[0], "anyone") if len(self._roles) == 1 else "anyone"
        for name in names:
            yield self._plan(name, REPEATED, self._begin_ms // 2, CALLS.fault_s[0], aim, self._members)
        if names and (kill := self._closing_kill()):
            yield kill

    def _closing_kill(self) -> FaultPlan | None:
        """It hits all members, unless ``--targets`` forbids that."""
        params = self._params
        families = (params.families[name] for name in params.faults)
        kill = next((family for family in families if isinstance(family, Kill)), None)
        roles = self._roles or (["all"] if not params.targets or FRONT in params.targets else [])
        if kill is None or not roles:
            return None
        draw = max((kill.aimed("", role, len(self._members)) for role in roles), key=lambda draw: draw.count)
        _, order = next(self._turns(self._rng))
        plan = self._plan(kill.name, CLOSING, self._end_ms, CLOSING_S, draw.aim, order)
        return replace(plan, count=draw.count, begins="when-serving" if params.paces_faults else "")
