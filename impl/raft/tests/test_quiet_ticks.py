"""The core predicts how many ticks have no effect, so that a node can sleep through them."""

from collections import Counter
from copy import deepcopy
from typing import ClassVar

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule

from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.events import DiskSpace, Effects, Persisted, Propose, Read, Receive, Tick
from telegraft.impl.raft.messages import NOBODY, RequestVoteResponse
from telegraft.impl.raft.tests.cluster_machine import SMALL, ClusterMachine, has_fresh_seed, run
from telegraft.impl.raft.tests.single_member import (
    append,
    beat,
    committed,
    flushed,
    heard,
    leader,
    pre_candidate,
    started,
)
from telegraft.model_checks.raft_cores.world import World


class QuietCore(Core):
    """Compares what it has said with what each tick does."""

    said: ClassVar[Counter[str]] = Counter()

    def step(self, event):
        quiet, role, term, leader_id = self.quiet_ticks, self.role, self.term, self.leader_id
        effects = super().step(event)
        if isinstance(event, Receive | Persisted) and leader_id != NOBODY:
            assert self.quiet_ticks >= quiet or (self.term, self.leader_id) != (term, leader_id)
        if isinstance(event, Tick) and event.count <= quiet:
            assert (effects, self.role, self.leader_id) == (Effects(), role, leader_id)
            assert self.quiet_ticks >= quiet - event.count
            self.said[role] += 1
        return effects


ELECTION_TICKS = 9
HEARTBEAT_TICKS = 4


def world(chunk_bytes=64):
    return World(
        3, QuietCore, election_ticks=ELECTION_TICKS, heartbeat_ticks=HEARTBEAT_TICKS, snapshot_chunk_bytes=chunk_bytes
    )


class Machine(ClusterMachine):
    """Timeouts that are long enough for quiet ticks."""

    @initialize(chunk=SMALL)
    def begin(self, chunk):
        self.world = world(64 - chunk)

    @rule(index=SMALL)
    def elect(self, index):
        node = 1 + index % 3
        if self.world.members[node].up:
            self.world.tick(node, ELECTION_TICKS)
        self.world.settle()

    @rule(index=SMALL)
    def stand(self, index):
        """Exchange only pre-votes, so that a candidate ticks before a vote arrives."""
        node, other = 1 + index % 3, 1 + (index + 1) % 3
        if self.world.members[node].up and self.world.members[other].up:
            self.world.tick(node, 2 * ELECTION_TICKS)
            self.world.deliver_all(node, other)
            self.world.deliver_all(other, node)
            self.world.tick(node)

    @precondition(ClusterMachine.any_up)
    @rule(index=SMALL, ticks=st.integers(1, 30))
    def wait(self, index, ticks):
        self.world.tick(self.pick_up(index), ticks)

    def teardown(self):
        """No demand for progress: these runs are about single steps."""


@pytest.mark.long
@pytest.mark.hypothesis
def test_quiet_ticks_have_no_effects():
    QuietCore.said.clear()
    run(Machine, examples=30, steps=50, shrink=False, fixed=False)
    assert has_fresh_seed() or QuietCore.said.keys() == {"follower", "pre-candidate", "candidate", "leader"}


def check_together(core):
    """The quiet ticks and the one behind them do the same in one step, and leave the same behind."""
    together, one_by_one = deepcopy(core), deepcopy(core)
    ticks = core.quiet_ticks + 1
    assert together.step(Tick(0, 0, ticks)) == [one_by_one.step(Tick(0)) for _ in range(ticks)][-1]
    for _ in range(6 * ELECTION_TICKS):
        assert together.step(Tick(0)) == one_by_one.step(Tick(0))


def transfer_in_vain(world):
    world.transfer(1, 3)


def hung_disk(world):
    world.hang(1)
    world.propose(1)


def full_disk(world):
    world.disk_space(1, full=True)


def leader_alone(world):
    world.isolate(1)


def read_without_answer(world):
    world.cut(2, 1)
    world.read(2)


def lost_snapshot_chunk(world):
    world.compact(1)
    world.heal()
    while not any(progress.snapshot for progress in world.core(1).progress.values()):
        world.tick(1)
        world.deliver_all(1, 3)
        world.deliver_all(3, 1)
    world.isolate(3)


@pytest.mark.long
@pytest.mark.parametrize("phase", range(HEARTBEAT_TICKS))
@pytest.mark.parametrize(
    "begin", [transfer_in_vain, hung_disk, full_disk, leader_alone, read_without_answer, lost_snapshot_chunk]
)
def test_quiet_ticks_end_before_each_timeout(begin, phase):
    """Node 3 is away, and something begins between two heartbeats that ends by a timeout."""
    group = world()
    group.elect(1)
    group.isolate(3)
    group.propose(1)
    group.settle((1, 2))
    for tick in range(phase + 6 * ELECTION_TICKS):
        if tick == phase:
            begin(group)
            check_together(group.core(1))
            check_together(group.core(2))
        group.tick(1)
        group.tick(2)
        group.settle((1, 2))


def quiet(core, ticks):
    """What a member says before each of the coming ticks, with an answer of node 2 to each append."""
    said = []
    for _ in range(ticks):
        said.append(core.quiet_ticks)
        beat(core, 2)
    return said


def test_a_leader_sleeps_until_its_next_round_or_check_of_the_quorum():
    core = committed(leader(started(election_ticks=ELECTION_TICKS, heartbeat_ticks=HEARTBEAT_TICKS)), 2, 3)
    assert quiet(core, 13) == [3, 2, 1, 0, 3, 2, 1, 0, 0, 2, 1, 0, 3]
    core.step(Propose(((1, b"x"),)))
    assert max(quiet(core, 5 * ELECTION_TICKS - 4)) == 3, "however slowly its disk writes"
    core.step(DiskSpace(full=True))
    assert core.quiet_ticks == 0, "every tick may find a member that can take over"


def test_a_follower_sleeps_until_its_election_or_its_next_request_for_a_read():
    core = started(1, election_ticks=ELECTION_TICKS)
    assert quiet(core, 4) == [8, 7, 6, 5]
    heard(core, append(1, (1, 1)))
    assert quiet(core, 3) == [8, 7, 6]
    core.step(Read((7,)))
    for _ in range(4):
        heard(core, append(1, (1, 1)))
        assert quiet(core, 3) == [8, 7, 6]
    heard(core, append(1, (1, 1)))
    assert quiet(core, 7) == [5, 4, 3, 2, 1, 0, 2], "it has asked again"


def test_a_candidate_whose_disk_has_not_written_its_vote_sleeps():
    core = pre_candidate(started(1, election_ticks=ELECTION_TICKS))
    core.step(Receive(RequestVoteResponse(0, 2, 1, 1, 2, True, True)))
    assert core.role == "candidate"
    assert quiet(core, 2) == [ELECTION_TICKS, ELECTION_TICKS]
    flushed(core)
    assert quiet(core, 2) == [ELECTION_TICKS - 1, ELECTION_TICKS - 2]


def test_a_node_that_waits_to_be_added_has_quiet_ticks_alone():
    core = QuietCore(Settings(4, election_ticks=ELECTION_TICKS))
    for _ in range(3 * ELECTION_TICKS):
        core.step(Tick(0))
        assert core.quiet_ticks > 0 or core.ticks_since_contact < ELECTION_TICKS
    assert core.quiet_ticks == ELECTION_TICKS - 1
