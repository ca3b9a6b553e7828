"""Campaigns that steer a cluster into the situations in which leases, transfers and snapshots go wrong.

Independent random actions seldom keep a leader in office through a failed transfer, or a snapshot under way through a
second compaction. Here, each *episode* starts from a working cluster, sets up such a situation and disturbs it at
random. The limits are low and differ between seeds, so that each of them is reached.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar, Literal, TypeAlias, get_args

from telegraft.impl.raft.messages import (
    AppendEntries,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    NodeId,
    RequestVote,
    TimeoutNow,
)
from telegraft.model_checks.raft_cores.campaigns.leases import Leases

Race: TypeAlias = Literal["none", "commit", "election", "victory", "crash"]
"""What happens to a receiver between the arrival of a snapshot and its storing."""

Episode: TypeAlias = Callable[[Any, NodeId], None]
"""A method of a campaign that takes the leader."""

SPARE_NODES = 2
"""Enough for learners to outnumber the voters that a leader hears."""

CHUNK_EXCHANGES = 10
"""Round trips of a snapshot transfer that are disturbed."""


class Episodes(Leases):
    """Runs each of its episodes once, in random order."""

    episodes: ClassVar[tuple[Episode, ...]]

    def limits(self) -> dict[str, Any]:
        rng = self.rng
        return {
            "batches_ticks": True,
            "heartbeat_ticks": rng.choice([1, 2, 3]),
            "max_pending_reads": rng.choice([3, 4096]),
            "max_uncommitted_bytes": rng.choice([70, 1 << 20]),
            "max_log_memory_bytes": rng.choice([60, 1 << 20]),
            "snapshot_chunk_bytes": rng.choice([16, 24]),
            "short_leases_ms": {rng.randint(1, 5): rng.choice([0, 1, 2, 3]) * self.lease_ms() // 3},
        }

    def perform_actions(self) -> None:
        for _ in range(SPARE_NODES):
            self._join()
        episodes = list(self.episodes)
        self.rng.shuffle(episodes)

        for episode in episodes:
            if leader := self._recover():
                self._regrow(leader)
            if leader := self._recover():
                episode(self, leader)
            self._print_journal()

    def _recover(self) -> NodeId | None:
        world = self.world
        world.heal()
        world.repair_disks()
        for node, member in world.members.items():
            member.backlog = 0
            if not member.up:
                world.restart(node)
        world.settle()
        return self._wait_for_current_leader()

    def _regrow(self, leader: NodeId) -> None:
        """Make all nodes members, and as many of them voters as at the start."""
        world = self.world
        configuration = world.core(leader).configuration
        learners = sorted(set(world.members) - set(configuration.voters))
        if len(configuration.members) < len(world.members):
            world.reconfigure(leader, configuration.voters, learners)
            world.settle()
        if len(configuration.voters) != world.size:
            nodes = [leader, *self._other_voters(leader), *(node for node in learners if node != leader)]
            world.reconfigure(leader, nodes[: world.size], nodes[world.size :])

    def _random_peer(self, leader: NodeId) -> NodeId:
        return self.rng.choice([node for node in self.world.members if node != leader])

    def _write(self, leader: NodeId) -> None:
        self.world.propose(leader, count=self.rng.choice([1, 3]), size_bytes=self.rng.choice([0, 30]))

    def _hand_over(self, leader: NodeId) -> None:
        self.world.transfer(leader, self.rng.choice([0, *self._other_voters(leader)]))

    def _intercept(self, kind: type) -> list[Message]:
        """Take all messages of a kind out of the network."""
        taken: list[Message] = []
        for pair, link in self.world.links.items():
            for position in reversed(range(len(link))):
                if isinstance(link[position], kind):
                    taken.append(self.world.drop(*pair, position))
        return taken

    def _other_voters(self, leader: NodeId) -> list[NodeId]:
        return [voter for voter in self.world.core(leader).configuration.voters if voter != leader]

    def _random_voter(self, leader: NodeId) -> NodeId:
        """Return another voter, or any other node if there is none."""
        return self.rng.choice(self._other_voters(leader) or [self._random_peer(leader)])

    def _exchange_once(self) -> None:
        """Complete all writes of logs, and deliver the messages that are then in flight."""
        world = self.world
        for node in world.members:
            world.flush(node)
        for pair, count in [(pair, len(link)) for pair, link in world.links.items() if pair not in world.cuts]:
            for _ in range(count):
                world.deliver(*pair)

    def _wait_for_successor(self, leader: NodeId) -> NodeId | None:
        """Return the next leader before any other node has heard from it."""
        world = self.world
        for _ in range(8 * world.election_ticks):
            self._exchange_once()
            if world.leader() not in (None, leader):
                return world.leader()
            world.elapse(self.rng, quarters=2)
        return None

    def _reboot(self, node: NodeId) -> None:
        self.world.crash(node, survive=self.rng.randint(0, len(self.world.members[node].pending)))
        self.world.restart(node)


class Leadership(Episodes):
    """Lets a leader hear only some members, or hear them late, while it gets lease reads and other requests."""

    kind = "leadership"

    def _failed_transfer(self, leader: NodeId) -> None:
        """Delay the request to take over until the leader has given up the transfer, and resumed its work."""
        world = self.world
        self._hand_over(leader)
        delayed = self._intercept(TimeoutNow)

        self._serve(leader, list(world.members), world.election_ticks + 1)
        world.reconfigure(leader, world.core(leader).configuration.voters)
        self._serve(leader, list(world.members), ticks=2)
        for message in delayed:
            world.repeat(message)
        self._settle_without(leader)
        world.read(leader, lease=True)

    def _outdated_request_to_take_over(self, leader: NodeId) -> None:
        """Deliver the request when its target has a full disk or no vote, or when its sender leads a later term."""
        world = self.world
        self._hand_over(leader)
        for request in self._intercept(TimeoutNow):
            world.disk_space(request.target, full=True)
            world.repeat(request)
            world.disk_space(request.target, full=False)

            if self.rng.random() < 0.5:
                self._serve(leader, self._other_voters(leader), world.election_ticks + 1, request_share=0)
                world.demote(leader, request.target)
            else:
                world.repeat(request)
                world.settle()
                world.transfer(request.target, leader)
            world.settle()
            world.read(leader)  # its heartbeat tells the commit index
            world.settle()
            world.repeat(request)

    def _rival_candidate(self, leader: NodeId) -> None:
        """Let requests for votes reach servers that have heard their leader again, and then forgotten who it is."""
        world = self.world
        rng = self.rng
        voters = self._other_voters(leader)
        world.elapse(rng, quarters=4 * 3 * world.election_ticks, paused=leader)
        pre_votes = self._intercept(RequestVote)
        if not pre_votes:
            return

        rival = rng.choice(pre_votes).source
        for request in pre_votes:
            if request.source == rival:
                world.repeat(request)
                world.deliver_all(request.target, rival)
        world.flush(rival)
        requests = self._intercept(RequestVote)

        if rng.random() < 0.3:
            world.reconfigure(leader, [leader], voters)  # learners keep their promises too
        world.read(leader)
        world.settle([node for node in world.members if node != rival])
        if rng.random() < 0.3 and voters:
            self._reboot(rng.choice(voters))
        for request in (*requests, *pre_votes):
            world.repeat(request)

        # The rival's refusals of their pre-votes move the others to its term.
        for voter in set(voters) - {rival}:
            world.deliver_all(rival, voter)
        for request in requests:
            world.repeat(request)
        world.read(leader, lease=True)

    def _transfer_among_laggards(self, leader: NodeId) -> None:
        world = self.world
        self._let_some_lag(leader)
        world.transfer(leader, self.rng.choice([leader, *world.core(leader).configuration.learners]))
        self._hand_over(leader)
        self._serve(leader, self._some_members(), self.rng.choice([1, world.election_ticks + 1]))

    def _transfer_to_a_silent_voter(self, leader: NodeId) -> None:
        """The target has all committed entries, but never gets the last one."""
        world = self.world
        target = self._random_voter(leader)
        world.isolate(target)
        self._write(leader)
        world.transfer(leader, target)
        self._serve(leader, self._other_voters(leader), world.election_ticks + 1, request_share=0.3)

    def _only_learners(self, leader: NodeId) -> None:
        """Let all voters fall silent. No request may then postpone the step-down, or find a successor."""
        world = self.world
        learners = list(world.core(leader).configuration.learners)
        self._serve(leader, learners, world.election_ticks, request_share=0)
        world.transfer(leader)

        self._serve(leader, learners, ticks=1)
        if self.rng.random() < 0.7:
            world.transfer(leader, self._random_voter(leader))
        else:
            self._extend_log(leader)
        self._serve(leader, learners, world.election_ticks + 1)

    def _half_of_a_joint_configuration(self, leader: NodeId, *, hears_old_voters: bool) -> None:
        world = self.world
        world.read(leader)
        world.settle()

        old = world.core(leader).configuration
        voters = {*old.learners, self.rng.choice([leader, self._random_peer(leader)])}
        world.reconfigure(leader, voters, set(old.voters) - voters)
        world.disk_space(leader, full=self.rng.random() < 0.3)
        self._serve(leader, list(old.voters if hears_old_voters else old.learners), 2 * world.election_ticks + 1)

    def _late_responses(self, leader: NodeId) -> None:
        """Pause the leader between a round and the responses to it, and let it read until its lease must be over."""
        world = self.world
        for _ in range(3):
            world.read(leader)
            peers = [node for node in world.members if node != leader]
            for peer in peers:
                world.deliver_all(leader, peer)
            world.elapse(self.rng, self.rng.randint(2, 8), paused=self.rng.choice([0, leader]))
            world.read(leader, lease=True)

            for peer in self.rng.sample(peers, len(peers) - 1):
                world.deliver_all(peer, leader)
            for _ in range(10):
                world.read(leader, lease=True)
                world.elapse(self.rng, quarters=1, paused=leader)
            world.settle()

    def _removal(self, leader: NodeId) -> None:
        """Take the leader's vote away, and let only some members hear of the final configuration."""
        world = self.world
        self._let_some_lag(leader)
        self.rng.choice([world.remove, world.demote])(leader, leader)
        for _ in range(6):
            if world.core(leader).configuration.joint:
                self._exchange_once()
            self._hand_over(leader)
        self._serve(leader, self._some_members(), 2 * world.election_ticks + 1)

    def _bad_disk(self, leader: NodeId) -> None:
        world = self.world
        self._write(leader)
        if self.rng.random() < 0.4:
            world.hang(leader)
        else:
            for node in self.rng.choice([[leader], list(world.members)]):
                world.disk_space(node, full=True)
        voters = list(world.core(leader).configuration.voters)
        self._serve(leader, voters, 5 * world.election_ticks + 1, request_share=0.2)

    def _fresh_leader(self, leader: NodeId) -> None:
        """Elect a successor that cannot commit its first entry. It may inherit a joint configuration."""
        world = self.world
        if self.rng.random() < 0.5:
            world.promote(leader, self._random_peer(leader))
            self._exchange_once()
            self._reboot(leader)
        else:
            self._hand_over(leader)

        if successor := self._wait_for_successor(leader):
            for node in world.members:
                world.hang(node)
            if world.core(successor).configuration.joint:
                self._hand_over(successor)
            self._serve(successor, self.rng.choice([[], list(world.members)]), world.election_ticks + 1)

    def _some_members(self) -> list[NodeId]:
        return [node for node in self.world.members if self.rng.random() < 0.6]

    def _let_some_lag(self, leader: NodeId) -> None:
        self.world.members[self._random_peer(leader)].backlog = self.rng.choice([0, 5])
        for _ in range(2):
            self._write(leader)
            self.world.settle([leader, *self._some_members()])

    def _serve(self, leader: NodeId, heard: list[NodeId], ticks: int, request_share: float = 0.8) -> None:
        """Let time pass in which the leader exchanges messages only with these nodes, until it steps down."""
        world = self.world
        for _ in range(ticks):
            if not world.members[leader].leads:
                return
            self._lease_read(leader, request_share)
            if self.rng.random() < request_share / 2:
                self._disturb(leader)
            world.settle(sorted({leader, *heard}))
            self._lease_read(leader, request_share)
            world.elapse(self.rng)

    def _disturb(self, leader: NodeId) -> None:
        peer = self._random_peer(leader)
        disturbances: list[Callable[[], object]] = [
            partial(self._write, leader),
            partial(self._hand_over, leader),
            partial(self.world.promote, leader, peer),
            partial(self.world.read, peer, 2),
            partial(self.world.unreachable, leader, peer),
            partial(self._reboot, peer),
            self._repeat,
        ]
        self.rng.choice(disturbances)()

    episodes = (
        _failed_transfer,
        _transfer_among_laggards,
        _transfer_to_a_silent_voter,
        _only_learners,
        partial(_half_of_a_joint_configuration, hears_old_voters=True),
        partial(_half_of_a_joint_configuration, hears_old_voters=False),
        _late_responses,
        _removal,
        _bad_disk,
        _fresh_leader,
        _outdated_request_to_take_over,
        _rival_candidate,
    )


def _for_each_race(method: Callable[..., None]) -> list[Episode]:
    return [partial(method, race=race) for race in get_args(Race)]


class Snapshots(Episodes):
    """Lets members fall behind a compacted log, and disturbs the transfer of the snapshot between its chunks."""

    kind = "snapshots"

    def _lagging_member(self, leader: NodeId) -> None:
        receiver = self._random_peer(leader)
        self.world.isolate(receiver)
        self._catch_up(receiver)

    def _deposed_leader(self, leader: NodeId) -> None:
        """Let a snapshot replace uncommitted entries, which may hold a configuration and reach beyond its end."""
        world = self.world
        world.isolate(leader)
        self._extend_log(leader)
        world.propose(leader, count=self.rng.choice([1, 12]))
        self._wait_for_successor(leader)
        self._catch_up(leader)

    def _replaced_configuration(self, leader: NodeId) -> None:
        """Let a snapshot replace unsynced entries, one of them a configuration at the index of the snapshot's own."""
        world = self.world
        world.isolate(leader)
        world.propose(leader)
        world.reconfigure(leader, world.core(leader).configuration.voters)
        world.propose(leader, count=3)
        world.hang(leader)
        successor = self._wait_for_successor(leader)
        if successor is None:
            return

        world.settle()
        world.remove(successor, max(world.members))
        world.settle()
        world.compact(successor)
        world.heal()
        self._push_snapshot(successor, leader)
        world.hang(leader, hung=False)
        world.flush(leader, self.rng.choice([0, None]))
        world.store(leader)

        world.read(successor)
        for _ in range(3):
            world.deliver_all(successor, leader)
            world.flush(leader, 1)

    def _leave_behind_snapshot(self, leader: NodeId, receiver: NodeId) -> None:
        """Compact an entry that the receiver lacks, so that it needs the leader's snapshot."""
        world = self.world
        world.isolate(receiver)
        self._write(leader)
        world.settle()
        world.compact(leader)
        world.unreachable(leader, receiver)
        world.heal()

    def _receiver_in_the_quorum(self, leader: NodeId) -> None:
        """Leave the leader with one voter, which answers only chunks or only heartbeats, and then nothing."""
        world = self.world
        receiver = self._random_voter(leader)
        self._leave_behind_snapshot(leader, receiver)
        world.isolate(leader, receiver)

        lost = self.rng.choice([AppendEntries, InstallSnapshot])
        for tick in range(4 * world.election_ticks):
            world.elapse(self.rng)
            if tick > 2 * world.election_ticks:
                continue
            if world.members[receiver].partial is not None:
                self._intercept(lost)
                world.damage(receiver)  # so that the transfer starts over
            world.deliver_all(leader, receiver)
            world.store(receiver)
            world.deliver_all(receiver, leader)

    def _superseded_snapshot(self, leader: NodeId) -> None:
        """Interrupt a transfer, and let its messages arrive again during the transfer of the next snapshot."""
        world = self.world
        receiver = self._random_peer(leader)
        for _ in range(2):
            self._leave_behind_snapshot(leader, receiver)
            world.read(leader)
            for _ in range(4):
                self._exchange_once()
                world.store(receiver)
        self._repeat_chunks()

    def _racing_snapshots(self, leader: NodeId, race: Race) -> None:
        """Let snapshots race with each other, with the entries that they hold, and with an election."""
        world = self.world
        rng = self.rng
        receiver = self._random_voter(leader)
        others = [node for node in world.members if node != receiver]
        has_entries = rng.random() < 0.7
        for _ in range(2):
            world.propose(leader, count=3)
            if has_entries:
                world.hang(leader)  # so that they are not committed yet
                world.settle([leader, receiver])
                world.hang(leader, hung=False)
            world.settle(others)
            world.compact(leader, world.members[leader].applied - rng.randrange(3), keep=6)
            self._push_snapshot(leader, receiver)

        if race == "commit":
            world.propose(leader)
            world.deliver_all(leader, receiver)
        elif race in ("election", "victory"):
            world.transfer(leader, receiver if race == "victory" else self._random_voter(leader))
            for _ in range(4 if race == "victory" else 2):
                self._exchange_once()
        elif race == "crash":
            while world.members[receiver].to_store:
                world.store(receiver, report=False)
            self._reboot(receiver)
            for chunk in [sent for sent in world.history if isinstance(sent, InstallSnapshot)][-2:]:
                world.repeat(chunk)

        while world.members[receiver].to_store:
            world.store(receiver)
        self._push_snapshot(leader, receiver)
        world.report_old_snapshot(leader)

    def _push_snapshot(self, leader: NodeId, receiver: NodeId) -> None:
        """Deliver the leader's snapshot ahead of all other messages."""
        self.world.send_snapshot(leader, receiver)
        if link := self.world.links[leader, receiver]:
            self.world.deliver(leader, receiver, len(link) - 1)

    def _move_on(self, without: NodeId) -> None:
        """Let the other nodes commit entries and compact their logs, often during a membership change."""
        world = self.world
        others = [node for node in world.members if node != without]
        for _ in range(2):
            self._propose()
            world.settle(others)
            self._change()
        for node in others:
            self._compact_log_of(node)

    def _catch_up(self, receiver: NodeId) -> None:
        world = self.world
        self._move_on(receiver)
        world.heal()
        others = [node for node in world.members if node != receiver]

        for _ in range(CHUNK_EXCHANGES):
            leader = world.leader()
            if leader is None or leader == receiver:
                return
            world.elapse(self.rng, quarters=3)
            world.settle(others)
            for advance in (
                partial(world.deliver_all, leader, receiver),
                partial(world.store, receiver),
                partial(world.flush, receiver),
                partial(world.deliver_all, receiver, leader),
            ):
                advance()
                if self.rng.random() < 0.2:
                    self._disturb(leader, receiver)

    def _disturb(self, leader: NodeId, receiver: NodeId) -> None:
        world = self.world
        disturbances: list[Callable[[], object]] = [
            partial(world.drop_all, leader, receiver),
            partial(world.unreachable, leader, receiver),
            partial(world.damage, receiver),
            partial(world.read, leader, lease=True),
            partial(world.promote, leader, receiver),
            partial(self._reboot, receiver),
            partial(self._move_on, receiver),
            partial(self._hand_over, leader),
            self._repeat_chunks,
            self._repeat_chunks,
        ]
        self.rng.choice(disturbances)()

    def _repeat_chunks(self) -> None:
        old = [sent for sent in self.world.history if isinstance(sent, InstallSnapshot | InstallSnapshotResponse)]
        for message in self.rng.sample(old, min(len(old), 6)):
            self.world.repeat(message)

    episodes = (
        _lagging_member,
        _deposed_leader,
        _receiver_in_the_quorum,
        _replaced_configuration,
        _superseded_snapshot,
        *_for_each_race(_racing_snapshots),
    )
