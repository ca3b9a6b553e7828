"""Reports the links because of which this node has given way as a leader, and finds out when they work again.

Such a node stays out of elections (``Core.abstains``), and raises an alarm that takes it out of service. As a
follower it sends nothing large, so it could not tell when the fault ends. It therefore *probes* each of those links
with a large ping, whose reply is as large.

A probe may pass although entries do not. The node would then win, stall and give way again and again. So it waits
before the first probe, and twice as long each time that nothing was committed since it last gave way.

The node abstains until a probe passes, and not for a fixed time, because a lasting fault would then cause elections
forever. The next leader may be behind the same link and stall in turn, which about doubles the outage.
"""

import math
from collections.abc import Callable

from telegraft.impl.node.alarms import LINK_STALLED, Alarms
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.raft.events import Contact
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.raft.window import MIN_WINDOW_BYTES
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import current_time

PROBE_BYTES = MIN_WINDOW_BYTES
"""Several packets of any network, and as much as a leader may send at once on the slowest link."""

PROBE_INTERVAL_S = 1.0

MIN_WAIT_ELECTION_TIMEOUTS = 4
"""Enough for another voter to stand first, even if its priority is lower."""

MAX_WAIT_ELECTION_TIMEOUTS = 128


class StalledLinks:
    """The alarm and the probes of one node."""

    def __init__(self, config: NodeConfig, driver: Driver, alarms: Alarms) -> None:
        self._driver = driver
        self._core = driver.core
        self._alarms = alarms
        self._election_timeout_s = config.election_ticks * config.tick_ms / 1000

        self._wait_timeouts = MIN_WAIT_ELECTION_TIMEOUTS
        self._commit_index = -1  # when it last gave way
        self._first_probe_s = math.inf
        self._next_probe_s: dict[NodeId, float] = {}

    def update_alarm(self) -> None:
        """Raise, reword or clear the alarm. Call it whenever ``Core.stalled_links`` may have changed."""
        peers = self._core.stalled_links
        if not peers:
            self._alarms.clear(LINK_STALLED)
            return

        if LINK_STALLED not in self._alarms:
            self._schedule_probes()
        links = " and ".join(f"to node {peer}" for peer in peers)
        self._alarms.activate(
            LINK_STALLED,
            f"node {self._core.node_id} gave up its leadership, because its entries did not get through {links}. "
            "No large message has got through since",
        )

    def _schedule_probes(self) -> None:
        if self._core.commit_index > self._commit_index:
            self._wait_timeouts = MIN_WAIT_ELECTION_TIMEOUTS
        else:
            self._wait_timeouts = min(2 * self._wait_timeouts, MAX_WAIT_ELECTION_TIMEOUTS)
        self._commit_index = self._core.commit_index
        self._first_probe_s = current_time() + self._wait_timeouts * self._election_timeout_s
        self._next_probe_s.clear()

    def probe(self, now_s: float, send: Callable[[NodeId, bytes], bool]) -> None:
        """Send the probes that are due. The link to a member that was removed no longer counts as stalled."""
        for peer in self._core.stalled_links:
            if now_s < max(self._first_probe_s, self._next_probe_s.get(peer, -math.inf)):
                continue
            if peer not in self._core.peers:
                self._driver.post(_passed(peer))
            elif send(peer, bytes(PROBE_BYTES)):
                self._next_probe_s[peer] = now_s + PROBE_INTERVAL_S

    def answered(self, peer: NodeId, sent_s: float) -> None:
        """Take the reply to a probe, unless that is from before the latest stall."""
        if sent_s >= self._first_probe_s and peer in self._core.stalled_links:
            self._driver.take(_passed(peer))
            self.update_alarm()


def _passed(peer: NodeId) -> Contact:
    """Return the event that a large message has passed. It names no term, so that it stands in for no heartbeat."""
    return Contact(peer, term=0, leader_id=NOBODY, is_large=True)
