"""Draws plans that drive the parts of a node's storage by themselves, next to one idle node."""

from __future__ import annotations

from harness.simulation.cluster.plan import Plan

LOG_ROUNDS = {"write-ahead-log": 20, "log-rules": 40, "log-writer": 10, "log-reader": 2, "log-guard": 3, "real-disk": 4}
FILE_ROUNDS = {"log-repair": 24, "snapshot-store": 24, "data-directory": 11}

SLOW_TICKS = {"tick_ms": 200, "heartbeat_ticks": 3, "election_ticks": 6}


def _plan(seed: int, workloads: dict[str, int]) -> Plan:
    return Plan(
        seed=seed, duration_s=0.1, voters=1, options=SLOW_TICKS, clients=1, rate_per_client=2.0, workloads=workloads
    )


def draw_log(seed: int, turn: int) -> Plan:
    return _plan(seed, LOG_ROUNDS)


def draw_files(seed: int, turn: int) -> Plan:
    return _plan(seed, FILE_ROUNDS)
