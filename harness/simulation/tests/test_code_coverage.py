"""Each plan of a campaign reports the code that it executed, and measuring does not change the run."""

import pytest
from msgspec.structs import replace

from telegraft.harness.simulation.campaign.processes import run_plans
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.code_coverage import coverage_of
from telegraft.harness.simulation.plans.run import run_plan

pytestmark = pytest.mark.long


def test_a_fault_reaches_handlers_that_the_next_plan_lists_as_never_reached():
    quiet = Plan(seed=1, duration_s=0.6, voters=1, rate_per_client=15.0)
    faulty = replace(quiet, faults=(Fault("full-database", 0.0, 0.5),))
    with_fault, without_fault = (outcome for _, outcome in run_plans([faulty, quiet], jobs=1))

    closed = {*coverage_of(without_fault.reached).never_reached} - {*coverage_of(with_fault.reached).never_reached}
    assert any(gap.is_handler and gap.path == "impl/node/replication/applier.py" for gap in closed)
    assert with_fault.digest == run_plan(faulty).digest
