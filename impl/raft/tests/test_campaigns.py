"""Seeded random runs: all invariants after every step, and progress after healing or behind cut links.

A failure says how to replay it with every action and state printed::

    .venv/bin/python -m telegraft.model_checks.raft_cores SEED --nodes N --kind KIND
"""

from collections import Counter

import pytest

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.impl.raft.invariants import CheckedCore
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.core import BUGS
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS

pytestmark = pytest.mark.long


CHUNK = 25
"""Seeds per test: small enough that a failing one is near in the output."""

MORE = 4
"""A chunk is prolonged up to this multiple of its length, until everything has happened that has to."""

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
    for seed in range(seeds.start, seeds.start + MORE * len(seeds)):
        if seed >= seeds.stop and all(reached[event] for event in wanted):
            break
        reached.update(CAMPAIGNS[kind](seed, nodes).run().reached)
    assert [event for event in wanted if not reached[event]] == []


OF_ANY_SIZE = pytest.mark.parametrize(
    ("nodes", "seeds"),
    [
        *((nodes, 4) for nodes in (1, 2, 4, 7)),
        *(pytest.param(nodes, 100, marks=pytest.mark.slow) for nodes in (1, 2, 4, 7)),
    ],
)
"""Groups of other sizes than three and five."""


THREE_OR_FIVE = pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.nightly)])


@THREE_OR_FIVE
def test_fault_campaigns_pass(nodes: int) -> None:
    run("faults", nodes, range(CHUNK), *SEEN)


@OF_ANY_SIZE
def test_fault_campaigns_pass_in_clusters_of_other_sizes(nodes: int, seeds: int) -> None:
    run("faults", nodes, range(seeds), "proposal acknowledged")


@pytest.mark.parametrize("nodes", [3, *(pytest.param(nodes, marks=pytest.mark.nightly) for nodes in (4, 5))])
def test_partial_connectivity_campaigns_pass(nodes: int) -> None:
    run("partial", nodes, range(6), "read released")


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
def test_membership_campaigns_pass(nodes: int) -> None:
    run("membership", nodes, range(CHUNK), *SEEN_IN_CHANGING_GROUPS)


@OF_ANY_SIZE
def test_membership_campaigns_pass_from_other_sizes(nodes: int, seeds: int) -> None:
    run("membership", nodes, range(seeds), "change completed")


@THREE_OR_FIVE
def test_forgetting_campaigns_pass(nodes: int) -> None:
    losses = ("log damaged", "rollback", "forgot while running", "rebase", "majority forgot")
    run("forgetting", nodes, range(6), *losses, "new incarnation promoted")


@THREE_OR_FIVE
def test_lease_campaigns_pass(nodes: int) -> None:
    run("leases", nodes, range(4), "lease read")


@pytest.mark.slow
@pytest.mark.parametrize("kind", CAMPAIGNS)
@pytest.mark.parametrize("chunk", range(10))
def test_campaigns_pass_with_many_seeds(chunk: int, kind: str) -> None:
    for nodes in (3, 5):
        run(kind, nodes, range(1000 + chunk * 200, 1000 + (chunk + 1) * 200), *(SEEN if kind == "faults" else ()))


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
