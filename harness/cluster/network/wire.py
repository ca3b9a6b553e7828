"""Gives proxied connections the delay and the bandwidth of a long or slow link.

A wire is one direction between two nodes. It transmits the packets of all its connections one after another, at its
bandwidth, and each arrives after the delay. Many are in flight at once, so the delay does not limit the throughput.
A sender that is faster than the wire, or than its receiver, has to wait. No packet is lost.
"""

import math
from collections import deque
from typing import NamedTuple

import trio

WINDOW_BYTES = 4 * 1024 * 1024
"""A connection stops sending with this much in flight. It is also Linux's default limit for TCP's send buffer."""

PACKET_S = 0.005
"""How long a packet occupies the wire. Shorter packets would cost more timers."""

QUEUE_S = 0.05
"""How far a sender may be ahead of the wire. Without a queue, the wire would idle whenever a timer is late."""


class Distance(NamedTuple):
    """The round trip between two nodes, and the bandwidth of each direction in Mbit/s, which is unlimited if 0."""

    round_trip_ms: float = 0.0
    bandwidth_mbit: float = 0.0

    @property
    def round_trip_s(self) -> float:
        return self.round_trip_ms / 1000

    @property
    def bytes_per_s(self) -> float:
        return self.bandwidth_mbit * 1e6 / 8 or math.inf

    def __str__(self) -> str:
        bandwidth = f", {self.bandwidth_mbit:g} Mbit/s" if self.bandwidth_mbit else ""
        return f"{self.round_trip_ms:g} ms{bandwidth}"


class Wire:
    """One direction between two nodes. A new ``distance`` applies from the next packet on."""

    def __init__(self, distance: Distance) -> None:
        self.distance = distance
        self.carried_bytes = 0
        self._busy_until_s = -math.inf

    @property
    def packet_bytes(self) -> int:
        return math.ceil(min(self.distance.bytes_per_s * PACKET_S, WINDOW_BYTES))

    async def transmit(self, size: int) -> float:
        """Wait until the queue has room for a packet, and return the time at which it arrives."""
        now_s = trio.current_time()
        sent_s = max(self._busy_until_s, now_s) + size / self.distance.bytes_per_s
        self._busy_until_s = sent_s
        if sent_s - QUEUE_S > now_s:
            await trio.sleep_until(sent_s - QUEUE_S)

        self.carried_bytes += size
        return sent_s + self.distance.round_trip_s / 2


class _Packet(NamedTuple):
    arrives_s: float
    data: bytes  # empty for the end of the stream


class Transit:
    """The bytes of one connection on their way over a wire to ``sink``. One task sends while another delivers."""

    def __init__(self, wire: Wire, sink: trio.abc.HalfCloseableStream) -> None:
        self._wire = wire
        self._sink = sink
        self._packets: deque[_Packet] = deque()
        self._in_flight_bytes = 0
        self._has_packets = trio.lowlevel.ParkingLot()
        self._has_room = trio.lowlevel.ParkingLot()

    async def send_all(self, data: bytes | bytearray) -> None:
        size = self._wire.packet_bytes
        for start in range(0, len(data), size):
            await self._send(bytes(data[start : start + size]))

    async def send_eof(self) -> None:
        await self._send(b"")

    async def _send(self, data: bytes) -> None:
        while self._in_flight_bytes + len(data) > WINDOW_BYTES:
            await self._has_room.park()

        arrives_s = await self._wire.transmit(len(data))
        self._packets.append(_Packet(arrives_s, data))
        self._in_flight_bytes += len(data)
        self._has_packets.unpark()

    async def deliver(self) -> None:
        """Pass on each packet when it arrives, until the end of the stream. Raises the sink's errors."""
        while True:
            if not self._packets:
                await self._has_packets.park()
            arrives_s, data = self._packets.popleft()
            if arrives_s > trio.current_time():
                await trio.sleep_until(arrives_s)
            if not data:
                await self._sink.send_eof()
                return

            await self._sink.send_all(data)
            self._in_flight_bytes -= len(data)
            self._has_room.unpark()
