"""Draws the narrow plans for elections, reads and forwarded requests.

Each repeats a deck of faults many times, while requests are made inside the nodes. Heartbeats are most of what waiting
costs, so an election timeout spans few of them.
"""

from collections.abc import Sequence
from itertools import islice
from random import Random
from typing import Any

from msgspec.structs import replace

from telegraft.harness.randomness import deck, substream
from telegraft.harness.simulation.chat.workloads.raft import old_messages, requests
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.timeouts import lengths_around, timeouts_of, until_faults_end
from telegraft.impl.transport.tcp import CONNECT_TIMEOUT_S

TIMING: dict[str, Any] = {"tick_ms": 12, "heartbeat_ticks": 4, "election_ticks": 9}
LONGEST_LEASE_MS = (TIMING["election_ticks"] - 3) * TIMING["tick_ms"]

INSTANT_S = 0.005
"""The length of a fault that ends at once. The other faults of a deck get lengths around timeouts."""

ELECTION_FAULTS = (
    Fault("sever", 0.0, trigger="write"),
    Fault("isolate", 0.0, trigger="write"),
    Fault("isolate", 0.0, trigger="new-leader"),
    Fault("deaf", 0.0),
    Fault("one-way-link", 0.0),
    Fault("bridge", 0.0),
    Fault("sever", 0.0, hits_peer=True),
    Fault("hung-disk", 0.0, hits_peer=True),
    Fault("hung-disk", 0.0, trigger="vote"),
    Fault("pause", 0.0, trigger="transfer", hits_peer=True),
    Fault("power-loss", 0.0, INSTANT_S, trigger="vote"),
    Fault("reset", 0.0, INSTANT_S),
)

READ_FAULTS = (
    Fault("pause", 0.0),
    Fault("pause", 0.0, trigger="read"),
    Fault("pause", 0.0, hits_peer=True),
    Fault("isolate", 0.0),
    Fault("deaf", 0.0, trigger="read"),
    Fault("deaf", 0.0, trigger="transfer"),
    Fault("one-way", 0.0, hits_peer=True),
    Fault("hung-disk", 0.0, hits_peer=True),
    Fault("hung-disk", 0.0, trigger="new-leader"),
    Fault("reset", 0.0, INSTANT_S, trigger="read"),
)

FORWARDING_FAULTS = (
    Fault("reset", 0.0, INSTANT_S, trigger="forward"),
    Fault("reset", 0.0, INSTANT_S, trigger="write"),
    Fault("deaf", 0.0, trigger="forward"),
    Fault("deaf", 0.0, trigger="write"),
    Fault("pause", 0.0, trigger="forward"),
    Fault("pause", 0.0, trigger="backlog"),
    Fault("hung-disk", 0.0),
    Fault("hung-disk", 0.0, trigger="write"),
    Fault("sever", 0.0, hits_peer=True),
)

QUEUE_LIMITS: tuple[dict[str, float], ...] = (
    {"max_unapplied_entries": 3, "max_group_bytes": 40, "max_uncommitted_bytes": 500},
    {"max_unapplied_bytes": 60, "max_uncommitted_entries": 6},
    {"max_uncommitted_entries": 4, "max_uncommitted_bytes": 70, "max_in_flight_appends": 2},
)
"""Each theme has one of these, so that each limit on writes is the first to be reached in one of them."""


def _quiet_plan(seed: int, random: Random, options: dict[str, Any], limits: dict[str, float]) -> Plan:
    """Return a plan without faults, whose one HTTP client adds a few writes that have distinct responses."""
    return Plan(
        seed=seed,
        duration_s=0.0,
        options=TIMING | options,
        limits={"retry_pause_s": 0.05, "min_watched_deadlines": 4, "disk_check_s": 0.1} | limits,
        latency_s=random.choice(((0.0002, 0.001), (0.0005, 0.005))),
        disk_latency_s=random.choice((0.005, 0.012)),
        clients=1,
        rate_per_client=1.5,
        mix={"send": 2, "send_batch": 2, "burst": 1},
    )


def _with_deck(plan: Plan, random: Random, cards: Sequence[Fault], rounds: int, timeouts: Sequence[str]) -> Plan:
    """Return the plan followed by shuffled rounds of faults. Each fault may begin before the last has ended."""
    lengths_s = lengths_around(random, (timeouts_of(plan)[name] for name in timeouts))
    at_s = plan.duration_s
    faults = list(plan.faults)
    for fault in islice(deck(random, cards), rounds * len(cards)):
        length_s = fault.duration_s or next(lengths_s)
        faults.append(replace(fault, at_s=round(at_s, 3), duration_s=length_s, seed=random.getrandbits(16)))
        at_s += length_s * random.uniform(0.3, 1.5) + 0.02
    return until_faults_end(replace(plan, faults=tuple(faults)))


def _followed_by(plan: Plan, *faults: Fault) -> Plan:
    """Return the plan with further faults, whose times count from its end."""
    later = (replace(fault, at_s=round(plan.duration_s + fault.at_s, 3)) for fault in faults)
    return until_faults_end(replace(plan, faults=(*plan.faults, *later)))


def _steps(plan: Plan, interval_s: float) -> int:
    return int(plan.duration_s / interval_s)


def draw_consensus(seed: int, turn: int) -> Plan:
    """Return a plan full of elections and divergent logs, with old messages, beside campaigns of bare cores."""
    random = substream(seed, "consensus")
    options = {"snapshot_entries": 40, "keep_entries": 10}
    limits = QUEUE_LIMITS[2] | {"max_entries_per_append": 2, "max_log_memory_bytes": 1}
    plan = replace(_quiet_plan(seed, random, options, limits), voters=(3, 3, 4, 3, 3, 3, 5, 3)[turn % 8])
    rounds = 3 if plan.voters == 3 else 2
    plan = _with_deck(plan, random, ELECTION_FAULTS, rounds, ("heartbeat", "election", "longest election"))

    # The operator may ask a node that still waits for a lost connection attempt to time out.
    times_s = (0.1, 0.5, CONNECT_TIMEOUT_S + 0.1)
    changes = [Fault("concurrent-changes", at_s, 0.2, seed=random.getrandbits(16)) for at_s in times_s]
    plan = _followed_by(plan, *changes)
    workloads = {
        "direct-writes": _steps(plan, requests.INTERVAL_S),
        "old-messages": _steps(plan, old_messages.INTERVAL_S),
        "bare-cores": 13,
    }
    return replace(plan, workloads=workloads)


def draw_reads(seed: int, turn: int) -> Plan:
    """Return a plan of reads of all kinds, with the longest lease that is allowed."""
    random = substream(seed, "reads")
    options = {"lease_ms": LONGEST_LEASE_MS, "priority": (2, 2, 1)[turn % 3]}
    limits = QUEUE_LIMITS[1] | {"max_pending_reads": 4, "max_turn_queries": 2, "max_inbox": 1}
    plan = _quiet_plan(seed, random, options, limits)
    plan = _with_deck(plan, random, READ_FAULTS, 3, ("lease", "election", "longest election"))
    plan = _followed_by(
        plan,
        Fault("moved-directory", 0.1, 0.8, trigger="write"),  # takes the leader out of service
        Fault("full-database", 1.1, 0.55, hits_peer=True),
        Fault("out-of-memory", 1.7, 0.4),
    )
    workloads = {
        "direct-reads": _steps(plan, requests.INTERVAL_S),
        "old-messages": _steps(plan, old_messages.INTERVAL_S) // 2,
    }
    return replace(plan, workloads=workloads)


def draw_forwarding(seed: int, turn: int) -> Plan:
    """Return a plan in which followers forward more than the leader can take, and lose links, leaders and processes."""
    random = substream(seed, "forwarding")
    limits = QUEUE_LIMITS[0] | {"max_open_requests": (12, 16)[turn % 2], "long_wait_s": 0.04, "max_wait_s": 0.09}
    plan = _quiet_plan(seed, random, {}, limits)
    timeouts_s = timeouts_of(plan)

    restarts = (Fault("kill", 0.25 * number, INSTANT_S, hits_peer=True, seed=seed) for number in range(4))
    plan = _followed_by(plan, *restarts)
    hang_s = round(1.3 * timeouts_s["step-down on a hung disk"], 3)
    for _ in range(2):  # a transfer can end a term before its leader gives up
        plan = _followed_by(plan, Fault("hung-disk", 0.2, hang_s, trigger="write"))
    plan = _with_deck(plan, random, FORWARDING_FAULTS, 4, ("full write queue", "queued write", "election"))
    plan = _followed_by(
        plan,
        # The leader goes out of service with synced writes, and then hears that they are committed.
        Fault("deaf", 0.1, 0.1, trigger="write"),
        Fault("moved-directory", 0.1, 0.2, trigger="write"),
        Fault("replace-disk", 0.5, 0.4, hits_peer=True),  # leaves a node that is not a member
        Fault("full-disk", 1.3, 0.5),
    )
    return replace(plan, workloads={"direct-forwarding": _steps(plan, requests.INTERVAL_S)})
