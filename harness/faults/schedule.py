"""Generates a run's fault schedule from its seed, so that the same seed injects the same faults at the same times.

Faults that take nodes out of the quorum share one timeline, made of time slots of a few seconds and gaps in which the
cluster can recover. A kill, a partition and a pause each hit the leader once, every other such family gets one slot,
and the remaining slots are filled at random. Some slots have a second fault nested in the first, so at most two
overlap. The other families run at the same time, on timelines of their own (``Track``) that are divided into windows.

In a short run, slots and windows shrink until each requested family has one, but no fault becomes shorter than its
minimum. The verdict names the families that did not fit.

With ``--system``, one slot kills all nodes, which exposes writes that were acknowledged before they were durable.
If the run has the family ``power-loss``, that slot is one of its faults. Some kills of one node begin a chain
(``telegraft.harness.faults.chain``), and may then hit a follower instead of the leader.

A system with tiers needs other faults, which ``telegraft.harness.faults.tier_schedule`` places. With only
``crash-images``, a cluster gets those of ``telegraft.harness.faults.episodes``. Actions are added last, by
``telegraft.harness.faults.action_schedule``.
"""

import itertools
import random
from collections.abc import Iterable
from dataclasses import asdict, replace

import msgspec

from telegraft.harness.faults.action_schedule import with_actions
from telegraft.harness.faults.chain import draw_chain
from telegraft.harness.faults.episodes import plan_episodes
from telegraft.harness.faults.families.kill import Kill, draw_crashes
from telegraft.harness.faults.families.rolling_restart import GRACEFUL, RollingRestart
from telegraft.harness.faults.family import Draw, FaultPlan, Track
from telegraft.harness.faults.journal_timer import with_timers
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule_slots import (
    Placed,
    ScheduleParams,
    Slot,
    fault_interval,
    track_slots,
    tracks_of,
    without_actions,
)
from telegraft.harness.faults.tier_schedule import place_tier_faults
from telegraft.harness.randomness import substream

GAP_S = (0.7, 1.8)

FAULT_S = (2.0, 3.5)
"""Duration range of faults that take nodes out of the quorum. A Telegraft election takes a few tenths of a second,
longer after a split vote, so two seconds allow a leader change."""

DOUBLE_SHARE = 0.25
"""The share of randomly filled slots in which a second fault starts."""

TOTAL_KILL_SHARE = 0.75
"""Without a spare slot, the share of schedules in which the kill of all nodes replaces that of the leader."""

TIER_AIMING_MS = 500
"""How long the plain kill of a tier waits for its sync or rename."""

CHAIN_SHARE = 0.5
"""The share of the kills of one node that begin a chain, instead of further crashes during the node's recovery."""

RUN_PER_CHAIN_S = 15.0
"""A run has at most one chain for each full interval of this length, since the schedule stops for a chain."""

LEADER_FAMILIES: tuple[str, ...] = ("kill", "partition", "pause")
"""Families that must hit the leader once; if there are few slots, the kill takes precedence."""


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

    def encode(self) -> bytes:
        """Return the content of schedule.json."""
        return msgspec.json.format(msgspec.json.encode(self), indent=2) + b"\n"


def _total_kill_family(params: ScheduleParams) -> str:
    return next((name for name in params.faults if params.families[name].requires == "power"), "kill")


def _place_quorum_faults(params: ScheduleParams) -> list[Placed]:
    """Fill the timeline of the faults that take nodes out of the quorum."""
    families = without_actions(params)
    removing = [family.name for family in families if family.removes_nodes and family.requires != "images"]
    if not removing:
        return []

    cuts_follower = params.isolates_follower and "partition" in removing
    needed_slots = len(removing)
    if cuts_follower:
        needed_slots += 1
    if params.kills_all_nodes and removing == [_total_kill_family(params)]:
        needed_slots += 1
    rng = substream(params.seed, "schedule", "nodes")
    slots = draw_slots(rng, params.duration_s, params.fault_duration_s or params.quorum_fault_s, needed_slots)

    placed = []
    has_room = len(slots) > len(removing) or (len(slots) == 2 and "kill" in removing)
    if cuts_follower and has_room:
        # Goes first, while every node has clients: after another fault, some clients are slow to return.
        placed.append(Placed(slots.pop(0), "partition", Draw("isolate-one", "follower", 1)))
    return placed + fill_slots(rng, slots, removing, params)


def _place_cluster_faults(params: ScheduleParams) -> list[Placed]:
    placed = _place_quorum_faults(params)
    for track, names in tracks_of(params).items():
        placed += fill_track(track, names, params)
    placed.sort(key=lambda fault: (fault.slot.start_s, fault.family))
    return _with_graceful_stops(aim_at_targets(placed, params) if params.targets else placed)


def _with_graceful_stops(placed: list[Placed]) -> list[Placed]:
    """Make every second rolling restart a graceful one, beginning with the first."""
    graceful = [fault for fault in placed if fault.family == RollingRestart.name][::2]
    return [replace(each, draw=replace(each.draw, kind=GRACEFUL)) if each in graceful else each for each in placed]


def _shuffled(rng: random.Random, nodes: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(rng.sample(nodes, len(nodes)))


def draw_schedule(params: ScheduleParams) -> Schedule:
    """Generate the fault schedule from the seed. The same parameters always give the same schedule."""
    if params.schedule is not None:
        return Schedule(params.seed, params.duration_s, params.schedule)
    if {family.requires for family in without_actions(params)} == {"images"}:
        return Schedule(params.seed, params.duration_s, plan_episodes(params) if params.nodes > 1 else ())

    topology = params.topology
    placed = place_tier_faults(params) if topology.tiers else _place_cluster_faults(params)
    order_rng = substream(params.seed, "schedule", "order")
    strength_offset = substream(params.seed, "schedule", "strength").getrandbits(16)
    faults = tuple(
        FaultPlan(
            index=index,
            start_ms=round(fault.slot.start_s * 1000),
            duration_ms=round(fault.slot.duration_s * 1000),
            family=fault.family,
            order=fault.order or _shuffled(order_rng, topology.nodes_of(fault.draw.tier)),
            seed=params.seed,
            strength_offset=strength_offset,
            awaits_workers=bool(topology.tiers),
            **asdict(fault.draw),
        )
        for index, fault in enumerate(placed)
    )
    faults = tuple(_with_crashes(plan, params) for plan in faults)
    faults = with_timers(faults, [plan for plan in faults if plan.crashes and _cuts_power(plan, params)])
    return Schedule(params.seed, params.duration_s, with_actions(_with_chains(faults, params), params))


def _with_chains(plans: tuple[FaultPlan, ...], params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the plans with a chain after some kills. The other faults, and all times, stay as they are."""
    if not params.chains_faults:
        return plans
    rng = substream(params.seed, "schedule", "chains")
    kills = [plan for plan in plans if plan.family == "kill" and plan.count == 1]
    chosen = [plan for plan in kills if not _overlaps(plan, plans, params) and rng.random() < CHAIN_SHARE]
    rng.shuffle(chosen)
    del chosen[int(params.duration_s // RUN_PER_CHAIN_S) :]

    # Where the leader is fixed, only a follower ever catches up. But some fault must still depose an elected one.
    rest = [plan for plan in plans if plan.family in LEADER_FAMILIES and plan not in chosen]
    may_spare_leader = any(plan.aim == "leader" and plan.count == 1 for plan in rest)

    chained = {}
    for plan in chosen:
        chain = draw_chain(rng, params.faults, is_aimed=bool(plan.crashes))
        aim = rng.choice((plan.aim, "follower")) if may_spare_leader else plan.aim
        chained[plan.index] = msgspec.structs.replace(plan, aim=aim, chain=chain, crashes=plan.crashes[:1])
    return tuple(chained.get(plan.index, plan) for plan in plans)


def _overlaps(plan: FaultPlan, plans: Iterable[FaultPlan], params: ScheduleParams) -> bool:
    """Return whether another of these faults takes nodes out of the quorum while this one lasts."""
    others = (other for other in plans if other is not plan and params.families[other.family].removes_nodes)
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
    return msgspec.structs.replace(plan, crashes=crashes)


def draw_slots(rng: random.Random, duration_s: float, fault_s: tuple[float, float], wanted: int) -> list[Slot]:
    """Return random, non-overlapping time slots for faults: at least ``wanted`` if they fit, and never none."""
    begin_s, end_s = fault_interval(duration_s)
    slots: list[Slot] = []
    at_s = begin_s
    while True:
        length_s = rng.uniform(*fault_s)
        if at_s + length_s > end_s:
            break
        slots.append(Slot(at_s, length_s))
        at_s += length_s + rng.uniform(*GAP_S)
    room_s = end_s - begin_s
    fitting = min(wanted, int((room_s + GAP_S[0]) // (fault_s[0] + GAP_S[0])))
    if fitting > max(len(slots), 1):
        return packed_slots(rng, Slot(begin_s, room_s), fault_s, fitting)
    return slots or [Slot(begin_s, max(room_s * 0.8, fault_s[0] if fault_s[0] <= room_s else 0.0))]


def packed_slots(rng: random.Random, room: Slot, fault_s: tuple[float, float], count: int) -> list[Slot]:
    """Return exactly ``count`` random time slots for faults in the interval ``room``, shortened as needed to fit."""
    ranges = ([fault_s, GAP_S] * count)[:-1]
    extras_s = [rng.uniform(0, high - low) for low, high in ranges]
    scale = min(1.0, (room.duration_s - sum(low for low, _ in ranges)) / sum(extras_s))
    lengths_s = [low + extra_s * scale for (low, _), extra_s in zip(ranges, extras_s, strict=True)]
    starts_s = itertools.accumulate(lengths_s, initial=room.start_s)
    return list(map(Slot, starts_s, lengths_s))[::2]


def _leader_families(rng: random.Random, count: int, removing: list[str], params: ScheduleParams) -> list[str]:
    """Return up to ``count`` families that must hit the leader.

    With an isolated follower and too few slots, a partition is preferred to a pause: an isolated leader still responds.
    """
    ranked = [name for name in LEADER_FAMILIES if name in removing]
    shuffled = ranked[1:]
    if "kill" in ranked:
        rng.shuffle(shuffled)

    if params.isolates_follower and count < len(ranked):
        return ranked[:count]
    return (ranked[:1] + shuffled)[:count]


def _draw_nested(rng: random.Random, outer: Placed, removing: list[str], params: ScheduleParams) -> list[Placed]:
    """Return a second fault that runs within ``outer``, or none."""
    families = params.families
    # A nested fault is shorter than its slot, and so might be shorter than --fault-duration allows.
    if params.fault_duration_s or families[outer.family].exclusive:
        return []
    others = [name for name in removing if name != outer.family and not families[name].exclusive]
    if isinstance(families[outer.family], Kill):  # a second kill would restart the victims of the first
        others = [name for name in others if not isinstance(families[name], Kill)]
    if not others or rng.random() >= DOUBLE_SHARE:
        return []

    name = rng.choice(others)
    delay_s = outer.slot.duration_s * rng.uniform(0.2, 0.5)
    duration_s = (outer.slot.duration_s - delay_s) * rng.uniform(0.4, 1.0)
    return [Placed(Slot(outer.slot.start_s + delay_s, duration_s), name, families[name].draw(rng, params.nodes))]


def fill_slots(rng: random.Random, slots: list[Slot], removing: list[str], params: ScheduleParams) -> list[Placed]:
    """Assign a fault to each slot: first faults on the leader, then one of each other type, then random faults."""
    families = params.families
    nodes = params.nodes
    on_leader = _leader_families(rng, len(slots), removing, params)
    leader_slots = rng.sample(range(len(slots)), len(on_leader))
    fixed = {number: (name, families[name].on_leader()) for number, name in zip(leader_slots, on_leader, strict=True)}
    spare = [number for number in range(len(slots)) if number not in fixed]
    named = dict(zip(spare, (name for name in removing if name not in LEADER_FAMILIES), strict=False))

    killing = _total_kill_family(params)
    if params.kills_all_nodes and killing in removing:
        total_kill = killing, Draw("all", "leader", nodes)
        if len(spare) > len(named):
            fixed[spare[-1]] = total_kill
        elif killing != "kill":
            fixed |= {number: total_kill for number, name in named.items() if name == killing}
        elif removing == ["kill"] or (len(on_leader) > 1 and rng.random() < TOTAL_KILL_SHARE):
            fixed[leader_slots[0]] = total_kill

    placed: list[Placed] = []
    for number, slot in enumerate(slots):
        if number in fixed:
            placed.append(Placed(slot, *fixed[number]))
            continue
        name = named[number] if number in named else rng.choice(removing)
        fault = Placed(slot, name, families[name].draw(rng, nodes))
        placed.append(fault)
        placed += _draw_nested(rng, fault, removing, params)
    return placed


def fill_track(track: Track, names: list[str], params: ScheduleParams) -> list[Placed]:
    """Return one fault for each time window of the timeline ``track``. The fault types in ``names`` take turns."""
    rng = substream(params.seed, "schedule", track.name)
    rng.shuffle(names)
    slots = track_slots(rng, track, len(names), params)
    turns = zip(slots, itertools.cycle(names), strict=False)
    return [Placed(slot, name, params.families[name].draw(rng, params.nodes)) for slot, name in turns]


def aim_at_targets(placed: list[Placed], params: ScheduleParams) -> list[Placed]:
    """Return the faults with the victims of ``--targets``. Each family goes through the targets in a random order."""
    rng = substream(params.seed, "schedule", "targets")
    families = params.families
    turns = {name: itertools.cycle(rng.sample(params.targets, len(params.targets))) for name in params.faults}
    draws = (families[p.family].aimed(p.draw.kind, next(turns[p.family]), params.nodes) for p in placed)
    return [replace(p, draw=replace(draw, reset=p.draw.reset)) for p, draw in zip(placed, draws, strict=True)]
