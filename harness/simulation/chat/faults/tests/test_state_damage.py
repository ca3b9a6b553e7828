"""Simulated clusters contain and repair a damaged database, and the simulation notices if they do not."""

import pytest

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan

OPTIONS = {"snapshot_entries": 5, "keep_entries": 0, "tick_ms": 40, "heartbeat_ticks": 3, "election_ticks": 6}

LEADER_DAMAGED = Plan(
    seed=1,
    duration_s=2.0,
    options=OPTIONS,
    rate_per_client=6.0,
    faults=(Fault("kill", 0.0, 1.5, hits_peer=True), Fault("wrong-row", 0.1, 0.01)),
)

BITS_FLIPPED = Plan(
    seed=1,
    duration_s=1.5,
    voters=1,
    rate_per_client=3.0,
    faults=tuple(Fault("flipped-database", 0.4 * number, 0.01, seed=10 + number) for number in (1, 2, 3)),
)

pytestmark = pytest.mark.long


def test_damaged_leader_is_rebuilt_and_its_lagging_follower_stays_intact():
    outcome = run_plan(LEADER_DAMAGED)
    assert outcome.failure is None
    assert outcome.coverage["state rebuilt from a peer"] == 1


def test_flipped_bits_of_a_stopped_node_are_never_served():
    outcome = run_plan(BITS_FLIPPED)
    assert outcome.failure is None
    assert outcome.faults["flipped-database"] == 3


def test_without_comparisons_and_replays_the_damage_spreads(monkeypatch):
    monkeypatch.setattr("telegraft.impl.node.comparison.rounds.Comparisons.is_possible", False)
    monkeypatch.setattr("telegraft.impl.node.snapshots.verifier.SnapshotVerifier.can_verify", False)
    assert run_plan(LEADER_DAMAGED).failure.property == "damage-spread"
