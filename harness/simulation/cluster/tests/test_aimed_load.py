"""A burst of load under a fault, a subscriber that stays with its target and audits expose bugs around snapshots."""

import pytest
from msgspec.structs import replace

from harness.chat.workloads.subscribers import Behavior
from harness.simulation.cluster.draw import draw_plan
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.validation import check_plan
from harness.simulation.core.seed_search import first_found, seeds_from
from harness.simulation.themes.episodes import EPISODES
from impl.chat.state_machine import ChatStateMachine
from impl.chat.subscriptions.dispatcher import Dispatcher
from model_checks.mutants import Bug, injected, wrap

LEFT_BEHIND = Plan(
    seed=0,
    duration_s=2.0,
    options={"snapshot_entries": 5, "keep_entries": 0},
    clients=1,
    rate_per_client=0.5,
    visits={"status": 1},
    subscribers=(Behavior(transport="events", connection_s=60.0, visitor=True, node=3),),
    faults=(Fault("sever", 0.3, 0.9, 3, load=20),),
)


def _keep_pages(original, machine, *arguments):
    pages = machine.cache.pages
    original(machine, *arguments)
    machine.cache.pages = dict.fromkeys(pages, ())


@pytest.mark.long
@pytest.mark.parametrize(
    ("patch", "audit_rate", "expected"),
    [
        (wrap(Dispatcher, "resync", lambda *_: None), 0.0, "-delivery"),
        (wrap(ChatStateMachine, "install", _keep_pages), 1.0, "answers ReadMessages"),
    ],
    ids=["subscribers are not told", "cached pages are wrong"],
)
def test_a_bug_in_the_install_of_a_snapshot_is_found(patch, audit_rate, expected):
    def failing(seed):
        plan = replace(LEFT_BEHIND, seed=seed, audit_rate=audit_rate)
        failure = run_plan(plan).failure
        return plan if failure and expected in failure.property + failure.detail else None

    with injected(Bug(expected, expected, (patch,))):
        found = first_found(seeds_from(0), failing)
    assert run_plan(found).failure is None


def test_a_drawn_burst_has_visitors_and_a_subscriber_on_each_node():
    plans = [plan for plan in map(draw_plan, range(60)) if any(fault.load for fault in plan.faults)]
    assert len(plans) >= 10
    for plan in plans:
        check_plan(plan)
        assert plan.visits
        assert [one.node for one in plan.subscribers] == [1, 2, 3] == [*range(1, plan.voters + 1)]


@pytest.mark.parametrize("first", range(0, 60, 7))
def test_any_15_consecutive_seeds_have_every_episode(first):
    def shapes(faults):
        return {(fault.kind, fault.duration_s, fault.trigger) for fault in faults if fault.load}

    drawn = shapes(fault for seed in range(first, first + 15) for fault in draw_plan(seed).faults)
    assert drawn == shapes(fault for _, faults in EPISODES for fault in faults)
