"""Log entries, hard state, configurations, and the messages between Raft nodes.

The core works with these structs, and they are also the records on the wire and in the write-ahead log: msgpack arrays,
tagged by small integers, to which fields are only ever appended. Names follow the Raft paper (figure 2) and raft.tla;
pre-vote is from section 9.6 of Ongaro's dissertation, ReadIndex from section 6.4. Every message carries the group it
belongs to and the sender's term at the moment it was made. A reply also carries the round or term of its request
(``round``), so that a late reply is never taken for the reply to a newer request.
"""

from typing import TypeAlias

import msgspec

NodeId: TypeAlias = int
"""Positive; 0 stands for none."""

NOBODY: NodeId = 0


NORMAL = 0
CONFIGURATION = 1

NO_OP = b""
"""The payload of the entry that begins a leader's term."""

NO_ROUND = 0
"""The round of an answer to an append of an older term: rounds of a term begin at 1, so it confirms nothing."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One log entry. The ``payload`` of kind ``NORMAL`` is opaque to Raft; if empty, the entry is the no-op that begins
    a leader's term. The ``payload`` of kind ``CONFIGURATION`` is an encoded ``Configuration``."""

    index: int  # dense from 1
    term: int
    payload: bytes
    kind: int = NORMAL


class Member(msgspec.Struct, frozen=True, array_like=True):
    """One node of a cluster, with its address for other nodes (``peer``) and for clients (``url``).

    An empty address is left to the driver to supply. ``incarnation`` identifies one unbroken memory: a node that lost
    durable state comes back with another, and only responses from the configured one count. Initial members have 1.
    """

    node_id: NodeId
    incarnation: int = 1
    peer: str = ""
    url: str = ""


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """The members of a cluster (paper section 6). ``members`` and both sets of voters are sorted by id.

    While ``outgoing`` is not empty the configuration is *joint*: every decision takes a majority of ``voters`` (the new
    voters) and a majority of ``outgoing`` (the old voters). Members that vote in neither are learners. ``leaving`` are
    the members that the change removes.
    """

    members: tuple[Member, ...] = ()
    voters: tuple[NodeId, ...] = ()
    outgoing: tuple[NodeId, ...] = ()
    leaving: tuple[NodeId, ...] = ()

    @property
    def joint(self) -> bool:
        return bool(self.outgoing)

    @property
    def learners(self) -> tuple[NodeId, ...]:
        return tuple(m.node_id for m in self.members if m.node_id not in self.voters and m.node_id not in self.outgoing)

    def member(self, node_id: NodeId) -> Member | None:
        return next((member for member in self.members if member.node_id == node_id), None)


class Base(msgspec.Struct, frozen=True, array_like=True):
    """The index and term of the last compacted entry. A base marks the start of a log and the end of a snapshot.

    ``configuration`` is the active configuration at ``index``; its entry was at ``configuration_index`` <= index (0:
    the initial configuration).
    """

    index: int = 0
    term: int = 0
    configuration: Configuration = Configuration()
    configuration_index: int = 0


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node's term and vote, which must be durable before it answers or requests a vote (paper, figure 2)."""

    term: int = 0
    voted_for: NodeId = NOBODY


class RequestVote(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A candidate's request for a vote. With ``pre_vote`` it only asks whether the vote would be granted, and ``term``
    is the term that the election would begin."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    last_log_index: int
    last_log_term: int
    pre_vote: bool = False
    transfer: bool = False
    """The leader itself has asked for this election: voters do not refuse for having heard from it lately."""


class RequestVoteResponse(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The response to ``RequestVote``. ``round`` is the request's term, and ``term`` is the voter's own."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    round: int
    granted: bool
    pre_vote: bool = False
    incarnation: int = 1


class AppendEntries(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The leader's request to append entries after ``prev_log_index``; without entries it is a heartbeat. ``round``
    numbers the leader's heartbeat rounds, with which it confirms that it still leads."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    prev_log_index: int
    prev_log_term: int
    entries: tuple[Entry, ...]
    leader_commit: int
    round: int
    prev_log_checksum: int | None = None
    """In a probe, the checksum of the entry at ``prev_log_index``. Drivers set and check it (``divergence``)."""


class AppendEntriesResponse(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The response to ``AppendEntries``. On success, ``index`` is the last matching index that is durable at the
    sender. On failure it is the request's ``prev_log_index``, and ``hint_index`` and ``hint_term`` say where the logs
    may still agree. ``round`` is the request's, or 0 if that had an older term; such a response only reports the term.
    """

    group: int
    source: NodeId
    target: NodeId
    term: int
    success: bool
    index: int
    hint_index: int
    hint_term: int
    round: int
    incarnation: int = 1
    lease_ms: int = 0
    """For this time after the answer, the sender votes for no other candidate: its own setting of the lease."""
    backlog: int = 0
    """While the sender is catching up, the entries that it has not applied, at least 1. Its driver sets this."""


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A chunk of the snapshot that ends at ``base``: the ``data`` at ``offset`` of a file of ``total_bytes``.
    The driver reads the bytes (``events.SendChunk``)."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    base: Base
    offset: int
    data: bytes
    total_bytes: int
    round: int


class InstallSnapshotResponse(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The response to ``InstallSnapshot``. ``offset`` is how many bytes the sender has, durable or not, of the snapshot
    that ends at ``index``. ``done`` means that the snapshot is installed and durable, or is not needed because the
    sender has already committed all entries up to ``index``."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    index: int
    offset: int
    done: bool
    round: int
    incarnation: int = 1
    backlog: int = 0
    """As in ``AppendEntriesResponse``."""


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The leader's request that the target start an election at once, to take over leadership (dissertation 3.10)."""

    group: int
    source: NodeId
    target: NodeId
    term: int


class ReadIndex(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """A follower's request to the leader for a read index (dissertation 6.4). It is identified by ``run_id``, the id of
    the follower's process, and ``context``, a number that the process uses only once."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    run_id: int
    context: int


class ReadIndexResponse(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The response to ``ReadIndex``. If ``granted``, reads that preceded the request may be served at ``index``."""

    group: int
    source: NodeId
    target: NodeId
    term: int
    run_id: int
    context: int
    granted: bool
    index: int
    incarnation: int = 1


Message: TypeAlias = (
    RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
    | ReadIndex
    | ReadIndexResponse
)
