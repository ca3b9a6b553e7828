"""Adds a run's actions to its drawn faults, which stay as they are.

A call takes no time from other faults. Each action is called in every window of a timeline of its own, on one member
after the other. Just before each fault on the quorum, one action is called on its victim, so that the fault strikes
during the call or shortly after it. Some damage shows only at the next start, so a *closing kill* follows all actions,
once every member serves and shows all data.
Most of those calls meet a fault, and may fail. So each action is also called when the cluster is known to be whole:
before the first fault, and after each action with ``while_down``. The schedule stops for these calls.

It also stops for an action with ``while_down``. Those go through the members too, between the other faults.
"""

import random
from collections.abc import Iterator, Sequence
from itertools import cycle

from msgspec.structs import replace

from telegraft.harness.cluster.topology import ALL_TIERS, FRONT
from telegraft.harness.faults.families.action import ALONE, CALLS, UNDISTURBED, CallAction, DownAction
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.family import TARGETS, Aim, FaultPlan
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule_slots import ScheduleParams, fault_interval, one_per_window
from telegraft.harness.randomness import substream

CLOSING = "after-actions"
"""The ``FaultPlan.kind`` of a kill that waits for all other faults of the schedule, and for their retries."""

CLOSING_S = 0.5

LEADS_MS = (30, 80, 200, 500)
"""How long before a fault a call begins."""

APART_MS = 1000
"""A regular call is left out if it is this close to one before a fault, which would find it still running."""

AFTER_STOP_MS = 50

RUN_PER_STOP_S = 10.0
"""A run has one action with ``while_down`` for each such interval, but at least one of each."""

DOWN_S = 1.0

USUAL_STOP_S = 15.0
"""About how long the schedule stops for one."""


def with_actions(plans: tuple[FaultPlan, ...], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the plans and those of the actions, in the order in which they start."""
    families = [params.families[name] for name in params.faults]
    has_images = any(family.requires == "images" for family in families)  # which make the calls themselves
    calls = [family.name for family in families if isinstance(family, CallAction) and not has_images]
    stops = [family.name for family in families if isinstance(family, DownAction)]
    if not calls and not stops:
        return plans

    planner = _Planner(plans, params)
    stopping = list(planner.stops(stops))
    added = [*stopping, *planner.calls_and_kill(calls, stopping)]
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

    def _plan(self, name: str, start_ms: int, duration_s: float, aim: Aim, order: tuple[int, ...]) -> FaultPlan:
        left_ms = int(1000 * self._params.duration_s) - start_ms
        return FaultPlan(
            index=0,
            start_ms=start_ms,
            duration_ms=min(round(1000 * duration_s), left_ms),
            family=name,
            kind="one",
            aim=aim,
            count=1,
            order=order,
            reset=False,
            seed=self._params.seed,
            tier=self._tier,
        )

    def _turns(self, rng: random.Random) -> Iterator[tuple[Aim, tuple[int, ...]]]:
        """Yield the aim and the order of an action's faults, so that each begins with another member."""
        aims: dict[str, Aim] = {"leader": "leader", "follower": "follower"}
        order = tuple(rng.sample(self._members, len(self._members)))
        for role in cycle(self._roles or [""]):
            yield aims.get(role, "anyone"), order
            order = (*order[1:], order[0])

    def stops(self, names: list[str]) -> Iterator[FaultPlan]:
        self._rng.shuffle(names)
        turns = {name: self._turns(self._rng) for name in names}
        count = max(len(names), int(self._params.duration_s // RUN_PER_STOP_S))
        down_s = min(self._params.fault_duration_s or [DOWN_S])
        for number, name in zip(range(count), cycle(names)):
            at_ms = self._begin_ms + round((self._end_ms - self._begin_ms) * (number + self._rng.random() / 2) / count)
            at_ms = max([at_ms, *(plan.end_ms for plan in self._on_quorum if plan.start_ms <= at_ms)])
            yield replace(self._plan(name, min(at_ms, self._end_ms), down_s, *next(turns[name])), kind=ALONE)

    def calls_and_kill(self, names: list[str], stops: Sequence[FaultPlan]) -> Iterator[FaultPlan]:
        if not names:
            return
        self._rng.shuffle(names)
        aimed = [self._call_before(fault, name) for fault, name in zip(self._on_quorum, cycle(names))]
        if kill := self._closing_kill():
            aimed += [self._call_before(kill, name) for name in names]
        yield from aimed

        calm_ms = [self._begin_ms // 2, *(stop.start_ms + AFTER_STOP_MS for stop in stops)]
        calm_ms = [at_ms for at_ms in calm_ms if at_ms < self._end_ms]
        for name in names:
            turns = self._turns(self._rng)
            for at_ms in calm_ms:
                yield replace(self._plan(name, at_ms, CALLS.fault_s[0], *next(turns)), kind=UNDISTURBED)
            taken_ms = [*calm_ms, *(plan.start_ms for plan in aimed if plan.family == name)]
            for slot in one_per_window(self._rng, self._params.duration_s, CALLS.window_s, CALLS.fault_s, 2, 0):
                at_ms = round(1000 * slot.start_s)
                if all(abs(at_ms - other_ms) >= APART_MS for other_ms in taken_ms):
                    yield self._plan(name, at_ms, slot.duration_s, *next(turns))
        if kill:
            yield kill

    def _call_before(self, fault: FaultPlan, name: str) -> FaultPlan:
        at_ms = max(fault.start_ms - self._rng.choice(LEADS_MS), 0)
        member = (fault.aim, fault.order) if fault.tier == self._tier else next(self._turns(self._rng))
        return self._plan(name, at_ms, CALLS.fault_s[0], *member)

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
        return replace(self._plan(kill.name, self._end_ms, CLOSING_S, draw.aim, order), kind=CLOSING, count=draw.count)
