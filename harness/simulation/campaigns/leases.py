"""Random runs with clocks that keep nearly the same pace, and reads by the lease."""

from __future__ import annotations

from dataclasses import replace

from harness.simulation.campaigns.membership import Membership
from harness.simulation.world import DRIFT, LEASE_SHARE, TICK_MS
from impl.raft.core import Core
from impl.raft.messages import RequestVote

LEASE_ELECTION_TICKS = 6
"""Of the campaign with leases: a lease is then as long as half of that, less the drift of clocks."""


class Leases(Membership):
    """The same where time passes for all at nearly the same pace, and leaders may answer reads by their clocks."""

    kind = "leases"

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        super().__init__(seed, nodes, core_class, verbose)
        self.climate = replace(self.climate, depose=self.chance.choice([1, 3, 6]), waver=self.chance.choice([1, 2, 4]))
        for member in self.world.members.values():
            member.rate = 1 + DRIFT * self.chance.choice([-1, 1, self.chance.uniform(-1, 1)])

    def election_ticks(self) -> int:
        return LEASE_ELECTION_TICKS

    def lease_ms(self) -> int:
        return int((LEASE_ELECTION_TICKS - 3) * TICK_MS * LEASE_SHARE)

    def _tick(self) -> None:
        self.world.elapse(self.chance, self.chance.choice([1, 2, 4]))

    def _rush(self) -> None:
        """A member's process stands still while its clock runs; ticks that it missed are gone."""
        if node := self._up():
            member = self.world.members[node]
            member.ticked_ms += 3 * TICK_MS
            member.clock_ms += 3 * TICK_MS

    def _depose(self) -> None:
        """What was on its way to the leader when it was cut off may arrive at any time."""
        world, chance = self.world, self.chance
        leader = world.leader()
        if leader and chance.random() < 0.7:
            if chance.random() < 0.7:
                self._heard_by_all(leader)
            world.isolate(leader)
        late = chance.choice([3, world.election_ticks, world.election_ticks + 1])
        for tick in range(chance.choice([1, 2, 3]) * world.election_ticks):
            world.elapse(chance)
            if chance.random() < 0.7:
                self._go_on_without(leader)
            self._read_by_the_clock(leader, 0.2)
            if leader and tick % late == late - 1:
                self._answers_arrive(leader)
                self._read_by_the_clock(leader, 1)

    def _waver(self) -> None:
        world, chance = self.world, self.chance
        world.heal()
        for _ in range(4 * world.election_ticks):
            if (leader := world.leader()) and world.core(leader).statistics().commit_index == len(world.committed):
                break
            world.elapse(chance)
            world.settle()
        else:
            return
        others = [node for node in world.members if node != leader]
        for _ in range(world.election_ticks + chance.choice([2, 4, 6, 8])):
            world.elapse(chance, paused=leader)
        for _ in range(chance.choice([2, 3, 4]) * len(others)):
            for other in others:
                if world.members[other].up:
                    world.flush(other)
            under_way = [
                (a, b, position)
                for a in others
                for b in others
                if a != b
                for position, message in enumerate(world.links[a, b])
                if not isinstance(message, RequestVote) or message.pre_vote
            ]
            if under_way:
                world.deliver(*chance.choice(under_way))
        self._heard_by_all(leader)
        self._answers_arrive(leader)
        world.isolate(leader)
        for _ in range(chance.choice([1, 2, 3])):
            self._read_by_the_clock(leader, 1)
            for a, b in [(a, b) for a in others for b in others if a != b]:
                for _ in range(len(world.links[a, b])):
                    world.deliver(a, b, chance.randrange(len(world.links[a, b])))
                    world.flush(b)
            self._go_on_without(leader)
            self._read_by_the_clock(leader, 1)
            world.elapse(chance, 1)

    def _heard_by_all(self, leader: int) -> None:
        """A round of the leader arrives everywhere; the answers are on their way."""
        world = self.world
        world.elapse(self.chance, 5)
        for other in world.members:
            if other != leader and world.members[other].up:
                world.deliver_all(leader, other)
                world.flush(other)

    def _answers_arrive(self, leader: int) -> None:
        """From some: another may tell it that its time is over."""
        for other in self.world.members:
            if other != leader and self.chance.random() < 0.6:
                self.world.deliver_all(other, leader)

    def _go_on_without(self, leader: int | None) -> None:
        """All reaches all the others, who elect and commit what they can."""
        world = self.world
        others = [node for node in world.members if node != leader]
        world.settle(others)
        leading = [node for node in others if world.members[node].up and world.core(node).role == "leader"]
        if leading and self.chance.random() < 0.5:
            world.propose(self.chance.choice(leading))
            world.settle(others)

    def _read_by_the_clock(self, leader: int | None, probability: float) -> None:
        if leader and self.world.members[leader].up and self.chance.random() < probability:
            self.world.read(leader, lease=True)

    def _read(self) -> None:
        if node := self._leader_mostly():
            self.world.read(node, self.chance.choice([1, 1, 2]), lease=self.chance.random() < 0.8)
