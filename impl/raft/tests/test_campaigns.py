"""Seeded random runs: all invariants after every step, and progress after healing or behind cut links.

A failure says how to replay it with every action and state printed::

    .venv/bin/python -m telegraft.model_checks.raft_cores SEED --nodes N --kind KIND
"""

from collections import Counter

import pytest

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.dev.sizes import sized
from telegraft.impl.raft.invariants import CheckedCore
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.core import BUGS
from telegraft.model_checks.raft_cores.campaigns.episodes import Leadership, Snapshots
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS

pytestmark = pytest.mark.long


CHUNKS = sized([range(2)], [range(first, first + 200) for first in (0, *range(1000, 3000, 200))])
"""The seeds of each test. ``make verify`` runs more of them with three nodes, but demands no events."""

MORE_SEEDS = 100
"""A chunk is prolonged by up to this many seeds, until everything has happened that has to."""

SEEN = (
    "leader",
    "commit",
    "truncation",
    "restart",
    "crash that lost a write",
    "read released",
    "proposal acknowledged",
    "proposal lost",
    "refused: not-leader",
    "refused: overloaded",
    "refused: lost-leadership",
)
"""What every chunk has to reach: runs in which nothing happens prove nothing."""


def run(kind: str, nodes: int, seeds: range, *wanted: str) -> None:
    """Run these seeds, and further ones as long as something that is wanted has not happened."""
    reached: Counter[str] = Counter()
    for seed in range(seeds.start, seeds.stop + MORE_SEEDS):
        if seed >= seeds.stop and all(reached[event] for event in wanted):
            break
        reached.update(CAMPAIGNS[kind](seed, nodes).run().reached)
    assert [event for event in wanted if not reached[event]] == []


@pytest.fixture(params=CHUNKS, ids=lambda chunk: f"from {chunk.start}")
def seeds(request: pytest.FixtureRequest) -> range:
    chunk: range = request.param
    return chunk


THREE_OR_FIVE = pytest.mark.parametrize("nodes", sized([3], [3, 5]))
OF_OTHER_SIZES = pytest.mark.parametrize("nodes", [1, 2, 4, 7])


@THREE_OR_FIVE
def test_fault_campaigns_pass(nodes: int, seeds: range) -> None:
    run("faults", nodes, seeds, *SEEN)


@OF_OTHER_SIZES
def test_fault_campaigns_pass_in_clusters_of_other_sizes(nodes: int) -> None:
    run("faults", nodes, range(sized(2, 100)), "proposal acknowledged")


@pytest.mark.parametrize("nodes", sized([3], [3, 4, 5]))
def test_partial_connectivity_campaigns_pass(nodes: int, seeds: range) -> None:
    run("partial", nodes, seeds, "read released")


SEEN_IN_CHANGING_GROUPS = (
    *SEEN,
    "joint",
    "final",
    "learners",
    "change completed",
    "transfer completed",
    "wipe",
    "compact",
    "snapshot received",
    "restore",
    "follower read",
    "refused: configuration-changed",
    "refused: change-in-progress",
    "refused: not-caught-up",
    "refused: transferring",
    "refused: transfer-failed",
)
"""The same for runs in which the cluster changes."""


@THREE_OR_FIVE
def test_membership_campaigns_pass(nodes: int, seeds: range) -> None:
    run("membership", nodes, seeds, *SEEN_IN_CHANGING_GROUPS)


@OF_OTHER_SIZES
def test_membership_campaigns_pass_from_other_sizes(nodes: int) -> None:
    run("membership", nodes, range(sized(2, 100)), "change completed")


@THREE_OR_FIVE
def test_forgetting_campaigns_pass(nodes: int, seeds: range) -> None:
    losses = ("log damaged", "rollback", "forgot while running", "rebase", "majority forgot")
    run("forgetting", nodes, seeds, *losses, "new incarnation promoted")


@THREE_OR_FIVE
def test_lease_campaigns_pass(nodes: int, seeds: range) -> None:
    run("leases", nodes, seeds, "lease read")


@THREE_OR_FIVE
@pytest.mark.parametrize("campaign", [Leadership, Snapshots])
def test_episodes_pass(campaign: type[Campaign], nodes: int, seeds: range) -> None:
    run(campaign.kind, nodes, seeds)


def test_same_seed_same_run() -> None:
    first, second = Campaign(7, 3), Campaign(7, 3)
    first.run()
    second.run()
    assert first.world.journal == second.world.journal
    assert first.world.describe() == second.world.describe()


def test_self_checking_core_agrees() -> None:
    """``CheckedCore`` is what a node runs with ``check_invariants``: the same behaviour."""
    plain, checked = Campaign(3, 3), Campaign(3, 3, CheckedCore)
    plain.run()
    checked.run()
    assert plain.world.journal == checked.world.journal


def test_failure_names_its_replay() -> None:
    def not_durable(seed: int) -> AssertionError | None:
        try:
            Campaign(seed, 5).run()
        except AssertionError as violation:
            return violation if "committed_is_durable" in str(violation) else None
        return None

    with injected(BUGS["leader-counts-before-fsync"]):
        replay, actions = first_found(seeds_from(3), not_durable).__notes__
    assert replay.startswith("replay: .venv/bin/python -m telegraft.model_checks.raft_cores ")
    assert "--nodes 5 --kind faults" in replay
    assert actions.count("\n") >= 2
