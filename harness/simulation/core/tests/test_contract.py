"""The contract of a core rejects a wrong step at once, before it has done any harm to the cluster."""

import pytest

from harness.simulation.core.contract import ContractCore
from harness.simulation.core.invariants import Violation
from harness.simulation.core.world import World
from model_checks.mutants import injected
from model_checks.mutants.core import BUGS, RESPONSE_BUGS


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
