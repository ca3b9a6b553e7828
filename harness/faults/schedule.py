"""Generates a run's fault schedule from its seed, so that the same seed injects the same faults in the same order.

``cluster_schedule`` or ``tier_schedule`` places the faults. This module aims the kills, and lets some kills of one node
begin a chain (``telegraft.harness.faults.chain``), which may then hit a follower instead of the leader. Actions are
added last, by ``action_schedule``.
"""

import itertools
import random
from collections.abc import Iterable, Iterator
from dataclasses import asdict

import msgspec

from telegraft.harness.faults.action_schedule import with_actions
from telegraft.harness.faults.chain import draw_chain
from telegraft.harness.faults.cluster_schedule import (
    LEADER_FAMILIES,
    place_cluster_faults,
    place_episodes,
    place_random_faults,
)
from telegraft.harness.faults.families.kill import Kill, draw_crashes
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.journal_timer import with_timers
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule_slots import (
    Placed,
    ScheduleParams,
    without_actions,
)
from telegraft.harness.faults.tier_schedule import place_tier_faults
from telegraft.harness.randomness import substream

TIER_AIMING_MS = 500
"""How long the plain kill of a tier waits for its sync or rename."""

CHAIN_SHARE = 0.5
"""The share of the kills of one node that begin a chain, instead of further crashes during the node's recovery."""

RUN_PER_CHAIN_S = 15.0
"""A run has at most one chain for each full interval of this length, since the schedule stops for a chain."""


class Schedule(msgspec.Struct, frozen=True, omit_defaults=True):
    """All faults of a run, in the order in which they start."""

    seed: int
    duration_s: float
    faults: tuple[FaultPlan, ...]
    retries: tuple[FaultPlan, ...] = ()  # those that a recorded run has added, since all of their family had missed

    @property
    def overrun_s(self) -> float:
        """How long its outages go on after ``duration_s``."""
        return max([0.0, *(plan.end_ms / 1000 - self.duration_s for plan in self.faults if is_outage(plan))])

    def has_faults_of(self, drawn: Schedule) -> bool:
        """Return whether a run of ``drawn`` has saved this schedule without a choice that its seed does not repeat."""

        def untimed(schedule: Schedule) -> set[FaultPlan]:
            return {msgspec.structs.replace(plan, start_ms=0) if plan.is_paced else plan for plan in schedule.faults}

        further = untimed(self) - untimed(drawn)
        has_all = untimed(self) >= untimed(drawn) and all(plan.is_paced for plan in further)
        return has_all and not self.retries and (self.seed, self.duration_s) == (drawn.seed, drawn.duration_s)

    def encode(self) -> bytes:
        """Return the content of schedule.json."""
        return msgspec.json.format(msgspec.json.encode(self), indent=2) + b"\n"


def _shuffled(rng: random.Random, nodes: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(rng.sample(nodes, len(nodes)))


def draw_schedule(params: ScheduleParams) -> Schedule:
    """Generate the fault schedule from the seed. The same parameters always give the same schedule."""
    if params.schedule is not None:
        return Schedule(params.seed, params.duration_s, params.schedule)
    if {family.requires for family in without_actions(params)} == {"images"}:
        return Schedule(
            params.seed, params.duration_s, _plans(place_episodes(params), params) if params.nodes > 1 else ()
        )

    placed = place_tier_faults(params) if params.topology.tiers else place_cluster_faults(params)
    return Schedule(params.seed, params.duration_s, with_actions(_aimed(_plans(placed, params), params), params))


def further_faults(params: ScheduleParams) -> Iterator[FaultPlan]:
    """Yield the random faults that follow the paced ones of a drawn schedule, without end. Their indices repeat."""
    for number in itertools.count():
        batch = params.changed(seed=substream(params.seed, "schedule", "further", number).getrandbits(32))
        yield from _aimed(_plans(place_random_faults(batch), batch), batch)


def _plans(placed: Iterable[Placed], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    topology = params.topology
    order_rng = substream(params.seed, "schedule", "order")
    strength_offset = substream(params.seed, "schedule", "strength").getrandbits(16)
    return tuple(
        FaultPlan(
            index=index,
            start_ms=round(fault.slot.start_s * 1000),
            duration_ms=round(fault.slot.duration_s * 1000),
            family=fault.family,
            order=fault.order or _shuffled(order_rng, topology.nodes_of(fault.draw.tier)),
            seed=params.seed,
            strength_offset=strength_offset,
            awaits_workers=bool(topology.tiers),
            begins=fault.begins,
            missed_updates=fault.missed_updates,
            **asdict(fault.draw),
        )
        for index, fault in enumerate(placed)
    )


def _aimed(plans: tuple[FaultPlan, ...], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the plans with the crash points and the chains of their kills."""
    faults = tuple(_with_crashes(plan, params) for plan in plans)
    faults = with_timers(faults, [plan for plan in faults if plan.crashes and _cuts_power(plan, params)])
    return _with_chains(faults, params)


def _with_chains(plans: tuple[FaultPlan, ...], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the plans with a chain after some kills. The other faults, and all times, stay as they are."""
    if not params.chains_faults:
        return plans
    rng = substream(params.seed, "schedule", "chains")
    kills = [plan for plan in plans if plan.family == "kill" and plan.count == 1 and plan.begins != "on-return"]
    chosen = [plan for plan in kills if not _overlaps(plan, plans, params) and rng.random() < CHAIN_SHARE]
    rng.shuffle(chosen)
    del chosen[int(params.duration_s // RUN_PER_CHAIN_S) :]

    # Where the leader is fixed, only a follower ever catches up. But some fault must still depose an elected one.
    rest = [plan for plan in plans if plan.family in LEADER_FAMILIES and plan not in chosen]
    may_spare_leader = any(plan.aim == "leader" and plan.count == 1 for plan in rest)

    chained = {}
    added = []
    for plan in chosen:
        chain = draw_chain(rng, params.faults, is_aimed=bool(plan.crashes))
        aim = rng.choice((plan.aim, "follower")) if may_spare_leader else plan.aim
        with_chain = msgspec.structs.replace(plan, aim=aim, chain=chain, crashes=plan.crashes[:1])
        if plan is kills[0] and plan.is_paced and aim != plan.aim:  # the kill of the leader stays first
            last_ms = max(other.start_ms for other in plans if other.is_paced)
            added.append(
                msgspec.structs.replace(with_chain, index=len(plans), start_ms=last_ms + 1, begins="when-serving")
            )
        else:
            chained[plan.index] = with_chain
    return tuple(sorted((*(chained.get(plan.index, plan) for plan in plans), *added), key=lambda plan: plan.start_ms))


def _overlaps(plan: FaultPlan, plans: Iterable[FaultPlan], params: ScheduleParams) -> bool:
    """Return whether another of these faults takes nodes out of the quorum while this one lasts."""
    on_quorum = (other for other in plans if other is not plan and params.families[other.family].removes_nodes)
    others = (other for other in on_quorum if other.begins != "on-return")  # which never overlap another
    return any(other.start_ms < plan.end_ms and plan.start_ms < other.end_ms for other in others)


def _cuts_power(kill: FaultPlan, params: ScheduleParams) -> bool:
    has_images = any(params.families[name].requires == "images" for name in params.faults)  # only they lose power
    return (params.lose_unsynced and not has_images) or params.families[kill.family].requires == "power"


def _with_crashes(plan: FaultPlan, params: ScheduleParams) -> FaultPlan:
    """Return the plan with its crash points, if it is a kill and this run aims those."""
    family = params.families[plan.family]
    if not isinstance(family, Kill) or is_outage(plan):
        return plan
    if not params.aims_kills and not params.loses_power:
        return plan

    rng = substream(params.seed, "schedule", "crashes", plan.index)
    cuts_power = _cuts_power(plan, params)
    crashes = draw_crashes(rng, cuts_power=cuts_power)
    if params.topology.tiers and not cuts_power:  # rare calls and further crashes test only the database itself
        crashes = (msgspec.structs.replace(crashes[0], wait_ms=TIER_AIMING_MS),)
    if plan.begins == "on-return":  # the node would have caught up before a rare call
        crashes = (msgspec.structs.replace(crashes[0], group=None), *crashes[1:])
    return msgspec.structs.replace(plan, crashes=crashes)
