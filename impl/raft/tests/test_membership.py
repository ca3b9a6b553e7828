"""Changes of the cluster: paper section 6, dissertation 4.1 to 4.3, and the correction of 2015."""

from typing import Any

import pytest

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Propose, Read, Receive, Reconfigure, Tick, Transfer, Unreachable
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    Member,
    RequestVoteResponse,
)
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    answer,
    append,
    beat,
    candidate,
    committed,
    configuration_entry,
    entries_of,
    flushed,
    heard,
    leader,
    members,
    pre_candidate,
    reconfigured,
    refusals,
    started,
)

THREE = initial_configuration((1, 2, 3))


def group(voters: tuple[int, ...], outgoing: tuple[int, ...] = (), learners: tuple[int, ...] = ()) -> Configuration:
    return Configuration(members(*sorted({*voters, *outgoing, *learners})), voters, outgoing)


def of_group(configuration: Configuration, **settings: Any) -> Core:
    return started(base=Base(configuration=configuration), **settings)


def with_learners(*ids: int) -> Core:
    """A leader of 1, 2, 3 with learners that have everything."""
    core = committed(leader(started()), 2, 3)
    reconfigured(core, (1, 2, 3, *ids), (1, 2, 3))
    return committed(core, 2, 3, *ids)


# --- votes and commitment in joint configurations ----------------------------------------------------------------


def test_6_a_joint_configuration_of_disjoint_clusters_needs_both_majorities() -> None:
    """A leader that is only in the outgoing set counts there, asks all, and votes for itself (scylladb#10618)."""
    core = pre_candidate(of_group(group((4, 5, 6), (1, 2, 3))))
    asked = candidate(core)
    assert asked.voted_for == 1
    for voter, role in ((4, "candidate"), (5, "candidate"), (2, "leader")):
        core.step(Receive(RequestVoteResponse(0, voter, 1, core.term, core.term, True)))
        assert core.role == role
    flushed(core)
    for peer, index in ((4, 0), (5, 0), (2, 1)):
        assert core.commit_index == index if peer != 2 else core.commit_index == 0
        acknowledge(core, peer, 1)
    assert core.commit_index == 1


def test_6_check_quorum_takes_both_majorities() -> None:
    for peers, stays in (((2, 3), False), ((4, 5), False), ((2, 4), True)):
        core = leader(of_group(group((1, 4, 5), (1, 2, 3))))
        beat(core, *peers, ticks=9)
        beat(core, *peers, ticks=5)
        assert (core.role == "leader") is stays, peers


def test_6_reads_in_a_joint_configuration_need_both_majorities() -> None:
    core = leader(of_group(group((1, 4, 5), (1, 2, 3))))
    core.step(Read((7,)))
    for peer in (2, 4):
        acknowledge(core, peer, 1)  # commits: the joint configuration is left, too
    assert core.commit_index == 1
    assert not core.configuration.joint
    released = [r.token for peer in (2, 3) for r in acknowledge(core, peer, 1).reads]
    assert released == [], "the new voters are in force, and have to confirm the round"
    assert [r.token for r in acknowledge(core, 4, 1).reads] == [7]


# --- in force when appended, out of force when cut ------------------------------------------------------------------


def test_6_a_configuration_is_in_force_when_it_is_in_the_log() -> None:
    """Committed or not, durable or not, at the leader and at followers."""
    joint = group((1, 2), (1, 2, 3))
    core = started(1)
    effects = core.step(Receive(AppendEntries(0, 2, 1, 1, 1, 1, (configuration_entry(2, 1, joint),), 0, 1)))
    assert core.configuration == joint
    assert effects.configuration == joint
    assert (core.configuration_index, core.commit_index) == (2, 0)
    recovered = started(entries=[*entries_of(1), configuration_entry(2, 1, joint)])
    assert recovered.configuration == joint


def test_6_a_configuration_replaced_at_its_own_index_is_reported() -> None:
    core = started(entries=[*entries_of(1), configuration_entry(2, 1, group((1, 2)))])
    other = group((1, 2, 3, 4))
    effects = core.step(Receive(AppendEntries(0, 2, 1, 2, 1, 1, (configuration_entry(2, 2, other),), 0, 1)))
    assert effects.configuration == core.configuration == other
    again = core.step(Receive(AppendEntries(0, 2, 1, 2, 2, 2, entries_of(2, after=2), 0, 2)))
    assert again.configuration is None, "no news"


# --- the change, step by step ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("change", ["learner", "demotion", "address"])
def test_6_changes_of_members_that_leave_the_voters_alone_take_one_entry(change: str) -> None:
    core = committed(leader(started()), 2, 3)
    if change == "learner":
        reconfigured(core, (1, 2, 3, 4), (1, 2, 3))
        assert core.configuration.learners == (4,)
    elif change == "address":
        moved = (Member(1), Member(2, 1, "elsewhere"), Member(3))
        core.step(Reconfigure(9, core.configuration_index, moved, (1, 2, 3)))
        assert core.configuration.members == moved
    else:
        reconfigured(core, (1, 2, 3), (1, 2))
        assert core.configuration.joint, "a demotion is a change of voters"
        assert core.configuration.leaving == ()
        committed(core, 2, 3)
        assert core.configuration.learners == (3,)
        return
    assert not core.configuration.joint


def test_6_a_leader_that_is_demoted_becomes_a_learner() -> None:
    core = committed(leader(started()), 2, 3)
    reconfigured(core, (1, 2, 3), (2, 3))
    for _ in range(3):
        for peer in (2, 3):
            if core.leader is not None:
                acknowledge(core, peer)
        flushed(core)
    assert core.configuration.learners == (1,)
    assert core.role == "follower"
    assert not core.is_voter


def test_d4_2_2_a_node_with_an_uncommitted_removal_stands_without_counting_itself() -> None:
    """If no other member has this configuration, it refuses all candidates with a shorter log, and only it can win."""
    core = started(entries=[*entries_of(1), configuration_entry(2, 1, group((2, 3)))])
    candidate(core)
    assert core.voted_for == 1
    core.step(Receive(RequestVoteResponse(0, 2, 1, core.term, core.term, True)))
    assert core.leader is None, "one of 2 and 3 is no majority, whatever it thinks of itself"
    core.step(Receive(RequestVoteResponse(0, 3, 1, core.term, core.term, True)))
    assert core.role == "leader"
    out = started(entries=[*entries_of(1), configuration_entry(2, 1, group((2, 3)))], applied=2)
    assert [m for _ in range(60) for m in out.step(Tick(0)).send] == [], "committed: it is out"


# --- which changes are refused -------------------------------------------------------------------------------------


def test_d4_1_an_uncommitted_change_of_an_earlier_leader_is_in_progress() -> None:
    core = leader(started(entries=[*entries_of(1), configuration_entry(2, 1, group((1, 2, 3), learners=(4,)))]))
    assert core.log.last_index == 3
    assert refusals(reconfigured(core, (1, 2, 3), (1, 2, 3))) == [(90, "change-in-progress")]


def test_6_a_joint_configuration_of_an_earlier_leader_is_a_change_in_progress() -> None:
    """Also if it is committed: this leader leaves it once an entry of its own term is."""
    joint = group((1, 2), (1, 2, 3))
    core = leader(started(entries=[*entries_of(1), configuration_entry(2, 1, joint)], applied=2))
    assert refusals(reconfigured(core, (1, 2, 3), (1, 2, 3))) == [(90, "change-in-progress")]
    assert refusals(core.step(Transfer(5, 2))) == [(5, "change-in-progress")]


def test_6_a_change_starts_from_the_configuration_that_its_operator_saw() -> None:
    """Its entry is named by index and term: a leader that was cut off may have had another change at that index."""
    core = with_learners(4)
    index, term = core.configuration_index, core.log.configuration_term
    for expected_index, expected_term in ((index - 1, term), (index + 1, term), (index, term + 1)):
        effects = core.step(Reconfigure(9, expected_index, members(1, 2), (1, 2), expected_term))
        assert refusals(effects) == [(9, "configuration-changed")]
    assert refusals(core.step(Reconfigure(9, index, members(1, 2), (1, 2)))) == [], "of any term, if committed"


def test_d4_2_1_a_learner_that_does_not_answer_gets_no_vote() -> None:
    """Its last answer counts for an election timeout, whenever the leader last checked its quorum."""
    for silent_ticks, reasons in ((9, []), (10, [(90, "not-caught-up")])):
        core = with_learners(4)
        beat(core, 2, 3, ticks=silent_ticks)
        assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == reasons
    core = with_learners(4)
    core.step(Unreachable(4))
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == [(90, "not-caught-up")]


def test_6_invalid_changes_are_refused() -> None:
    core = with_learners(4)
    index = core.configuration_index
    bad: list[tuple[tuple[Member, ...], tuple[int, ...]]] = [
        (members(1, 2, 3), ()),
        (members(1, 2, 3), (1, 2, 9)),
        (members(1, 2, 2), (1, 2)),
        (members(1, 2), (1, 2, 2)),
        (members(0, 1), (0, 1)),
        ((Member(1), Member(2, 7), Member(3)), (1, 2, 3)),
        ((Member(1), Member(2, 7), Member(3)), (1, 3)),
    ]
    for wanted, voters in bad:
        assert refusals(core.step(Reconfigure(9, index, wanted, voters))) == [(9, "bad-change")], (wanted, voters)
    assert core.configuration_index == index


def test_6_only_a_leader_changes_the_cluster() -> None:
    core = started(1)
    assert refusals(reconfigured(core, (1, 2), (1, 2))) == [(90, "not-leader")]
    led = with_learners(4)
    reconfigured(led, (1, 2, 3, 4), (1, 2, 3, 4), token=91)
    assert refusals(led.step(Receive(append(9, (0, 0))))) == [(91, "lost-leadership")]


def test_d4_2_1_a_new_voter_has_caught_up_as_a_learner() -> None:
    core = committed(leader(started(max_entries_per_append=4)), 2, 3)
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == [(90, "not-caught-up")], "not a learner"
    reconfigured(core, (1, 2, 3, 4), (1, 2, 3))
    committed(core, 2, 3)
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == [(90, "not-caught-up")], "has nothing yet"
    core.step(Propose(tuple((token, b"x") for token in range(9))))
    committed(core, 2, 3)
    acknowledge(core, 4, core.log.last_index - 5)
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == [(90, "not-caught-up")]
    acknowledge(core, 4, core.log.last_index - 4)
    again = (*members(1, 2, 3), Member(4, 8))
    wiped = core.step(Reconfigure(91, core.configuration_index, again, (1, 2, 3, 4)))
    assert refusals(wiped) == [(91, "not-caught-up")], "what an earlier life has is not what the present one has"
    assert refusals(reconfigured(core, (1, 2, 3, 4), (1, 2, 3, 4))) == [], "nearly everything is enough"


# --- learners ------------------------------------------------------------------------------------------------------


def test_d4_2_1_reads_are_not_confirmed_by_learners() -> None:
    core = committed(leader(of_group(group((1, 2, 3), learners=(4, 5)))), 2)
    core.step(Read((5,)))
    assert [acknowledge(core, learner).reads for learner in (4, 5)] == [[], []]
    assert [r.token for r in acknowledge(core, 3).reads] == [5]


# --- incarnations --------------------------------------------------------------------------------------------------


def test_6_an_unlisted_incarnation_does_not_stand() -> None:
    core = started(1, incarnation=9)
    assert [m for _ in range(100) for m in core.step(Tick(0)).send] == []
    effects = heard(core, append(1, (1, 1)))
    assert answer(effects).incarnation == 9, "and names its incarnation"


def test_6_another_incarnation_begins_from_nothing() -> None:
    """A learner that was wiped comes back: what was known of the earlier one is forgotten."""
    core = with_learners(4)
    assert core.progress[4].match == core.log.last_index
    again = (*members(1, 2, 3), Member(4, 8))
    core.step(Reconfigure(9, core.configuration_index, again, (1, 2, 3)))
    assert core.progress[4].match == 0
    acknowledge(core, 4)
    assert core.progress[4].match == 0, "an answer of the earlier one"
    core.step(Receive(AppendEntriesResponse(0, 4, 1, core.term, True, 1, 0, 0, 1, 8)))
    assert core.progress[4].match == 1


# --- disruption ----------------------------------------------------------------------------------------------------


def test_6_no_transfer_while_the_cluster_changes_and_no_change_while_leadership_moves() -> None:
    core = committed(leader(started()), 2, 3)
    core.step(Propose(((1, b"x"),)))
    core.step(Transfer(5, 2))
    assert refusals(reconfigured(core, (1, 2), (1, 2))) == [(90, "transferring")]
    other = committed(leader(started()), 2, 3)
    reconfigured(other, (1, 2), (1, 2))
    assert refusals(other.step(Transfer(5, 2))) == [(5, "change-in-progress")]


def test_6_a_cluster_of_one_grows_and_shrinks_to_another_one() -> None:
    core = committed(leader(started(nodes=1)))
    reconfigured(core, (1, 2), (1,))
    committed(core, 2)
    reconfigured(core, (2,), (2,))
    flushed(core)
    assert core.configuration.joint
    acknowledge(core, 2)
    flushed(core)
    assert core.configuration == initial_configuration((2,))
    acknowledge(core, 2)
    assert core.role == "follower"
