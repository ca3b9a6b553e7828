"""Places the faults of a system with tiers.

An application's bugs show when one particular tier or link fails while the others work. Uniformly drawn victims
would often miss it. So the schedule begins as a list of wanted faults, the most important first: a kill of each tier,
dropped replies on each link with either ending, one fault of every other family, and replies that come late. It takes
those that fit, adds random ones if there is time left, and runs them one at a time. Within each ``Stage``, their order
is random.
The outages of ``telegraft.harness.faults.outage`` follow after ``duration_s``, so they displace nothing.

The gaps are short, because the schedule stops after each fault until the tiers are at work again.
Disk faults, clock steps and slow links keep their own timelines, and go through the tiers in turn.

Replies are dropped before the first kill, whose updates of unknown outcome could hide one that was applied twice. They
stop at a different point on each connection. If they stopped at once, an application that connects for each request
would never lose the reply to a commit.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from enum import IntEnum
from itertools import cycle
from typing import NamedTuple

from telegraft.harness.cluster.topology import ALL_TIERS, FRONT
from telegraft.harness.faults.families.client_link import ENDINGS, LOSE_REPLIES, ClientLink
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.families.partial_partition import PartialPartition
from telegraft.harness.faults.families.partition import Partition
from telegraft.harness.faults.families.rolling_restart import GRACEFUL, RollingRestart
from telegraft.harness.faults.family import Callers, Draw, Family, group_sizes
from telegraft.harness.faults.outage import OUTAGE_S, UNDER_LOAD, WHEN_IDLE
from telegraft.harness.faults.schedule_slots import (
    Placed,
    ScheduleParams,
    Slot,
    fault_interval,
    fault_length_s,
    track_slots,
    tracks_of,
    without_actions,
)
from telegraft.harness.randomness import substream

GAP_S = 0.3

BRIEF_S = (0.5, 1.2)
"""The duration of faults that need not outlast a failover, such as the kill of a whole tier."""

ONE_CALLER_SHARE = 0.5

LINK_SHARE = 0.5
"""The share of the random faults that drop replies. Each is one more chance to lose the reply that matters."""

MIN_CLUSTER_NODES = 3


class Victims(NamedTuple):
    tier: str
    role: str = ""  # one of ``TARGETS``, or "" to let the family draw among the tier's nodes


class Stage(IntEnum):
    FIRST = 0  # kills leave updates of unknown outcome, which can hide a repeated one in a counter
    EARLY = 1  # a campaign may end the run before its last faults
    LATE = 2


class Wanted(NamedTuple):
    family: str
    draw: Draw
    length_s: tuple[float, float]
    stage: Stage = Stage.LATE


def place_tier_faults(params: ScheduleParams) -> list[Placed]:
    """Return the faults in the order in which they start."""
    planner = _Planner(params)
    placed = [*planner.main_timeline(), *planner.other_timelines(), *planner.outages()]
    return sorted(placed, key=lambda fault: (fault.slot.start_s, fault.family))


def targeted(params: ScheduleParams) -> list[Victims]:
    """Return what ``--targets`` stands for; by default, each tier."""
    members = params.topology.members
    found = []
    for target in params.targets or members:
        if target in members:
            found.append(Victims(target))
        elif target in ("minority", "majority"):
            divisible = [tier for tier, nodes in members.items() if len(nodes) > 1]
            found += [Victims(tier, target) for tier in divisible or [FRONT]]
        else:
            found.append(Victims(ALL_TIERS if target == "all" else FRONT, target))
    return found


def possible_victims(family: Family, params: ScheduleParams) -> list[Victims]:
    """Return those of the targets that the family can hit."""
    if family.requires == "load":
        return [Victims(FRONT)]
    found = targeted(params)
    clusters = [each for each in found if len(params.topology.members.get(each.tier, ())) >= MIN_CLUSTER_NODES]
    if family.exclusive:  # only a tier's own majority can make up for the damage
        return clusters
    if isinstance(family, RollingRestart) and not params.targets:
        return [Victims(ALL_TIERS)]
    if isinstance(family, PartialPartition) and not params.targets:
        return [Victims(ALL_TIERS), *(each for each in clusters if each.tier != FRONT)]
    return found


def _in(stage: Stage, faults: Iterable[Wanted]) -> list[Wanted]:
    return [fault._replace(stage=stage) for fault in faults]


class _Planner:
    def __init__(self, params: ScheduleParams) -> None:
        self._params = params
        self._rng = substream(params.seed, "schedule", "tiers")
        self._endings = cycle(ENDINGS)
        self._brief_s = params.fault_duration_s or BRIEF_S

        families = without_actions(params)
        self._victims = {family.name: self._ranked_victims(family) for family in families}
        self._families = [
            family
            for family in families
            if self._victims[family.name] and (family.removes_nodes or isinstance(family, ClientLink))
        ]

        named = [each.tier for each in targeted(params) if not each.role] if params.targets else [ALL_TIERS]
        self._link_ends = named if ClientLink.name in params.faults else []

    def _size(self, victims: Victims) -> int:
        return len(self._params.topology.nodes_of(victims.tier))

    def _ranked_victims(self, family: Family) -> list[Victims]:
        """Return the family's victims, beginning with the one to hit if there is time for only one."""
        found = possible_victims(family, self._params)
        self._rng.shuffle(found)
        if isinstance(family, ClientLink) or family.pauses:
            return sorted(found, key=lambda each: each.tier != FRONT)
        if isinstance(family, Partition):
            return sorted(found, key=lambda each: each.tier == FRONT or self._size(each) < MIN_CLUSTER_NODES)
        return sorted(found, key=lambda each: each.tier == FRONT)  # the data is usually behind it

    # --- single faults ---

    def _fault(self, family: Family, victims: Victims) -> Wanted:
        size = self._size(victims)
        draw = family.draw(self._rng, size)
        if victims.role:
            draw = replace(family.aimed(draw.kind, victims.role, size), reset=draw.reset)
        elif victims.tier != FRONT:
            draw = replace(draw, aim="anyone")
        draw = replace(draw, tier=victims.tier)

        if isinstance(family, RollingRestart):
            draw = replace(draw, kind=GRACEFUL, callers=() if self._params.targets else "all")
        return Wanted(family.name, draw, fault_length_s(family, self._params))

    def _first_fault(self, family: Family, victims: Victims) -> Wanted:
        """Return the family's most revealing fault on these victims."""
        fault = self._fault(family, victims)
        size = self._size(victims)
        if isinstance(family, RollingRestart):
            return fault._replace(length_s=self._brief_s)
        if victims.role:
            return fault
        if isinstance(family, Kill):
            return Wanted(family.name, Draw("all", "anyone", size, tier=victims.tier), self._brief_s)
        if isinstance(family, Partition):
            draw = replace(fault.draw, kind="halves", aim="anyone", count=group_sizes(size)["minority"])
            return fault._replace(draw=draw)
        return fault

    def _lost_replies(self, end: str, kind: str = "", one_caller_share: float = ONE_CALLER_SHARE) -> Wanted:
        callers: Callers = "one" if self._rng.random() < one_caller_share else "all"
        draw = Draw(kind or next(self._endings), "anyone", 1, reset=True, tier=end, callers=callers)
        return Wanted(ClientLink.name, draw, self._brief_s)

    def _late_replies(self, end: str) -> Wanted:
        """One caller gets its replies only at the end, and acts on them after its peers have moved on."""
        draw = Draw(LOSE_REPLIES, "anyone", 1, reset=False, tier=end, callers="one")
        return Wanted(ClientLink.name, draw, self._params.fault_duration_s or self._params.quorum_fault_s)

    def _random_fault(self) -> Wanted:
        rng = self._rng
        if self._link_ends and rng.random() < LINK_SHARE:
            end = rng.choice(self._link_ends)
            return self._lost_replies(end) if rng.getrandbits(1) else self._late_replies(end)
        quick = [family for family in self._families if not isinstance(family, RollingRestart)]
        family = rng.choice(quick or self._families)
        return self._fault(family, rng.choice(self._victims[family.name]))

    # --- timelines ---

    def _wanted(self) -> Iterator[Wanted]:
        # The links are not known yet. Connected tiers have at least one for each of these, and rarely more than two.
        ends = self._link_ends * len(self._params.topology.tiers)
        named = [family for family in self._families if family.name in self._params.required_faults]
        waiting = {family: list(self._victims[family.name]) for family in self._families}

        def take(family: Family, count: int | None = None) -> list[Wanted]:
            taken = waiting[family][:count]
            del waiting[family][:count]
            return [self._first_fault(family, victims) for victims in taken]

        first = _in(
            Stage.FIRST, (self._lost_replies(end, kind, one_caller_share=0) for end in ends for kind in ENDINGS)
        )
        yield from first[:1]
        for family in named:
            yield from _in(Stage.EARLY, take(family, 1))
        for family in self._families:
            if isinstance(family, Kill):
                yield from _in(Stage.EARLY, take(family))
        yield from first[1:]

        for family in self._families:
            if family not in named:
                faults = take(family, 1)
                yield from _in(Stage.EARLY, faults) if isinstance(family, RollingRestart) else faults
        yield from map(self._late_replies, ends)
        for family in named:
            yield from take(family)
        yield from (self._lost_replies(end, one_caller_share=1) for end in ends)
        yield from map(self._lost_replies, ends)

    def main_timeline(self) -> Iterator[Placed]:
        if not self._families:
            return
        begin_s, end_s = fault_interval(self._params.duration_s)
        chosen: list[tuple[Wanted, float]] = []  # each with the time that it would like beyond its minimum
        spare_s = end_s - begin_s + GAP_S
        extra_s = 0.0

        def add(fault: Wanted, room_s: float) -> bool:
            nonlocal spare_s, extra_s
            shortest_s, longest_s = fault.length_s
            if shortest_s + GAP_S > room_s:
                return False
            more_s = self._rng.uniform(0, longest_s - shortest_s)
            chosen.append((fault, more_s))
            spare_s -= shortest_s + GAP_S
            extra_s += more_s
            return True

        for fault in self._wanted():
            add(fault, spare_s)
        while add(self._random_fault(), spare_s - extra_s):
            pass

        self._rng.shuffle(chosen)
        chosen.sort(key=lambda pair: pair[0].stage)
        granted_share = min(1.0, spare_s / extra_s) if extra_s else 0.0
        start_s = begin_s
        for fault, more_s in chosen:
            duration_s = fault.length_s[0] + granted_share * more_s
            yield Placed(Slot(start_s, duration_s), fault.family, fault.draw)
            start_s += duration_s + GAP_S

    def outages(self) -> Iterator[Placed]:
        params = self._params
        topology = params.topology
        kill = next((family for family in self._families if isinstance(family, Kill)), None)
        tiers = {each.tier for each in targeted(params) if not each.role}  # a role stands for other sets of nodes
        if kill is None or not tiers:
            return

        tier = min(tiers) if len(tiers) == 1 else ALL_TIERS
        order = tuple(sorted(topology.nodes_of(tier), key=lambda node: topology.tier_of(node) not in tiers))
        count = sum(len(topology.members[name]) for name in tiers)
        duration_s = max(params.fault_duration_s or (OUTAGE_S, *params.quorum_fault_s))
        start_s = params.duration_s
        for kind in (UNDER_LOAD, WHEN_IDLE) if params.has_jobs else (UNDER_LOAD,):
            draw = Draw(kind, "anyone", count, tier=tier, callers="all")
            yield Placed(Slot(start_s, duration_s), kill.name, draw, order)
            start_s += duration_s + GAP_S

    def other_timelines(self) -> Iterator[Placed]:
        params = self._params
        for track, names in tracks_of(params).items():
            if track == ClientLink.track:
                continue
            turns = [(name, victims) for victims in self._victims[names[0]] for name in names]
            for slot, (name, victims) in zip(track_slots(self._rng, track, len(turns), params), cycle(turns)):
                yield Placed(slot, name, self._fault(params.families[name], victims).draw)
