"""Defines what a schedule is drawn from: the run's parameters, and the time slots that it has for faults."""

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Protocol, Self

from telegraft.harness.cluster.topology import Topology
from telegraft.harness.faults.family import Beginning, Draw, Family, FaultPlan, Track

LEAD_IN_S = 2.0
"""Fault-free time at the start, as a baseline; at most a tenth of the run."""

LEAD_OUT_S = 1.0
"""Fault-free time at the end; at most a twentieth of the run."""


class ScheduleParams(Protocol):
    """The parameters of a run that determine its schedule; see ``telegraft.harness.params.base.Params``."""

    seed: int
    duration_s: float
    nodes: int
    faults: tuple[str, ...]
    lose_unsynced: bool
    targets: tuple[str, ...]
    fault_duration_s: tuple[float, float] | None
    schedule: tuple[FaultPlan, ...] | None

    @property
    def topology(self) -> Topology: ...

    @property
    def families(self) -> Mapping[str, Family]: ...

    @property
    def required_faults(self) -> tuple[str, ...]: ...

    @property
    def quorum_fault_s(self) -> tuple[float, float]: ...

    @property
    def isolates_follower(self) -> bool: ...

    @property
    def kills_all_nodes(self) -> bool: ...

    @property
    def aims_kills(self) -> bool: ...

    @property
    def chains_faults(self) -> bool: ...

    @property
    def loses_power(self) -> bool: ...

    @property
    def has_jobs(self) -> bool: ...

    @property
    def paces_faults(self) -> bool: ...

    @property
    def planned_operations(self) -> float: ...

    def changed(self, **changes: Any) -> Self: ...


@dataclass(frozen=True)
class Slot:
    start_s: float
    duration_s: float


@dataclass(frozen=True)
class Placed:
    """A fault together with the time slot in which it will be active."""

    slot: Slot
    family: str
    draw: Draw
    order: tuple[int, ...] = ()  # of the nodes as victims, unless it is random
    begins: Beginning = ""
    missed_updates: int = 0


def fault_length_s(family: Family, params: ScheduleParams) -> tuple[float, float]:
    """Return the minimum and maximum duration of the family's faults."""
    return params.fault_duration_s or (params.quorum_fault_s if family.track is None else family.track.fault_s)


def fault_interval(duration_s: float) -> tuple[float, float]:
    """Return the start and the end of the interval in which faults may be active, in seconds."""
    return min(LEAD_IN_S, duration_s / 10), duration_s - min(LEAD_OUT_S, duration_s / 20)


def fault_room_s(duration_s: float) -> float:
    """Return the length of ``fault_interval``."""
    begin_s, end_s = fault_interval(duration_s)
    return end_s - begin_s


def without_actions(params: ScheduleParams) -> list[Family]:
    """Return the run's families, apart from its actions."""
    families = (params.families[name] for name in params.faults)
    return [family for family in families if not family.is_action]


def tracks_of(params: ScheduleParams) -> dict[Track, list[str]]:
    """Return the run's families that have timelines of their own, by timeline."""
    tracks: dict[Track, list[str]] = {}
    for name, family in params.families.items():
        if family.track is not None and name in params.faults and not family.is_action:
            tracks.setdefault(family.track, []).append(name)
    return tracks


def track_slots(rng: random.Random, track: Track, wanted: int, params: ScheduleParams) -> Iterator[Slot]:
    """Yield a time slot in each window of a timeline: at least ``wanted``, if they fit."""
    fault_s = params.fault_duration_s or track.fault_s
    shortest_s, longest_s = params.fault_duration_s or (0.0, 0.0)
    window_s = max(track.window_s, 2 * longest_s)
    return one_per_window(rng, params.duration_s, window_s, fault_s, wanted, shortest_s)


def one_per_window(
    rng: random.Random, duration_s: float, window_s: float, length_s: tuple[float, float], wanted: int, floor_s: float
) -> Iterator[Slot]:
    """Split the time available for faults into windows of about ``window_s``, and yield a random time slot in each.

    Use at least ``wanted`` windows if each is then still twice as long as the shortest fault. A slot takes at most
    half of its window, unless that is less than ``floor_s``.
    """
    begin_s, end_s = fault_interval(duration_s)
    room_s = end_s - begin_s
    windows = max(1, int(room_s // window_s), min(wanted, int(room_s // (2 * length_s[0]))))
    width_s = room_s / windows
    for window in range(windows):
        slot_s = min(rng.uniform(*length_s), max(width_s / 2, floor_s))
        yield Slot(begin_s + window * width_s + rng.uniform(0, width_s - slot_s), slot_s)
