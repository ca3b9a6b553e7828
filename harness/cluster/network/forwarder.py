"""Serves ``Links`` for nodes that have a network of their own, by forwarding IP packets between their TUN devices.

Theory of operation
-------------------
Each packet belongs to a *lane*, one direction of one link. Faults must mean what they mean with proxies, although TCP
now runs from end to end:

- A closed valve holds TCP segments instead of dropping them. Otherwise a connection would stay silent after healing
  until its next retransmission, for as long again as the fault has lasted.
- A cut in one direction passes bare acknowledgments. Otherwise the other direction would stall too.
- A reset answers the last segment from each end, and every later one, with an RST.

Only IPv4 unicast is forwarded, and only among the nodes and the harness.
"""

from __future__ import annotations

import os
import socket
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial

import trio

from harness.cluster.network import packets
from harness.cluster.network.links import CLIENTS, Links, Route
from harness.cluster.network.packets import ACK, ENDPOINTS, FIN, RST, SYN, TCP_FLAGS, address_of
from harness.cluster.network.proxy import Direction, Link
from impl.runtime.event_loop import Readable

OTHER_PORTS = "other"
"""The name of all ports that a system does not declare."""

MAX_WAITING_PACKETS = 1024
"""Per lane, so at most 64 MiB. Further packets are dropped, as by a router."""

PACKETS_PER_TURN = 64

TCP = int(socket.IPPROTO_TCP)


@dataclass(eq=False, slots=True)
class _Flow:
    """One direction of a TCP connection."""

    lane: _Lane
    last_segment: bytes = b""
    is_reset: bool = False
    has_ended: bool = False


@dataclass(eq=False, slots=True)
class _Lane:
    link: Link
    direction: Direction
    device: int  # the receiver's
    reverse: _Lane = field(init=False)
    waiting: deque[tuple[float, bytes, _Flow | None]] = field(default_factory=deque)  # each with its time of arrival

    @property
    def is_open(self) -> bool:
        return not self.link.valves[self.direction].holders


class Forwarder(Links):
    """``devices`` has the TUN device of each node and of the ``CLIENTS``, and ``ports`` the declared port numbers."""

    def __init__(self, devices: Mapping[int, int], ports: Mapping[str, int]) -> None:
        super().__init__(
            {
                (source, target, name): (address_of(target), ports.get(name, 0))
                for source in devices
                for target in devices
                for name in (*ports, OTHER_PORTS)
                if target not in (CLIENTS, source)
            }
        )
        self._devices = devices
        self._port_names = {number: name for name, number in ports.items()}
        self._owners = {
            socket.inet_aton(address_of(node, direct=direct)): node for node in devices for direct in (False, True)
        }
        self._flows: dict[bytes, _Flow] = {}  # by the endpoints of their segments
        self._nursery: trio.Nursery

        self._forward_lanes: dict[Route, _Lane] = {}
        for route, link in self.routes.items():
            source, target, _ = route
            lane = self._forward_lanes[route] = _Lane(link, Direction.FORWARD, devices[target])
            lane.reverse = _Lane(link, Direction.BACKWARD, devices[source])
            lane.reverse.reverse = lane
            link.on_reset = partial(self._reset, link)

    async def open(self) -> None:
        """Do nothing: the devices queue packets until ``serve`` reads them."""

    async def serve(self) -> None:
        async with trio.open_nursery() as self._nursery:
            for node, device in self._devices.items():
                self._nursery.start_soon(self._read, node, device)

    async def _read(self, source: int, device: int) -> None:
        readable = Readable(device)
        while await readable.wait():
            for _ in range(PACKETS_PER_TURN):
                try:
                    packet = os.read(device, packets.MAX_PACKET_BYTES)
                except BlockingIOError:
                    break
                if packet[0] != packets.PLAIN_IPV4:
                    continue

                flow = self._flows.get(packet[ENDPOINTS]) if packet[packets.PROTOCOL] == TCP else None
                if flow is None or (flow.is_reset and _is_opening(packet)):
                    self._route(source, packet)
                else:
                    self._send_segment(flow, packet)

    def _route(self, source: int, packet: bytes) -> None:
        """Handle a packet that belongs to no known connection."""
        target = self._owners.get(packet[packets.TARGET])
        if target is None or target == source:
            return
        if packet[packets.TARGET_SUBNET]:
            if CLIENTS in (source, target):  # nodes must not evade a partition
                os.write(self._devices[target], packets.translated(packet))
            return

        lane = self._lane(source, target, *packets.ports_of(packet))
        if packet[packets.PROTOCOL] != TCP:
            if lane.link.admit_datagram(lane.direction, len(packet) - packets.IP_BYTES):
                self._send(lane, packet, None)
            return

        flow = _Flow(lane)
        if _is_opening(packet):
            lane.link.counts.connections_accepted += 1
            self._flows[packet[ENDPOINTS]] = flow
            self._flows[packets.reply_endpoints(packet)] = _Flow(lane.reverse)
        self._send_segment(flow, packet)

    def _lane(self, source: int, target: int, source_port: int, target_port: int) -> _Lane:
        names = self._port_names
        if target == CLIENTS or (source != CLIENTS and source_port in names and target_port not in names):
            return self._forward_lanes[target, source, names.get(source_port, OTHER_PORTS)].reverse
        return self._forward_lanes[source, target, names.get(target_port, OTHER_PORTS)]

    def _send_segment(self, flow: _Flow, segment: bytes) -> None:
        lane = flow.lane
        if flow.is_reset:
            _refuse(lane, segment)
            return

        flow.last_segment = segment[: packets.HEADER_BYTES]
        if not lane.is_open:
            if lane.reverse.is_open and segment[TCP_FLAGS] == ACK and not packets.payload_bytes(segment):
                os.write(lane.device, segment)
                return
            lane.link.counts.chunks_held += 1
        self._send(lane, segment, flow)

    def _send(self, lane: _Lane, packet: bytes, flow: _Flow | None) -> None:
        if not lane.waiting:
            if lane.is_open and not lane.link.delay_s:
                self._deliver(lane, packet, flow)
                return
            self._nursery.start_soon(self._drain, lane)
        if len(lane.waiting) < MAX_WAITING_PACKETS:
            lane.waiting.append((trio.current_time() + lane.link.delay_s, packet, flow))

    async def _drain(self, lane: _Lane) -> None:
        while lane.waiting:
            arrival_s, packet, flow = lane.waiting[0]
            if arrival_s > trio.current_time():
                await trio.sleep_until(arrival_s)
            await lane.link.valves[lane.direction].wait_open()

            lane.waiting.popleft()
            if flow is None or not flow.is_reset:
                self._deliver(lane, packet, flow)

    def _deliver(self, lane: _Lane, packet: bytes, flow: _Flow | None) -> None:
        os.write(lane.device, packet)
        if flow is not None:
            lane.link.count_bytes(lane.direction, packets.payload_bytes(packet))
            if packet[TCP_FLAGS] & (FIN | RST):
                self._end(flow, packet)

    def _end(self, flow: _Flow, segment: bytes) -> None:
        """Forget a connection once both directions have ended."""
        flow.has_ended = True
        if self._flows.get(segment[ENDPOINTS]) is not flow:
            return

        reply = packets.reply_endpoints(segment)
        if segment[TCP_FLAGS] & RST or self._flows[reply].has_ended:
            del self._flows[segment[ENDPOINTS]]
            del self._flows[reply]

    def _reset(self, link: Link) -> None:
        for flow in self._flows.values():
            if flow.lane.link is link and not flow.is_reset:
                flow.is_reset = True
                link.counts.connections_reset += flow.lane.direction is Direction.FORWARD
                if flow.last_segment:
                    _refuse(flow.lane, flow.last_segment)


def _is_opening(segment: bytes) -> bool:
    return segment[TCP_FLAGS] & (SYN | ACK) == SYN


def _refuse(lane: _Lane, segment: bytes) -> None:
    if not segment[TCP_FLAGS] & RST:
        os.write(lane.reverse.device, packets.reset_for(segment))
