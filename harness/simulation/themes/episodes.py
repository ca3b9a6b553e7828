"""Draws episodes: scripted faults under bursts of calls, with subscribers that stay connected."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Any

from msgspec.structs import replace

from harness.chat.workloads.revoked_subscribers import draw_behavior
from harness.chat.workloads.subscribers import TRANSPORTS, Behavior
from harness.randomness import substream
from harness.simulation.cluster.plan import BURST_MARGIN_S, Fault, Plan
from harness.simulation.cluster.small_limits import draw_limits
from harness.simulation.themes.common import (
    FAULT_RATES,
    FREQUENT_SNAPSHOTS,
    NO_RETRIES,
    SLOW_RETRIES,
    TIMING_OPTIONS,
    draw_faults,
    draw_options,
    preceded_by,
)

AT_WRITE: dict[str, Any] = {"at_s": 0.0, "trigger": "write", "load": 12}
ON_FOLLOWER: dict[str, Any] = {"hits_peer": True, "load": 12}

RESTARTS = (
    Fault("kill", 0.0, 0.005, hits_peer=True),
    *(Fault("hung-disk", 0.2, 0.5, node) for node in (1, 2, 3)),
    Fault("kill", 0.25, 0.005, hits_peer=True, delay_s=0.02, load=8),
    Fault("slow-disk", 0.55, 0.02, hits_peer=True, load=8),
)
"""The faults with which a leader answers a follower's previous process, while the next one has requests of its own."""

EPISODES = (
    (1.0, [Fault("deaf", duration_s=0.6, **AT_WRITE)]),
    (1.1, [Fault("sever", 0.0, 0.6, **ON_FOLLOWER)]),
    (0.4, [Fault("sever", duration_s=0.005, **AT_WRITE)]),
    (0.7, [Fault("full-database", 0.0, 0.4, **ON_FOLLOWER)]),
    (0.7, [Fault("kill", duration_s=0.005, **AT_WRITE)]),
    (1.2, [Fault("sever", duration_s=0.8, **AT_WRITE)]),
    (1.0, [*RESTARTS]),
    (0.9, [Fault("full-disk", 0.0, 0.5, load=12)]),
    (0.9, [Fault("full-disk", 0.0, 0.5, **ON_FOLLOWER)]),
)
"""The duration and faults of each episode."""

EPISODE_LIMITS: tuple[dict[str, float], ...] = (
    {"commit_entries": 5},
    {"max_cached_members": 1},
    {"queue_events": 1, "max_items_in_place": 0, "max_apply_entries": 1, "max_scanned_in_place": 0},
    {"commit_period_s": 0.02, "max_pending_reads": 1},
    {"recent_bytes": 1500},
)
"""The limits that such seeds take in turn: frequent SQLite commits, and subscribers that keep falling behind."""

NOT_IN_EPISODES = ("leaderless_s", "connections_max", "address_connections_max", "queue_events", "recent_bytes")
"""The limits that would keep subscribers from staying, or from having a queue."""


EPISODES_PER_SEED = 4
"""Each seed with episodes continues the cycle of the previous one."""


def draw_episodes(seed: int, turn: int) -> Plan:
    """Return a plan that begins with episodes: scripted faults, one at a time, each under a burst of calls.

    Random plans seldom test this, because their faults rarely coincide with load, and are so frequent that no
    subscription lasts.
    """
    random = substream(seed, "episodes")
    duration_s = 1.5

    drawn_limits = draw_limits(random, is_calm=random.random() < 0.5)
    limits = {name: value for name, value in drawn_limits.items() if name not in NOT_IN_EPISODES}
    limits |= EPISODE_LIMITS[turn % len(EPISODE_LIMITS)]
    limits |= SLOW_RETRIES if turn % 2 else NO_RETRIES

    options = draw_options(random) | FREQUENT_SNAPSHOTS | TIMING_OPTIONS[-1] | {"user_writes_per_s": 0}
    options.pop("lease_ms", None)  # the drawn lease may not fit the timing options that override the drawn ones

    plan = Plan(
        seed=seed,
        duration_s=duration_s,
        options=options,
        limits=limits,
        auth=random.choice(("header", "header", "header", "required")),
        out_of_process=turn % 4 == 3,
        disk_latency_s=0.02,  # slow enough that the writes of a burst overlap
        subscribers=tuple(_draw_pinned_subscribers(random)),
        rate_per_client=0.7,
        visits={"read": 1, "send": 1},
        visit_rate=0.3,
        audit_rate=0.03,
        operation_timeout_s=1.0,
        faults=draw_faults(substream(seed, "faults"), 3, duration_s, FAULT_RATES[1:3]),
    )

    for number in range(turn * EPISODES_PER_SEED, (turn + 1) * EPISODES_PER_SEED):
        length_s, faults = EPISODES[number % len(EPISODES)]
        plan = preceded_by(plan, _vary_episode(random, faults), length_s)
    return plan


def _vary_episode(random: Random, faults: Iterable[Fault]) -> list[Fault]:
    """Return copies of an episode's faults with a random delay, shifted so that a burst of calls can start first.

    The copies share one seed, so that they all choose the same peer as their target.
    """
    seed = random.getrandbits(16)
    delay_s = random.choice((0.004, 0.008, 0.012))
    return [
        replace(fault, at_s=fault.at_s + BURST_MARGIN_S, delay_s=fault.delay_s or delay_s, seed=seed)
        for fault in faults
    ]


def _draw_pinned_subscribers(random: Random) -> Iterator[Behavior]:
    """Yield a subscriber for each of three nodes: one is slow, one follows a single chat, one uses the library."""
    kinds: tuple[dict[str, Any], ...] = (
        {"lane": 2, "transport": "socket", "stall_s": 0.5, "start": "last", "one_chat": False},
        # The user of lane 0 never leaves the chat in which the bursts of calls take place.
        {"lane": 0, "transport": "events", "stall_s": 0.0, "start": "earlier", "one_chat": True},
        {"lane": 1, "transport": random.choice(TRANSPORTS), "stall_s": 0.0, "uses_library": True},
    )
    for node, kind in enumerate(random.sample(kinds, len(kinds)), 1):
        subscriber = replace(draw_behavior(random), node=node, visitor=True, connection_s=30.0, uses_library=False)
        yield replace(subscriber, **kind)
