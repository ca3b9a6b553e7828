"""The shrinker, with a rule in place of the simulation."""

import pytest
from msgspec.structs import replace

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.simulation.campaign.shrink import COUNTS, Shrinker
from telegraft.harness.simulation.campaign.tests.stand_ins import outcome_of
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.validation import check_plan

FAULTS = tuple(Fault("kill" if number in (5, 11) else "pause", number / 2, 1.0, seed=number) for number in range(16))
LIMITS = {"max_inbox": 1, "wake_batch": 2, "queue_events": 3}
LARGE = Plan(seed=1, duration_s=8, voters=7, clients=4, tls=True, limits=LIMITS, faults=FAULTS)
LEAST = Plan(seed=0, duration_s=0)


def kills(plan):
    return sum(fault.kind == "kill" for fault in plan.faults)


def shrunk(plan, rule, budget_s=60):
    def result(plan):
        return found if isinstance(found := rule(plan), NoResult) else outcome_of(plan, found)

    shrinker = Shrinker(plan, result(plan), lambda plans: ((plan, result(plan)) for plan in plans))
    shrinker.run(budget_s)
    return shrinker


def test_shrunk_plan_keeps_only_the_causes_of_the_failure():
    plan = shrunk(LARGE, lambda plan: "lost" if kills(plan) == 2 and "wake_batch" in plan.limits else "").plan
    assert [fault.seed for fault in plan.faults] == [5, 11]
    assert (plan.limits, plan.voters, plan.clients, plan.tls) == ({"wake_batch": 2}, 3, 2, False)
    assert plan.duration_s < 6
    assert all(fault.duration_s < 0.2 for fault in plan.faults)


@pytest.mark.parametrize("other", ["liveness", NoResult("died")])
def test_another_failure_is_not_accepted(other):
    shrinker = shrunk(LARGE, lambda plan: "lost" if kills(plan) == 2 else other)
    assert (kills(shrinker.plan), shrinker.outcome.failure.property) == (2, "lost")


def test_a_candidate_that_passes_by_luck_is_tried_with_other_timings():
    assert shrunk(LARGE, lambda plan: "lost" if plan == LARGE or plan.timing_seed == 3 else "").plan.faults == ()


def test_a_calm_plan_keeps_the_nodes_and_timeouts_that_make_it_calm():
    transfers = tuple(replace(fault, kind="transfer") for fault in FAULTS)
    plan = shrunk(
        replace(LARGE, mode="calm", operation_timeout_s=10, faults=transfers), lambda _: "calm-request-failed"
    ).plan
    assert (plan.mode, plan.voters, plan.operation_timeout_s, plan.faults) == ("calm", 7, 10, ())


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 13))
def test_only_valid_plans_are_run(seed):
    """Some options are valid only together, such as ``election_ticks = 6`` with fewer ``heartbeat_ticks``."""
    drawn = draw_plan(seed)

    def needs_its_options(plan):
        check_plan(plan)
        return "lost" if plan.options == drawn.options else ""

    assert shrunk(drawn, needs_its_options).plan.faults == ()


@pytest.mark.long
def test_shrinker_without_a_budget_runs_no_plan():
    shrinker = shrunk(LARGE, lambda _: "lost", budget_s=0)
    assert (shrinker.plan, shrinker.trials) == (LARGE, 0)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_every_field_of_a_drawn_plan_can_be_shrunk(seed):
    drawn = replace(draw_plan(seed), mode="faults")
    plan = shrunk(drawn, lambda _: "lost").plan
    kept = {name: min(getattr(drawn, name), getattr(LEAST, name)) for name in COUNTS}
    assert plan == Plan(seed=seed, theme=drawn.theme, duration_s=plan.duration_s, **kept)


def test_a_workload_is_cut_to_about_the_step_that_fails():
    drawn = replace(LARGE, workloads={"ids": 1000, "comparisons": 50})
    plan = shrunk(drawn, lambda plan: "lost" if plan.workloads.get("ids", 0) >= 30 else "").plan
    assert list(plan.workloads) == ["ids"]
    assert 30 <= plan.workloads["ids"] < 40
