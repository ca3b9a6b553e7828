"""Every step of a core is one of the specification: whatever random campaigns and Hypothesis come up with.

A run in which an action of the specification never occurs says nothing about it: each test names what must occur.
A seed that fails names the command that replays it (``lockstep_campaign``); Hypothesis prints a shrunk program.
"""

import re
from collections import Counter
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext
from functools import cache
from typing import Any, ClassVar

import pytest

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.dev.sizes import sampled, sized
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.observation import hidden_state, observed
from telegraft.impl.raft.tests.cluster_machine import ClusterMachine
from telegraft.impl.raft.tests.cluster_machine import run as run_machine
from telegraft.model_checks.conformance.lockstep import NotRefined
from telegraft.model_checks.mutants import core, injected
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.lockstep import LOCKSTEP_CAMPAIGNS, LockstepWorld
from telegraft.model_checks.raft_cores.world import World
from telegraft.spec.raft.server_actions import RULES
from telegraft.spec.raft.state import Configuration

CLOCKS = {"LeaseRead", "Tick"}
"""Actions of the model's clocks. A core's clock is compared with the obligations instead."""

RARE = {"Store", "ServeReads"}
"""These are too rare in random runs, so they have their own tests."""


MORE = 10
"""Seeds that are added, one by one, until every action has occurred that has to."""


def taken(kind: str, nodes: int, seeds: Iterable[int]) -> Counter[str]:
    """Which actions the specification took in these runs."""
    found: Counter[str] = Counter()
    for seed in seeds:
        world = LOCKSTEP_CAMPAIGNS[kind](seed, nodes).run()
        assert isinstance(world, LockstepWorld)
        found += world.lockstep.taken
    return found


def missing(found: Counter[str], *besides: set[str]) -> set[str]:
    """Actions of the specification that did not occur."""
    return set(RULES) - CLOCKS - set(found) - set().union(*besides)


# --- the core is refined ---------------------------------------------------------------------------------------------


@pytest.mark.long
def test_campaigns_refine_the_specification() -> None:
    found = taken("membership", 3, [1])
    for kind, nodes in zip(LOCKSTEP_CAMPAIGNS, (2, 3, 5, 3, 3, 3, 3), strict=True):
        found += taken(kind, nodes, [0])
    for seed in range(2, 2 + MORE):
        if missing(found, RARE):
            found += taken("membership", 3, [seed])
    assert missing(found, RARE) == set()


def crashed_with_a_snapshot(own_entries=0):
    """Node 3 has stored a snapshot of node 1 and crashed before its core heard of that. As an earlier leader it has
    appended ``own_entries``, which nobody else has."""
    world = LockstepWorld(3, election_ticks=3, heartbeat_ticks=1)
    world.elect(3 if own_entries else 1)
    world.isolate(3)
    if own_entries:
        world.propose(3, own_entries)
        world.flush(3)
        world.elect(1)
    world.propose(1, 5)
    world.settle([1, 2])
    world.compact(1)
    world.heal()
    while not world.members[3].to_store:
        world.tick(1)
        for link in ((1, 3), (3, 1)):
            world.deliver_all(*link)
            world.flush(3)
    world.store(3, report=False)
    world.crash(3)
    return world


def test_a_crash_after_storing_a_snapshot_refines_the_specification() -> None:
    world = crashed_with_a_snapshot()
    world.restart(3)
    assert world.lockstep.taken["Store"] == 1
    assert world.lockstep.server(3).snapshot_index == 6


def test_installing_an_older_snapshot_keeps_a_newer_one_from_before_a_crash() -> None:
    world = LockstepWorld(3)
    world.elect(1)
    world.isolate(3)
    chunks = []
    for _ in range(2):
        world.propose(1)
        world.settle()
        world.compact(1)
        world.send_snapshot(1, 3)
        chunks.append(world.history[-1])
    world.repeat(chunks[1])
    world.store(3, report=False)
    world.crash(3)
    world.restart(3)

    world.repeat(chunks[0])
    world.store(3)

    assert (world.lockstep.server(3).base_index, world.lockstep.server(3).snapshot_index) == (2, 3)


def restart_from_the_snapshot(world, *, keeps_log):
    member = world.members[3]
    snapshot, hard_state = member.snapshots[max(member.snapshots)].base, member.disk_hard_state
    assert len(member.disk_entries) > snapshot.index
    entries, base = (member.disk_entries, member.disk_base) if keeps_log else ([], snapshot)
    started = Core(member.core.settings, hard_state, entries, snapshot.index, base, snapshot)
    world.lockstep.restarted(3, hard_state, entries, observed(started), hidden_state(started))
    return snapshot.index


def test_a_longer_log_with_other_entries_gives_way_to_the_snapshot_at_a_start():
    world = crashed_with_a_snapshot(own_entries=10)
    index = restart_from_the_snapshot(world, keeps_log=False)
    assert world.lockstep.server(3).base_index == len(world.lockstep.server(3).log) == index


def test_a_snapshot_does_not_commit_other_entries_of_the_log():
    with pytest.raises(NotRefined, match="not enabled: the snapshot holds other entries"):
        restart_from_the_snapshot(crashed_with_a_snapshot(own_entries=10), keeps_log=True)


def test_a_state_is_rebuilt_from_a_snapshot_that_is_ahead_of_the_commit_index():
    world = LockstepWorld(3, election_ticks=3, heartbeat_ticks=1)
    world.elect(1)
    world.propose(1, 5)
    world.settle()
    world.compact(1, keep=2)
    world.flush(1)
    commit_indexes = []
    for applied in (4, 0):  # the state is at the beginning of the log, then before it
        world.crash(1, applied=applied)
        world.restart(1)
        commit_indexes.append(world.lockstep.server(1).commit_index)
    assert commit_indexes == [4, 6]


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "seed"), [(1, 106), (2, 101)])
def test_a_round_begins_under_the_configuration_that_is_in_force_by_then(nodes: int, seed: int) -> None:
    """The first commit of a term begins the round of the reads that wait, and leaves a joint configuration as well."""
    assert first_found(seeds_from(seed), lambda seed: taken("membership", nodes, [seed])["BeginRound"] or None)


def test_a_learner_removed_with_a_voter_is_notified() -> None:
    """The change is two entries, the joint configuration and the final one: it is sent both."""
    world = LockstepWorld(3, election_ticks=3, heartbeat_ticks=1)
    world.elect(1)
    world.join(4)
    world.add_learner(1, 4)
    world.settle()
    world.reconfigure(1, {1, 2}, set())
    world.settle()
    for node in (1, 3, 4):
        log = world.lockstep.server(node).log
        assert [entry.value for entry in log[-2:]] == [Configuration((1, 2), (1, 2, 3)), Configuration((1, 2))], node


@pytest.mark.long
@pytest.mark.parametrize(("kind", "seed"), [("membership", 131), ("leadership", 100)], ids=["sync", "response"])
def test_reads_may_be_served_when_joint_consensus_ends(kind: str, seed: int) -> None:
    assert taken(kind, 2, [seed])["ServeReads"] > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "nodes", "seed"),
    [
        pytest.param("snapshots", 2, 138, id="only a leader that gave way can win"),
        pytest.param("leadership", 1, 108, id="a sole voter has a rival"),
    ],
)
def test_rare_situations_refine_the_specification(kind: str, nodes: int, seed: int) -> None:
    assert taken(kind, nodes, [seed])["ClientRequest"] > 0


@pytest.mark.long
@sampled("1-faults", "4-membership")
@pytest.mark.parametrize("kind", LOCKSTEP_CAMPAIGNS)
@pytest.mark.parametrize("nodes", [1, 2, 3, 4, 5, 7])
def test_more_campaigns_refine_the_specification(kind: str, nodes: int) -> None:
    found = taken(kind, nodes, range(100, sized(101, 140)))
    assert found["ClientRequest"] > 0


class LockstepMachine(ClusterMachine):
    """The state machine of the core, in a world with the specification."""

    world_class: type[World] = LockstepWorld
    seen: ClassVar[Counter[str]] = Counter()
    taken: ClassVar[Counter[str]]

    def teardown(self) -> None:
        super().teardown()
        if hasattr(self, "world"):
            assert isinstance(self.world, LockstepWorld)
            self.taken.update(self.world.lockstep.taken)


def machine(**attributes: Any) -> type[LockstepMachine]:
    return type("Machine", (LockstepMachine,), {"seen": Counter(), "taken": Counter(), **attributes})


@pytest.mark.long
def test_random_schedules_refine_the_specification() -> None:
    cluster = machine()
    run_machine(cluster, examples=sized(8, 600), steps=sized(40, 80))
    common = {"Timeout", "Receive", "Fsync", "AppendEntries", "ClientRequest", "Restart"}
    assert sized(common, set(RULES) - CLOCKS - RARE) <= set(cluster.taken)


# --- injected bugs ---------------------------------------------------------------------------------------------------

BUGS = {**core.BUGS, **core.RESPONSE_BUGS}

SEEN = {
    "vote-not-persisted": ("faults", 0),
    "candidate-asks-before-fsync": ("faults", 0),
    "vote-cleared-in-same-term": ("faults", 0),
    "pre-votes-counted-as-votes": ("faults", 0),
    "term-in-refused-pre-vote-ignored": ("membership", 0),
    "old-append-not-answered": ("membership", 0),
    "no-pre-vote": ("faults", 0),
    "commit-stops-at-older-terms": ("faults", 0),
    "commit-index-goes-back": ("membership", 0),
    "leader-counts-before-fsync": ("membership", 0),
    "heartbeats-wait-for-the-disk": ("faults", 0),
    "applied-before-durable": ("faults", 0),
    "reads-without-confirmation": ("faults", 0),
    "joint-never-left": ("membership", 0),
    "read-at-0": ("faults", 0),
    "read-not-told": ("faults", 0),
    "accepted-at-1": ("faults", 0),
    "completed-without-index": ("membership", 0),
}
"""Injected bugs, and a run of three nodes, as kind and seed, in which lockstep is the first to object: in a step it is
asked before the invariants of the world. Other seeds are tried after it."""

MAX_SEEDS = 20
"""Each of these bugs shows in the runs of many seeds. A rare one has a test of its own."""

ONLY_SEEN = (
    "term-in-refused-pre-vote-ignored",
    "old-append-not-answered",
    "no-pre-vote",
    "heartbeats-wait-for-the-disk",
    "completed-without-index",
)
"""Of these: what nobody else sees in the same run. It breaks nothing that a cluster shows soon."""


@cache
def objection(name: str, seed: int) -> str | None:
    """The line that replays the run with this bug, if lockstep is the first to object in it."""
    with injected(BUGS[name]):
        try:
            taken(SEEN[name][0], 3, [seed])
        except AssertionError as violation:  # also one of the core itself
            return str(violation.__notes__[0]) if "refinement" in str(violation) else None
    return None


@pytest.mark.long
@pytest.mark.parametrize("name", SEEN)
def test_lockstep_detects_a_bug_before_the_other_checks(name: str) -> None:
    kind, known = SEEN[name]
    replay = first_found(seeds_from(known, MAX_SEEDS), lambda seed: objection(name, seed))
    command = "replay: .venv/bin/python -m telegraft.model_checks.raft_cores.lockstep"
    assert re.fullmatch(rf"{command} \d+ --nodes 3 --kind {kind}", replay)


@pytest.mark.parametrize(
    ("bug", "problem"),
    [(nullcontext(), "did not win an election"), (injected(BUGS["up-to-date-by-length-first"]), "refinement")],
    ids=["real", "up-to-date-by-length-first"],
)
def test_a_longer_log_of_an_earlier_term_wins_no_vote(bug: AbstractContextManager[None], problem: str) -> None:
    """Random runs seldom leave a node with such a log."""
    with bug:
        world = LockstepWorld(3, election_ticks=3, heartbeat_ticks=1)
        world.elect(1)
        world.isolate(1)
        world.propose(1, 5)
        world.settle([1])
        world.elect(2, [2, 3])
        world.crash(2)
        world.heal()
        with pytest.raises(Violation, match=problem):
            world.elect(1, [1, 3])


@pytest.mark.long
@pytest.mark.parametrize("name", ONLY_SEEN)
def test_lockstep_detects_a_bug_that_other_checks_miss(name: str) -> None:
    """The same run without the specification ends well."""
    kind, known = SEEN[name]

    def ends_well(seed: int) -> bool | None:
        if objection(name, seed) is None:
            return None
        with injected(BUGS[name]):
            try:
                CAMPAIGNS[kind](seed, 3).run()
            except AssertionError:
                return None
        return True

    assert first_found(seeds_from(known, MAX_SEEDS), ends_well)


@pytest.mark.long
def test_the_state_machine_sees_an_injected_bug() -> None:
    with injected(BUGS["vote-cleared-in-same-term"]), pytest.raises(Violation, match="refinement"):
        run_machine(machine(), examples=400, steps=40, shrink=False)  # it ends with the first that shows the bug
