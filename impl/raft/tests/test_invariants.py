"""Each invariant is shown to fail on a state or a step that breaks it."""

import dataclasses
from collections.abc import Callable

import pytest

from telegraft.impl.raft import Core, ProtocolViolation, Settings
from telegraft.impl.raft.configuration import encode_configuration, initial_configuration
from telegraft.impl.raft.events import Tick
from telegraft.impl.raft.invariants import (
    STATE_INVARIANTS,
    STEP_INVARIANTS,
    CheckedCore,
    View,
    committed_never_cut,
    match_monotonic,
    view,
    violations,
)
from telegraft.impl.raft.leader import Leader, _Transfer
from telegraft.impl.raft.messages import CONFIGURATION, Base, Configuration, Entry, HardState, Member
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.tests.single_member import committed, configuration_entry, entries_of, leader, members, started


def broken_state(name: str) -> Core:
    core = started(1, 1)
    core.commit_index = core.released_index = 1
    match name:
        case "stable_within_log":
            core.log.stable = 3
        case "commit_within_log":
            core.commit_index = 3
        case "released_is_committed_and_durable":
            core.released_index = 2
        case "terms_never_decrease_along_the_log":
            core.log.append([Entry(2, 7, b"")])
        case "next_above_match":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(2, 64)}
            core.leader.progress[2].match = 2
        case "match_within_log":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(9, 64)}
            core.leader.progress[2].match = 3
        case "leader_and_candidate_voted_for_themselves":
            core.role, core.voted_for = "leader", 2
        case "base_is_committed" | "snapshot_covers_the_base":
            core.log.base = Base(2, 1, core.configuration)
        case "nothing_released_before_restore":
            core._restore = Base(1, 1, core.configuration)
        case "configuration_is_in_the_log":
            core.log._configurations.append((1, core.configuration))
        case "one_open_change":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(1, 64), 3: Progress(1, 64)}
            payload = encode_configuration(core.configuration)
            core.log.append([Entry(2, 1, payload, CONFIGURATION), Entry(3, 1, payload, CONFIGURATION)])
        case "no_lease_while_handing_over":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(3, 64), 3: Progress(2, 64)}
            core.leader.progress[2].match = 2
            core.leader._transfer = _Transfer(None, 2, timeout_now_sent=True)
        case "in_flight_adds_up":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(2, 64), 3: Progress(2, 64)}
            core.leader.progress[2].in_flight.size_bytes = 7
        case "leader_knows_its_members":
            core.leader = Leader(core)
            core.leader.progress = {2: Progress(2, 64), 3: Progress(2, 64, incarnation=5)}
        case _:
            raise AssertionError(f"nothing is planted for {name}")
    return core


@pytest.mark.parametrize("check", STATE_INVARIANTS, ids=lambda check: check.__name__)
def test_state_invariant_fails_on_what_it_forbids(check: Callable[[Core], bool]) -> None:
    name = check.__name__
    healthy, broken = started(1, 1), broken_state(name)
    assert violations(view(healthy), view(healthy), healthy) == []
    assert name in violations(view(broken), view(broken), broken)


BEFORE = View("leader", 3, 1, 5, 5, 9, 8, 3, {2: 7, 3: 4}, {2: 1, 3: 1}, 4, 4, True, 6)

STEPS: dict[str, dict[str, object]] = {
    "term_monotonic": {"term": 2},
    "one_vote_per_term": {"voted_for": 2},
    "commit_monotonic": {"commit_index": 4},
    "released_monotonic": {"released_index": 4},
    "leader_append_only": {"last_index": 8},
    "match_monotonic": {"match": {2: 6, 3: 4}},
    "committed_never_cut": {"committed_term": 2},
    "base_monotonic": {"base_index": 3},
    "snapshot_monotonic": {"snapshot_index": 3},
    "joint_left_when_committed": {"joint": False, "configuration_index": 7},
}


def test_a_new_incarnation_may_lower_the_match_index() -> None:
    """A node that lost its disk and is a member again has nothing, whatever it had before."""
    anew = dataclasses.replace(BEFORE, match={2: 0, 3: 4}, incarnations={2: 9, 3: 1})
    assert match_monotonic(BEFORE, anew)
    assert not match_monotonic(BEFORE, dataclasses.replace(anew, incarnations=BEFORE.incarnations))


@pytest.mark.parametrize("check", STEP_INVARIANTS, ids=lambda check: check.__name__)
def test_step_invariant_fails_on_what_it_forbids(check: Callable[[View, View], bool]) -> None:
    assert check(BEFORE, BEFORE)
    changes = STEPS[check.__name__]
    assert not check(BEFORE, dataclasses.replace(BEFORE, **changes))  # type: ignore[arg-type]


FOLLOWER = {"role": "follower", "match": {}, "incarnations": {}}


@pytest.mark.parametrize(
    ("before", "changes"),
    [
        (BEFORE, {**FOLLOWER, "term": 4, "voted_for": 2}),
        (BEFORE, {"term": 4, "match": {2: 0, 3: 0}}),
        (BEFORE, {"commit_index": 6, "committed_term": 4, "joint": False, "configuration_index": 7}),
        (dataclasses.replace(BEFORE, **FOLLOWER), {"last_index": 6}),
        (dataclasses.replace(BEFORE, **FOLLOWER), {"last_index": 9, "joint": False, "configuration_index": 7}),
    ],
)
def test_steps_of_raft_are_allowed(before, changes) -> None:
    """Another term and its vote, an election, a change that is committed, and a follower whose log is replaced."""
    after = dataclasses.replace(before, **changes)
    assert [check.__name__ for check in STEP_INVARIANTS if not check(before, after)] == []


def test_a_cut_below_the_commit_index_is_seen() -> None:
    follower = dataclasses.replace(BEFORE, role="follower")
    assert not committed_never_cut(follower, dataclasses.replace(follower, last_index=4))


def test_steps_are_checked_by_what_the_core_shows() -> None:
    joint = Configuration(members(1, 2, 3), (1, 2), (1, 2, 3))
    log = [*entries_of(1, after=3), configuration_entry(5, 2, joint), *entries_of(2, after=5)]
    core = started(entries=log, applied=4, base=Base(3, 1, initial_configuration((1, 2, 3))))
    assert view(core) == View("follower", 2, 0, 4, 4, 6, 6, 1, {}, {}, 3, 3, True, 5, 2)
    led = committed(leader(started(1, base=Base(configuration=Configuration((Member(1), Member(2, 5)), (1,))))))
    assert view(led) == View("leader", 2, 1, 2, 2, 2, 2, 2, {2: 0}, {2: 5})


def test_checked_core_stops_at_the_step_that_breaks_one() -> None:
    core = CheckedCore(Settings(1, (1, 2, 3)), HardState(1))
    core.step(Tick(0))
    core.log.stable = 9
    with pytest.raises(ProtocolViolation, match="stable_within_log") as broken:
        core.step(Tick(0))
    assert "start the node again" in str(broken.value), "what to do"
    assert "replace it" in str(broken.value), "and what if that does not help"
