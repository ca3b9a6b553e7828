"""Simulates a link with a steady delay and a bandwidth, which all connections in one direction share.

Data waits in its socket's send buffer, then in the link's queue, and is then in transit for half a round trip. Sockets
with unsent data take turns to refill the queue. This is the steady state of TCP's congestion control: bulk connections
get equal shares, and a small message on any connection waits for a full queue. There is no slow start and no loss.
"""

import math
from collections import deque
from typing import Protocol

import msgspec

from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.simulation.runtime.socket_options import SEND_BUFFER_BYTES

FULL_SEGMENT_BYTES = 1448

TURN_S = 0.01
"""How much of a link's time a socket gets at once. Single packets would cost too much CPU time."""


class Link(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The properties of the path between two hosts, in addition to the random latency of every connection."""

    round_trip_s: float = 0.0
    mbit_per_s: float = 0.0
    """The bandwidth of each direction; 0 for no limit."""
    queue_s: float = 0.05
    """How long data waits at the bottleneck while the link is full."""

    def __str__(self) -> str:
        bandwidth = f" and {self.mbit_per_s:g} Mbit/s" if self.mbit_per_s else ""
        return f"{self.round_trip_s * 1000:g} ms{bandwidth}"

    @property
    def bytes_per_s(self) -> float:
        return self.mbit_per_s * 125_000 or math.inf

    @property
    def capacity_bytes(self) -> int:
        """The most that a connection has on its way. The rest of its send buffer waits for acknowledgments."""
        one_way_s = self.round_trip_s / 2 + self.queue_s + TURN_S
        return int(min(self.bytes_per_s * one_way_s, SEND_BUFFER_BYTES / 2))


class Sender(Protocol):
    def transmit(self, max_bytes: int) -> bool:
        """Pass up to ``max_bytes`` to ``Bottleneck.enqueue``, and return whether more is unsent."""


class Bottleneck:
    """One direction of a link."""

    def __init__(self, clock: VirtualClock, link: Link) -> None:
        self.link = link
        self.carried_bytes = 0
        self._clock = clock
        self._busy_until_s = 0.0
        self._waiting: deque[Sender] = deque()

    def request_turns(self, sender: Sender) -> None:
        """Let a sender transmit whenever it is its turn, until it has nothing left."""
        if sender in self._waiting:
            return
        self._waiting.append(sender)
        if len(self._waiting) == 1:  # otherwise a refill is scheduled
            self._refill()

    def enqueue(self, size_bytes: int) -> float:
        """Add data to the queue, and return when its last byte will have left."""
        self.carried_bytes += size_bytes
        self._busy_until_s = max(self._busy_until_s, self._clock.now) + size_bytes / self.link.bytes_per_s
        return self._busy_until_s

    def _refill(self) -> None:
        turn_bytes = int(min(self.link.bytes_per_s * TURN_S, SEND_BUFFER_BYTES))
        while self._waiting:
            has_room_s = self._busy_until_s - self.link.queue_s
            if has_room_s > self._clock.now:
                self._clock.call_at(has_room_s, self._refill)
                return

            sender = self._waiting.popleft()
            has_more = sender.transmit(max(turn_bytes, FULL_SEGMENT_BYTES))
            if has_more:
                self._waiting.append(sender)
