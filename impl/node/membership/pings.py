"""Exchanges pings with peers, to stand in for delayed heartbeats and to measure round trips.

Raft's messages to a peer share one ordered stream. A large message, TCP's slow start or a lost packet can hold it up
for longer than an election timeout. Pings have a connection of their own. A leader pings each member that has not
answered its previous heartbeat, and both pass the contact to their cores (``events.Contact``).

Every node also pings each peer until it has measured a short round trip, and while it has no leader. It raises an alarm
if the shortest recent round trip leaves no room in the election timeout.

A node that has given way as a leader also sends the large pings of ``stalled_links``.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from telegraft.impl.node.alarms import LONG_ROUND_TRIP, Alarms
from telegraft.impl.node.membership.stalled_links import StalledLinks
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.raft.events import Contact
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.transport.framing import Ping

MAX_TIMEOUT_SHARE = 0.9
"""The share of the election timeout that a round trip may take. A vote also needs a disk write."""

MAX_QUEUED_SHARE = 1.5
"""The share that bulk data on a link of a supported length can explain."""

ROUND_TRIPS_PER_TIMEOUT = 10
"""The recommended election timeout, at which split votes are rare."""

SAMPLE_INTERVAL_S = 1.0

MIN_SAMPLES = 3
MAX_SAMPLES = 30
"""The shortest of this many round trips counts, so that a busy link does not look like a long one. After the loss of a
leader, only the last ``MIN_SAMPLES`` do."""


@dataclass
class _RoundTrips:
    """The measurements of one peer."""

    samples_s: deque[float] = field(default_factory=lambda: deque(maxlen=MAX_SAMPLES))
    next_ping_s: float = -math.inf
    next_sample_s: float = -math.inf  # earlier pings can only shorten the last sample
    loss_delay_s: float = 0.0  # as in the latest reply
    is_watched: bool = False  # whether ``loss_ticks`` was called since the last check


class Pings:
    """Sends and answers the pings of one node."""

    def __init__(self, config: NodeConfig, driver: Driver, alarms: Alarms, send: Callable[[Ping], bool]) -> None:
        self._driver = driver
        self._core = driver.core
        self._alarms = alarms
        self._send = send
        self._stalled_links = StalledLinks(config, driver, alarms)
        self._tick_s = config.tick_ms / 1000
        self._election_timeout_s = config.election_ticks * self._tick_s
        self._max_round_trip_s = MAX_TIMEOUT_SHARE * self._election_timeout_s
        self._check_interval_s = (config.heartbeat_ticks - 0.5) * self._tick_s  # so that jitter skips no heartbeat

        self._next_check_s = -math.inf
        self._checked_round = 0  # the leader's latest at the last check
        self._peers: dict[NodeId, _RoundTrips] = {}

    def check(self) -> None:
        """Send the pings that are due. Called on Raft ticks."""
        self._stalled_links.update_alarm()
        now_s = current_time()
        if now_s < self._next_check_s:
            return
        self._next_check_s = now_s + self._check_interval_s

        leader = self._core.leader
        if leader is not None:
            self._ping_late_members(leader, now_s)
        self._checked_round = leader.round if leader else 0

        self._peers = {peer: self._peers.get(peer) or _RoundTrips() for peer in self._core.peers}
        for peer, round_trips in self._peers.items():
            self._sample(peer, round_trips, now_s)
            if round_trips.is_watched:
                round_trips.is_watched = False
                self._ping(peer, now_s)
        self._stalled_links.probe(now_s, lambda peer, padding: self._ping(peer, now_s, padding=padding))
        if LONG_ROUND_TRIP in self._alarms:  # the peer may be gone
            self._update_alarm()

    def _ping_late_members(self, leader: Leader, now_s: float) -> None:
        for peer, progress in leader.progress.items():
            if progress.round_acked < self._checked_round:
                self._ping(peer, now_s, is_for_heartbeat=True)

    def _sample(self, peer: NodeId, round_trips: _RoundTrips, now_s: float) -> None:
        samples_s = round_trips.samples_s
        if self._core.leader_id == NOBODY:
            while len(samples_s) > MIN_SAMPLES:
                samples_s.popleft()
        elif samples_s and samples_s[-1] < self._max_round_trip_s:
            return
        if now_s >= round_trips.next_ping_s and self._ping(peer, now_s):
            round_trips.next_ping_s = now_s + SAMPLE_INTERVAL_S

    def _ping(
        self,
        peer: NodeId,
        sent_s: float,
        *,
        is_reply: bool = False,
        is_for_heartbeat: bool = False,
        padding: bytes = b"",
    ) -> bool:
        core = self._core
        ping = Ping(core.node_id, peer, core.term, core.leader_id, sent_s, is_reply, is_for_heartbeat, padding=padding)
        return self._send(ping)

    def receive(self, ping: Ping) -> None:
        if not ping.is_reply:
            self._ping(
                ping.source, ping.sent_s, is_reply=True, is_for_heartbeat=ping.is_for_heartbeat, padding=ping.padding
            )
        elif ping.padding:
            self._stalled_links.answered(ping.source, ping.sent_s)
        else:
            self._measure(ping)
        if ping.is_for_heartbeat:
            self._driver.take(self._contact(ping))

    def _contact(self, ping: Ping) -> Contact:
        return Contact(
            peer=ping.source,
            term=ping.term,
            leader_id=ping.leader_id,
            is_mid_message=ping.is_mid_message,
            has_moved=ping.has_moved,
            loss_ticks=round(ping.loss_delay_s / self._tick_s),
        )

    def loss_ticks(self, peer: NodeId) -> int:
        """Return the delay that lost packets cause between this node and a peer. Asking keeps that up to date."""
        round_trips = self._peers.get(peer)
        if round_trips is None:
            return 0
        round_trips.is_watched = True
        return round(round_trips.loss_delay_s / self._tick_s)

    def forget(self, peer: NodeId) -> None:
        """Discard the measurements of a peer that may have stopped or moved."""
        self._peers.pop(peer, None)

    def _measure(self, reply: Ping) -> None:
        # Samples do not overlap, so one pause of either process spoils only one of them.
        round_trips = self._peers.get(reply.source)
        if round_trips is None:
            return
        round_trips.loss_delay_s = reply.loss_delay_s
        now_s = current_time()
        samples_s = round_trips.samples_s
        if reply.sent_s >= round_trips.next_sample_s:
            round_trips.next_sample_s = max(now_s, reply.sent_s + SAMPLE_INTERVAL_S)
            samples_s.append(math.inf)
        samples_s[-1] = min(samples_s[-1], now_s - reply.sent_s)
        if samples_s[-1] >= self._max_round_trip_s:
            round_trips.next_ping_s = now_s  # if the cause was a pause, the next reply corrects the sample
        self._update_alarm()

    def _is_conclusive(self, samples_s: deque[float]) -> bool:
        """Return whether there are enough samples. A node that returns may take its first ones during a snapshot."""
        if len(samples_s) < MIN_SAMPLES:
            return False
        has_trouble = self._core.leader_id == NOBODY or LONG_ROUND_TRIP in self._alarms
        is_beyond_queueing = min(samples_s) > MAX_QUEUED_SHARE * self._election_timeout_s
        return has_trouble or is_beyond_queueing or len(samples_s) == MAX_SAMPLES

    def _update_alarm(self) -> None:
        measured = [
            (min(one.samples_s), peer) for peer, one in self._peers.items() if self._is_conclusive(one.samples_s)
        ]
        round_trip_s, peer = max(measured, default=(0.0, NOBODY))
        if round_trip_s < self._max_round_trip_s:
            self._alarms.clear(LONG_ROUND_TRIP)
            return

        ticks = ROUND_TRIPS_PER_TIMEOUT * math.ceil(round_trip_s / self._tick_s)
        self._alarms.activate(
            LONG_ROUND_TRIP,
            f"a round trip to node {peer} takes {round_trip_s * 1000:.0f} ms, which is too long for the election "
            f"timeout of {self._election_timeout_s * 1000:.0f} ms: set election_ticks = {ticks} on every node",
        )
