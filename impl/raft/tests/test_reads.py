"""Reads: dissertation 6.4 (ReadIndex, at leaders and followers) and 6.4.1 (leases)."""

from typing import Any

import pytest

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Propose, Read, ReadReady, Receive, Tick, Withdraw
from telegraft.impl.raft.messages import (
    AppendEntriesResponse,
    Base,
    Configuration,
    HardState,
    InstallSnapshotResponse,
    Member,
    ReadIndex,
    ReadIndexResponse,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.read_index_requests import ReadIndexRequests
from telegraft.impl.raft.reads import PendingReads
from telegraft.impl.raft.settings import Settings
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    answer,
    append,
    appends,
    ask,
    committed,
    flushed,
    heard,
    leader,
    reconfigured,
    refusals,
    sent,
    started,
    vote,
)


def ready(*tokens: int, index: int) -> list[ReadReady]:
    return [ReadReady(token, index) for token in tokens]


# --- ReadIndex at the leader -------------------------------------------------------------------------------------


def test_d6_4_the_index_is_that_of_the_moment_of_the_read() -> None:
    core = committed(leader(started()), 2, 3)
    core.step(Read((7,)))
    core.step(Propose(((1, b"x"),)))
    flushed(core)
    assert acknowledge(core, 2, 2).reads == ready(7, index=1)
    assert core.commit_index == 2


def test_d6_4_a_read_that_waited_for_a_commit_is_answered_once() -> None:
    core = leader(started())
    core.step(Read((7,)))
    assert [ready for _ in range(3) for ready in acknowledge(core, 2).reads] == ready(7, index=1)
    core.step(Propose(((1, b"x"),)))
    flushed(core)
    assert [ready for _ in range(3) for ready in acknowledge(core, 2).reads] == []


def test_d6_4_a_single_member_confirms_itself() -> None:
    core = committed(leader(started(nodes=1)))
    assert core.step(Read((7,))).reads == ready(7, index=1)


# --- reads at followers ---------------------------------------------------------------------------------------------


def follower(**settings: Any) -> Core:
    core = started(1, run_id=77, **settings)
    heard(core, append(1, (1, 1), (), commit=1))
    return core


@pytest.mark.parametrize(
    "late",
    [
        ReadIndexResponse(0, 2, 1, 1, 76, 1, True, 1),
        ReadIndexResponse(0, 2, 1, 1, 77, 0, True, 1),
        ReadIndexResponse(0, 9, 1, 1, 77, 1, True, 1),
        ReadIndexResponse(0, 2, 1, 1, 77, 1, True, 1, 5),
    ],
)
def test_d6_4_responses_to_other_read_index_requests_are_ignored(late: ReadIndexResponse) -> None:
    """To an earlier process of this node, to an earlier question, from a stranger, from another incarnation."""
    core = follower()
    core.step(Read((7,)))
    effects = core.step(Receive(late))
    assert (effects.reads, effects.refused) == ([], [])


def test_d6_4_every_read_of_a_follower_ends() -> None:
    core = follower(max_pending_reads=2)
    assert refusals(started().step(Read((1,)))) == [(1, "not-leader")], "no leader is known"
    assert refusals(core.step(Read((1, 2, 3)))) == [(3, "overloaded")]
    refused = core.step(Receive(ReadIndexResponse(0, 2, 1, 1, 77, 1, False, 0)))
    assert refusals(refused) == [(1, "not-leader"), (2, "not-leader")]
    core.step(Read((4, 5)))
    for token in (4, 5):
        assert refusals(core.step(Withdraw(token))) == [(token, "read-timeout")]
    assert refusals(core.step(Withdraw(4))) == []
    core.step(Read((6,)))
    assert core.statistics().pending_reads == 1
    assert refusals(core.step(Receive(append(3, (1, 1), source=3)))) == [(6, "lost-leadership")]
    assert core.step(Receive(ReadIndexResponse(0, 2, 1, 3, 77, 3, True, 1))).reads == []


def test_d6_4_a_follower_asks_again_and_still_uses_the_first_answer() -> None:
    core = follower()
    requests = sent(core.step(Read((7,))), ReadIndex)
    for _ in range(5 * core.settings.election_ticks):
        heard(core, append(1, (1, 1), (), commit=1))
        requests += sent(core.step(Tick(9)), ReadIndex)
    assert [request.context for request in requests] == [1, 2, 3]
    core.step(Read((8,)))
    assert core.step(Receive(ReadIndexResponse(0, 2, 1, 1, 77, 1, True, 1))).reads == ready(7, index=1)
    assert core.step(Receive(ReadIndexResponse(0, 2, 1, 1, 77, 3, True, 1))).reads == []
    assert core.step(Receive(ReadIndexResponse(0, 2, 1, 1, 77, 4, True, 1))).reads == ready(8, index=1)


@pytest.mark.parametrize("leads", [False, True])
def test_d6_4_a_read_waits_one_heartbeat_at_most_for_the_confirmation_of_earlier_reads(leads: bool) -> None:
    core = committed(leader(started()), 2, 3) if leads else follower()
    assert core.step(Read((7,))).send
    assert not core.step(Read((8,))).send
    assert core.quiet_ticks == core.settings.heartbeat_ticks - 1
    assert core.step(Tick(9, count=core.settings.heartbeat_ticks)).send


def test_d6_4_a_leader_treats_read_index_requests_like_reads() -> None:
    core = committed(leader(started()), 2, 3)
    request = ReadIndex(0, 2, 1, core.term, 5, 6)
    effects = core.step(Receive(request))
    assert sent(effects, ReadIndexResponse) == []
    assert len(appends(effects)) == 2
    (reply,) = sent(acknowledge(core, 3), ReadIndexResponse)
    assert reply == ReadIndexResponse(0, 1, 2, core.term, 5, 6, True, 1)
    core.step(Receive(request))
    (gone,) = sent(core.step(Receive(append(9, (0, 0)))), ReadIndexResponse)
    assert gone == ReadIndexResponse(0, 1, 2, 9, 5, 6, False, 0), "it does not lead any more"


def test_d6_4_a_request_beyond_the_limit_is_answered_at_once() -> None:
    core = committed(leader(started(max_pending_reads=1)), 2, 3)
    core.step(Read((7,)))
    (reply,) = core.step(Receive(ReadIndex(0, 2, 1, core.term, 5, 6))).send
    assert reply == ReadIndexResponse(0, 1, 2, core.term, 5, 6, False, 0)
    assert refusals(core.step(Read((8,)))) == [(8, "overloaded")]


def test_d6_4_a_nonleader_grants_no_read_index() -> None:
    core = started(1)
    for term in (0, 1, 9):
        (reply,) = core.step(Receive(ReadIndex(0, 2, 1, term, 5, 6))).send
        assert reply == ReadIndexResponse(0, 1, 2, 1, 5, 6, False, 0)
    led = committed(leader(started()), 2, 3)
    (reply,) = led.step(Receive(ReadIndex(0, 2, 1, led.term + 1, 5, 6))).send
    assert reply == ReadIndexResponse(0, 1, 2, led.term, 5, 6, False, 0), "another node leads a newer term"


def test_read_index_requests_are_bounded_and_numbered() -> None:
    questions = ReadIndexRequests(Settings(1, (1,), max_pending_reads=2, election_ticks=3))
    assert questions.begin() is None
    assert list(questions.add([1, 2, 3])) == [3]
    assert questions.begin() == 1
    assert questions.begin() is None, "under way"
    assert questions.answered(0) == []
    assert questions.answered(2) == [], "never sent"
    assert questions.answered(1) == [1, 2]
    questions.add([4])
    assert questions.begin() == 2
    questions.add([5])
    assert questions.drop() == [4, 5]
    assert questions.pending == 0


# --- leases ---------------------------------------------------------------------------------------------------------


LEASE_MS = 500


def begin_round(core: Core, now_ms: int) -> None:
    assert any(appends(core.step(Tick(0, now_ms))) for _ in range(core.settings.election_ticks))


def leased(core: Core | None = None, *, at: int = 1000) -> Core:
    """A leader whose newest round began at ``at`` ms and is confirmed."""
    core = core or committed(leader(started(lease_ms=LEASE_MS)), 2, 3)
    begin_round(core, at)
    acknowledge(core, 2)
    return core


@pytest.mark.parametrize(("now_ms", "served"), [(1000, True), (1499, True), (1500, False), (9000, False)])
def test_d6_4_1_a_lease_runs_from_the_beginning_of_a_confirmed_round(now_ms: int, served: bool) -> None:
    core = leased()
    core.step(Tick(0, 1400))  # answered late or not at all: that is no beginning
    effects = core.step(Read((7,), lease=True, now_ms=now_ms))
    assert bool(effects.reads) is served
    assert bool(appends(effects)) is not served, "without a lease the read takes the usual way"


def test_d6_4_1_the_answer_does_not_prolong_the_lease() -> None:
    """It counts from when the round began, however late the answer came."""
    core = committed(leader(started(lease_ms=LEASE_MS)), 2, 3)
    begin_round(core, 1000)
    core.step(Tick(0, 1450))
    acknowledge(core, 2)
    assert core.step(Read((7,), lease=True, now_ms=1499)).reads == ready(7, index=1)
    assert core.step(Read((8,), lease=True, now_ms=1500)).reads == []


def test_d6_4_1_a_lease_is_used_only_if_requested_and_enabled() -> None:
    core = leased()
    assert core.step(Read((7,), now_ms=1001)).reads == []
    without = leased(committed(leader(started()), 2, 3))
    assert without.step(Read((7,), lease=True, now_ms=1000)).reads == []


def test_d6_4_1_no_lease_from_a_minority() -> None:
    core = committed(leader(started(nodes=5, lease_ms=LEASE_MS)), 2, 3)
    begin_round(core, 1000)
    acknowledge(core, 2)
    assert core.step(Read((7,), lease=True, now_ms=1001)).reads == []
    acknowledge(core, 3)
    assert core.step(Read((8,), lease=True, now_ms=1001)).reads == ready(8, index=1)


def test_d6_4_1_a_lease_does_not_outlast_the_timeout_of_any_voter() -> None:
    """Options may differ between members, while they are changed node by node: the shortest lease counts."""
    core = leased()
    acknowledge(core, 3, lease_ms=200)
    assert core.step(Read((7,), lease=True, now_ms=1199)).reads == ready(7, index=1)
    assert core.step(Read((8,), lease=True, now_ms=1200)).reads == []
    acknowledge(core, 3, lease_ms=2 * LEASE_MS)
    assert core.step(Read((9,), lease=True, now_ms=1499)).reads == ready(9, index=1)


def test_d6_4_1_a_voter_that_has_not_reported_how_long_it_waits_confirms_no_lease() -> None:
    """It may have answered nothing but chunks of a snapshot in this term."""
    core = committed(leader(started(lease_ms=LEASE_MS)), 2)
    begin_round(core, 1000)
    assert core.leader is not None
    core.step(Receive(InstallSnapshotResponse(0, 3, 1, core.term, 1, 0, False, core.leader._round)))
    assert core.step(Read((7,), lease=True, now_ms=1001)).reads == []
    acknowledge(core, 3)
    assert core.step(Read((8,), lease=True, now_ms=1001)).reads == ready(8, index=1)


def test_d6_4_1_a_voter_that_is_down_does_not_shorten_the_lease() -> None:
    core = leased(committed(leader(started(lease_ms=LEASE_MS)), 2))
    assert core.step(Read((7,), lease=True, now_ms=1499)).reads == ready(7, index=1)


def test_d6_4_1_an_answer_to_an_older_term_is_ignored_for_the_lease() -> None:
    core = leased()
    core.step(Receive(AppendEntriesResponse(0, 2, 1, core.term, False, 0, 0, 0, 0)))
    assert core.step(Read((7,), lease=True, now_ms=1499)).reads == ready(7, index=1)


def test_d6_4_1_a_voter_reports_how_long_it_waits() -> None:
    assert answer(heard(started(1, lease_ms=LEASE_MS), append(1, (1, 1)))).lease_ms == LEASE_MS


def test_d6_4_1_the_setting_of_a_learner_does_not_shorten_the_lease() -> None:
    learner = Base(configuration=Configuration(tuple(map(Member, (1, 2, 3, 4))), (1, 2, 3)))
    core = leased(committed(leader(started(base=learner, lease_ms=LEASE_MS)), 2, 3))
    acknowledge(core, 4, lease_ms=0)
    assert core.step(Read((7,), lease=True, now_ms=1001)).reads == ready(7, index=1)


def test_d6_4_1_no_lease_from_before_a_change_of_the_cluster() -> None:
    """A majority of the new voters could elect a leader without any member that has confirmed the round."""
    core = leased()
    reconfigured(core, (1, 2, 3, 4), (1, 2, 3))
    assert core.step(Read((7,), lease=True, now_ms=1001)).reads == []
    slow = committed(leader(started(lease_ms=LEASE_MS)), 2, 3)
    begin_round(slow, 1000)
    assert slow.leader is not None
    round = slow.leader._round
    reconfigured(slow, (1, 2, 3, 4), (1, 2, 3))
    acknowledge(slow, 2, 1, round=round)
    assert slow.step(Read((7,), lease=True, now_ms=1001)).reads == [], "nor from a round that was out by then"


def test_a_read_waits_for_no_voter_that_a_change_has_left_out() -> None:
    core = committed(leader(started()), 2, 3)
    committed_round = core.leader.round
    reconfigured(core, (1, 2, 3), (1,))
    flushed(core)
    core.step(Read((7,)))
    effects = acknowledge(core, 2, core.log.last_index, round=committed_round)
    assert not core.configuration.joint
    assert [ready.token for ready in effects.reads] == [7]


def test_d6_4_1_a_follower_has_no_lease() -> None:
    core = follower(lease_ms=LEASE_MS)
    effects = core.step(Read((7,), lease=True, now_ms=0))
    assert (effects.reads, len(effects.send)) == ([], 1)


@pytest.mark.parametrize("restarted", [False, True])
@pytest.mark.parametrize("term", [5, 6])
def test_d6_4_1_a_newer_term_does_not_end_the_lease_of_a_recent_leader(term: int, restarted: bool) -> None:
    """A late answer tells a newer term, and with that no leader is known any more. The leader that was heard may still
    count on its lease. So may one that was heard just before the member stopped."""
    core = started(1)
    heard(core, append(1, (1, 1)))
    if restarted:
        core = Core(core.settings, HardState(1), core.log.slice(1, 1), base=core.log.base)
    heard(core, RequestVoteResponse(0, 3, 1, 5, 2, False, True))
    assert (core.term, core.leader_id) == (5, 0)
    for _ in range(9):
        core.step(Tick(9))
        heard(core, ask(term, (9, 9), source=3))
        assert (core.term, core.voted_for) == (5, 0)
    core.step(Tick(9))
    assert vote(heard(core, ask(term, (9, 9), source=3))).granted


def test_d6_4_1_a_member_that_was_asked_to_stand_may_vote_for_another() -> None:
    """Its leader gave up the lease with that, and it may vote again as soon as its own election came to nothing."""
    core = started(1)
    heard(core, append(1, (1, 1)))
    heard(core, TimeoutNow(0, 2, 1, 1))
    assert (core.role, core.term) == ("candidate", 2)
    assert vote(heard(core, ask(3, (9, 9), source=3))).granted


def test_d6_4_1_a_backward_clock_jump_is_ignored() -> None:
    core = leased(at=1000)
    core.step(Tick(0, 400))
    assert core.now_ms == 1000
    reads = PendingReads(10)
    reads.begin_round(1, 0, 1000)
    reads.confirmed(1)
    assert reads.has_lease(1000, 1)
    assert not reads.has_lease(999, 10)
    assert not reads.has_lease(1001, 0)


def test_d6_4_1_a_transfer_target_may_stand_after_a_membership_change() -> None:
    reads = PendingReads(10)
    reads.forget_lease(for_good=True)
    reads.forget_lease(for_good=False)
    reads.begin_round(1, 0, 1000)
    reads.confirmed(1)
    assert not reads.has_lease(1000, 10)


def test_d6_4_1_a_single_member_holds_a_lease_by_itself() -> None:
    alone = Base(configuration=initial_configuration((1,)))
    core = committed(leader(started(base=alone, lease_ms=LEASE_MS)))
    assert core.step(Read((7,), lease=True, now_ms=0)).reads == ready(7, index=1)
