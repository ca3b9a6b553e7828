"""Records what one core has been told: the time, which of its writes are durable, and its followers' responses."""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from telegraft.impl.raft import Core
from telegraft.impl.raft.events import DiskSpace, Effects, Event, Forgot, Persist, Persisted, Receive, Tick, Unreachable
from telegraft.impl.raft.messages import (
    NO_ROUND,
    NOBODY,
    AppendEntriesResponse,
    Configuration,
    HardState,
    InstallSnapshotResponse,
    Member,
    Message,
    NodeId,
    ReadIndexResponse,
    RequestVoteResponse,
)
from telegraft.model_checks.raft_cores.invariants import Violation, is_quorum
from telegraft.spec.raft.obligations import Timing
from telegraft.spec.raft.obligations.detection import Acknowledgments
from telegraft.spec.raft.obligations.flow_control import Bound, Window
from telegraft.spec.raft.obligations.snapshots import ChunkStream
from telegraft.spec.raft.obligations.transfers import FollowerStatus

RESPONSES = (AppendEntriesResponse, InstallSnapshotResponse, RequestVoteResponse, ReadIndexResponse)


@dataclass(slots=True)
class Peer:
    """The traffic between a leader and one member in one term. Times are in ticks."""

    incarnation: int
    window: Window
    chunks: ChunkStream
    acknowledgments: Acknowledgments
    previous_index: int = 0  # of the latest append
    is_loading: bool = False  # its next entries were requested from the disk
    is_reachable: bool = True
    answered_at: float = -math.inf
    acknowledged: int = 0
    round: int = NO_ROUND
    backlog: int = 0


class History:
    """The inputs of a core up to and including its current step, and its state before that step."""

    def __init__(self, core: Core) -> None:
        self.core = core
        self.timing = Timing(core.settings.election_ticks, core.settings.heartbeat_ticks, core.settings.lease_ms)
        self.ticks = 0
        self.incarnation = core.settings.incarnation
        self.message: Message | None = None
        """The message of the current step, unless the core must ignore it."""
        self.peers: dict[NodeId, Peer] = {}

        self.unsynced: deque[tuple[Persist, int]] = deque()  # each with the last index that it makes durable
        self.durable_state = HardState(core.term, core.voted_for)
        self.durable_index = core.log.last_index
        self.is_disk_full = False
        self._remember_state()

    def _remember_state(self) -> None:
        core = self.core
        self.role = core.role
        self.was_leader = core.role == "leader"
        self.term = core.term
        self.voted_for = core.voted_for
        self.leader_id = core.leader_id
        self.commit_index = core.commit_index
        self.last_index = core.log.last_index
        self.configuration_index = core.log.configuration_index
        self.configuration = core.log.configuration
        self.round = core.leader.round if core.leader else NO_ROUND
        self.transferring_to = core.leader.transferring_to if core.leader else NOBODY

    def violation(self, name: str, detail: str) -> Violation:
        return Violation(name, f"node {self.core.node_id} in term {self.core.term} {detail}")

    def has_quorum(
        self, agrees: Callable[[Peer], bool], configuration: Configuration | None = None, *, counts_self: bool = True
    ) -> bool:
        """Return whether the leader and the peers that agree are a quorum, by default of its latest configuration."""
        agreeing = [node_id for node_id, peer in self.peers.items() if agrees(peer)]
        if counts_self:
            agreeing.append(self.core.node_id)
        return is_quorum(configuration or self.core.log.configuration, agreeing)

    def status(self, node_id: NodeId) -> FollowerStatus:
        peer = self.peers.get(node_id)
        if peer is None:
            return FollowerStatus(math.inf, self.last_index, backlog=0, is_reachable=False)
        missing_entries = self.last_index - peer.acknowledged
        return FollowerStatus(self.ticks - peer.answered_at, missing_entries, peer.backlog, peer.is_reachable)

    def begin_step(self, event: Event, effects: Effects) -> None:
        """Record the event and the write of the step that the core has just taken."""
        self.message = None
        if type(event) is Receive:
            self._receive(event.message)
        elif type(event) is Tick:
            self.ticks += event.count
        elif type(event) is Persisted:
            self._sync(event.sequence)
        elif type(event) is DiskSpace:
            self.is_disk_full = event.full
        elif type(event) is Forgot:
            self.incarnation = event.incarnation
        elif type(event) is Unreachable and event.peer in self.peers:
            self.peers[event.peer].is_reachable = False

        if effects.persist is not None:
            self._write(effects.persist)
        if self.core.leader and (not self.was_leader or effects.configuration is not None):
            self._add_peers()

    def end_step(self) -> None:
        leader = self.core.leader
        if leader is None:
            self.peers.clear()
        elif len(leader.progress) < len(self.peers):
            self.peers = {node_id: self.peers[node_id] for node_id in leader.progress}
        self._remember_state()

    def _add_peers(self) -> None:
        for member in self.core.log.configuration.members:
            known = self.peers.get(member.node_id)
            if member.node_id != self.core.node_id and (known is None or known.incarnation != member.incarnation):
                self.peers[member.node_id] = self._new_peer(member)

    def _new_peer(self, member: Member) -> Peer:
        settings = self.core.settings
        append = Bound(settings.max_entries_per_append, settings.max_append_bytes)
        window = Bound(settings.max_in_flight_appends, settings.max_in_flight_bytes)
        chunk_window = Bound(settings.max_in_flight_chunks, settings.max_in_flight_bytes)
        chunks = ChunkStream(member.node_id, settings.election_ticks, settings.snapshot_chunk_bytes, chunk_window)
        return Peer(member.incarnation, Window(member.node_id, append, window), chunks, Acknowledgments(member.node_id))

    def _must_ignore(self, message: Message) -> bool:
        if isinstance(message, RESPONSES):
            sender = self.peers.get(message.source) or self.configuration.member(message.source)
            return sender is None or sender.incarnation != message.incarnation
        return False

    def _receive(self, message: Message) -> None:
        if self._must_ignore(message):
            return
        self.message = message
        if not self.was_leader or message.term != self.term:
            return
        if type(message) is not AppendEntriesResponse and type(message) is not InstallSnapshotResponse:
            return

        peer = self.peers[message.source]
        peer.answered_at = self.ticks
        peer.is_reachable = True
        peer.backlog = message.backlog
        peer.round = max(peer.round, message.round)
        if isinstance(message, InstallSnapshotResponse):
            if message.done:
                peer.acknowledged = max(peer.acknowledged, min(message.index, self.last_index))
        elif message.success:
            peer.acknowledged = max(peer.acknowledged, message.index)
        else:
            peer.acknowledgments.reject(message.index, message.round)
        peer.acknowledgments.acknowledge(peer.acknowledged, self.round)

    def _write(self, batch: Persist) -> None:
        last_index = self.core.log.last_index
        kept = batch.entries[0].index - 1 if batch.entries else last_index
        if kept < self.last_index:  # earlier writes say nothing about the entries that replace theirs
            self.durable_index = min(self.durable_index, kept)
            self.unsynced = deque((earlier, min(index, kept)) for earlier, index in self.unsynced)
        self.unsynced.append((batch, last_index))

    def _sync(self, sequence: int) -> None:
        while self.unsynced and self.unsynced[0][0].sequence <= sequence:
            batch, self.durable_index = self.unsynced.popleft()
            self.durable_state = batch.hard_state or self.durable_state
