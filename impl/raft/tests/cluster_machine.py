"""A Hypothesis state machine that drives a cluster of Raft cores through random schedules."""

import random
import sys
from collections import Counter
from typing import ClassVar

from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from telegraft.impl.raft.configuration import configuration_of as named
from telegraft.impl.raft.core import Core
from telegraft.model_checks.raft_cores.world import World

SMALL = st.integers(0, 63)


class ClusterMachine(RuleBasedStateMachine):
    """Every rule is one action of the world, which checks all its invariants itself after every step."""

    core_class: type[Core] = Core
    world_class: type[World] = World
    founders: ClassVar[int] = 0  # 0: as drawn
    seen: ClassVar[Counter[str]] = Counter()  # of all cases: founders, actions, and what came of them
    world: World

    @initialize(size=st.integers(1, 7), entries=st.sampled_from([256, 1]), window=st.sampled_from([64, 2]), chunk=SMALL)
    def begin(self, size: int, entries: int, window: int, chunk: int) -> None:
        self.world = self.world_class(
            self.founders or size,
            self.core_class,
            election_ticks=3,
            heartbeat_ticks=1,
            max_entries_per_append=entries,
            max_in_flight_appends=window,
            max_uncommitted_entries=8,
            snapshot_chunk_bytes=64 - chunk,
        )

    def pick_up(self, index: int) -> int:
        up = [node for node, member in self.world.members.items() if member.up]
        return up[index % len(up)]

    def any_up(self) -> bool:
        return any(member.up for member in self.world.members.values())

    def pick_link(self, index: int) -> tuple[int, int]:
        links = self.open_links()
        return links[index % len(links)]

    def open_links(self) -> list[tuple[int, int]]:
        world = self.world
        return [pair for pair, link in world.links.items() if link and pair not in world.cuts]

    def in_flight(self) -> bool:
        return bool(self.open_links())

    @precondition(any_up)
    @rule(index=SMALL, ticks=st.integers(1, 6), entropy=st.integers(0, 5))
    def tick(self, index: int, ticks: int, entropy: int) -> None:
        self.world.tick(self.pick_up(index), ticks, entropy)

    @precondition(any_up)
    @rule(index=SMALL, batches=st.sampled_from([None, 1]))
    def flush(self, index: int, batches: int | None) -> None:
        self.world.flush(self.pick_up(index), batches)

    @precondition(in_flight)
    @rule(index=SMALL, position=SMALL, keep=st.booleans())
    def deliver(self, index: int, position: int, keep: bool) -> None:
        pair = self.pick_link(index)
        self.world.deliver(*pair, position % len(self.world.links[pair]), keep=keep)

    @precondition(in_flight)
    @rule(index=SMALL)
    def deliver_link(self, index: int) -> None:
        self.world.deliver_all(*self.pick_link(index))

    @precondition(in_flight)
    @rule(index=SMALL, position=SMALL)
    def drop(self, index: int, position: int) -> None:
        pair = self.pick_link(index)
        self.world.drop(*pair, position % len(self.world.links[pair]))

    @precondition(lambda self: bool(self.world.history))
    @rule(index=SMALL)
    def repeat(self, index: int) -> None:
        history = self.world.history
        self.world.repeat(history[-1 - index % len(history)])

    @rule(leave_out=st.integers(0, 7))
    def settle(self, leave_out: int) -> None:
        """All but one member (0: all) get everything that is under way."""
        self.world.settle([node for node in self.world.members if node != leave_out])

    @rule(index=SMALL)
    def elect(self, index: int) -> None:
        """Every member that is up and reaches a majority may try: the outcome is the cluster's."""
        nodes = [node for node, member in self.world.members.items() if member.up]
        for _ in range(6):
            for position, node in enumerate(nodes):
                self.world.tick(node, entropy=0 if position == index % len(nodes) else 2)
            self.world.settle()

    @precondition(lambda self: self.world.leader() is not None)
    @rule(compact=st.booleans(), back=st.booleans())
    def overtake(self, compact: bool, back: bool) -> None:
        """The leader is cut off with proposals in its log, the others go on without it, and it may come back."""
        world = self.world
        old = world.leader() or 1
        world.isolate(old)
        world.propose(old, 2)
        world.flush(old)
        others = [node for node, member in world.members.items() if member.up and node != old]
        for tick in range(6 * world.election_ticks):
            for position, node in enumerate(others):
                world.tick(node, entropy=(tick + position) % 3)
            world.settle(others)
            if world.leader() != old:
                break
        if (new := world.leader()) != old and new is not None:
            world.propose(new, 2)
            world.settle(others)
            if compact:
                world.compact(new)
        if back:
            world.heal()
            world.tick_all(4)

    @precondition(any_up)
    @rule(index=SMALL, count=st.integers(1, 3))
    def propose(self, index: int, count: int) -> None:
        self.world.propose(self.world.leader() or self.pick_up(index), count)

    @precondition(any_up)
    @rule(index=SMALL, run_on_leader=st.booleans())
    def read(self, index: int, run_on_leader: bool) -> None:
        leader = self.world.leader()
        self.world.read(leader if leader and run_on_leader else self.pick_up(index))

    @precondition(any_up)
    @rule(index=SMALL, survive=st.integers(0, 3), forget=st.integers(0, 3))
    def crash(self, index: int, survive: int, forget: int) -> None:
        node = self.pick_up(index)
        self.world.crash(node, survive, max(0, self.world.members[node].applied - forget))

    @precondition(lambda self: any(not member.up for member in self.world.members.values()))
    @rule(index=SMALL)
    def restart(self, index: int) -> None:
        down = [node for node, member in self.world.members.items() if not member.up]
        self.world.restart(down[index % len(down)])

    # --- the group: three nodes of a few, and nothing that no group survives ------------------------------------------

    def lost(self) -> bool:
        return bool(self.world.lost_members())

    @precondition(any_up)
    @rule(index=SMALL, who=st.integers(1, 7), promote=st.booleans())
    def add(self, index: int, who: int, promote: bool) -> None:
        """A learner, or a vote for one that there is."""
        world = self.world
        node = world.leader() or self.pick_up(index)
        if who > len(world.members):
            who = len(world.members) + 1
            world.join(who)
        if not promote:
            world.add_learner(node, who)
        elif who not in world.lost_members():
            world.promote(node, who)

    @precondition(lambda self: self.any_up() and not self.lost())
    @rule(index=SMALL, who=st.integers(1, 7), keep=st.booleans())
    def remove(self, index: int, who: int, keep: bool) -> None:
        world = self.world
        node = world.leader() or self.pick_up(index)
        if keep and who in world.core(node).configuration.voters:
            world.demote(node, who)
        else:
            world.remove(node, who)

    @precondition(lambda self: not self.lost())
    @rule(index=SMALL)
    def wipe(self, index: int) -> None:
        """One at a time, out of three at least in every configuration that there is."""
        world = self.world
        groups = [member.core.configuration for member in world.members.values()]
        groups += [found for member in world.members.values() for e in member.written_entries if (found := named(e))]
        sizes = [len(voters) for group in groups for voters in (group.voters, group.outgoing) if voters]
        if min(sizes) >= 3:
            world.wipe(1 + index % len(world.members))

    @precondition(any_up)
    @rule(index=SMALL, who=st.integers(0, 7))
    def transfer(self, index: int, who: int) -> None:
        self.world.transfer(self.world.leader() or self.pick_up(index), who)

    # --- snapshots and disks -----------------------------------------------------------------------------------------

    @precondition(any_up)
    @rule(index=SMALL, keep=st.integers(0, 3))
    def compact(self, index: int, keep: int) -> None:
        self.world.compact(self.pick_up(index), keep=keep)

    @rule(index=SMALL, report=st.booleans())
    def store(self, index: int, report: bool) -> None:
        """A chunk is put away; not reported, where the node crashes right after it."""
        waiting = [node for node, member in self.world.members.items() if member.up and member.to_store]
        if waiting:
            node = waiting[index % len(waiting)]
            self.world.store(node, report=report)
            if not report:
                self.world.crash(node)

    @precondition(any_up)
    @rule(index=SMALL, full=st.booleans())
    def disk_space(self, index: int, full: bool) -> None:
        self.world.disk_space(self.pick_up(index), full=full)

    @precondition(any_up)
    @rule(index=SMALL, hung=st.booleans())
    def hang(self, index: int, hung: bool) -> None:
        self.world.hang(self.pick_up(index), hung=hung)

    @precondition(any_up)
    @rule(index=SMALL)
    def damage(self, index: int) -> None:
        """Of a snapshot that is being received, if there is one."""
        receiving = [node for node, member in self.world.members.items() if member.up and member.partial is not None]
        self.world.damage(receiving[index % len(receiving)] if receiving else self.pick_up(index))

    @precondition(lambda self: len(self.world.members) > 1)
    @rule(index=SMALL)
    def cut(self, index: int) -> None:
        links = list(self.world.links)
        self.world.cut(*links[index % len(links)])

    @rule(index=SMALL)
    def isolate(self, index: int) -> None:
        self.world.isolate(self.world.leader() or 1 + index % len(self.world.members))

    @precondition(lambda self: bool(self.world.cuts))
    @rule()
    def heal(self) -> None:
        self.world.heal()

    def teardown(self) -> None:
        if not hasattr(self, "world") or sys.exception() is not None:
            return  # a rule has failed: the world stopped in the middle of a step
        self.seen[f"{self.world.size} founders"] += 1
        self.seen.update(str(action[0]) for action in self.world.journal)
        self.world.converge(random.Random(1), leader_ticks=100, progress_ticks=12)
        self.seen.update(self.world.reached)


def has_fresh_seed() -> bool:
    """Return whether this run draws new examples. They may miss an event that the usual ones reach."""
    return not settings().derandomize


def run(machine: type[ClusterMachine], examples: int, steps: int, *, shrink: bool = True, fixed: bool = True) -> None:
    """Run a machine. With ``fixed``, ignore ``--hypothesis-seed``, as a test must that has to find a certain bug."""
    profile = settings(
        phases=[Phase.generate, Phase.shrink] if shrink else [Phase.generate],
        report_multiple_bugs=False,
        max_examples=examples,
        stateful_step_count=steps,
        derandomize=fixed or not has_fresh_seed(),
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(machine, settings=profile)
