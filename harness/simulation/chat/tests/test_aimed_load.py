"""A burst of load under a fault, a subscriber that stays with its target and audits expose bugs around snapshots."""

import pytest
from msgspec.structs import replace

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.model_checks.mutants import Bug, injected, wrap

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
    messages = machine.cache._paged
    original(machine, *arguments)
    machine.cache._paged = messages  # or the cache's own assertion would fail before an audit
    machine.cache.pages = dict.fromkeys(pages, ())


@pytest.mark.long
@sampled("subscribers")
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
