"""Connects several transports with each other, and checks what they promise whatever the faults.

- A stream delivers a prefix of the messages that were accepted for it, unchanged, and to their target.
- A message is refused exactly if its link is down or its queue is full, and then never arrives.
- Every loss is reported, and nothing else is. Overflows are reported once in an interval.
- A batch is written at once, in as few TLS records as possible, unless an earlier write is incomplete.
- The statistics count exactly that.
- After the faults, each pair has one stream in each direction, which delivers at once, and no other socket is left.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count, permutations

import msgspec
import trio

from harness.simulation.runtime.network import Socket
from harness.simulation.workloads.connections.endpoint import RUN_ID, Endpoint, address_of, security_of
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed
from impl.runtime import log_events
from impl.runtime.limits import Limits
from impl.transport.framing import Forward, WireMessage
from impl.transport.links import Address
from impl.transport.tcp import OVERFLOW_REPORT_INTERVAL_S, RECONNECT_MAX_S, LinkStatistics

LONGEST_PAUSE_S = 1.5 * RECONNECT_MAX_S + PROMPT_S
"""Between two attempts to connect, with jitter."""

RECOVERY_S = 2.0 + 2 * LONGEST_PAUSE_S
"""A keepalive probe and a repeated SYN, and a pause after each."""

RECORD_BYTES = 2**14
RECORD_OVERHEAD_BYTES = 22
"""The header, content type and authentication tag of a TLS 1.3 record."""

QUEUE_OVERFLOW = "peer queue overflowed"


def frame_bytes(message: Forward) -> int:
    return 8 + len(msgspec.msgpack.encode(message))


class Mesh:
    """The transports of one testbed, and the messages between them."""

    def __init__(self, bed: Bed, *, has_tls: bool) -> None:
        self.bed = bed
        self.has_tls = has_tls
        self.queue_bytes = bed.window_bytes * bed.random.choice((1, 2))
        self.addresses = {node_id: address_of(node_id) for node_id in ((1, 2) if has_tls else (1, 2, 3))}
        self.endpoints: dict[int, Endpoint] = {}
        self.spared: list[Socket] = []
        """The streams that nothing in this step gives a reason to end."""

        self._securities = {node_id: security_of(bed, node_id) for node_id in self.addresses if has_tls}
        self._numbers = count(2**16)  # all of one encoded size
        self._in_transit: dict[Socket, deque[Forward]] = defaultdict(deque)
        self._streams: dict[int, Socket] = {}  # by the number of a message in transit
        self._reported: set[Socket] = set()
        self._overflows: list[int] | None = None  # reported during the current call to send
        self._overflow_s: dict[tuple[Endpoint, int], tuple[float, Socket]] = {}  # the last report, by link

    def peers_of(self, node_id: int) -> dict[int, Address]:
        return {peer: address for peer, address in self.addresses.items() if peer != node_id}

    def start(self, node_id: int) -> Endpoint:
        """Start a transport, in place of an earlier one. Its peers may change before it runs."""
        if node_id in self.endpoints:
            self.endpoints[node_id].kill()
        self.bed.network.power_on(self.addresses[node_id][0])

        is_changed = self.bed.random.random() < 0.5
        endpoint = Endpoint(
            self.bed,
            node_id,
            self.addresses[node_id],
            {9: address_of(9)} if is_changed else self.peers_of(node_id),
            security=self._securities.get(node_id),
            limits=Limits(peer_queue_bytes=self.queue_bytes),
        )
        if is_changed:
            endpoint.set_peers(self.peers_of(node_id))
        endpoint.on_message = partial(self._check_delivery, endpoint)
        endpoint.on_loss = partial(self._check_loss, endpoint)
        self.endpoints[node_id] = endpoint

        unused = dict.fromkeys(self.peers_of(node_id), LinkStatistics(False, 0, 0, 0, 0, 0))
        reported = msgspec.structs.astuple(endpoint.transport.statistics())
        self.bed.expect("peer-statistics", "the statistics of a new transport", reported, (unused, {}, 0, 0))
        return endpoint

    def pairs(self) -> Iterator[tuple[Endpoint, Endpoint]]:
        return permutations(self.endpoints.values(), 2)

    def pick(self, text: str) -> tuple[Endpoint, Endpoint]:
        """Choose a sender and a receiver for a step, and note its description, in which they are {0} and {1}."""
        sender, receiver = self.bed.random.choice(list(self.pairs()))
        self.bed.note(text.format(sender.name, receiver.name))
        return sender, receiver

    def disturb(self, *hosts: str) -> None:
        """Allow the streams to end that touch all of these hosts."""
        self.spared = [sock for sock in self.spared if not set(hosts) <= set(sock.route)]

    def break_stream(self, sender: Endpoint, receiver: Endpoint) -> Socket:
        """Return the current stream between two transports, and allow it to end."""
        stream = sender.stream_to(receiver.node_id)
        self.spared = [sock for sock in self.spared if sock is not stream]
        return stream

    # --- sending -----------------------------------------------------------------------------------------------------

    def message(self, sender: Endpoint, target: int, size_bytes: int = 0) -> Forward:
        """Return a new message whose frame has this size, if that is possible."""
        body = self.bed.random.randbytes(size_bytes)
        message = Forward(0, sender.node_id, target, RUN_ID, next(self._numbers), 0, body, 0)
        return msgspec.structs.replace(message, body=body[frame_bytes(message) - size_bytes :])

    def burst(self, sender: Endpoint) -> None:
        """Send a few messages, some of which just fit into their queue or exceed it."""
        random = self.bed.random
        targets = [*self.peers_of(sender.node_id), *self.peers_of(sender.node_id), 9]
        half = self.queue_bytes // 2
        for _ in range(random.randint(1, 3)):
            sizes = random.choices((0, 0, 60, half, half, half + 1, self.queue_bytes + 1), k=random.choice((1, 1, 4)))
            messages = [self.message(sender, random.choice(targets), size) for size in sizes]
            self.send(sender, messages, is_batch=len(messages) > 1)

    def send(self, sender: Endpoint, messages: Sequence[Forward], *, is_batch: bool = False) -> None:
        """Give messages to a transport, and check what it says about them."""
        expected = sender.transport.statistics().links
        streams = {peer: sender.stream_to(peer) for peer, link in expected.items() if link.connected}
        written = {peer: stream.written_bytes for peer, stream in streams.items()}
        sent_before = {peer: link.sent_messages for peer, link in expected.items()}
        dropped = [message.target for message in messages if not self._account_for(message, expected, streams)]

        self._overflows = []
        if is_batch:
            sender.transport.send_together(messages)
        else:
            results = [sender.transport.send(message) for message in messages]
            self.bed.expect(
                "peer-drop", f"the messages that {sender.name} takes", sum(results), len(messages) - len(dropped)
            )
        self._check_overflows(sender, {peer: streams[peer] for peer in dropped if peer in streams}, self._overflows)
        self._overflows = None

        for peer, link in sender.transport.statistics().links.items():
            wanted = expected[peer]
            if peer not in streams:
                wanted = msgspec.structs.replace(wanted, queued_bytes=0, last_frame_bytes=0, unsent_bytes=0)
            elif is_batch and wanted.sent_messages > sent_before[peer] and not wanted.unsent_bytes:
                taken_bytes = streams[peer].written_bytes - written[peer] + link.unsent_bytes
                self._check_write(streams[peer], wanted.queued_bytes, taken_bytes)
                wanted = msgspec.structs.replace(
                    wanted, queued_bytes=0, last_frame_bytes=0, unsent_bytes=link.unsent_bytes
                )
            self.bed.expect("peer-statistics", f"the link from {sender.name} to {peer}", link, wanted)

    def _check_write(self, stream: Socket, queued_bytes: int, taken_bytes: int) -> None:
        """Check how many bytes a stream has written, or keeps to write, for the frames of a queue."""
        if not taken_bytes and stream not in self.spared:
            return  # it may be ending, and must then report the loss
        records = math.ceil(queued_bytes / RECORD_BYTES) if self.has_tls else 0
        expected_bytes = queued_bytes + records * RECORD_OVERHEAD_BYTES
        self.bed.expect("peer-statistics", f"the bytes of a batch on {stream.route}", taken_bytes, expected_bytes)

    def _account_for(self, message: Forward, links: dict[int, LinkStatistics], streams: dict[int, Socket]) -> bool:
        """Count a message in ``links``, and return whether the transport must accept it."""
        link = links.get(message.target)
        if link is None:
            return False
        size = frame_bytes(message)
        room = self.queue_bytes - link.queued_bytes if link.queued_bytes else math.inf
        if not link.connected or size > room:
            links[message.target] = msgspec.structs.replace(link, dropped_messages=link.dropped_messages + 1)
            return False

        links[message.target] = msgspec.structs.replace(
            link,
            sent_messages=link.sent_messages + 1,
            sent_bytes=link.sent_bytes + size,
            queued_bytes=link.queued_bytes + size,
            last_frame_bytes=size,
        )
        self._streams[message.request] = streams[message.target]
        self._in_transit[streams[message.target]].append(message)
        return True

    def _check_overflows(self, sender: Endpoint, full: dict[int, Socket], reported: list[int]) -> None:
        bed = self.bed
        bed.require(
            set(reported) <= set(full), "peer-loss", f"{sender.name} reports a loss although its queue has room"
        )
        for peer, stream in full.items():
            bed.cover(QUEUE_OVERFLOW)
            last_s, last_stream = self._overflow_s.get((sender, peer), (-math.inf, None))
            is_due = bed.clock.now >= last_s + OVERFLOW_REPORT_INTERVAL_S
            if is_due or last_stream is stream:  # a new stream may belong to a new link
                subject = f"the reports of {sender.name} for an overflow, {bed.clock.now - last_s:.2f} s after the last"
                bed.expect("peer-loss", subject, reported.count(peer), int(is_due))
            if peer in reported:
                self._overflow_s[sender, peer] = (bed.clock.now, stream)

    # --- the transports' callbacks -----------------------------------------------------------------------------------

    def _check_delivery(self, receiver: Endpoint, message: WireMessage) -> None:
        stream = self._streams.pop(message.request, None) if isinstance(message, Forward) else None
        if stream is None or message.target != receiver.node_id:
            detail = f"{receiver.name} delivers a message that was not sent to it, was refused, or was delivered before"
            self.bed.fail("peer-delivery", detail)
        elif self._in_transit[stream].popleft() != message:
            self.bed.fail("peer-delivery", f"{receiver.name} delivers a message that is not the next of its stream")

    def _check_loss(self, sender: Endpoint, peer: int) -> None:
        if self._overflows is not None:
            self._overflows.append(peer)
            return

        stream = sender.stream_to(peer)
        has_just_ended = stream.closed_s == self.bed.clock.now and stream not in self._reported
        self.bed.require(
            has_just_ended, "peer-loss", f"{sender.name} reports a loss, but no stream to {peer} has ended"
        )
        self.bed.require(
            not sender.is_connected(peer), "peer-loss", f"{sender.name} still uses a stream that has ended"
        )
        self._reported.add(stream)

    # --- at rest -----------------------------------------------------------------------------------------------------

    async def probe(self, pairs: Sequence[tuple[Endpoint, Endpoint]]) -> None:
        """Check that idle links deliver a message at once, and that the receivers count it."""
        bed = self.bed
        probes = []
        for sender, receiver in pairs:
            link = sender.link(receiver.node_id)
            is_idle = link and link.connected and not (link.queued_bytes or link.last_frame_bytes or link.unsent_bytes)
            bed.require(is_idle, "peer-reconnect", f"the healthy link from {sender.name} to {receiver.name} is {link}")

            message = self.message(sender, receiver.node_id, bed.random.choice((0, 0, bed.window_bytes + 50)))
            stream = sender.stream_to(receiver.node_id)
            is_batch = bed.random.random() < 0.5
            self.send(sender, [message], is_batch=is_batch)
            probes.append((receiver, message, receiver.transport.statistics().received_bytes[sender.node_id]))
            bed.require(stream.unread_bytes or not is_batch, "peer-priority", "a batch waits on an idle stream")
            bed.require(stream.peer and stream.peer.is_urgent, "peer-priority", "peers are not read ahead of clients")

        await trio.sleep(PROMPT_S)
        for receiver, message, before in probes:
            detail = f"a message on the healthy link from {message.source} to {receiver.name} takes over {PROMPT_S} s"
            bed.require(message.request not in self._streams, "peer-delay", detail)
            counted = receiver.transport.statistics().received_bytes[message.source] - before
            bed.expect("peer-statistics", f"the bytes that {receiver.name} has received", counted, frame_bytes(message))

    async def check_recovery(self) -> None:
        """Check that all links recover from a step, and that it has left nothing behind."""
        bed = self.bed
        await trio.sleep(RECOVERY_S)
        recovered_s = bed.clock.now
        await trio.sleep(LONGEST_PAUSE_S)

        for stream in self.spared:
            bed.require(
                stream.closed_s == math.inf, "peer-disconnect", f"the stream {stream.route} ends without a cause"
            )
        for stream, messages in self._in_transit.items():
            is_known = not messages or stream in self._reported or stream.process.has_ended
            bed.require(is_known, "peer-loss", f"messages on {stream.route} are neither delivered nor reported as lost")
        self._in_transit.clear()
        self._streams.clear()

        await self.probe(list(self.pairs()))
        for endpoint in self.endpoints.values():
            name = endpoint.name
            peers = list(self.peers_of(endpoint.node_id))
            bed.expect("leak", f"the links of {name}", list(endpoint.transport.statistics().links), peers)
            bed.expect("leak", f"the sockets of {name}", len(bed.network.connections_of(endpoint.host)), 2 * len(peers))
            bed.require(endpoint.dials[-1].opened_s < recovered_s, "leak", f"{name} still dials with all its links up")
            refusals = [line for line in endpoint.take_lines() if line["event"] == log_events.PEER_STREAM_REFUSED]
            bed.expect("peer-refusal", f"the intact streams that {name} has refused", refusals, [])
        self.spared = [sender.stream_to(receiver.node_id) for sender, receiver in self.pairs()]


async def connect_mesh(bed: Bed, *, has_tls: bool) -> Mesh:
    mesh = Mesh(bed, has_tls=has_tls)
    for node_id in mesh.addresses:
        mesh.start(node_id)
    await mesh.check_recovery()
    return mesh
