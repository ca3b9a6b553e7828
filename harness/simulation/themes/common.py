"""Draws the options and faults that several themes use."""

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from telegraft.harness.simulation.chat.faults.kinds import GENERAL_KINDS
from telegraft.harness.simulation.chat.operators import OPERATOR_ACTIONS
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.timeouts import lengths_around, timeouts_of, until_faults_end

FREQUENT_SNAPSHOTS: dict[str, Any] = {"snapshot_entries": 5, "keep_entries": 0}

SNAPSHOT_OPTIONS: tuple[dict[str, Any], ...] = (
    {},
    FREQUENT_SNAPSHOTS,
    {"snapshot_entries": 9, "keep_entries": 0},
    {"snapshot_entries": 20, "keep_entries": 3},
    {"snapshot_bytes": 2000, "keep_entries": 5},
)

SLOW_TIMING_OPTIONS: tuple[dict[str, Any], ...] = (
    {"tick_ms": 50, "heartbeat_ticks": 3, "election_ticks": 7, "lease_ms": 200},
    {"tick_ms": 40, "heartbeat_ticks": 3, "election_ticks": 6},
)
"""Heartbeats are most of what waiting costs, and these have half as many as the defaults."""

TIMING_OPTIONS: tuple[dict[str, Any], ...] = ({}, {"heartbeat_ticks": 10, "lease_ms": 270}, *SLOW_TIMING_OPTIONS * 4)

SLOW_RETRIES: dict[str, Any] = {"retry_pause_s": 0.12}
"""At the default pace, the retries of requests that wait for a leader are a sixth of a run's cost."""

NO_RETRIES = {"retry_pause_s": 0.6, "request_timeout_s": 0.6}
"""A node's own retry would hide from the checks that it has misjudged the first attempt."""


RARE_OPTIONS: dict[str, tuple[Any, ...]] = {
    "priority": (1,),
    "user_writes_per_s": (0, 3),
    "erase_hours": (0, 1),
}

FAULT_RATES = ((9, 0.0), (7, 0.1), (6, 0.25), (3, 0.7))
"""Choices for the faults per second and the share of operator actions, which seldom succeed amid many faults."""

CAUSES = {
    "snapshot-install": ("sever", "join", "replace-disk"),
    "membership-change": ("change-role", "replace-disk", "replace-node", "concurrent-changes"),
    "transfer": ("transfer",),
    "backlog": ("slow-disk", "slow-link"),
    "vote": ("transfer",),
    "new-leader": ("transfer",),
}
"""The faults and actions that tend to bring a moment about."""

SLOW_ACTING = (
    *("isolate", "sever", "halves", "bridge", "one-way", "one-way-link", "deaf"),
    *("slow-disk", "hung-disk", "full-disk", "full-database"),
)
"""The faults that matter only if they outlast a timeout."""

LONG_FAULTS_S = (0.2, 0.5, 0.5, 0.8, 0.8, 2.0)
SHORT_FAULTS_S = (0.005, 0.005, 0.02, 0.05, 0.05, 0.2, 0.2, 0.8)


BEHIND_PROXY = {"proxies": ["127.0.3.1"]}
"""The options with which a new cluster requires a login from its start, and has its first administrator claimed."""


def preceded_by(plan: Plan, faults: Iterable[Fault], duration_s: float) -> Plan:
    """Return the plan with a new first phase of this duration, which has only these faults."""
    later = (replace(fault, at_s=round(fault.at_s + duration_s, 3)) for fault in plan.faults)
    return replace(plan, duration_s=round(plan.duration_s + duration_s, 3), faults=(*faults, *later))


def around_timeouts(plan: Plan, random: Random, longest_s: float) -> Plan:
    """Return the plan with a third of its faults made to end just before or after a timeout of up to ``longest_s``."""
    lengths_s = lengths_around(random, (time_s for time_s in timeouts_of(plan).values() if time_s <= longest_s))
    faults = []
    for fault in plan.faults:
        is_changed = fault.kind in GENERAL_KINDS and random.random() < 1 / 3
        faults.append(replace(fault, duration_s=next(lengths_s)) if is_changed else fault)
    return until_faults_end(replace(plan, faults=tuple(faults)))


def draw_options(random: Random, nodes: int) -> dict[str, Any]:
    timings = TIMING_OPTIONS if nodes <= 3 else SLOW_TIMING_OPTIONS
    options = random.choice(SNAPSHOT_OPTIONS) | random.choice(timings)
    for name, values in RARE_OPTIONS.items():
        if random.random() < 0.2:
            options[name] = random.choice(values)
    return options


def _draw_subset(random: Random, names: Iterable[str], share: float) -> list[str]:
    return [name for name in names if random.random() < share]


def draw_faults(
    random: Random, nodes: int, duration_s: float, rates: Sequence[tuple[int, float]] = FAULT_RATES
) -> tuple[Fault, ...]:
    """Return random faults and operator actions, sorted by time, that use a random subset of the kinds.

    About half of them are triggered by a moment in a node's work, such as a vote. Those are often paired with a second
    fault that brings the moment about. ``rates`` has the format of ``FAULT_RATES``.
    """
    kinds = _draw_subset(random, GENERAL_KINDS, 0.3) or ["kill"]
    actions = _draw_subset(random, OPERATOR_ACTIONS, 0.55)
    moments = _draw_subset(random, MOMENTS, 0.4) or ["write"]
    rate, action_share = random.choice(rates)

    faults: list[Fault] = []
    for _ in range(int(rate * min(duration_s, 4.0))):
        if actions and random.random() < action_share:
            at_s = random.uniform(0, duration_s * 0.6)  # early, because the plan's end interrupts an action
            kind = random.choice(actions)
            trigger_share = 0.2
        else:
            at_s = random.uniform(0, duration_s * 0.85)
            kind = random.choice(kinds)
            trigger_share = 0.65
        fault = draw_fault(random, kind, at_s, nodes)

        if random.random() < trigger_share:
            moment = random.choice(moments)
            delay_s = random.choice((0.0, 0.0, 0.001, 0.003, 0.01))
            fault = replace(fault, trigger=moment, node=0, hits_peer=random.random() < 0.3, delay_s=delay_s)
            if moment in CAUSES and random.random() < 0.6:
                faults.append(draw_fault(random, random.choice(CAUSES[moment]), at_s + 0.001, nodes))
        faults.append(fault)

        # A backup causes the rare disk operations that these faults wait for.
        is_disk_error = kind in ("failed-write", "failed-sync")
        if kind == "crash-in-rare-operation" or (is_disk_error and random.random() < 0.3):
            backup = draw_fault(random, "backup", at_s + 0.001, nodes)
            faults.append(replace(backup, node=fault.node))
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def draw_fault(random: Random, kind: str, at_s: float, nodes: int) -> Fault:
    """Return a fault or operator action with a random duration and target. Node 0 stands for the leader."""
    durations_s = LONG_FAULTS_S if kind in SLOW_ACTING else SHORT_FAULTS_S
    node = random.choice((0, random.randint(1, nodes), random.randint(1, nodes)))
    return Fault(kind, round(at_s, 3), random.choice(durations_s), node, seed=random.getrandbits(16))
