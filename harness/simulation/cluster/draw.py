"""Draws the plan of a seed.

Each seed enables only a subset of the fault kinds (swarm testing): with all kinds at once, some would mask the others.
Load costs CPU time and waiting does not, so most plans have few operations and many faults.
"""

from __future__ import annotations

from random import Random
from typing import Any

from harness.chat.workloads.revoked_subscribers import draw_behaviors
from harness.randomness import substream
from harness.simulation.cluster.client_mix import draw_clients
from harness.simulation.cluster.faults import FAULT_KINDS
from harness.simulation.cluster.plan import Fault, Plan

SNAPSHOT_OPTIONS: tuple[dict[str, Any], ...] = (
    {},
    {"snapshot_entries": 12, "keep_entries": 0},
    {"snapshot_entries": 30, "keep_entries": 3},
    {"snapshot_bytes": 3000, "keep_entries": 10},
)


def draw_plan(seed: int, *, bug: str = "", state_machine: str = "") -> Plan:
    """Return the plan of a seed."""
    random = substream(seed, "plan")
    voters, duration_s = random.choice((1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 7)), 6.0
    return Plan(
        seed=seed,
        duration_s=duration_s,
        voters=voters,
        options=random.choice(SNAPSHOT_OPTIONS),
        latency_s=random.choice(((0.0002, 0.001), (0.0005, 0.005), (0.001, 0.02))),
        window_bytes=random.choice((256 * 1024, 256 * 1024, 4096)),
        split_rate=random.choice((0.0, 0.0, 0.2)),
        disk_latency_s=random.choice((0.001, 0.001, 0.005, 0.02)),
        subscribers=draw_behaviors(substream(seed, "subscribers")),
        faults=_draw_faults(substream(seed, "faults"), voters, duration_s),
        bug=bug,
        state_machine=state_machine,
        **draw_clients(substream(seed, "client mix"), duration_s),
    )


def _draw_faults(random: Random, nodes: int, duration_s: float) -> tuple[Fault, ...]:
    kinds = [kind for kind in FAULT_KINDS if random.random() < 0.4] or ["kill"]
    faults = [
        Fault(
            kind=random.choice(kinds),
            at_s=round(random.uniform(0, duration_s), 3),
            duration_s=random.choice((0.01, 0.1, 0.4, 1.0, 2.0)),
            node=random.choice((0, random.randint(1, nodes))),
            seed=random.getrandbits(16),
        )
        for _ in range(random.choice((8, 16, 24)))
    ]
    return tuple(sorted(faults, key=lambda fault: fault.at_s))
