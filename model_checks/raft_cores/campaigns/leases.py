"""Simulates lease reads in a cluster whose clocks drift within the assumed bound."""

from collections.abc import Callable
from dataclasses import replace
from itertools import permutations

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import RequestVote
from telegraft.model_checks.raft_cores.actions import DRIFT, LEASE_SHARE, TICK_MS
from telegraft.model_checks.raft_cores.campaigns.membership import Membership

LEASE_ELECTION_TICKS = 6
"""The election timeout in ticks. A lease lasts half as long, minus the allowance for clock drift."""


class Leases(Membership):
    """A ``Membership`` simulation in which clock drift is bounded and leaders may serve reads from their lease."""

    kind = "leases"

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        super().__init__(seed, nodes, core_class, verbose)
        self.weights = replace(
            self.weights, depose=self.rng.choice([1, 3, 6]), late_confirmation=self.rng.choice([1, 2, 4])
        )
        for member in self.world.members.values():
            member.rate = 1 + DRIFT * self.rng.choice([-1, 1, self.rng.uniform(-1, 1)])

    def election_ticks(self) -> int:
        return LEASE_ELECTION_TICKS

    def lease_ms(self) -> int:
        return int((LEASE_ELECTION_TICKS - 3) * TICK_MS * LEASE_SHARE)

    def actions(self) -> dict[str, Callable[[], None]]:
        return super().actions() | {"late_confirmation": self._late_confirmation}

    def _tick(self) -> None:
        self.world.elapse(self.rng, self.rng.choice([1, 2, 4]))

    def _advance_clock(self) -> None:
        """Simulate a pause of a random node: advance its clock by three ticks without delivering the tick events."""
        if node := self._random_live_node():
            member = self.world.members[node]
            member.ticked_ms += 3 * TICK_MS
            member.clock_ms += 3 * TICK_MS

    def _depose(self) -> None:
        """Try to provoke a stale lease read from a leader that the other nodes are replacing.

        The leader is usually isolated first. While time passes, it gets lease reads, and delayed heartbeat responses
        that could wrongly extend its lease.
        """
        world = self.world
        rng = self.rng
        leader = world.leader()
        if leader and rng.random() < 0.7:
            if rng.random() < 0.7:
                self._deliver_heartbeats(leader)
            world.isolate(leader)

        response_period = rng.choice([3, world.election_ticks, world.election_ticks + 1])
        for tick in range(rng.choice([1, 2, 3]) * world.election_ticks):
            world.elapse(rng)
            if rng.random() < 0.7:
                self._settle_without(leader)
            self._lease_read(leader, probability=0.2)
            if leader and tick % response_period == response_period - 1:
                self._deliver_responses(leader)
                self._lease_read(leader, probability=1)

    def _late_confirmation(self) -> None:
        """Renew a paused leader's lease just as the others are about to replace it, and then read from it."""
        world = self.world
        rng = self.rng
        world.heal()
        leader = self._wait_for_current_leader()
        if leader is None:
            return
        others = [node for node in world.members if node != leader]

        # The others time out and hold pre-votes, but their requests for votes stay in flight.
        for _ in range(world.election_ticks + rng.choice([2, 4, 6, 8])):
            world.elapse(rng, paused=leader)
        for _ in range(rng.choice([2, 3, 4]) * len(others)):
            self._deliver_one_except_vote_requests(others)

        # The leader resumes and renews its lease, and is then cut off.
        self._deliver_heartbeats(leader)
        self._deliver_responses(leader)
        world.isolate(leader)

        # Now the vote requests arrive. They must elect nobody while the lease lasts.
        for _ in range(rng.choice([1, 2, 3])):
            self._lease_read(leader, probability=1)
            self._deliver_in_random_order(others)
            self._settle_without(leader)
            self._lease_read(leader, probability=1)
            world.elapse(rng, quarters=1)

    def _wait_for_current_leader(self) -> int | None:
        """Let time pass until a leader knows of all commits, and return it. Give up after four election timeouts."""
        world = self.world
        for _ in range(4 * world.election_ticks):
            leader = world.leader()
            if leader and world.core(leader).commit_index == len(world.committed):
                return leader
            world.elapse(self.rng)
            world.settle()
        return None

    def _deliver_one_except_vote_requests(self, nodes: list[int]) -> None:
        """Flush these nodes' disks, and deliver one random message among them, but no request for a real vote."""
        world = self.world
        for node in nodes:
            if world.members[node].up:
                world.flush(node)

        deliverable = []
        for source, target in permutations(nodes, 2):
            for position, message in enumerate(world.links[source, target]):
                if not isinstance(message, RequestVote) or message.pre_vote:
                    deliverable.append((source, target, position))
        if deliverable:
            world.deliver(*self.rng.choice(deliverable))

    def _deliver_in_random_order(self, nodes: list[int]) -> None:
        for source, target in permutations(nodes, 2):
            link = self.world.links[source, target]
            for _ in range(len(link)):
                self.world.deliver(source, target, self.rng.randrange(len(link)))
                self.world.flush(target)

    def _deliver_heartbeats(self, leader: int) -> None:
        """Deliver a heartbeat round to all followers, leaving their responses in flight."""
        world = self.world
        world.elapse(self.rng, quarters=5)  # enough for a tick even on the slowest clock
        for other in world.members:
            if other != leader and world.members[other].up:
                world.deliver_all(leader, other)
                world.flush(other)

    def _deliver_responses(self, leader: int) -> None:
        """Deliver only some followers' responses to the leader, since any withheld response might make it step down."""
        for other in self.world.members:
            if other != leader and self.rng.random() < 0.6:
                self.world.deliver_all(other, leader)

    def _settle_without(self, leader: int | None) -> None:
        """Exchange all messages among the members other than ``leader``; sometimes let a new leader commit."""
        world = self.world
        others = [node for node in world.members if node != leader]
        world.settle(others)
        leading = [node for node in others if world.members[node].leads]
        if leading and self.rng.random() < 0.5:
            world.propose(self.rng.choice(leading))
            world.settle(others)

    def _lease_read(self, leader: int | None, probability: float) -> None:
        if leader and self.world.members[leader].up and self.rng.random() < probability:
            self.world.read(leader, lease=True)

    def _read(self) -> None:
        if node := self._likely_leader():
            self.world.read(node, self.rng.choice([1, 1, 2]), lease=self.rng.random() < 0.8)
