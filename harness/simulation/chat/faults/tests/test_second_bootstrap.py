"""A node that is bootstrapped again at a member's address stays apart from the cluster."""

import pytest

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan

pytestmark = pytest.mark.long

PLAN = Plan(
    seed=1,
    duration_s=2.0,
    voters=3,
    faults=(Fault("second-bootstrap", 0.1, 0.8, 2, seed=1), Fault("second-bootstrap", 1.1, 0.8, 3, seed=5)),
)


def test_stray_nodes_are_refused():
    outcome = run_plan(PLAN)
    assert outcome.failure is None
    assert outcome.faults["second-bootstrap"] == 2


def test_check_fails_if_lineages_are_not_compared(monkeypatch):
    monkeypatch.setattr("telegraft.impl.node.membership.foreign_peers.why_foreign", lambda *_: "")
    assert run_plan(PLAN).failure.property == "mixed-clusters"
