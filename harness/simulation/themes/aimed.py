"""Draws plans that bring about the rare moments of a node, and aim a fault at each.

The chat has narrow themes for these moments. A plug-in cannot run those, and would reach them only by chance.
"""

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.common import SLOW_RETRIES, SLOW_TIMING_OPTIONS, draw_fault

VOTERS = 3
RARE_MOMENTS = ("forward", "backlog", "snapshot-write")
CRASHES = ("kill", "power-loss")

JOIN_S = 1.5
"""By then the log is compacted, so a new member needs a snapshot."""

DOWNTIME_S = 0.05
STEP_S = 0.7
"""The time between two crashes, which allows for an election."""


def draw_aimed(seed: int, turn: int) -> Plan:
    random = substream(seed, "aimed")
    moments = ["snapshot-install", *random.sample(RARE_MOMENTS, len(RARE_MOMENTS))]

    # The first faults are only pauses, so that the log grows before a member joins.
    faults = [Fault("pause", 0.0, DOWNTIME_S, trigger=moment) for moment in ("transfer", "vote")]
    faults += [Fault("transfer", STEP_S), Fault("join", JOIN_S)]
    for number, moment in enumerate(moments):
        crash = draw_fault(random, random.choice(CRASHES), JOIN_S + number * STEP_S, VOTERS)
        faults.append(replace(crash, trigger=moment, node=0, duration_s=DOWNTIME_S))

    return Plan(
        seed=seed,
        duration_s=round(JOIN_S + (len(moments) + 1) * STEP_S, 3),
        voters=VOTERS,
        options=random.choice(SLOW_TIMING_OPTIONS) | {"snapshot_entries": 5, "keep_entries": 0},
        limits=SLOW_RETRIES | {"max_in_flight_appends": 1},
        faults=tuple(faults),
    )
