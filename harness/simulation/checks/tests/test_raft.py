"""The checks of Raft's invariants, the nodes' logs and their final states, each with a bug that it must catch."""

from itertools import count

import pytest
import structlog
from msgspec.structs import replace

from telegraft.dev.seed_search import seeds_from
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.api import schemas
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.http.connection import Connection
from telegraft.impl.node.membership.own_membership import MEMBERSHIP_LOST_MESSAGES
from telegraft.impl.node.node import Node
from telegraft.impl.raft import Core
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import RequestVoteResponse
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.storage.wal import Wal
from telegraft.impl.transport.tcp import TcpNetwork
from telegraft.model_checks.mutants import Bug, injected, wrap

pytestmark = pytest.mark.long

log = structlog.get_logger()


def failure(*faults, bugs=(), seeds=(0,), **fields):
    """Return the property of the first failure in a few seeds, or ""."""
    with injected(Bug("test", "", bugs)):
        for seed in seeds:
            plan = Plan(seed=seed, duration_s=2.0 if faults else 0.3, faults=faults, **fields)
            if found := run_plan(plan).failure:
                return found.property
    return ""


def test_forgotten_vote_violates_vote_durability():
    assert failure(Fault("kill", 0.0, 0.1), bug="lost-vote") == "vote-durability"


def test_forgotten_entry_violates_log_durability():
    def without_entries(original, self, hard_state, entries, base=None):
        original(self, hard_state, [], base)

    bugs = [wrap(Wal, "append", without_entries), wrap(ChatStateMachine, "commit", lambda *_: None)]
    faults = (Fault("kill", 0.0, 0.1, node) for node in (1, 2, 3))
    assert failure(*faults, bugs=bugs) == "log-durability"


def test_second_vote_in_a_term_fails_the_run():
    def voting_twice(original, self, event):
        effects = original(self, event)
        votes = [message for message in effects.send if isinstance(message, RequestVoteResponse)]
        effects.send += [replace(vote, target=vote.target % 3 + 1) for vote in votes if not vote.pre_vote]
        return effects

    assert failure(bugs=[wrap(Core, "step", voting_twice)]) == "one-vote-per-term"


def test_two_leaders_in_a_term_violate_election_safety():
    def unopposed(original, self):
        self._become_candidate(transfer=False)
        self._become_leader()

    bugs = [wrap(Core, "_become_pre_candidate", unopposed), wrap(Core, "_receive", lambda *_: None)]
    assert failure(bugs=bugs) == "election-safety"


def test_leader_without_a_committed_entry_violates_completeness():
    bugs = [wrap(RaftLog, "is_up_to_date", lambda *_: True)]
    faults = Fault("isolate", 0.0, 0.8, 1), Fault("kill", 0.8, 1.0)
    assert failure(*faults, bugs=bugs, seeds=seeds_from(22), rate_per_client=10) == "leader-completeness"


def test_different_final_states_fail_the_run():
    bugs = [wrap(ChatStateMachine, "digest", lambda original, self: original(self) + str(self.path))]
    assert failure(bugs=bugs) == "equal-states"


def test_exception_in_a_request_fails_the_run():
    assert failure(bugs=[wrap(schemas, "sent", lambda *_: 1 / 0)], voters=1) == "exception"


@pytest.mark.parametrize(("owner", "name"), [(TcpNetwork, "_accept"), (Connection, "_encoded")])
def test_exception_that_ends_only_its_connection_fails_the_run(owner, name):
    calls = count()
    bug = wrap(owner, name, lambda original, *arguments: original(*arguments) if next(calls) else 1 / 0)
    assert failure(bugs=[bug]) == "exception"


@pytest.mark.parametrize("message", ["something broke", MEMBERSHIP_LOST_MESSAGES["removed"], "a peer is refused"])
def test_unexplained_logged_error_fails_the_run(message):
    def logging(original, self):
        log.error(message)
        original(self)

    assert failure(bugs=[wrap(Node, "_leadership_changed", logging)], voters=1) == "logged-error"


def test_removal_logged_by_a_new_node_fails_the_run():
    def logging(original, self):
        if self.identity.incarnation != FIRST_INCARNATION:
            log.error(MEMBERSHIP_LOST_MESSAGES["removed"])
        original(self)

    bugs = [wrap(Node, "_leadership_changed", logging)]
    assert failure(Fault("replace-disk", 0.0, 0.1, 3), bugs=bugs) == "logged-error"


def test_removal_logged_by_a_removed_node_is_allowed(tmp_path):
    plan = Plan(seed=1, duration_s=3.0, faults=(Fault("replace-disk", 0.0, 2.0, 3), Fault("kill", 1.0, 0.1, 3)))
    assert run_plan(plan, tmp_path).failure is None
    assert "this node was removed" in (tmp_path / "nodes.log").read_text()
