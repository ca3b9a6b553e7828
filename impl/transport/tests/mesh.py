"""The model of connected transports: what they promise whatever the faults.

- A stream delivers a prefix of the messages that were accepted for it, unchanged, and to their target.
- A message is refused exactly if its link is down or its queue is full, and then never arrives.
- Every loss is reported, and nothing else is. Overflows are reported once in an interval.
- A batch is written at once, in as few TLS records as possible, unless an earlier write is incomplete.
- The statistics count exactly that.
- After the faults, each pair has one stream in each direction, which delivers at once, and no other socket is left.
"""

import math
from collections import defaultdict, deque
from contextlib import asynccontextmanager
from functools import partial
from itertools import count, permutations
from random import Random

import trio
from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.transport.framing import Forward
from telegraft.impl.transport.tcp import OVERFLOW_REPORT_INTERVAL_S, RECONNECT_MAX_S, LinkStatistics, NetworkStatistics
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, is_closed, simulated_hosts
from telegraft.impl.transport.tests.simulated_peers import RUN_ID, Peer, address_of

NODES = (1, 2, 3)
UNKNOWN_NODE = 9

LONGEST_PAUSE_S = 2 * RECONNECT_MAX_S
"""Between two attempts to connect, with jitter."""

RECOVERY_S = 2.0 + 2 * LONGEST_PAUSE_S
"""A keepalive probe and a repeated SYN, and a pause after each."""

RECORD_BYTES = 2**14
RECORD_OVERHEAD_BYTES = 22
"""The header, content type and authentication tag of a TLS 1.3 record."""


def frame_bytes(message):
    return 8 + len(msgpack.encode(message))


@asynccontextmanager
async def connected_mesh(securities, window_bytes=4096, seed=0):
    """Connect the nodes, with TLS if there are ``securities``. They must recover from what the block does to them."""
    async with simulated_hosts(seed, window_bytes=window_bytes, split_rate=0.3) as hosts:
        mesh = Mesh(hosts, securities, queue_bytes=2 * window_bytes)
        await mesh.check_recovery()
        yield mesh
        await mesh.check_recovery()
        for node in mesh.nodes.values():
            node.kill()


class Mesh:
    """Several transports, and the messages between them. Sizes are given as multiples of a queue's limit."""

    def __init__(self, hosts, securities, queue_bytes):
        self.hosts = hosts
        self.network = hosts.network
        self.securities = securities
        self.addresses = {node_id: address_of(node_id) for node_id in NODES}
        self.nodes = {}

        self._queue_bytes = queue_bytes
        self._numbers = count(2**16)  # all of one encoded size
        self._spared = []  # the streams that have no reason to end
        self._in_transit = defaultdict(deque)  # by stream
        self._streams = {}  # by the number of a message in transit
        self._reported = set()  # the streams whose end was reported
        self._overflows = None  # reported during the current call to send
        self._last_overflow = {}  # the time and stream of the last report, by link
        for node_id in NODES:
            self.start(node_id)

    def peers_of(self, node_id, without=None):
        return {peer: address for peer, address in self.addresses.items() if peer not in (node_id, without)}

    def start(self, node_id):
        """Start a transport in place of any earlier one. Its peers change before it runs."""
        if node_id in self.nodes:
            self.kill(node_id)
        self.network.power_on(self.addresses[node_id][0])

        peers = self.peers_of(node_id, without=1) | {UNKNOWN_NODE: address_of(UNKNOWN_NODE)}
        limits = Limits(peer_queue_bytes=self._queue_bytes)
        security = self.securities.get(node_id)
        node = Peer(self.hosts, node_id, peers, self.addresses[node_id], security=security, limits=limits)
        node.set_peers(self.peers_of(node_id))
        node.on_message = partial(self._check_delivery, node)
        node.on_loss = partial(self._check_loss, node)
        self.nodes[node_id] = node

        unused = dict.fromkeys(self.peers_of(node_id), LinkStatistics(False, 0, 0, 0, 0, 0))
        assert node.transport.statistics() == NetworkStatistics(unused, {}, 0, 0)

    def kill(self, node_id):
        self.disturb(node_id)
        self.nodes[node_id].kill()

    def disturb(self, *node_ids):
        """Allow the streams to end that touch all of these nodes."""
        hosts = {self.nodes[node_id].host for node_id in node_ids}
        self._spared = [sock for sock in self._spared if not hosts <= set(sock.route)]

    def doomed_stream(self, source, target):
        """Return the current stream between two nodes, and allow it to end."""
        stream = self.nodes[source].stream_to(target)
        self._spared = [sock for sock in self._spared if sock is not stream]
        return stream

    # --- sending -----------------------------------------------------------------------------------------------------

    def _message(self, source, target, size):
        size_bytes = math.ceil(size * self._queue_bytes)
        number = next(self._numbers)
        message = Forward(0, source, target, RUN_ID, number, 0, Random(number).randbytes(size_bytes), 0)
        return replace(message, body=message.body[frame_bytes(message) - size_bytes :])

    def send(self, source, *targets_and_sizes, is_batch=False):
        """Give messages to a transport, check what it says about them, and return those that it has accepted."""
        sender = self.nodes[source]
        messages = [self._message(source, target, size) for target, size in targets_and_sizes]
        expected = sender.links
        streams = {peer: sender.stream_to(peer) for peer, link in expected.items() if link.connected}
        written = {peer: stream.written_bytes for peer, stream in streams.items()}
        accepted = [message for message in messages if self._account_for(message, expected, streams)]

        observed = []
        sender.transport.on_send[:] = [observed.append]
        self._overflows = []
        with sender.process.entered():
            if is_batch:
                sender.transport.send_together(messages)
            else:
                assert list(map(sender.transport.send, messages)) == [message in accepted for message in messages]
        assert observed == accepted
        self._check_overflows(sender, {message.target for message in messages if message not in accepted} & {*streams})
        self._overflows = None

        for peer, link in sender.links.items():
            wanted = expected[peer]
            if peer not in streams:
                wanted = replace(wanted, queued_bytes=0, unsent_bytes=0)
            elif is_batch and not wanted.unsent_bytes and any(message.target == peer for message in accepted):
                taken_bytes = streams[peer].written_bytes - written[peer] + link.unsent_bytes
                records = math.ceil(wanted.queued_bytes / RECORD_BYTES) if self.securities else 0
                if taken_bytes or streams[peer] in self._spared:  # else it may be ending, and must report the loss
                    assert taken_bytes == wanted.queued_bytes + records * RECORD_OVERHEAD_BYTES
                wanted = replace(wanted, queued_bytes=0, unsent_bytes=link.unsent_bytes)
            assert link == wanted
        sender.transport.check_invariants()
        return accepted

    def _account_for(self, message, links, streams):
        """Count a message in ``links``, and return whether the transport must accept it."""
        link = links.get(message.target)
        if link is None:
            return False
        size = frame_bytes(message)
        room = self._queue_bytes - link.queued_bytes if link.queued_bytes else math.inf
        if not link.connected or size > room:
            links[message.target] = replace(link, dropped_messages=link.dropped_messages + 1)
            return False

        links[message.target] = replace(
            link,
            sent_messages=link.sent_messages + 1,
            sent_bytes=link.sent_bytes + size,
            queued_bytes=link.queued_bytes + size,
        )
        self._streams[message.request] = streams[message.target]
        self._in_transit[streams[message.target]].append(message)
        return True

    def _check_overflows(self, sender, full):
        assert set(self._overflows) <= full
        for peer in full:
            last_s, last_stream = self._last_overflow.get((sender, peer), (-math.inf, None))
            is_due = trio.current_time() >= last_s + OVERFLOW_REPORT_INTERVAL_S
            if is_due or last_stream is sender.stream_to(peer):  # a new stream may belong to a new link
                assert self._overflows.count(peer) == int(is_due)
            if peer in self._overflows:
                self._last_overflow[sender, peer] = (trio.current_time(), sender.stream_to(peer))

    # --- the transports' callbacks -----------------------------------------------------------------------------------

    def _check_delivery(self, receiver, message):
        assert message.target == receiver.node_id
        assert message.request in self._streams, "the message was refused, or delivered before"
        stream = self._streams.pop(message.request)
        assert message == self._in_transit[stream].popleft()

    def _check_loss(self, sender, peer):
        if self._overflows is not None:
            self._overflows.append(peer)
            return

        ended = {sock for sock in sender.dials_to(peer) if sock.connected_s <= sock.closed_s == trio.current_time()}
        assert ended - self._reported, "a loss is reported although no stream has ended"
        if peer in sender.links and sender.stream_to(peer) in ended:
            assert not sender.links[peer].connected
        self._reported |= ended

    # --- at rest -----------------------------------------------------------------------------------------------------

    async def check_delivers(self, source, target):
        """Check that a link is idle and delivers at once, and that the receiver counts the bytes."""
        link = self.nodes[source].links[target]
        assert link == replace(link, connected=True, queued_bytes=0, unsent_bytes=0)
        stream = self.nodes[source].stream_to(target)
        assert stream.is_urgent
        assert stream.peer.is_urgent

        statistics = self.nodes[target].transport.statistics
        before = statistics().received_bytes[source]
        (message,) = self.send(source, (target, 0.6), is_batch=source < target)
        await trio.sleep(PROMPT_S)
        assert message.request not in self._streams
        assert statistics().received_bytes[source] == before + frame_bytes(message)

    async def check_recovery(self):
        await trio.sleep(RECOVERY_S)
        recovered_s = trio.current_time()
        await trio.sleep(LONGEST_PAUSE_S)

        assert [stream.route for stream in self._spared if is_closed(stream)] == []
        for stream, lost in self._in_transit.items():
            assert not lost or stream in self._reported or stream.process.has_ended
        self._spared = [self.nodes[source].stream_to(target) for source, target in permutations(NODES, 2)]

        for source, target in permutations(NODES, 2):
            await self.check_delivers(source, target)
        for node in self.nodes.values():
            assert list(node.links) == list(self.peers_of(node.node_id))
            assert len(node.sockets) == 2 * len(node.links)
            assert node.dials[-1].opened_s < recovered_s
            assert node.transport.statistics().failed_streams == 0
        assert log_events.PEER_STREAM_REFUSED not in [line["event"] for line in self.hosts.take_log()]
