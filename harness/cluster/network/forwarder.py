"""Serves ``Links`` for nodes that have a network of their own, by forwarding IP packets between their TUN devices.

Theory of operation
-------------------
Each packet belongs to a *lane*, one direction of one link. Faults must mean what they mean with proxies, although TCP
now runs from end to end:

- A closed valve holds TCP segments instead of dropping them. Otherwise a connection would stay silent after healing
  until its next retransmission, for as long again as the fault has lasted.
- A cut in one direction passes bare acknowledgments. Otherwise the other direction would stall too.
- A reset answers the last segment from each end, and every later one, with an RST.
- A clean close sends the caller a FIN instead, right after the last byte that it has acknowledged.

Unlike with proxies, a node can lose power. Nothing reaches it or comes from it then, except on the harness's direct
address. It returns with a new device, whose kernel resets an old connection when a segment of it arrives.

A client whose request went unanswered sends no such segment. It would wait for its timeout, and the next faults would
find no load. So shortly after the restart, the forwarder repeats that request, as the client's kernel would if its
acknowledgment had been lost. Idle clients and other nodes get no such help.

Only IPv4 unicast is forwarded, and only among the nodes and the harness.
"""

import os
import socket
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import NamedTuple

import trio

from telegraft.harness.cluster.network import packets
from telegraft.harness.cluster.network.links import CLIENTS, Links, Route
from telegraft.harness.cluster.network.packets import ACK, ENDPOINTS, FIN, RST, SYN, TCP_FLAGS, address_of
from telegraft.harness.cluster.network.proxy import Direction, Link, Stream, Tap, Valve
from telegraft.impl.runtime.event_loop import Readable

OTHER_PORTS = "other"
"""The name of all ports that a system does not declare."""

MAX_WAITING_PACKETS = 1024
"""Per lane, so at most 64 MiB. Further packets are dropped, as by a router."""

PACKETS_PER_TURN = 64

REPEAT_AFTER_S = 0.5
"""From a node's return until its clients' unanswered segments are repeated. Many servers have started by then."""

TCP = int(socket.IPPROTO_TCP)


@dataclass(eq=False, slots=True)
class _Boot:
    """A host, until it returns from a power loss."""

    device: int
    has_power: bool = True
    readable: Readable | None = None  # once its packets are being read


@dataclass(eq=False, slots=True)
class _Flow:
    """One direction of a TCP connection."""

    lane: _Lane
    has_opening: bool = True  # false for the rest of a connection that was forgotten
    last_segment: bytes = b""
    last_data: bytes = b""  # the last segment with a payload
    last_data_number: int = 0  # its place among those of all flows
    delivery_number: int = 0  # the place of the last delivery of a payload, in the same order
    is_reset: bool = False
    closed_at: int | None = None  # the sequence number of the FIN that its sender got in place of a reset
    has_ended: bool = False
    stream: Stream | None = None  # once a tap has seen it
    tapped_until: int = 0  # the sequence number of the next byte of that stream


class _Waiting(NamedTuple):
    arrival_s: float
    packet: bytes
    flow: _Flow | None
    sender: _Boot


@dataclass(eq=False, slots=True)
class _Lane:
    link: Link
    direction: Direction
    sender: int
    receiver: int
    reverse: _Lane = field(init=False)
    waiting: deque[_Waiting] = field(default_factory=deque)

    @property
    def valve(self) -> Valve:
        return self.link.valves[self.direction]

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
        self._boots = {node: _Boot(device) for node, device in devices.items()}
        self._port_names = {number: name for name, number in ports.items()}
        self._owners = {
            socket.inet_aton(address_of(node, direct=direct)): node for node in devices for direct in (False, True)
        }
        self._flows: dict[bytes, _Flow] = {}  # by the endpoints of their segments
        self._data_numbers = count(1)
        # For each node that has lost power, the segments of its clients that are to be repeated, by their endpoints.
        self._unanswered: dict[int, dict[bytes, bytes]] = {node: {} for node in devices}
        self._nursery: trio.Nursery

        self._forward_lanes: dict[Route, _Lane] = {}
        for route, link in self.routes.items():
            source, target, _ = route
            lane = self._forward_lanes[route] = _Lane(link, Direction.FORWARD, source, target)
            lane.reverse = _Lane(link, Direction.BACKWARD, target, source)
            lane.reverse.reverse = lane
            link.on_reset = partial(self._reset, link)

    async def open(self) -> None:
        """Do nothing: the devices queue packets until ``serve`` reads them."""

    async def serve(self) -> None:
        async with trio.open_nursery() as self._nursery:
            for node, boot in self._boots.items():
                self._nursery.start_soon(self._read, node, boot)

    # --- power ---

    def has_power(self, node: int) -> bool:
        return self._boots[node].has_power

    def cut_power(self, node: int) -> None:
        """Drop all packets from and to a node, including those of it that a fault holds, and forget its connections."""
        self._boots[node].has_power = False

        flows = {ends: flow for ends, flow in self._flows.items() if node in (flow.lane.sender, flow.lane.receiver)}
        for endpoints, flow in flows.items():
            del self._flows[endpoints]
            if flow.lane.sender == CLIENTS and flow.last_data and not flow.is_reset:
                reply = flows[packets.reply_endpoints(flow.last_data)]
                if reply.last_data_number < flow.last_data_number:
                    self._note_unanswered(node, flow.last_data)

    def restore_power(self, node: int, device: int) -> None:
        """Connect a node again, through a new device. The old one may be closed afterwards."""
        if readable := self._boots[node].readable:
            readable.end_wait()
        boot = self._boots[node] = _Boot(device)
        self._nursery.start_soon(self._read, node, boot)
        self._nursery.start_soon(self._repeat_unanswered, node, boot)

    def _note_unanswered(self, node: int, segment: bytes) -> None:
        if len(self._unanswered[node]) < MAX_WAITING_PACKETS:
            self._unanswered[node][segment[ENDPOINTS]] = segment

    async def _repeat_unanswered(self, node: int, boot: _Boot) -> None:
        await trio.sleep(REPEAT_AFTER_S)
        if not boot.has_power:  # the next boot gets them
            return

        segments = self._unanswered[node]
        self._unanswered[node] = {}
        for endpoints, segment in segments.items():
            if endpoints not in self._flows:  # or the client has connected meanwhile
                self._route(CLIENTS, segment)

    # --- packets ---

    async def _read(self, source: int, boot: _Boot) -> None:
        readable = boot.readable = Readable(boot.device)
        while await readable.wait() and self._boots[source] is boot:
            for _ in range(PACKETS_PER_TURN):
                try:
                    packet = os.read(boot.device, packets.MAX_PACKET_BYTES)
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
                os.write(self._boots[target].device, packets.translated(packet))
            return
        if not self.has_power(source):
            return
        if not self.has_power(target):
            if source == CLIENTS and packet[packets.PROTOCOL] == TCP and _awaits_answer(packet):
                self._note_unanswered(target, packet)
            return

        lane = self._lane(source, target, *packets.ports_of(packet))
        if packet[packets.PROTOCOL] != TCP:
            if lane.link.admit_datagram(lane.direction, len(packet) - packets.IP_BYTES):
                if tap := lane.link.taps.get(lane.direction):
                    tap(Stream(), packet[packets.IP_BYTES + packets.UDP_BYTES :])
                self._send(lane, packet, None)
            else:
                lane.valve.has_blocked = True
            return

        flow = _Flow(lane, has_opening=_is_opening(packet))
        if flow.has_opening:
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
        if flow.closed_at is not None:
            self._answer_closed(flow, flow.closed_at, segment)
            return
        if flow.is_reset:
            self._refuse(lane, segment)
            return

        flow.last_segment = segment[: packets.HEADER_BYTES]
        if packets.payload_bytes(segment):
            flow.last_data = segment
            flow.last_data_number = next(self._data_numbers)
        if not lane.is_open:
            if lane.reverse.is_open and segment[TCP_FLAGS] == ACK and not packets.payload_bytes(segment):
                os.write(self._boots[lane.receiver].device, segment)
                return
            if lane.valve.exempts(flow, packets.payload_bytes(segment) > 0):
                self._deliver(lane, segment, flow)
                return
            lane.valve.has_blocked = True
            lane.link.counts.chunks_held += 1
        self._send(lane, segment, flow)

    def _send(self, lane: _Lane, packet: bytes, flow: _Flow | None) -> None:
        if not lane.waiting:
            if lane.is_open and not lane.link.delay_s:
                self._deliver(lane, packet, flow)
                return
            self._nursery.start_soon(self._drain, lane)
        if len(lane.waiting) < MAX_WAITING_PACKETS:
            lane.waiting.append(
                _Waiting(trio.current_time() + lane.link.delay_s, packet, flow, self._boots[lane.sender])
            )

    async def _drain(self, lane: _Lane) -> None:
        while lane.waiting:
            arrival_s, packet, flow, sender = lane.waiting[0]
            if arrival_s > trio.current_time():
                await trio.sleep_until(arrival_s)
            await lane.valve.wait_open()

            lane.waiting.popleft()
            self._deliver_late(lane, packet, flow, sender)

    def _deliver(self, lane: _Lane, packet: bytes, flow: _Flow | None) -> None:
        size = packets.payload_bytes(packet) if flow is not None else 0
        if flow is not None and size and (tap := lane.link.taps.get(lane.direction)):
            _show_new_bytes(tap, flow, packet, size)
            release = flow.stream.release if flow.stream else None
            if release is not None and not release.is_set():
                self._nursery.start_soon(self._deliver_after, release, packet, flow, self._boots[lane.sender])
                return

        os.write(self._boots[lane.receiver].device, packet)
        if flow is not None:
            if size:
                lane.link.count_bytes(lane.direction, size)
                flow.delivery_number = next(self._data_numbers)
            if packet[TCP_FLAGS] & (FIN | RST):
                self._end(flow, packet)

    async def _deliver_after(self, release: trio.Event, segment: bytes, flow: _Flow, sender: _Boot) -> None:
        await release.wait()
        self._deliver_late(flow.lane, segment, flow, sender)

    def _deliver_late(self, lane: _Lane, packet: bytes, flow: _Flow | None, sender: _Boot) -> None:
        has_power = sender.has_power and self.has_power(lane.receiver)
        if has_power and (flow is None or not flow.is_reset):
            self._deliver(lane, packet, flow)

    def _end(self, flow: _Flow, segment: bytes) -> None:
        """Forget a connection once both directions have ended."""
        flow.has_ended = True
        if self._flows.get(segment[ENDPOINTS]) is not flow:
            return

        reply = packets.reply_endpoints(segment)
        if segment[TCP_FLAGS] & RST or self._flows[reply].has_ended:
            del self._flows[segment[ENDPOINTS]]
            del self._flows[reply]

    def _reset(self, link: Link, cleanly: bool) -> None:
        for flow in self._flows.values():
            if flow.lane.link is link and not flow.is_reset:
                flow.is_reset = True
                link.counts.connections_reset += flow.lane.direction is Direction.FORWARD
                if cleanly and self._can_close(flow):
                    self._close(flow, flow.last_segment)
                elif flow.last_segment:
                    self._refuse(flow.lane, flow.last_segment)

    def _can_close(self, flow: _Flow) -> bool:
        """Return whether a flow comes from a caller that is connected, and not in the middle of a reply."""
        segment = flow.last_segment
        if flow.lane.direction is not Direction.FORWARD or not segment or not segment[TCP_FLAGS] & ACK:
            return False
        reply = self._flows[packets.reply_endpoints(segment)]
        return not flow.delivery_number < reply.delivery_number < reply.last_data_number

    def _close(self, flow: _Flow, segment: bytes) -> None:
        flow.closed_at = packets.acknowledged(segment)
        os.write(self._boots[flow.lane.sender].device, packets.acknowledgment_for(segment, flow.closed_at, FIN))

    def _answer_closed(self, flow: _Flow, closed_at: int, segment: bytes) -> None:
        """Answer as a host whose program has closed the connection. A reset could keep the caller from seeing that."""
        after_close = (closed_at + 1) % packets.SEQUENCE_NUMBERS
        if segment[TCP_FLAGS] & RST:
            return
        if packets.acknowledged(segment) not in (closed_at, after_close):  # it had delayed its acknowledgment
            self._close(flow, segment)
        elif packets.payload_bytes(segment):
            self._refuse(flow.lane, segment)
        elif segment[TCP_FLAGS] & FIN:
            os.write(self._boots[flow.lane.sender].device, packets.acknowledgment_for(segment, after_close))

    def _refuse(self, lane: _Lane, segment: bytes) -> None:
        if not segment[TCP_FLAGS] & RST:
            os.write(self._boots[lane.sender].device, packets.reset_for(segment))


def _show_new_bytes(tap: Tap, flow: _Flow, segment: bytes, size: int) -> None:
    """A tap sees no byte twice. If a segment was dropped, it sees what follows as another stream."""
    first = packets.sequence_of(segment)
    seen = packets.distance(first, flow.tapped_until)
    if flow.stream is None or seen < 0:
        flow.stream = Stream(follows_gap=flow.stream is not None or not flow.has_opening)
        seen = 0
    if seen < size:
        flow.tapped_until = first + size
        tap(flow.stream, segment[seen - size :])


def _is_opening(segment: bytes) -> bool:
    return segment[TCP_FLAGS] & (SYN | ACK) == SYN


def _awaits_answer(segment: bytes) -> bool:
    return packets.payload_bytes(segment) > 0 or _is_opening(segment)
