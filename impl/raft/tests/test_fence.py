"""A fenced core follows ``spec.raft.fencing``, and different histories are told from equal ones."""

from __future__ import annotations

from itertools import product

import pytest

from impl.raft import CheckedCore, Settings
from impl.raft.configuration import initial_configuration
from impl.raft.divergence import Landmarks, conflict, contradiction
from impl.raft.events import Forgot, Persisted, Receive, Rejoin, Tick
from impl.raft.fence import LogReport, rejoin_event
from impl.raft.messages import AppendEntries, Entry, HardState, RequestVote
from impl.runtime.checksum import crc32c
from spec.raft import fencing
from spec.raft.state import RequestVoteRequest

LOG = (Entry(1, 1, b""), Entry(2, 1, b"a"), Entry(3, 1, b"b"))


def core_after(*events):
    core = CheckedCore(Settings(2, (1, 2, 3)), HardState(1), LOG, applied_index=2)
    for event in events:
        sent_after(core, event)
    return core


def sent_after(core, event):
    return [*core.step(event).send, *core.step(Persisted(core.durability.sequence)).send]


def report(node_id, position, voters=(1, 2, 3), incarnation=1):
    return LogReport(node_id, incarnation, position[0], position, initial_configuration(voters))


def test_fenced_core_is_silent_until_it_rejoins():
    core = core_after(Forgot())
    messages = AppendEntries(0, 1, 2, 1, 3, 1, (), 2, 1), RequestVote(0, 1, 2, 5, 9, 4, transfer=True)
    assert not any(sent_after(core, event) for event in (*map(Receive, messages), *[Tick(0)] * 50))


def test_rejoined_core_votes_as_specified_and_never_stands():
    fence = fencing.Fence(fencing.REJOINED, term=3, floor=(2, 5))
    for term, index in product((1, 2, 3), (4, 5, 6)):
        core = core_after(Forgot(), Rejoin(fence.term, fence.floor))
        assert core.term == fencing.rejoining_term(1, fence)
        assert not any(sent_after(core, Tick(0)) for _ in range(50))
        votes = sent_after(core, Receive(RequestVote(0, 1, 2, 5, index, term)))
        assert any(vote.granted for vote in votes) != fencing.ignores(fence, RequestVoteRequest(1, 2, 5, term, index))


def test_fence_is_lifted_only_when_the_floor_is_durable():
    core = core_after(Forgot(), Rejoin(1, (1, 4)))
    core.step(Receive(AppendEntries(0, 1, 2, 3, 3, 1, (Entry(4, 1, b"c"),), 2, 1)))
    assert not core.may_stand
    core.step(Persisted(core.durability.sequence))
    assert core.may_stand


def test_rejoining_needs_every_voter_of_the_best_log():
    own = report(2, (1, 3))
    others = [report(1, (2, 9), voters=(1, 2, 4)), report(3, (1, 5))]
    assert rejoin_event(own, others) is None
    assert rejoin_event(own, [*others, report(4, (2, 8), incarnation=7)]) is None
    assert rejoin_event(own, [others[0], report(4, (2, 8))]) == Rejoin(2, (2, 9))


@pytest.mark.parametrize(
    ("previous", "payload", "entries", "problem"),
    [
        ((3, 1), b"b", (), ""),
        ((2, 1), b"a", (Entry(3, 2, b""),), ""),
        ((3, 1), b"x", (), "it has another entry 3 of term 1"),
        ((2, 1), b"a", (Entry(3, 1, b"x"),), "it has another entry 3 of term 1"),
        ((1, 1), b"", (Entry(2, 2, b""),), "it lacks the committed entry 2"),
        ((2, 2), b"", (), "it lacks the committed entry 2"),
    ],
)
def test_append_contradicts_only_another_history(previous, payload, entries, problem):
    assert contradiction(core_after(), AppendEntries(0, 1, 2, 2, *previous, entries, 0, 1, crc32c(payload))) == problem


@pytest.mark.parametrize(
    ("other", "conflicts"),
    [
        (LOG[:1], False),
        ((*LOG, Entry(4, 2, b"")), False),
        ((*LOG[:2], Entry(3, 2, b"")), True),
        ((LOG[0], *(Entry(index, 1, b"x") for index in range(2, 9))), True),
    ],
)
def test_stored_landmarks_conflict_only_between_different_histories(other, conflicts):
    def stored(entries):
        landmarks = Landmarks(())
        landmarks.committed(entries)
        return Landmarks(landmarks.all()).all()

    assert bool(conflict(stored(LOG), stored(other))) == bool(conflict(stored(other), stored(LOG))) == conflicts
