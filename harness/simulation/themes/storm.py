"""Draws storms: dense series of faults of many kinds."""

from __future__ import annotations

from msgspec.structs import replace

from harness.randomness import substream
from harness.simulation.cluster.faults import GENERAL_KINDS
from harness.simulation.cluster.operators import OPERATOR_ACTIONS
from harness.simulation.cluster.plan import Plan
from harness.simulation.cluster.small_limits import draw_limits
from harness.simulation.themes.common import (
    NO_RETRIES,
    SLOW_RETRIES,
    SNAPSHOT_OPTIONS,
    TIMING_OPTIONS,
    around_timeouts,
    draw_fault,
)

STORM_S = 6.0
STORM_FAULTS = 80
LONGEST_FAULT_S = 0.5
STORM_MOMENTS = (
    "vote",
    "new-leader",
    "write",
    "forward",
    "backlog",
    "transaction",
    "snapshot-write",
    "snapshot-install",
)

ACTION_S = 0.8
"""A storm ends with operator actions, which seldom succeed amid its faults. Each has this time to itself."""


def _half_for_storm(turn: int, names: list[str]) -> list[str]:
    """Return a random half of the names. The other storm of a consecutive pair gets the other half."""
    pair, half = divmod(turn, 2)
    shuffled = substream(pair, "storm kinds").sample(names, len(names))
    return shuffled[half::2]


def draw_storm(seed: int, turn: int) -> Plan:
    """Return a plan with little load and a dense series of faults, followed by operator actions.

    Each storm uses half of the kinds of faults and actions, and the other storm of its pair uses the rest.
    """
    random = substream(seed, "storm")
    kinds = _half_for_storm(turn, list(GENERAL_KINDS))
    actions = _half_for_storm(turn, list(OPERATOR_ACTIONS))
    voters = random.choice((3, 3, 3, 3, 5))

    faults = []
    for at_s in sorted(random.uniform(0, STORM_S) for _ in range(STORM_FAULTS)):
        fault = draw_fault(random, random.choice(kinds), at_s, voters)
        if random.random() < 0.4:
            fault = replace(fault, trigger=random.choice(STORM_MOMENTS), node=0, hits_peer=random.random() < 0.3)
        faults.append(fault)

    # Actions seldom succeed amid so many faults, so they come afterwards, with a single fault aimed at each.
    for number, action in enumerate(actions, 1):
        at_s = STORM_S + number * ACTION_S
        moment = "transfer" if action == "transfer" else "membership-change"
        fault = draw_fault(random, random.choice(kinds), at_s, voters)
        faults.append(replace(fault, trigger=moment, node=0))
        faults.append(draw_fault(random, action, at_s, voters))

    plan = Plan(
        seed=seed,
        duration_s=round(STORM_S + (len(actions) + 1) * ACTION_S, 3),
        voters=voters,
        options=random.choice(SNAPSHOT_OPTIONS[1:]) | random.choice(TIMING_OPTIONS[2:]),
        limits=draw_limits(random, is_calm=False) | random.choice((SLOW_RETRIES, NO_RETRIES)),
        rate_per_client=2.5,
        mix={"send": 6, "send_batch": 2, "send_and_read": 2, "resend": 1},
        faults=tuple(replace(fault, duration_s=min(fault.duration_s, LONGEST_FAULT_S)) for fault in faults),
    )
    return around_timeouts(plan, random, LONGEST_FAULT_S)
