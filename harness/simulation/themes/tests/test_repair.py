"""The theme ``repair`` finds bugs that are injected into a repair, and damages only what a cluster can spare."""

import pytest
from msgspec.structs import replace

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.checks.repairs import OVERLAPPED, VOTE_RETURNED
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.plans.validation import check_plan
from telegraft.harness.simulation.themes.repair import SCENARIOS, TICKS
from telegraft.impl.node.integrity.log_guard import LogGuard
from telegraft.impl.node.membership.address_book import AddressBook
from telegraft.impl.node.membership.changes import Membership
from telegraft.impl.storage.incarnation_file import Incarnations
from telegraft.model_checks.mutants import Bug, injected, wrap

pytestmark = pytest.mark.long

ALL_SEEDS = range(40)
MOVE_SEEDS = range(16, 120)[:: len(SCENARIOS)]
SUCCESSOR_SEEDS = (710019, 710059, 710219, 710427)  # these replace a node during its repair


def keep_incarnation(_, incarnations, reason, *__):
    return replace(incarnations, fenced=reason)


def overwrite_urls(original, membership, change, deadline):
    return original(membership, replace(change, keeps_urls=False), deadline)


def skipped(owner, name, result=None):
    return wrap(owner, name, lambda *_, **__: result)


BUGS = {
    "incarnation is kept": (wrap(Incarnations, "renewed", keep_incarnation), ALL_SEEDS, "unfenced"),
    "marks are ignored": (skipped(LogGuard, "_check_mark"), ALL_SEEDS, "unfenced"),
    "vote is not reclaimed": (skipped(LogGuard, "reclaim_vote", True), ALL_SEEDS, "wrong-repair"),
    "successor gets no vote": (skipped(LogGuard, "claims_vote", False), SUCCESSOR_SEEDS, "liveness"),
    "alarm stays": (skipped(LogGuard, "lift_fence"), ALL_SEEDS, "liveness"),
    "URLs are overwritten": (wrap(Membership, "change", overwrite_urls), ALL_SEEDS, "operator-response"),
    "announced address is not tried": (skipped(AddressBook, "check"), MOVE_SEEDS, "liveness"),
}


@sampled("alarm stays")
@pytest.mark.parametrize("name", BUGS)
def test_theme_finds_injected_bug(name):
    patch, seeds, violated = BUGS[name]
    with injected(Bug("test", name, (patch,))):
        outcomes = (run_plan(draw_plan(seed, theme="repair")) for seed in seeds)
        failed = next(outcome for outcome in outcomes if outcome.failure)
    assert failed.failure.property == violated
    assert run_plan(draw_plan(failed.seed, theme="repair")).failure is None


@pytest.mark.parametrize(("voters", "repairs"), [(2, 0), (3, 2), (5, 2)])
def test_damage_waits_until_an_intact_majority_remains(voters, repairs):
    faults = tuple(Fault("damaged-log", 0.1, 0.05, node, seed=1) for node in (1, 2))
    plan = Plan(
        seed=1, duration_s=4.0, voters=voters, options=TICKS, rate_per_client=1.0, spreads_damage=True, faults=faults
    )
    outcome = run_plan(plan)
    assert outcome.failure is None
    assert sum(outcome.faults.values()) == outcome.coverage.get(VOTE_RETURNED, 0) == repairs
    assert bool(outcome.coverage.get(OVERLAPPED)) == (voters == 5)


def faults_and_actions(voters, *faults):
    """Return the kinds of faults that strike a cluster with snapshots, and the actions of its operator."""
    options = TICKS | {"snapshot_entries": 12, "keep_entries": 0}
    plan = Plan(seed=1, duration_s=3.0, voters=voters, options=options, rate_per_client=1.0, faults=faults)
    outcome = run_plan(plan)
    assert outcome.failure is None
    return set(outcome.faults), [event.text for event in outcome.events if event.kind == "operator"]


@pytest.mark.parametrize(("voters", "struck"), [(2, set()), (3, {"damaged-snapshot"})])
def test_a_snapshot_is_not_damaged_on_one_of_two_voters(voters, struck):
    assert faults_and_actions(voters, Fault("damaged-snapshot", 1.0, 0.05, 2, seed=1))[0] == struck


@pytest.mark.parametrize(
    ("voters", "is_replaced", "is_demoted"), [(3, False, False), (3, True, True), (4, False, True)]
)
def test_three_voters_remain_while_a_snapshot_is_damaged(voters, is_replaced, is_demoted):
    damage = Fault("damaged-snapshot", 1.0, 0.05, 2, seed=2)
    demotion = Fault("change-role", 2.8 if is_replaced else 1.02, 0.05, 3, seed=2)
    struck, actions = faults_and_actions(voters, damage, demotion)
    assert "damaged-snapshot" in struck
    assert ("the operator demotes node 3" in actions) == is_demoted


def test_moved_voters_elect_a_leader_although_one_lacks_the_move_of_the_other():
    plan = draw_plan(830464, theme="repair")  # the leader's disk is full during the first move, and then it moves too
    assert run_plan(plan).failure is None
    with injected(Bug("test", "announced address is not tried", (skipped(AddressBook, "check"),))):
        assert run_plan(plan).failure.detail.endswith("there is no leader")


def test_drawn_plans_can_be_replayed():
    for seed in range(200):
        check_plan(draw_plan(seed, theme="repair"))
