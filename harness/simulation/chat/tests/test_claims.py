"""The simulation notices if access to a node's disk does not give access to administration."""

import pytest
import trio

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.themes.common import BEHIND_PROXY

pytestmark = pytest.mark.long


def test_administration_is_recovered_after_a_power_loss():
    faults = (Fault("power-loss-all", 0.3),)
    plan = Plan(seed=1, duration_s=1, auth="required", options=BEHIND_PROXY, out_of_process=True, faults=faults)
    assert run_plan(plan).failure is None


@pytest.mark.parametrize(("options", "detail"), [(BEHIND_PROXY, "have no claim secret"), ({}, "ignore a request")])
def test_nodes_that_offer_no_claims_fail_the_run(options, detail, monkeypatch):
    monkeypatch.setattr("telegraft.impl.chat.node.claims.Claims.run", staticmethod(trio.sleep_forever))
    assert detail in run_plan(Plan(seed=1, duration_s=0.1, auth="required", options=options)).failure.detail
