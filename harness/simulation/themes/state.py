"""Draws the plans for the replicated state: the chat's rules, its database, and the upkeep of replicas."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from harness.randomness import substream
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.themes.common import FREQUENT_SNAPSHOTS, SLOW_RETRIES, TIMING_OPTIONS
from harness.simulation.workloads.state import comparisons, lost_responses, machines, maintenance, rules

ERRORS = 5
ERROR_S = 0.25


def beside_idle_node(seed: int, workloads: dict[str, int]) -> Plan:
    """Return a plan for workloads that run their own nodes or state machines."""
    return Plan(
        seed=seed,
        duration_s=0.1,
        voters=1,
        clients=1,
        options={"tick_ms": 500, "heartbeat_ticks": 1, "election_ticks": 2},
        workloads=workloads,
    )


def draw_rules(seed: int, turn: int) -> Plan:
    """Return a plan that drives the rules by themselves, and in a node's separate process, which keeps dying."""
    plan = beside_idle_node(seed, {"chat-rules": len(rules.draw_scenarios(Random(seed))), "ids": 100})
    return replace(plan, out_of_process=True, duration_s=0.6, rate_per_client=20.0)


def draw_database(seed: int, turn: int) -> Plan:
    """Return a plan that fails SQLite's calls, both in state machines by themselves and in the nodes of a cluster."""
    random = substream(seed, "database")
    faults = (
        Fault("database-error", number * ERROR_S, ERROR_S, random.randint(0, 3), seed=random.getrandbits(16))
        for number in range(ERRORS)
    )
    return Plan(
        seed=seed,
        duration_s=ERRORS * ERROR_S,
        options=FREQUENT_SNAPSHOTS | TIMING_OPTIONS[-1],
        limits=SLOW_RETRIES | {"max_buffered_responses": 1, "checkpoint_bytes": 1, "search_index_period_s": 0.4},
        clients=1,
        rate_per_client=8.0,
        faults=tuple(faults),
        workloads={"state-machines": len(machines.INCIDENTS)},
    )


def draw_replicas(seed: int, turn: int) -> Plan:
    workloads = {
        "comparisons": len(comparisons.EPISODES),
        "lost-responses": len(lost_responses.CASES),
        "maintenance": len(maintenance.EPISODES),
    }
    return beside_idle_node(seed, workloads)
