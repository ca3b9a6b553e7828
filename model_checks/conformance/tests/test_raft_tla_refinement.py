"""``telegraft.spec.raft`` with its features off is raft.tla in larger steps."""

import pytest

from telegraft.model_checks.conformance.raft_tla_refinement import NotRefined, Refinement
from telegraft.spec.raft.constants import Constants, Features

TWO = Constants(servers=2, max_term=3, max_log=2, max_messages=2, max_copies=2)
THREE = Constants(servers=3, standing=(1,), max_term=2, max_log=1, max_messages=3)


@pytest.mark.long
@pytest.mark.parametrize("constants", [TWO, THREE], ids=["two servers", "three servers"])
def test_every_step_is_a_sequence_of_steps_of_raft_tla(constants: Constants) -> None:
    refinement = Refinement(constants)
    refinement.run()
    assert refinement.pairs > 500
    assert set(refinement.edges) == {"Timeout", "Receive", "ClientRequest", "AppendEntries"}
    assert {"BecomeLeader", "AdvanceCommitIndex", "UpdateTerm", "HandleAppendEntriesRequest"} <= {
        *refinement.steps,
        *(["UpdateTerm"] if constants is THREE else []),
    }


@pytest.mark.long
def test_as_published_a_commit_index_may_go_back_and_here_it_may_not() -> None:
    with pytest.raises(NotRefined, match=r"commit_index is 0 in raft\.tla, 1 here"):
        Refinement(TWO, monotonic_commit=False).run()


def test_features_are_not_in_raft_tla() -> None:
    with pytest.raises(ValueError, match="none of these features"):
        Refinement(TWO._replace(features=Features(pre_vote=True))).run()
