"""Draws busy clusters, in which faults of the network, processes and disks strike together.

Faults come in *incidents*. Between two of them the cluster has time to serve, so each finds many requests in flight.
"""

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from telegraft.harness.chat.workloads.revoked_subscribers import draw_behaviors
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.client_mix import draw_mix
from telegraft.harness.simulation.chat.faults.kinds import DISK_KINDS, PROCESS_KINDS
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.small_limits import draw_limits
from telegraft.harness.simulation.faults import network
from telegraft.harness.simulation.themes.common import NO_RETRIES, SLOW_RETRIES, SLOW_TIMING_OPTIONS, draw_fault

FAMILIES = (tuple(network.KINDS), tuple(PROCESS_KINDS), tuple(DISK_KINDS))
ACTIONS = ("transfer", "transfer", "change-role", "replace-disk", "backup", "restart")
TRIGGERS = ("", "", "write", "forward", "read", "transaction", "vote", "new-leader", "snapshot-write")

INCIDENTS = 4
INCIDENT_PERIOD_S = 1.2
LENGTHS_S = (0.1, 0.3, 0.5, 0.8)
"""On both sides of an election timeout."""

CLIENT_ACTIONS_PER_S = 200
SMALL_LIMIT_SHARE = 0.15
"""The share of a general plan's small limits that a busy one gets. Each of its many requests pays for them."""


def draw_busy(seed: int, turn: int) -> Plan:
    """Return a plan with hundreds of recorded operations, and a series of incidents."""
    random = substream(seed, "busy")
    voters = 5 if turn % 8 == 7 else 3
    clients = random.choice((6, 8, 10))
    snapshots = {"snapshot_entries": random.choice((40, 80)), "keep_entries": random.choice((0, 10))}
    small_limits = draw_limits(random, is_calm=True)
    limits = {name: value for name, value in small_limits.items() if random.random() < SMALL_LIMIT_SHARE}

    faults: list[Fault] = []
    for number in range(INCIDENTS):
        faults += _draw_incident(random, (number + 0.3) * INCIDENT_PERIOD_S, voters)

    return Plan(
        seed=seed,
        duration_s=INCIDENTS * INCIDENT_PERIOD_S,
        voters=voters,
        options=random.choice(SLOW_TIMING_OPTIONS) | snapshots,
        limits=limits | random.choice((SLOW_RETRIES, NO_RETRIES)),
        auth=random.choice(("header", "header", "header", "required")),
        latency_s=random.choice(((0.0002, 0.001), (0.0005, 0.005))),
        disk_latency_s=random.choice((0.002, 0.01, 0.02)),
        clients=clients,
        rate_per_client=round(CLIENT_ACTIONS_PER_S / clients, 2),
        mix=draw_mix(random) | {"read_new": 40, "send_batch": 2, "burst": 1},
        subscribers=draw_behaviors(random)[: turn % 2],
        attempt_timeout_s=random.choice((0.2, 0.7)),
        faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
    )


def _draw_incident(random: Random, at_s: float, nodes: int) -> Iterator[Fault]:
    """Yield faults of two or three families that begin together, in half of the cases during an operator's action."""
    if random.random() < 0.5:
        yield draw_fault(random, random.choice(ACTIONS), at_s, nodes)

    for family in random.sample(FAMILIES, random.choice((2, 3))):
        fault = draw_fault(random, random.choice(family), at_s + random.uniform(0, min(LENGTHS_S)), nodes)
        fault = replace(fault, duration_s=random.choice(LENGTHS_S))
        if trigger := random.choice(TRIGGERS):
            fault = replace(fault, trigger=trigger, node=0, hits_peer=random.random() < 0.5)
        yield fault
