"""Leadership transfer (dissertation 3.10), priorities, full disks, and the bounds of what a leader keeps."""

from typing import Any

import pytest

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import (
    DiskSpace,
    Effects,
    Persisted,
    Propose,
    Read,
    Receive,
    Tick,
    Transfer,
    Unreachable,
)
from telegraft.impl.raft.messages import AppendEntriesResponse, RequestVote, RequestVoteResponse, TimeoutNow
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    answer,
    append,
    appends,
    ask,
    beat,
    candidate,
    committed,
    flushed,
    heard,
    leader,
    pre_candidate,
    reconfigured,
    refusals,
    sent,
    started,
    vote,
)


def led(**settings: Any) -> Core:
    return committed(leader(started(**settings)), 2, 3)


# --- handing over -----------------------------------------------------------------------------------------------------


def test_d3_10_not_while_a_change_of_learners_is_under_way() -> None:
    """It passes through no joint configuration, and would end as unknown under its leader's feet all the same."""
    core = led()
    reconfigured(core, (1, 2, 3, 4), (1, 2, 3))
    assert not core.configuration.joint
    assert refusals(core.step(Transfer(5, 2))) == [(5, "change-in-progress")]
    committed(core, 2, 3)
    assert refusals(core.step(Transfer(6, 2))) == [], "once the change is done"


def test_d3_10_a_leader_that_is_elected_again_is_not_handing_over() -> None:
    core = led()
    core.step(Transfer(5, 2))
    assert refusals(beat(core, ticks=20)) == [] or core.leader is None
    again = committed(leader(core), 2, 3)
    assert refusals(again.step(Propose(((7, b"x"),)))) == []


def test_d3_10_stepping_down_without_an_election_is_a_failed_transfer() -> None:
    core = led()
    core.step(Propose(((1, b"x"),)))
    beat(core, ticks=8)
    core.step(Transfer(5, 2))
    refused = [refusal for _ in range(12) for refusal in refusals(core.step(Tick(0)))]
    assert refused == [(5, "transfer-failed")]
    assert core.leader is None


def test_d3_10_a_target_that_has_missed_a_message_is_asked_at_once_what_it_has() -> None:
    core = led()
    core.step(Propose(((1, b"x"),)))
    core.step(Unreachable(2))
    assert [len(message.entries) for message in appends(core.step(Transfer(5, 2)))] == [1]


@pytest.mark.parametrize("target", [1, 9])
def test_d3_10_only_another_voter_can_be_the_target(target: int) -> None:
    core = led()
    assert refusals(core.step(Transfer(5, target))) == [(5, "unknown-member")]
    assert refusals(started().step(Transfer(5, 2))) == [(5, "not-leader")]
    core.step(Propose(((1, b"x"),)))
    core.step(Transfer(5, 2))
    assert refusals(core.step(Transfer(6, 2))) == [(6, "transferring")]
    alone = committed(leader(started(nodes=1)))
    assert refusals(alone.step(Transfer(5))) == [(5, "unknown-member")]


@pytest.mark.parametrize("full", [False, True])
def test_d3_10_the_leader_never_chooses_a_member_that_is_down(*, full: bool) -> None:
    """Also not just after a check of the quorum, when the leader has begun to count answers anew."""
    for ticks in range(5, 35):
        core = committed(leader(started(nodes=5)), 2, 3, 4, 5)
        beat(core, 3, 4, 5, ticks=ticks)
        core.step(DiskSpace(full=True) if full else Transfer(5))
        beat(core, 3, 4, 5)
        assert core.statistics().transferring_to == 3, ticks


def test_d3_10_a_member_whose_stream_has_just_broken_comes_last() -> None:
    core = led()
    core.step(Unreachable(2))
    core.step(Transfer(5))
    assert core.statistics().transferring_to == 3


@pytest.mark.parametrize(("missed", "target"), [(4, 3), (5, 2)])
def test_d3_10_a_member_that_has_missed_two_heartbeats_comes_last(missed: int, target: int) -> None:
    """However long its log is."""
    core = led(heartbeat_ticks=2)
    core.step(Propose(((1, b"x"),)))
    acknowledge(core, 3)
    beat(core, 2, ticks=missed)
    core.step(Transfer(5))
    assert core.statistics().transferring_to == target


def test_d3_10_a_new_leader_counts_its_voters_as_reachable() -> None:
    core = candidate(started())
    core.step(Receive(RequestVoteResponse(0, 3, 1, core.term, core.term, True)))
    beat(core, ticks=9)
    core.step(Transfer(5))
    assert core.statistics().transferring_to == 3


def test_d3_10_with_all_others_down_the_leader_reports_it_at_once() -> None:
    core = led()
    beat(core, ticks=core.settings.election_ticks)
    assert refusals(core.step(Transfer(5))) == [(5, "transfer-failed")]


def test_d3_10_a_transfer_that_failed_is_followed_by_ordinary_elections() -> None:
    core = started(1)
    heard(core, append(1, (1, 1)))
    heard(core, TimeoutNow(0, 2, 1, 1))
    asked = [m for _ in range(20) for m in core.step(Tick(0)).send]
    assert asked[:2] == [RequestVote(0, 1, peer, 3, 1, 1, True, False) for peer in (2, 3)]
    assert {(m.term, m.transfer) for m in asked if isinstance(m, RequestVote)} == {(3, False)}


def test_d3_10_a_stale_log_is_not_elected_even_on_request() -> None:
    core = started(1, 1)
    heard(core, append(1, (2, 1)))
    assert not vote(heard(core, ask(2, (1, 1), transfer=True))).granted
    assert core.term == 2


# --- priorities -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("priority", "first"), [(2, 10), (1, 20)])
def test_priority_decides_who_stands_first(priority: int, first: int) -> None:
    ticks = set()
    for entropy in range(20):
        core, count = started(priority=priority), 0
        while core.role == "follower":
            core.step(Tick(entropy))
            count += 1
        ticks.add(count)
    assert ticks == set(range(first, first + 10))


def test_priority_zero_never_stands_unless_leadership_is_handed_to_it() -> None:
    core = started(1, priority=0)
    heard(core, append(1, (1, 1)))
    assert [m for _ in range(100) for m in core.step(Tick(0)).send] == []
    assert core.leader_id == 0, "and knows no leader"
    assert vote(heard(core, ask(2, (1, 1)))).granted
    heard(core, append(2, (1, 1)))
    heard(core, TimeoutNow(0, 2, 1, 2))
    assert core.statistics().role == "candidate"
    assert [m for _ in range(100) for m in core.step(Tick(0)).send] == []
    assert core.role == "follower", "it does not try again by itself"


# --- full disks ----------------------------------------------------------------------------------------------------


def full() -> Core:
    core = led()
    core.step(DiskSpace(full=True))
    return core


def test_a_leader_with_a_full_disk_keeps_trying_to_transfer_leadership() -> None:
    core = full()
    told = [tick for tick in range(65) if sent(beat(core, 2, 3), TimeoutNow)]
    assert told == [0, 30, 60]
    assert core.role == "leader"


def test_a_leader_with_a_full_disk_refuses_membership_changes() -> None:
    core = full()
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3))) == [(90, "disk-full")]


def test_a_member_with_a_full_disk_does_not_stand() -> None:
    core = started(1)
    heard(core, append(1, (1, 1)))
    core.step(DiskSpace(full=True))
    heard(core, TimeoutNow(0, 2, 1, 1))
    assert [m for _ in range(60) for m in core.step(Tick(0)).send] == []
    assert (core.role, core.term) == ("follower", 1)
    assert refusals(core.step(Read((7,)))) == [(7, "not-leader")], "nor does it follow a leader that is gone for ever"
    core.step(DiskSpace(full=False))
    pre_candidate(core)


# --- check-quorum, bounds --------------------------------------------------------------------------------------------


def test_back_pressure_in_bytes_opens_with_commitment() -> None:
    """And one large proposal is taken when nothing else waits; nothing leaks over many rounds (etcd/raft@a370b6f)."""
    core = led(max_uncommitted_bytes=10)
    for _ in range(4):
        effects = core.step(Propose(((1, b"123456"), (2, b"1234"), (3, b"1"))))
        assert [a.token for a in effects.accepted] == [1, 2]
        assert refusals(effects) == [(3, "overloaded")]
        assert core.statistics().uncommitted_bytes == 10
        committed(core, 2, 3)
        assert core.statistics().uncommitted_bytes == 0
        effects = core.step(Propose(((4, b"x" * 99), (5, b"1"))))
        assert [a.token for a in effects.accepted] == [4]
        assert refusals(effects) == [(5, "overloaded")]
        committed(core, 2, 3)


def test_back_pressure_counts_the_entries_of_earlier_leaders() -> None:
    """Of which there may be more than the bound: another leader had another one."""
    core = leader(started(1, 1, 1, max_uncommitted_entries=2))
    assert refusals(core.step(Propose(tuple((token, b"x") for token in range(5))))) == [
        (token, "overloaded") for token in range(5)
    ]


def test_back_pressure_counts_what_the_leaders_own_disk_lacks() -> None:
    core = led(max_uncommitted_entries=3, max_uncommitted_bytes=100)
    core.step(Propose(((1, b"x" * 60), (2, b"x" * 30))))
    for peer in (2, 3):
        acknowledge(core, peer)
    assert core.commit_index == core.log.last_index
    assert refusals(core.step(Propose(((3, b"x" * 20),)))) == [(3, "overloaded")]
    assert refusals(core.step(Propose(((4, b"x"), (5, b"x"))))) == [(5, "overloaded")]


def test_windows_bound_what_is_in_flight() -> None:
    core = led(max_in_flight_appends=3, max_entries_per_append=1)
    effects = core.step(Propose(tuple((token, b"x") for token in range(9))))
    assert len(appends(effects, 2)) == 3
    assert len(appends(acknowledge(core, 2, 2), 2)) == 1, "one answered, one more"
    large = led(max_in_flight_bytes=100, max_entries_per_append=1)
    effects = large.step(Propose(tuple((token, b"x" * 60) for token in range(9))))
    assert len(appends(effects, 2)) == 2
    assert large.statistics().peers[2].in_flight_bytes == 120
    large.step(Unreachable(2))
    assert large.statistics().peers[2].in_flight_bytes == 0, "forgotten with the state (etcd/raft#54)"
    huge = led(max_in_flight_bytes=100, max_append_bytes=50)
    assert len(appends(huge.step(Propose(((1, b"x" * 900), (2, b"x")))), 2)) == 1, "alone, but it travels"
    assert len(appends(acknowledge(huge, 2, 2), 2)) == 1


def test_heartbeats_do_not_wait_for_bulk() -> None:
    """A full window, and a disk that is busy: the round is asked for all the same."""
    core = led(max_in_flight_appends=1, max_entries_per_append=1)
    core.step(Propose(tuple((token, b"x") for token in range(9))))
    core.step(Tick(0))
    beats = appends(core.step(Tick(0)))
    assert [(m.target, m.entries) for m in beats] == [(2, ()), (3, ())]


def test_heartbeats_do_not_wait_for_the_followers_disk() -> None:
    """The answer says what is durable by then; the one to the append waits, and so does one in a new term."""
    core = started(1)
    assert not sent(core.step(Receive(append(2, (1, 1), round=1))), AppendEntriesResponse), "the term is not durable"
    assert answer(flushed(core)).round == 1
    core.step(Receive(append(2, (1, 1), (2, 2), round=2)))
    early = answer(core.step(Receive(append(2, (3, 2), round=3))))
    assert (early.success, early.index, early.round) == (True, 1, 3)
    late = answer(flushed(core))
    assert (late.success, late.index, late.round) == (True, 3, 2)
    again = started(1)
    again.step(Receive(append(1, (1, 1), (1,))))
    assert answer(again.step(Receive(append(1, (2, 1))))).index == 1, "also while its first write is under way"


def test_d10_2_1_writes_are_reported_in_any_order() -> None:
    """A report stands for all writes before its own, so a late one takes nothing back: the messages that waited for the
    disk leave, and no write is open."""
    core = started(1)
    first = core.step(Receive(append(2, (1, 1), (2,)))).persist
    second = core.step(Receive(append(3, (2, 2), (3,)))).persist
    assert first is not None
    assert second is not None
    assert len(sent(core.step(Persisted(second.sequence)), AppendEntriesResponse)) == 2
    assert core.step(Persisted(first.sequence)) == Effects()
    assert answer(core.step(Receive(append(3, (3, 3))))).index == 3, "a heartbeat is answered at once"
