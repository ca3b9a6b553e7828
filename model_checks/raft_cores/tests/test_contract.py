"""The contract of a core rejects a wrong step at once, before it has done any harm to the cluster."""

import pytest

from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.core import BUGS, OBLIGATION_BUGS, RESPONSE_BUGS
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS
from telegraft.model_checks.raft_cores.cli import run_all
from telegraft.model_checks.raft_cores.contract import ContractCore
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.world import World


def lead_one_term():
    """Elect a leader, let it write and read, and cut it off as it tries to hand over."""
    world = World(3, ContractCore, max_uncommitted_entries=2)
    world.elect(1)
    for _ in range(3):
        world.propose(1)
        world.read(1)
        world.settle()
    world.isolate(1)
    world.transfer(1, 2)
    world.tick(1, times=3 * world.election_ticks)
    return world


def test_correct_core_keeps_its_contract():
    assert lead_one_term().core(1).role != "leader"


def test_read_may_keep_waiting_when_an_earlier_request_is_denied():
    world = World(3, ContractCore)
    world.elect(1)
    world.read(2)
    world.read(2)
    world.crash(1)
    world.restart(1)
    world.deliver_all(2, 1)
    world.deliver_all(1, 2)
    assert world.core(2).follower.pending_reads == 1


@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        ("no-pre-vote", "wrong-term"),
        ("vote-before-fsync", "unsynced-promise"),
        ("reads-without-confirmation", "unconfirmed-read"),
        ("read-not-told", "stalled-read"),
        ("proposals-never-settled", "needless-refusal"),
        ("no-check-quorum", "leader-timer"),
        ("transfer-never-given-up", "leader-timer"),
    ],
)
def test_injected_bug_violates_its_rule(bug, rule):
    with injected((BUGS | RESPONSE_BUGS)[bug]), pytest.raises(Violation, match=f"^{rule}:"):
        lead_one_term()


BREACHES = {
    "lease-after-failed-transfer": ("leadership", "wrong-lease"),
    "lease-from-the-response": ("leadership", "wrong-lease"),
    "lease-from-a-learner": ("leadership", "wrong-lease"),
    "promise-ends-with-the-term": ("leadership", "wrong-vote"),
    "check-quorum-counts-learners": ("leadership", "leader-timer"),
    "check-quorum-of-new-voters": ("leadership", "leader-timer"),
    "successor-with-the-shortest-log": ("leadership", "wrong-transfer"),
    "offset-of-another-snapshot": ("snapshots", "wrong-snapshot"),
    "snapshot-switched-midway": ("snapshots", "wrong-snapshot"),
}


@pytest.mark.long
@pytest.mark.parametrize("bug", OBLIGATION_BUGS)
def test_campaign_calls_a_breach_of_an_obligation_invalid_within_ten_seeds(bug):
    kind, rule = BREACHES[bug]
    with injected(OBLIGATION_BUGS[bug]):
        record = run_all([CAMPAIGNS[kind]], range(1, 11), 3, verbose=False, core_class=ContractCore)
    assert (record["verdict"], record["reason"].partition(":")[0]) == ("invalid", rule)
