"""Draws tours of the whole API."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from harness.chat.workloads.revoked_subscribers import draw_behavior
from harness.randomness import substream
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.small_limits import draw_limits
from harness.simulation.themes.common import (
    BEHIND_PROXY,
    SLOW_RETRIES,
    draw_fault,
    draw_options,
)

TOUR_FAULTS = ("reset", "reset", "hung-disk", "pause", "kill")
"""The faults of a tour. They leave outcomes unknown, and cost little."""


def draw_tour(seed: int, turn: int) -> Plan:
    """Return a plan that tours the whole API: hundreds of calls and validation probes, under a few short faults."""
    random = substream(seed, "tour")
    voters = random.choice((1, 1, 1, 3))
    needs_login = turn % 2 == 0
    plan = Plan(
        seed=seed,
        duration_s=1.0,
        voters=voters,
        options=draw_options(random) | {"user_writes_per_s": 0, "snapshot_entries": 60, "snapshot_bytes": 2**20},
        limits=draw_limits(random, is_calm=True) | SLOW_RETRIES,
        subscribers=(replace(draw_behavior(random), visitor=True),),
        rate_per_client=1.0,
        visits={"delete_chat": 1},
        visit_rate=0.1,
        tour_rounds=16 if voters == 1 else 8,
        probes=240 // voters,
        attempt_timeout_s=0.15,
        faults=tuple(_draw_tour_faults(random, voters)),
    )

    if needs_login:  # probes have no token, so few of them are useful
        return replace(plan, auth="required", options=plan.options | BEHIND_PROXY, probes=40)
    return replace(plan, out_of_process=True)


def _draw_tour_faults(random: Random, voters: int) -> Iterator[Fault]:
    """Yield five short faults, each of which strikes while a node has an uncommitted write."""
    for step in range(1, 6):
        fault = draw_fault(random, random.choice(TOUR_FAULTS), 0.1 * step, voters)
        yield replace(fault, duration_s=min(fault.duration_s, 0.2), trigger="write")
