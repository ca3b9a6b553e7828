"""One member against the rules of the paper that take a table to say; ``traces`` tell the others.

Sections are of "In Search of an Understandable Consensus Algorithm (Extended Version)"; d is Ongaro's dissertation.
"""

import pytest

from telegraft.impl.raft import Core, ProtocolViolation, Settings
from telegraft.impl.raft.events import Effects, Persisted, Propose, Receive, Tick, Unreachable
from telegraft.impl.raft.leader import STALLED_ELECTION_TIMEOUTS
from telegraft.impl.raft.messages import AppendEntries, AppendEntriesResponse, Entry, HardState, RequestVoteResponse
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    answer,
    append,
    appends,
    ask,
    beat,
    candidate,
    committed,
    entries_of,
    flushed,
    heard,
    leader,
    started,
    vote,
)


@pytest.mark.parametrize("role", ["follower", "candidate", "leader"])
@pytest.mark.parametrize(
    "message",
    [
        append(9, (0, 0)),
        AppendEntriesResponse(0, 2, 1, 9, False, 0, 0, 0, 1),
        RequestVoteResponse(0, 2, 1, 9, 1, False),
        RequestVoteResponse(0, 2, 1, 9, 2, False, True),
    ],
)
def test_5_1_a_greater_term_makes_a_follower_of_that_term(role, message) -> None:
    member = {"follower": started, "candidate": lambda: candidate(started(1)), "leader": lambda: leader(started(1))}
    core = member[role]()
    heard(core, message)
    assert (core.role, core.term, core.voted_for) == ("follower", 9, 0)


def test_5_1_messages_for_others_from_oneself_and_of_other_groups_are_ignored() -> None:
    core = started(1)
    for message in (append(9, (0, 0), target=2), ask(9, (9, 9), source=1), AppendEntries(3, 2, 1, 9, 0, 0, (), 0, 1)):
        assert core.step(Receive(message)) == Effects()
    assert core.term == 1


def test_6_answers_of_strangers_count_for_nothing() -> None:
    core = candidate(started(1))
    for stranger in (7, 8, 9):
        core.step(Receive(RequestVoteResponse(0, stranger, 1, core.term, core.term, True)))
        core.step(Receive(RequestVoteResponse(0, stranger, 1, 50, core.term, False)))
        core.step(Receive(AppendEntriesResponse(0, stranger, 1, 50, False, 0, 0, 0, 1)))
    assert (core.role, core.term) == ("candidate", 2)


def test_5_2_timeouts_are_drawn_on_request_from_the_interval() -> None:
    seen = set()
    for entropy in range(50):
        core, ticks = started(), 0
        while core.role == "follower":
            core.step(Tick(entropy))
            ticks += 1
        seen.add(ticks)
    assert seen == set(range(10, 20))


def ticks_to_stand(core: Core) -> int:
    ticks = 0
    while core.role == "follower":
        core.step(Tick(0))
        ticks += 1
    return ticks


def test_5_2_a_timeout_begins_anew_with_a_vote_and_when_a_leader_steps_down() -> None:
    core = started(1)
    beat(core, ticks=9)
    assert vote(heard(core, ask(5, (9, 9)))).granted
    assert ticks_to_stand(core) == 10
    deposed = candidate(started(1))
    beat(deposed, ticks=5)
    heard(leader(deposed), RequestVoteResponse(0, 2, 1, 9, 9, False))
    assert ticks_to_stand(deposed) == 10


def test_5_2_a_vote_counts_despite_a_later_refusal() -> None:
    core = candidate(started(1, nodes=5))
    for voter, granted in ((2, True), (2, False), (3, True)):
        assert core.role == "candidate"
        core.step(Receive(RequestVoteResponse(0, voter, 1, core.term, core.term, granted)))
    assert core.role == "leader"


def test_d6_2_a_leader_that_is_not_answered_steps_down_after_an_election_timeout() -> None:
    core = leader(started())
    beat(core, ticks=9)
    assert core.role == "leader"
    core.step(Tick(0))
    assert core.role == "follower"
    answered = leader(started())
    acknowledge(answered, 2)
    beat(answered, ticks=19)
    assert answered.role == "leader", "an answer counts once"
    answered.step(Tick(0))
    assert answered.role == "follower"


def test_d6_2_an_answer_that_comes_after_its_leader_has_stepped_down_is_ignored() -> None:
    core = leader(started())
    beat(core, ticks=10)
    late = AppendEntriesResponse(0, 2, 1, core.term, True, 1, 0, 0, 1)
    assert core.step(Receive(late)) == Effects()
    assert core.role == "follower"


@pytest.mark.parametrize(
    ("prev", "terms", "after"),
    [
        ((0, 0), (), (1, 1, 2)),
        ((0, 0), (1,), (1, 1, 2)),
        ((1, 1), (1, 2), (1, 1, 2)),
        ((3, 2), (4,), (1, 1, 2, 4)),
        ((2, 1), (3, 4), (1, 1, 3, 4)),
        ((0, 0), (4,), (4,)),
        ((1, 1), (1, 2, 4, 4), (1, 1, 2, 4, 4)),
    ],
)
def test_5_3_only_a_conflict_truncates_the_log(prev, terms, after) -> None:
    core = started(1, 1, 2)
    agreed = answer(heard(core, append(4, prev, terms)))
    assert (agreed.success, agreed.index) == (True, prev[0] + len(terms))
    assert tuple(entry.term for entry in core.log.slice(1, 99)) == after


@pytest.mark.parametrize("prev", [(1, 2), (3, 1), (4, 2), (9, 3)])
def test_5_3_consistency_check_refuses(prev) -> None:
    core = started(1, 1, 2)
    refusal = answer(heard(core, append(4, prev, (4,))))
    assert (refusal.success, refusal.index, refusal.round) == (False, prev[0], 1)
    assert core.log.last_index == 3


def test_5_3_entries_that_are_not_dense_are_refused_loudly() -> None:
    with pytest.raises(ProtocolViolation, match="not dense"):
        started().step(Receive(AppendEntries(0, 2, 1, 1, 0, 0, (Entry(2, 1, b"x"),), 0, 1)))


def test_an_empty_payload_is_the_no_op_and_cannot_be_proposed() -> None:
    core = committed(leader(started()), 2, 3)
    with pytest.raises(ValueError, match="no-op"):
        core.step(Propose(((1, b"x"), (2, b""))))
    assert core.log.last_index == 1


def test_d10_2_2_batches_are_bounded_in_entries_and_bytes() -> None:
    core = committed(leader(started(max_entries_per_append=3, max_append_bytes=100)), 2)
    sizes = [10, 10, 10, 10, 60, 60, 300, 50, 50, 10]
    effects = core.step(Propose(tuple((i, b"x" * size) for i, size in enumerate(sizes))))
    batches = [[len(entry.payload) for entry in message.entries] for message in appends(effects, 2)]
    assert batches == [[10, 10, 10], [10, 60], [60], [300], [50, 50], [10]]


@pytest.mark.parametrize("pre_vote", [False, True])
@pytest.mark.parametrize(
    ("own", "candidate_last", "granted"),
    [
        ((), (0, 0), True),
        ((1,), (0, 0), False),
        ((1, 1, 2), (3, 2), True),
        ((1, 1, 2), (4, 2), True),
        ((1, 1, 2), (2, 2), False),
        ((1, 1, 2), (9, 1), False),
        ((1, 1, 2), (3, 1), False),
        ((1, 1, 2), (1, 3), True),
        ((1, 1, 2), (4, 3), True),
    ],
)
def test_5_4_1_the_later_last_term_wins_and_then_the_longer_log(own, candidate_last, granted, pre_vote) -> None:
    assert vote(heard(started(*own), ask(9, candidate_last, pre_vote=pre_vote))).granted is granted


def test_possibly_lost_messages_are_resent() -> None:
    core = committed(leader(started(1)), 2)
    core.step(Propose(((1, b"a"),)))
    assert core.step(Unreachable(2)).send == []
    assert core.step(Unreachable(9)) == started().step(Unreachable(2)) == Effects()
    (message,) = appends(core.step(Propose(((2, b"b"),))), 2)
    assert [entry.index for entry in message.entries] == [3, 4]


# --- what a core is started with -------------------------------------------------------------------------------------


def test_d3_8_an_impossible_recovered_state_is_rejected() -> None:
    settings = Settings(1, (1, 2, 3))
    with pytest.raises(ProtocolViolation, match="applied entry 3 but the log ends at 2"):
        Core(settings, HardState(1), entries_of(1, 1), applied_index=3)
    with pytest.raises(ProtocolViolation, match="remembers only term 1"):
        Core(settings, HardState(1), entries_of(1, 2))


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ({"node_id": 4}, "not among the voters"),
        ({"voters": (1, 1, 2)}, "distinct positive"),
        ({"voters": (0, 1, 2)}, "distinct positive"),
        ({"heartbeat_ticks": 0}, "at least 1"),
        ({"heartbeat_ticks": 10}, "less than election_ticks"),
    ],
)
def test_invalid_settings_are_rejected(arguments, complaint) -> None:
    with pytest.raises(ValueError, match=complaint):
        Settings(**{"node_id": 1, "voters": (1, 2, 3), **arguments})


def test_the_default_bounds_fit_together() -> None:
    """For messages of a chat, of up to a kibibyte each."""
    bounds = Settings(1)
    assert bounds.max_append_bytes >= bounds.max_entries_per_append * 1024, "a full batch is one append"
    assert bounds.max_in_flight_bytes >= 8 * bounds.max_append_bytes, "and some of these are under way at once"
    assert bounds.max_uncommitted_bytes >= bounds.max_uncommitted_entries * 1024
    assert bounds.snapshot_chunk_bytes >= bounds.max_append_bytes, "a snapshot is no slower than the log"


# --- disks -----------------------------------------------------------------------------------------------------------


def test_reports_of_writes_never_given_out_are_refused() -> None:
    with pytest.raises(ProtocolViolation, match="batch 1 reported durable"):
        started(1).step(Persisted(1))


def test_a_leader_whose_disk_is_slow_but_works_stays() -> None:
    core = committed(leader(started()), 2, 3)
    for token in range(1, 10):
        core.step(Propose(((token, b"x"),)))
        beat(core, 2, 3, ticks=(STALLED_ELECTION_TIMEOUTS - 1) * core.settings.election_ticks)
        flushed(core)
        assert core.role == "leader"


def test_a_hung_disk_is_noticed_by_the_time_since_its_last_report() -> None:
    core = committed(leader(started()), 2, 3)
    limit = STALLED_ELECTION_TIMEOUTS * core.settings.election_ticks
    first = core.step(Propose(((1, b"x"),))).persist
    core.step(Propose(((2, b"y"),)))
    beat(core, 2, 3, ticks=limit - 1)
    assert first is not None
    core.step(Persisted(first.sequence))
    beat(core, 2, 3, ticks=limit - 1)
    assert core.role == "leader"
    beat(core, 2, 3)
    assert core.role == "follower"


def test_answers_that_wait_for_a_hung_disk_are_bounded() -> None:
    core = started()
    core.step(Receive(append(1, (0, 0), (1,))))
    for _ in range(5000):
        core.step(Receive(append(1, (1, 1))))
    assert core.durability.held <= 1024


def test_acknowledgements_of_an_older_round_report_no_loss() -> None:
    """A refusal of what was acknowledged means that a disk lied, if it was asked for after that was known."""
    core = committed(leader(started()), 2, 3)
    old, match = core.leader.round, core.progress[2].match
    beat(core, 3, ticks=4)
    for round, lost in ((old, False), (core.leader.round, True)):
        core.step(Receive(AppendEntriesResponse(0, 2, 1, core.term, False, match, 0, 0, round)))
        assert core.statistics().peers[2].has_lost is lost
    assert acknowledge(core, 2).send == []
