"""Places the faults of a system without tiers.

Faults that take nodes out of the quorum share one timeline, made of time slots of a few seconds and gaps in which the
cluster can recover. A kill, a partition and a pause each hit the leader once, every other such family gets one slot,
and the remaining slots are filled at random. In some of those, a second fault meets the first, so at most two overlap.
The other families run at the same time, on timelines of their own (``Track``) that are divided into windows.

In a short run, slots and windows shrink until each requested family has one, but no fault becomes shorter than its
minimum. The verdict names the families that did not fit.

With ``--system``, the faults on the quorum are *paced*: the first slots only say which faults a run has at least, and
events say when they begin and end (``telegraft.harness.faults.sequence``). The kill of the leader comes first, and the
random faults come last. One slot kills all nodes, which exposes writes that were acknowledged before they were durable.
If the run has the family ``power-loss``, that slot is one of its faults.

With only ``crash-images``, a cluster gets the kills of ``telegraft.harness.faults.episodes``.
"""

import itertools
import random
from collections.abc import Iterator
from dataclasses import replace

from telegraft.harness.faults import episodes
from telegraft.harness.faults.effects import FEW_UPDATES
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.families.rolling_restart import GRACEFUL, RollingRestart
from telegraft.harness.faults.family import Aim, Beginning, Draw, Track
from telegraft.harness.faults.schedule_slots import (
    LEAD_IN_S,
    Placed,
    ScheduleParams,
    Slot,
    fault_interval,
    track_slots,
    tracks_of,
    without_actions,
)
from telegraft.harness.randomness import substream

GAP_S = (0.7, 1.8)

FAULT_S = (2.0, 3.5)
"""Duration range of faults that take nodes out of the quorum. A Telegraft election takes a few tenths of a second,
longer after a split vote, so two seconds allow a leader change."""

DOUBLE_SHARE = 0.25
"""The share of randomly filled slots in which a second fault starts."""

RETURN_SHARE = 0.4
"""The share of the other random paced faults on one node that a second fault follows as soon as that node is back."""

EARLY_END_SHARE = 0.85
"""The share of the paced faults that may end at their effect. Some bugs need a timeout to expire, so a family's first
fault on the leader lasts as planned, and so does its first on other nodes."""

LAG_SHARE = 0.2
LAG_S = 8.0
MAX_LAG = 6000
LAGGING_RUN_S = 60.0
"""In a run of at least that length, this share of the faults before a return lasts for as many updates as there are
operations in ``LAG_S``, so that its victim needs a snapshot."""

RESTART_S = 0.5

PLANNED_S = 30.0
"""A paced run has the faults that fit into this time, even if they take longer."""

OVERRUN_RUN_S = 20.0
"""Without a spare slot, a paced run of this length gets a further one for the kill of all nodes."""

TOTAL_KILL_SHARE = 0.75
"""In a shorter run, the share of schedules in which the kill of all nodes replaces that of the leader."""

LEADER_FAMILIES: tuple[str, ...] = ("kill", "partition", "pause")
"""Families that must hit the leader once; if there are few slots, the kill takes precedence."""


def _total_kill_family(params: ScheduleParams) -> str:
    return next((name for name in params.faults if params.families[name].requires == "power"), "kill")


def _on_quorum(params: ScheduleParams) -> list[str]:
    return [family.name for family in without_actions(params) if family.removes_nodes and family.requires != "images"]


def _place_quorum_faults(params: ScheduleParams) -> list[Placed]:
    """Fill the timeline of the faults that take nodes out of the quorum."""
    removing = _on_quorum(params)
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

    if params.paces_faults:  # the time decides how many further faults follow
        slots = slots[: max(needed_slots + 1, sum(slot.start_s < PLANNED_S for slot in slots))]

    placed = []
    has_room = len(slots) > len(removing) or (len(slots) == 2 and "kill" in removing)
    if cuts_follower and has_room:
        placed.append(Placed(slots.pop(1), "partition", Draw("isolate-one", "follower", 1)))
    return placed + fill_slots(rng, slots, removing, params)


def place_cluster_faults(params: ScheduleParams) -> list[Placed]:
    placed = _place_quorum_faults(params)
    for track, names in tracks_of(params).items():
        placed += fill_track(track, names, params)
    return _completed(placed, params, has_first_turns=True)


def place_random_faults(params: ScheduleParams) -> list[Placed]:
    """Fill a timeline with random faults on the quorum. The run must have such a family."""
    removing = _on_quorum(params)
    rng = substream(params.seed, "schedule", "nodes")
    slots = draw_slots(rng, params.duration_s, params.fault_duration_s or params.quorum_fault_s, 1)
    placed = [fault for slot in slots for fault in _fill_slot(rng, slot, rng.choice(removing), removing, params)]
    return _completed(placed, params, has_first_turns=False)


def _completed(placed: list[Placed], params: ScheduleParams, *, has_first_turns: bool) -> list[Placed]:
    placed = sorted(placed, key=lambda fault: (fault.slot.start_s, fault.family))
    placed = _with_graceful_stops(aim_at_targets(placed, params) if params.targets else placed)
    return list(_paced(placed, params, has_first_turns=has_first_turns)) if params.paces_faults else placed


def _paced(placed: list[Placed], params: ScheduleParams, *, has_first_turns: bool) -> Iterator[Placed]:
    rng = substream(params.seed, "schedule", "effects")
    sorts = set()
    for fault in placed:
        family = params.families[fault.family]
        sort = (fault.family, fault.draw.aim == "leader" and fault.draw.count == 1)
        is_first = has_first_turns and sort not in sorts
        sorts.add(sort)

        has_effect = fault.family in LEADER_FAMILIES or isinstance(family, Kill)
        may_end_early = has_effect and not is_first and not params.fault_duration_s and rng.random() < EARLY_END_SHARE
        begins: Beginning = "when-serving" if family.removes_nodes and not fault.begins else fault.begins
        yield replace(fault, begins=begins, missed_updates=fault.missed_updates or FEW_UPDATES * may_end_early)


def place_episodes(params: ScheduleParams) -> Iterator[Placed]:
    """Each has the least duration of its outage."""
    failover_s = params.quorum_fault_s[0]
    start_s = LEAD_IN_S
    for kind, count, duration_s in (
        (episodes.BRIEF, 1, failover_s),
        (episodes.LONG, 1, failover_s),
        (episodes.RESTART, params.nodes, RESTART_S),
    ):
        yield Placed(Slot(start_s, duration_s), Kill.name, Draw(kind, "leader", count))
        start_s += duration_s + episodes.GAP_S


def _with_graceful_stops(placed: list[Placed]) -> list[Placed]:
    """Make every second rolling restart a graceful one, beginning with the first."""
    graceful = [fault for fault in placed if fault.family == RollingRestart.name][::2]
    return [replace(each, draw=replace(each.draw, kind=GRACEFUL)) if each in graceful else each for each in placed]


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
    slot = Slot(outer.slot.start_s + delay_s, duration_s)
    begins: Beginning = "during-previous" if params.paces_faults else ""
    return [Placed(slot, name, families[name].draw(rng, params.nodes), begins=begins)]


def _draw_return(rng: random.Random, first: Placed, removing: list[str], params: ScheduleParams) -> list[Placed]:
    """Return ``first``, and perhaps a fault on its victim or on the leader while the victim catches up.

    A leader that was cut off or paused then has a log that has diverged.
    """
    families = params.families
    possible = [name for name in removing if name in LEADER_FAMILIES or isinstance(families[name], Kill)]
    is_constrained = params.targets or params.fault_duration_s or not params.paces_faults or params.nodes == 1
    if is_constrained or first.family not in possible or first.draw.count > 1 or rng.random() >= RETURN_SHARE:
        return [first]

    name = rng.choice([*possible, *(name for name in possible if families[name].kills)])
    aims: tuple[Aim, ...] = ("previous", "previous", "leader")
    draw = replace(families[name].on_leader(), aim=rng.choice(aims))
    if params.duration_s >= LAGGING_RUN_S and rng.random() < LAG_SHARE:
        first = replace(
            first, missed_updates=min(round(LAG_S * params.planned_operations / params.duration_s), MAX_LAG)
        )
    slot = Slot(first.slot.start_s + first.slot.duration_s, first.slot.duration_s)
    return [first, Placed(slot, name, draw, begins="on-return", missed_updates=FEW_UPDATES)]


def _fill_slot(rng: random.Random, slot: Slot, name: str, removing: list[str], params: ScheduleParams) -> list[Placed]:
    """Return a random fault of this family, and perhaps one that meets it."""
    fault = Placed(slot, name, params.families[name].draw(rng, params.nodes))
    nested = _draw_nested(rng, fault, removing, params)
    return [fault, *nested] if nested else _draw_return(rng, fault, removing, params)


def fill_slots(rng: random.Random, slots: list[Slot], removing: list[str], params: ScheduleParams) -> list[Placed]:
    """Assign a fault to each slot: first faults on the leader, then one of each other type, then random faults."""
    families = params.families
    nodes = params.nodes
    on_leader = _leader_families(rng, len(slots), removing, params)
    leader_slots = range(len(on_leader)) if params.paces_faults else rng.sample(range(len(slots)), len(on_leader))
    fixed = {number: (name, families[name].on_leader()) for number, name in zip(leader_slots, on_leader, strict=True)}
    spare = [number for number in range(len(slots)) if number not in fixed]
    named = dict(zip(spare, (name for name in removing if name not in LEADER_FAMILIES), strict=False))

    killing = _total_kill_family(params)
    if params.kills_all_nodes and killing in removing:
        is_long = params.duration_s >= OVERRUN_RUN_S and len(slots) > 1
        may_overrun = params.paces_faults and is_long and not params.fault_duration_s
        total_kill = killing, Draw("all", "leader", nodes)
        if len(spare) > len(named):
            fixed[spare[len(named)]] = total_kill
        elif killing != "kill":
            fixed |= {number: total_kill for number, name in named.items() if name == killing}
        elif may_overrun:
            last = slots[-1]
            slots = [*slots, Slot(last.start_s + last.duration_s + GAP_S[0], last.duration_s)]
            fixed[len(slots) - 1] = total_kill
        elif removing == ["kill"] or (len(on_leader) > 1 and rng.random() < TOTAL_KILL_SHARE):
            fixed[leader_slots[0]] = total_kill

    placed: list[Placed] = []
    for number, slot in enumerate(slots):
        if number in fixed:
            placed.append(Placed(slot, *fixed[number]))
            continue
        name = named[number] if number in named else rng.choice(removing)
        placed += _fill_slot(rng, slot, name, removing, params)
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
