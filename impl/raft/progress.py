"""Track a follower's replication progress and flow-control windows on the leader.

``match`` is the last index known to be durable on the follower, and ``next`` the next to send. There are three states:

- *probe*: the leader sends one append and waits for the response to it or to a later heartbeat. Success ends the probe.
- *replicate*: appends are pipelined within a ``Window``. A rejection or reported loss returns to probe.
- *snapshot*: the follower lacks compacted entries and gets a snapshot (``chunk_schedule``).

Within a term, ``match`` never decreases and ``next`` exceeds it, so late and duplicate responses are harmless. Every
state change clears the window, so its byte count cannot drift.

A late rejection of matched entries is ignored. If the rejected append is from a round that began after the match was
known, the follower has *lost* acknowledged entries. ``match`` stays, because the commit index depends on it. The
driver tells the follower, which returns as a new incarnation (``events.Forgot``).
"""

from typing import Literal

from telegraft.impl.raft.chunk_schedule import ChunkSchedule
from telegraft.impl.raft.messages import NO_ROUND, Base, Entry
from telegraft.impl.raft.settings import PeerStatistics
from telegraft.impl.raft.stall import Stall
from telegraft.impl.raft.window import Window

MIN_APPENDS = 3
MIN_APPEND_WINDOW_BYTES = 192 * 1024
"""What may be in flight however late acknowledgments are. They also wait behind the writes that the follower forwards,
and a narrower window would then only make it fall behind."""


class Progress:
    """The leader's record of replication to one other member: its log position and the appends in flight."""

    def __init__(
        self,
        next_index: int,
        window: int,
        window_bytes: int = 1 << 62,
        incarnation: int = 1,
        election_ticks: int = 0,
        heartbeat_ticks: int = 0,
    ) -> None:
        """Start in state *probe*. At most ``window`` non-empty appends, and ``window_bytes`` of payload, may be in
        flight."""
        self.in_flight = Window(window, window_bytes, election_ticks, link_error_ticks=heartbeat_ticks)
        self.stall = Stall(election_ticks)
        self.incarnation = incarnation
        self.match = 0
        self.match_round = NO_ROUND  # the leader's newest round when that was learned
        self.has_lost = False  # it has refused entries that it had acknowledged before
        self.next = next_index
        self.replicating = False  # else probing, or receiving a snapshot
        self.probe_pending = False  # an append is out and unanswered while probing
        self.recent_active = False  # heard from since the last check of the quorum
        self.silent_ticks: int | None = None  # since it last answered; None: not yet in this term
        self.has_answered = False  # in this term; a vote is no answer
        self.reachable = True  # no message to it is known to be lost since its last answer
        self.lease_ms = 0  # the longest lease that it waits out; 0 before its first answer in this term
        self.round_acked = 0  # the greatest round of AppendEntries that it has answered in this term
        self.backlog = 0  # as in its latest response
        self.loaded: tuple[Entry, ...] = ()  # evicted entries that were read for it, until all are sent
        self.leaving = False  # removed: it is sent the committed change, then nothing
        self.snapshot: Base | None = None  # under way
        self.chunks: ChunkSchedule | None = None  # of that snapshot

    @property
    def may_send(self) -> bool:
        """Whether flow control allows sending this member another append with entries now."""
        if self.replicating:
            return self.in_flight.has_room or self.in_flight.is_below(MIN_APPENDS, MIN_APPEND_WINDOW_BYTES)
        return not self.probe_pending and self.snapshot is None

    @property
    def adds_up(self) -> bool:
        """Whether the in-flight byte count matches the in-flight appends, and none are tracked unless pipelining."""
        sizes = self.in_flight.sizes
        return self.in_flight.size_bytes == sum(sizes) and (self.replicating or not sizes)

    def sent(self, last_index: int, size_bytes: int = 0) -> None:
        """Record a sent append. ``last_index`` is its last entry, or its ``prev_log_index`` if it is empty."""
        if not self.replicating:
            self.probe_pending = True
        elif last_index >= self.next:
            self.next = last_index + 1
            self.in_flight.add(last_index, size_bytes)

    def succeeded(self, index: int) -> bool:
        """Record that the member's log matches the leader's up to ``index``, and return whether that is new progress.

        Appends are pipelined from now on, unless a snapshot is being sent.
        """
        is_new = index > self.match
        if is_new:
            self.match = index
            self.in_flight.acknowledge(index)
        if not self.replicating and self.snapshot is None:
            self.replicating = True
            self.next = self.match + 1
        elif self.next <= self.match:
            self.next = self.match + 1
        return is_new

    def rejected(self, index: int, retry_next: int) -> bool:
        """Stop pipelining and retry at ``retry_next``, because the append following entry ``index`` was rejected.

        Return False, and change nothing, if the rejection is outdated.
        """
        if self.snapshot is not None or index <= self.match or (not self.replicating and index != self.next - 1):
            return False
        if self.replicating:  # otherwise the leader is still looking for the place where the logs agree
            self.stall.lost()
        self.probe(min(retry_next, index))
        return True

    def denied(self, index: int, round: int) -> None:
        """Set ``has_lost`` if the member has lost entries: it rejected an append that follows entry ``index``, although
        it had acknowledged that entry before the append's heartbeat ``round`` began."""
        if index <= self.match and round > self.match_round:
            self.has_lost = True

    def lost(self) -> None:
        """Record that a message to the member was lost, and enter the state *probe*. No new snapshot transfer begins
        until the member responds; otherwise one that is down would be sent the first chunk with every heartbeat."""
        self.reachable = False
        if self.replicating or self.snapshot is not None:
            self.probe(self.match + 1)

    def probe(self, next_index: int) -> None:
        """Stop pipelining; send single appends from ``next_index`` (at least ``match + 1``) until one is accepted."""
        self.replicating = False
        self.probe_pending = False
        self.snapshot = None
        self.chunks = None
        self.loaded = ()
        self.next = max(next_index, self.match + 1)
        self.in_flight.clear()

    def begin_snapshot(self, base: Base, chunks: ChunkSchedule) -> None:
        """Start sending a snapshot from its first byte. The response reports how much the member already has."""
        self.probe(self.match + 1)
        self.snapshot = base
        self.chunks = chunks

    def end_snapshot(self) -> None:
        """Resume replication after a snapshot."""
        self.probe(self.match + 1)
        self.replicating = True

    @property
    def _state(self) -> Literal["probe", "replicate", "snapshot"]:
        if self.snapshot is not None:
            return "snapshot"
        return "replicate" if self.replicating else "probe"

    def statistics(self) -> PeerStatistics:
        return PeerStatistics(
            match=self.match,
            next=self.next,
            state=self._state,
            in_flight_appends=len(self.in_flight.sizes),
            in_flight_bytes=self.in_flight.size_bytes,
            snapshot_offset_bytes=self.chunks.stored_bytes if self.chunks is not None else 0,
            active=self.recent_active,
            has_lost=self.has_lost,
            backlog=self.backlog,
        )
