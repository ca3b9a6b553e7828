"""Defines the settings of a Raft member and the statistics that it reports."""

from typing import Literal, TypeAlias

import msgspec

from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

Role: TypeAlias = Literal["follower", "pre-candidate", "candidate", "leader"]

MAX_PRIORITY = 2


class Settings(msgspec.Struct, frozen=True):
    """The identity, timeouts and limits of a Raft member. Timeouts are in ticks, whose length the driver sets."""

    node_id: NodeId
    voters: tuple[NodeId, ...] = ()
    """The initial voters of the cluster, for a log that begins without a base. () for a node that is to be added."""
    group: int = 0
    incarnation: int = 1
    """The incarnation as which this member starts; see ``messages.Member``."""
    run_id: int = 0
    """Different for each process of this node, so that late read-index responses to an earlier process are ignored.
    Drivers draw it at random."""
    priority: int = MAX_PRIORITY
    """When this member stands for election. 2: as in the paper; 1: an election timeout later; 0: never, unless
    leadership is transferred to it. A cluster in which all priorities are 0 elects no leader."""
    election_ticks: int = 10
    """Election timeouts are drawn from election_ticks .. 2 * election_ticks - 1 (paper 9.3: well above a heartbeat)."""
    heartbeat_ticks: int = 2
    lease_ms: int = 0
    """The time after the beginning of a confirmed round in which a leader may answer lease reads without asking; 0:
    never. The shortest setting among the voters that answer counts.

    The bound on clocks: within the time in which this leader's clock (``Tick.now_ms``) advances by ``lease_ms``, no
    other member may get through ``election_ticks`` of its ticks. With ticks of t ms that a driver delivers at most
    two early, and clocks that drift apart by a share d, (election_ticks - 3) * t * (1 - d) is safe."""
    # ``Limits`` describes the rest.
    max_entries_per_append: int = DEFAULT_LIMITS.max_entries_per_append
    max_append_bytes: int = DEFAULT_LIMITS.max_append_bytes
    max_in_flight_appends: int = DEFAULT_LIMITS.max_in_flight_appends
    max_in_flight_bytes: int = DEFAULT_LIMITS.max_in_flight_bytes
    max_uncommitted_entries: int = DEFAULT_LIMITS.max_uncommitted_entries
    max_uncommitted_bytes: int = DEFAULT_LIMITS.max_uncommitted_bytes
    max_pending_reads: int = DEFAULT_LIMITS.max_pending_reads
    snapshot_chunk_bytes: int = DEFAULT_LIMITS.snapshot_chunk_bytes
    max_log_memory_bytes: int = DEFAULT_LIMITS.max_log_memory_bytes
    max_in_flight_chunks: int = DEFAULT_LIMITS.max_queued_chunks

    def __post_init__(self) -> None:
        if self.voters and self.node_id not in self.voters:
            raise ValueError(f"node {self.node_id} is not among the voters {self.voters}")
        if len(set(self.voters)) != len(self.voters) or NOBODY in self.voters:
            raise ValueError(f"voters must be distinct positive ids, got {self.voters}")
        if not 0 <= self.priority <= MAX_PRIORITY:
            raise ValueError(f"priority must be from 0 to {MAX_PRIORITY}, got {self.priority}")
        if not 1 <= self.heartbeat_ticks < self.election_ticks:
            raise ValueError(
                f"heartbeat_ticks ({self.heartbeat_ticks}) must be at least 1 and less than election_ticks "
                f"({self.election_ticks}): a leader has to be heard several times within an election timeout"
            )


class PeerStatistics(msgspec.Struct, frozen=True):
    """A snapshot of the leader's replication progress for one other member."""

    match: int  # the last index known to be durable there
    next: int  # the next to be sent
    state: Literal["probe", "replicate", "snapshot"]
    in_flight_appends: int
    in_flight_bytes: int
    snapshot_offset_bytes: int  # of the snapshot under way, received there; 0 without one
    active: bool  # heard from since the last check of the quorum
    has_lost: bool = False  # entries acknowledged in this term: it is about to be fenced
    backlog: int = 0  # see ``AppendEntriesResponse``


class Statistics(msgspec.Struct, frozen=True):
    """A snapshot of a Raft member's state, for status pages, metrics and tests."""

    role: Role
    term: int
    voted_for: NodeId
    leader_id: NodeId
    commit_index: int
    first_index: int  # of the log; earlier entries are in snapshots only
    last_index: int
    stable_index: int  # durable at this node
    released_index: int  # handed out to be applied
    snapshot_index: int  # of the newest snapshot here; 0 for none
    configuration_index: int
    uncommitted_entries: int  # beyond the commit index, or beyond what is durable here
    uncommitted_bytes: int
    pending_reads: int
    transferring_to: NodeId
    peers: dict[NodeId, PeerStatistics]  # the leader's view of the others, empty elsewhere

    @property
    def match(self) -> dict[NodeId, int]:
        """The last index that each other member is known to have, as the leader sees it."""
        return {peer: statistics.match for peer, statistics in self.peers.items()}
