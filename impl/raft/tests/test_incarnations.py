"""A member that may have forgotten counts for nothing until a configuration names its new incarnation."""

import pytest

from telegraft.impl.raft.events import ChunkStored, Forgot, Read, Receive, Tick
from telegraft.impl.raft.invariants import CheckedCore
from telegraft.impl.raft.messages import Base, Configuration, Member, RequestVoteResponse, TimeoutNow
from telegraft.impl.raft.tests.single_member import (
    answer,
    append,
    ask,
    candidate,
    committed,
    configuration_entry,
    flushed,
    heard,
    leader,
    members,
    refusals,
    started,
    vote,
)
from telegraft.model_checks.raft_cores.world import World

NEW = 7


def stands(core):
    for _ in range(4 * core.settings.election_ticks):
        core.step(Tick(0))
    return core.role != "follower"


def test_leader_that_forgot_steps_down_and_refuses_its_reads():
    core = committed(leader(started()), 2)
    core.step(Read((5,)))
    assert refusals(core.step(Forgot(NEW))) == [(5, "lost-leadership")]
    assert (core.role, core.term, core.voted_for, core.log.last_index) == ("follower", 1, 1, 1)


def test_candidate_that_forgot_is_not_elected_by_late_votes():
    core = candidate(started())
    core.step(Forgot(NEW))
    for voter in (2, 3):
        heard(core, RequestVoteResponse(0, voter, 1, core.term, core.term, True))
    assert core.role == "follower"


@pytest.mark.parametrize("request_", [ask(2, (1, 1)), append(1, (1, 1), (1,))], ids=["vote", "append"])
def test_response_that_waited_for_the_disk_ends_with_its_incarnation(request_):
    core = started(1)
    core.step(Receive(request_))
    assert core.step(Forgot(NEW)).send + flushed(core).send == []


def test_responses_name_the_new_incarnation():
    core = started(1)
    core.step(Forgot(NEW))
    assert vote(heard(core, ask(2, (1, 1)))).incarnation == NEW
    assert answer(heard(core, append(2, (1, 1), (2,)))).incarnation == NEW


def test_new_incarnation_does_not_stand_in_its_predecessors_place():
    core = started(1)
    core.step(Forgot(NEW))
    heard(core, append(1, (1, 1)))
    heard(core, TimeoutNow(0, 2, 1, 1))
    assert core.term == 1
    assert not stands(core)


@pytest.mark.parametrize(("listed", "may_stand"), [(1, True), (NEW, False)])
def test_former_voter_stands_only_until_its_log_names_another_incarnation(listed, may_stand):
    """It does not know that any of the changes is committed."""
    changes = [
        Configuration(members(1, 2, 3), (2, 3), (1, 2, 3)),
        Configuration(members(1, 2, 3), (2, 3)),
        Configuration((Member(1, listed), *members(2, 3)), (2, 3)),
    ]
    core = started(entries=[configuration_entry(index, 1, change) for index, change in enumerate(changes, 1)])
    assert stands(core) == may_stand


def test_vote_of_a_dead_incarnation_does_not_count_for_the_one_that_a_snapshot_names():
    core = candidate(started(1, nodes=5))
    heard(core, RequestVoteResponse(0, 2, 1, core.term, core.term, True))

    later = Configuration((Member(1), Member(2, NEW), Member(3)), (1, 2, 3))
    core.step(ChunkStored(Base(9, 1, later, 9), 10, complete=True))
    flushed(core)
    assert core.role == "candidate"


@pytest.mark.long
def test_three_changes_let_a_leader_that_forgot_lead_again():
    world = World(3, CheckedCore, election_ticks=3, heartbeat_ticks=1)
    world.elect(1)
    world.propose(1)
    world.reincarnate(1)
    world.settle()
    world.elect(2)
    for _ in range(3):
        assert not world.core(1).is_voter
        world.readmit(2, 1)
        world.tick_all(2)

    world.transfer(2, 1)
    world.settle()
    assert world.leader() == 1
