"""Send and receive peer messages over TCP.

Each node sends on streams it dialed and receives on streams it accepted, so one direction can fail while the other
works. An unreachable peer is retried with backoff, or immediately when it dials in: it has probably just started and is
about to request votes. Host names are resolved on every connect. A lookup cannot be canceled and may hang, so each link
runs at most one, in its own thread. With or without TLS, streams are read ahead of clients when the node is busy.
With ``loopback_only``, no other address is dialed, whether it comes from the cluster's configuration or a ``Hello``.

*Sending.* ``send`` never blocks: it queues the message, or drops it if the queue is full or the link is down. When a
stream ends or a queue overflows, ``on_loss`` makes Raft return to probing (but see ``OVERFLOW_REPORT_INTERVAL_S``).
A silent peer is detected by the kernel's acknowledgment timeout (packets are dropped), by keepalive (the stream is
idle), or by ``SEND_TIMEOUT_S`` (the process has stopped reading and the buffers are full).

*Receiving.* ``admit`` runs first, so a rejected node cannot disturb the stream or link of the node whose id it claims.
Reading waits for ``deliver``, which applies backpressure. A new stream from a peer replaces its previous one. Streams
from non-peers (*strangers*, see ``links``) are accepted too; responses go to the configured address, or else to the one
in the ``Hello``.

*Pings* must not wait behind other messages, so the first one opens a second stream. That lasts only as long as the main
stream, at both ends, and its losses are not reported. Padded pings get a third stream of the same kind.

The accepting side writes only its own ``Hello``, to a node that it rejects or that has just been removed. That node may
have no other way to learn that it was replaced or removed: the cluster may have forgotten its address, and if it was
paused, its streams are still up and no peer redials.
"""

import errno
import ipaddress
import math
import socket
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

import msgspec
import structlog
import trio

from telegraft.impl.raft.messages import NodeId
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import is_loopback_host
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.impl.runtime.sockets.accept import accept
from telegraft.impl.runtime.sockets.port_conflicts import holder
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.transport.framing import (
    WIRE_VERSION,
    BadFrame,
    Frame,
    FrameReader,
    Hello,
    Ping,
    PingHello,
    Traffic,
    WireMessage,
    encode,
)
from telegraft.impl.transport.links import LINGER_S, Address, Links
from telegraft.impl.transport.peer_tls import PeerSecurity, dial
from telegraft.impl.transport.retransmissions import Retransmissions
from telegraft.impl.transport.stream import DirectStream
from telegraft.impl.transport.tls.error_log import ErrorLog

CONNECT_TIMEOUT_S = 2.0
"""Time to connect to each address of a peer. The kernel repeats a lost attempt after one second."""

SECURE_CONNECT_TIMEOUT_S = 3.0
"""The connect timeout with TLS. It is longer because the peer's process, which may be busy, must respond as well as its
kernel."""

SEND_TIMEOUT_S = 2.0
"""A stream ends if its socket takes nothing of the waiting data for this long."""

HELLO_TIMEOUT_S = 5.0

FRAME_TIMEOUT_S = 10.0
FRAME_STEP_BYTES = 256 * 1024
"""How long a frame may remain incomplete, for each such part of it. The checksum does not cover a frame's length, so
after a corrupt one the stream would silently swallow up to ``MAX_FRAME_BYTES`` of messages. The time does not run
during ``deliver``. A process that is paused for longer loses the stream, and its peer dials again."""

LARGE_FRAME_BYTES = 16 * 1024
"""More than the heartbeats that a corrupt length swallows in that time."""

ACKNOWLEDGE_TIMEOUT_MS = 2500
"""``TCP_USER_TIMEOUT``; by default the kernel retransmits for 15 minutes. Allows a few retransmissions. Linux also ends
keepalive at this limit, which is after the second probe, so one lost packet never closes a stream."""

KEEPALIVE_IDLE_S = 1
KEEPALIVE_INTERVAL_S = 1
KEEPALIVE_PROBES = 2
"""Detects a vanished peer in about three seconds (the kernel counts whole seconds) instead of the default two hours."""

KEEPALIVE_OPTIONS = (
    (socket.SOL_SOCKET, "SO_KEEPALIVE", 1),
    (socket.IPPROTO_TCP, "TCP_KEEPIDLE", KEEPALIVE_IDLE_S),
    (socket.IPPROTO_TCP, "TCP_KEEPINTVL", KEEPALIVE_INTERVAL_S),
    (socket.IPPROTO_TCP, "TCP_KEEPCNT", KEEPALIVE_PROBES),
    (socket.IPPROTO_TCP, "TCP_USER_TIMEOUT", ACKNOWLEDGE_TIMEOUT_MS),
)
"""Socket options by name, because not every system has them all. (Every stream already has ``TCP_NODELAY`` and
``TCP_NOTSENT_LOWAT``.)"""

RECONNECT_MIN_S = 0.02
RECONNECT_MAX_S = 0.5
"""The reconnect backoff limit: short enough that a healed link is back in use well within an election timeout."""

OVERFLOW_REPORT_INTERVAL_S = 1.0
"""The shortest time between two reports that a link's queue has overflowed. After a report, the next response makes a
leader resend its whole window, while the messages that did fit are still answered. If every overflow were reported,
each of those responses would cause another window. Raft finds an unreported loss when a later append is rejected."""

log = structlog.get_logger()


class NotAdmitted(Exception):
    """A peer was rejected. The reason has already been logged."""


class AddressUnusable(OSError):
    """Listening on the address failed; the message gives the reason and a remedy."""


class Identity(msgspec.Struct, frozen=True):
    """How this node introduces itself to its peers."""

    cluster: str
    node_id: NodeId
    run_id: str
    reply_to: str = ""
    """This node's host:port, for nodes that do not have it in their configuration."""

    def hello(self, peer: NodeId) -> Hello:
        return Hello(WIRE_VERSION, self.cluster, self.node_id, peer, self.run_id, self.reply_to)


class LinkStatistics(msgspec.Struct, frozen=True):
    """Counters for one link since it was created."""

    connected: bool
    connections: int  # successful connects
    sent_messages: int
    sent_bytes: int
    dropped_messages: int  # no stream was up, or the queue was full
    queued_bytes: int  # now
    unsent_bytes: int = 0  # have left the queue, and wait for room in the socket


class NetworkStatistics(msgspec.Struct, frozen=True):
    """The statistics of each link, the bytes received from each node, and the number of rejected streams."""

    links: dict[NodeId, LinkStatistics]
    received_bytes: dict[NodeId, int]
    refused_streams: int
    failed_streams: int = 0  # ended by an unexpected exception


Resolver = Callable[[str, int], Awaitable[list[str]]]


async def resolve_on_thread(host: str, port: int) -> list[str]:
    """Return the IP addresses of a host, with no timeout. Raises ``OSError`` or ``UnicodeError``."""
    found = await trio.to_thread.run_sync(
        partial(socket.getaddrinfo, host, port, type=socket.SOCK_STREAM),
        abandon_on_cancel=True,  # shutdown must not wait for the resolver
        limiter=trio.CapacityLimiter(1),  # a lookup that hangs must not take one of the shared threads
    )
    return [str(address[0]) for *_, address in found]


@dataclass(eq=False)
class _Inbound:
    """A stream accepted from a peer."""

    reader: _TimedReader
    hello: Hello
    ping_scopes: dict[PingHello, trio.CancelScope] = field(default_factory=dict)  # of the same process's other streams
    _last_traffic: Traffic | None = None  # of the peer, at the previous answer for a heartbeat
    _last_received_bytes: int = 0  # here, at the same time

    def stamped(self, ping: Ping, link: _Link) -> Ping:
        """Return a ping to this peer, with the state of the main streams."""
        traffic = Traffic(link.statistics().sent_bytes, self.reader.stream.received_bytes)
        return msgspec.structs.replace(
            ping, is_mid_message=self.reader.is_mid_frame, traffic=traffic, loss_delay_s=link.loss_delay_s()
        )

    def assessed(self, ping: Ping, link: _Link | None) -> Ping:
        """Return a ping from this peer, with what both ends together know about the main streams."""
        has_moved = ping.is_reply and ping.is_for_heartbeat and self._note_traffic(ping)
        is_mid_message = ping.is_mid_message or self.reader.is_mid_frame
        loss_delay_s = ping.loss_delay_s if link is None else max(ping.loss_delay_s, link.loss_delay_s())
        return msgspec.structs.replace(
            ping, is_mid_message=is_mid_message, loss_delay_s=loss_delay_s, has_moved=has_moved
        )

    def _note_traffic(self, ping: Ping) -> bool:
        """Return whether the peer has received further bytes since the last call, and none of its own are stuck."""
        before = self._last_traffic
        now = ping.traffic
        has_received = self.reader.stream.received_bytes != self._last_received_bytes
        self._last_traffic = now
        self._last_received_bytes = self.reader.stream.received_bytes

        if before is None or now.received_bytes == before.received_bytes:
            return False
        return has_received or now.sent_bytes == before.sent_bytes


class _TimedReader:
    """Reads the frames of an accepted stream, and cancels a scope if one is overdue. The first frame must meet the
    deadline that the scope already has."""

    def __init__(self, stream: DirectStream, cancel_scope: trio.CancelScope) -> None:
        self.stream = stream
        self.cancel_scope = cancel_scope
        self.read_bytes = 0  # by the latest ``read``
        self._frames = FrameReader()
        self._partial_bytes = 0  # that have arrived since the last complete frame
        self._timed_bytes = math.inf  # what the current deadline is for; 0 without one

    @property
    def is_mid_frame(self) -> bool:
        return self._partial_bytes >= LARGE_FRAME_BYTES

    async def read(self) -> list[Frame]:
        """Return the next frames, or none at the end of the stream. Raises ``BadFrame``."""
        self.read_bytes = 0
        while data := await self.stream.receive():
            self.read_bytes += len(data)
            if frames := self.feed(data):
                return frames
        return []

    def feed(self, data: bytes) -> list[Frame]:
        """Return the frames that the stream's next ``data`` completes. Raises ``BadFrame``."""
        frames = self._frames.feed(data)
        if not frames:
            self._partial_bytes += len(data)
            if self._partial_bytes > self._timed_bytes:
                self._timed_bytes += FRAME_STEP_BYTES
                self.cancel_scope.deadline = trio.current_time() + FRAME_TIMEOUT_S
        elif self._timed_bytes:
            self._partial_bytes = 0
            self._timed_bytes = 0
            self.cancel_scope.deadline = math.inf
        return frames


@dataclass(eq=False)
class _Link:
    """The outbound connection to one node: a bounded queue of messages and the task that sends them."""

    _introduce: Callable[[NodeId], Hello | PingHello]
    _peer: NodeId
    _host: str
    _port: int
    _on_loss: Callable[[NodeId], None]
    _on_hello: Callable[[Frame], Awaitable[None]]
    _security: PeerSecurity | None
    _limits: Limits
    _isolated: Callable[[], AbstractContextManager[None]]
    _resolve: Resolver
    _may_dial: Callable[[NodeId, str], bool]

    def __post_init__(self) -> None:
        self.cancel_scope = trio.CancelScope()
        self._frames: list[bytes] = []
        self._queued_bytes = 0
        self._wake = Wakeup()
        self._stream: DirectStream | None = None  # while the link is up
        self._nursery: trio.Nursery | None = None  # of that stream
        self._retransmissions = Retransmissions()  # likewise
        self._pings: dict[PingHello, _Link] = {}
        self._next_overflow_report_s = -math.inf
        self._is_unresolvable = False  # at the last lookup
        self._peer_dialed_in = trio.Event()  # since the last attempt to connect began
        self._connections = self._sent = self._sent_bytes = self._dropped = 0

    def send(self, message: WireMessage) -> bool:
        """Queue a message and wake the sender task. Return False if the message was dropped."""
        queued = self.queue(message)
        if queued:
            self._wake.notify()
        return queued

    def send_ping(self, ping: Ping, hello: PingHello, random: Random) -> bool:
        """Send a ping on the stream of ``hello``. Return False if it was dropped, as it is until that is open."""
        if self._nursery is None:
            return False
        link = self._pings.get(hello)
        if link is None:
            link = replace(self, _introduce=lambda _: hello, _on_loss=lambda _: None)
            self._pings[hello] = link
            self._nursery.start_soon(link.run, random)
        is_queued = link.queue(ping)
        link.push()
        return is_queued

    def queue(self, message: WireMessage) -> bool:
        """Queue a message for a later ``push``, without waking the sender task. Return False if it was dropped."""
        if self._stream is None:
            self._dropped += 1
            return False
        frame = encode(message)
        size_bytes = len(frame)
        if self._queued_bytes and self._queued_bytes + size_bytes > self._limits.peer_queue_bytes:
            self._dropped += 1
            if trio.current_time() >= self._next_overflow_report_s:
                self._next_overflow_report_s = trio.current_time() + OVERFLOW_REPORT_INTERVAL_S
                self._on_loss(self._peer)
            return False
        self._frames.append(frame)
        self._queued_bytes += size_bytes
        self._sent += 1
        self._sent_bytes += size_bytes
        return True

    def push(self) -> None:
        """Write the queued messages now, as far as possible without blocking. The sender task sends the rest, and
        handles errors. Until it has done so, later messages stay in the queue, whose size is limited."""
        stream = self._stream
        if stream is None or not self._frames:
            return
        if stream.unsent:
            self._wake.notify()
            return

        data = b"".join(self._frames)
        self._frames.clear()
        self._queued_bytes = 0
        if not stream.send_now(data):
            self._wake.notify()

    def loss_delay_s(self) -> float:
        """Return how long lost packets may be holding up the messages on this link."""
        if self._stream is None:
            return 0.0
        return self._retransmissions.delay_s(self._stream.path(), trio.current_time())

    def check_invariants(self) -> None:
        assert not self.cancel_scope.cancel_called, "a link that was closed is no longer in use"
        assert self._queued_bytes == sum(map(len, self._frames)), "the queue's size is that of its frames"
        is_within_limit = self._queued_bytes <= self._limits.peer_queue_bytes
        assert is_within_limit or len(self._frames) == 1, "only a single frame may exceed the queue's limit"
        assert self._queued_bytes <= self._sent_bytes, "every queued frame is counted"
        assert self._stream is None or self._connections, "every connection is counted"

    def statistics(self) -> LinkStatistics:
        return LinkStatistics(
            connected=self._stream is not None,
            connections=self._connections,
            sent_messages=self._sent,
            sent_bytes=self._sent_bytes,
            dropped_messages=self._dropped,
            queued_bytes=self._queued_bytes,
            unsent_bytes=0 if self._stream is None else len(self._stream.unsent),
        )

    async def run(self, random: Random) -> None:
        """Send queued messages, reconnecting as needed, until ``cancel_scope`` is canceled."""
        try:
            with self.cancel_scope:
                await self._run(random)
            if self._stream is not None:  # the link was replaced or removed, and its queue is gone with it
                self._on_loss(self._peer)
        finally:
            self._stream = None

    async def _run(self, random: Random) -> None:
        pause_s = RECONNECT_MIN_S
        while True:
            self._peer_dialed_in = trio.Event()
            stream = None
            with self._isolated():
                stream = await self._connect()
            if stream is not None:
                started = trio.current_time()
                await self._use(stream)
                self._peer_dialed_in = trio.Event()
                if trio.current_time() - started > RECONNECT_MAX_S:
                    pause_s = RECONNECT_MIN_S
            with trio.move_on_after(pause_s * (0.5 + random.random())) as pause:
                await self._peer_dialed_in.wait()
            pause_s = min(pause_s * 2, RECONNECT_MAX_S) if pause.cancelled_caught else RECONNECT_MIN_S

    def reconnect_now(self) -> None:
        """Skip the reconnect backoff, because the peer has just dialed this node."""
        self._peer_dialed_in.set()

    async def _connect(self) -> DirectStream | None:
        """Connect to the first of the peer's addresses that responds, or return None."""
        timeout_s = CONNECT_TIMEOUT_S if self._security is None else SECURE_CONNECT_TIMEOUT_S
        for address in await self._addresses():
            if not self._may_dial(self._peer, address):
                continue
            try:
                with trio.move_on_after(timeout_s):
                    return await dial(self._peer, address, self._port, self._security)
            except OSError, trio.BrokenResourceError:  # ``suppress`` would put a cancelled dial's group into a cycle
                continue
        return None

    async def _addresses(self) -> list[str]:
        """Resolve the peer's host name, with no timeout. Return an empty list on failure, and log the first."""
        with suppress(ValueError):
            ipaddress.ip_address(self._host)
            return [self._host]
        try:
            addresses = await self._resolve(self._host, self._port)
        except (OSError, UnicodeError) as error:
            if not self._is_unresolvable:
                log.warning("peer name cannot be resolved", peer=self._peer, host=self._host, error=str(error))
            self._is_unresolvable = True
            return []
        if self._is_unresolvable:
            log.info("peer name resolves again", peer=self._peer, host=self._host)
        self._is_unresolvable = False
        return addresses

    async def _use(self, stream: DirectStream) -> None:
        """Send queued messages on one stream until it breaks."""
        assert self._stream is None, "a link has one stream at a time"
        assert not self._frames, "no message outlives the stream for which it was accepted"
        with self._isolated():
            async with stream, trio.open_nursery() as nursery:
                _enable_keepalive(stream)
                stream.send_now(encode(self._introduce(self._peer)))
                self._stream = stream
                self._retransmissions = Retransmissions()
                self._connections += 1
                nursery.start_soon(self._read_until_closed, stream, nursery.cancel_scope)
                self._nursery = nursery
                try:
                    await self._send_queued(stream)
                except trio.BrokenResourceError, trio.TooSlowError:
                    nursery.cancel_scope.cancel()
                finally:
                    self._nursery = None
                    self._pings = {}
        self._stream = None
        self._frames.clear()
        self._queued_bytes = 0
        self._on_loss(self._peer)

    async def _send_queued(self, stream: DirectStream) -> None:
        while True:
            if unsent_bytes := len(stream.unsent):
                with trio.move_on_after(SEND_TIMEOUT_S):
                    await stream.flush()
                if len(stream.unsent) >= unsent_bytes:
                    raise trio.TooSlowError
            else:
                await self._wake.wait()
            self.push()

    async def _read_until_closed(self, stream: DirectStream, scope: trio.CancelScope) -> None:
        """Handle any ``Hello`` that arrives on an outbound stream, and cancel ``scope`` when the stream ends."""
        frames = FrameReader()
        with suppress(BadFrame):
            while data := await stream.receive():
                for message in frames.feed(data):
                    if self._security is not None:
                        self._security.check(stream, message.source)
                    await self._on_hello(message)
        scope.cancel()


def _enable_keepalive(stream: DirectStream) -> None:
    """Enable keepalive and TCP timeouts."""
    for level, name, value in KEEPALIVE_OPTIONS:
        option = getattr(socket, name, None)
        if option is not None:
            stream.set_option(level, option, value)


class TcpNetwork:
    """Maintains streams to and from all peers.

    ``deliver`` is awaited for each incoming message, in stream order. Its exceptions propagate from ``run`` and stop
    the node, so it must drop a peer's invalid messages instead of raising. ``on_loss`` is called when messages to a
    peer may have been lost. A storage error or a failed assertion in ``admit`` also stops the node. Any other exception
    ends only the stream on which it occurred.
    """

    def __init__(
        self,
        identity: Identity,
        listen: tuple[str, int],
        peers: Mapping[NodeId, tuple[str, int]],
        deliver: Callable[[WireMessage], Awaitable[None]],
        on_loss: Callable[[NodeId], None],
        random: Random,
        known: Mapping[NodeId, tuple[str, int]] | None = None,
        admit: Callable[[Hello], Awaitable[None]] | None = None,
        introduce: Callable[[NodeId], Hello] | None = None,
        security: PeerSecurity | None = None,
        limits: Limits = DEFAULT_LIMITS,
        resolve: Resolver = resolve_on_thread,
        loopback_only: bool = False,
    ) -> None:
        """Create the network. ``peers`` is the initial peer set. ``known`` has addresses of possible strangers and
        overrides those in a ``Hello``. ``admit`` raises ``NotAdmitted`` to reject a node (default: accept all).
        ``introduce`` builds each stream's ``Hello`` (default: from ``identity`` alone). ``security`` enables TLS."""
        self.on_send: list[Callable[[WireMessage], None]] = []
        """Observers of each message that was queued for a peer, and so may arrive."""
        self._identity = identity
        self._listen = listen
        self._deliver = deliver
        self._on_loss = on_loss
        self._random = random
        self._known = dict(known or {})
        self._admit = admit
        self._introduce = introduce or identity.hello
        self._security = security
        self._limits = limits
        self._resolve = resolve
        self._loopback_only = loopback_only
        self._undialed_log = ErrorLog("a peer is not dialed without TLS")
        self._links: Links[_Link] = Links(self._new_link, lambda link: link.cancel_scope.cancel(), self._linger)
        self._inbound: dict[NodeId, _Inbound] = {}  # each peer's latest stream, which may have ended
        self._received_bytes: dict[NodeId, int] = {}
        self._refused = self._failed = 0
        self._has_fatal_error = False
        self._nursery: trio.Nursery | None = None
        self.set_peers(peers)

    def set_peers(self, peers: Mapping[NodeId, Address]) -> None:
        """Replace the set of peers. Links to former peers stay open for ``LINGER_S``."""
        self._links.set_peers(peers)

    def _new_link(self, peer: NodeId, address: Address) -> _Link:
        callbacks = self._on_loss, self._on_reply_hello
        dialing = self._resolve, self._may_dial
        link = _Link(
            self._introduce, peer, *address, *callbacks, self._security, self._limits, self._isolated, *dialing
        )
        if self._nursery is not None:
            self._nursery.start_soon(link.run, self._random)
        return link

    def _may_dial(self, peer: NodeId, ip_address: str) -> bool:
        """Return whether the node may connect to this address, and log why not."""
        if self._loopback_only and not is_loopback_host(ip_address):
            reason = f"{ip_address} is beyond loopback: give this node a peer_certificate, or set peer_allow_plain"
            self._undialed_log.warn(f"node {peer}", reason)
            return False
        return True

    def _linger(self, peer: NodeId, link: _Link) -> None:
        if self._nursery is None:
            self._links.end_linger(peer, link)
        else:
            self._nursery.start_soon(self._end_linger, peer, link)
            if peer in self._inbound:
                self._nursery.start_soon(self._send_removal, self._inbound[peer].reader.stream, peer)

    async def _end_linger(self, peer: NodeId, link: _Link) -> None:
        await trio.sleep(LINGER_S)
        self._links.end_linger(peer, link)

    def send(self, message: WireMessage) -> bool:
        """Send to ``message.target`` without blocking. Return False if the message was certainly not sent."""
        link = self._links.to(message.target)
        if link is not None and type(message) is Ping:
            return self._send_ping(link, message)
        if link is None or not link.send(message):
            return False
        for observe in self.on_send:
            observe(message)
        return True

    def _send_ping(self, link: _Link, ping: Ping) -> bool:
        inbound = self._inbound.get(ping.target)
        if inbound is None:
            return False
        hello = PingHello(self._identity.node_id, self._identity.run_id, is_padded=bool(ping.padding))
        return link.send_ping(inbound.stamped(ping, link), hello, self._random)

    def send_together(self, messages: Sequence[WireMessage]) -> None:
        """Send several messages, with one write per target."""
        links = {}
        for message in messages:
            link = self._links.to(message.target)
            if link is not None and link.queue(message):
                links[message.target] = link
                for observe in self.on_send:
                    observe(message)
        for link in links.values():
            link.push()

    def check_invariants(self) -> None:
        self._links.check_invariants()
        for link in self._links.all().values():
            link.check_invariants()
        assert self._identity.node_id not in self._inbound, "no stream is accepted under this node's own id"
        assert self._inbound.keys() <= self._received_bytes.keys(), "the bytes of every accepted stream are counted"

    def statistics(self) -> NetworkStatistics:
        return NetworkStatistics(
            {peer: link.statistics() for peer, link in self._links.all().items()},
            dict(sorted(self._received_bytes.items())),
            self._refused,
            self._failed,
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Accept streams and run the links until canceled. Raises ``AddressUnusable`` if listening fails."""
        host, port = self._listen
        try:
            listeners = await trio.open_tcp_listeners(port, host=host)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                what = f"is {holder(port)}, or choose another `peer` address"
            else:
                what = (
                    f"cannot be listened on ({error.strerror or error}): `peer` must be an address of this machine, "
                    "like 0.0.0.0; set `advertise_peer` if other nodes reach it at a different one"
                )
            raise AddressUnusable(f"peer address {host}:{port} {what}") from error
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            for link in self._links.all().values():
                nursery.start_soon(link.run, self._random)
            for listener in listeners:
                nursery.start_soon(self._listen_on, listener, nursery)
            task_status.started()

    async def _listen_on(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        async with listener:
            while True:
                nursery.start_soon(self._serve, await accept(listener, "peer"))

    async def _serve(self, accepted: trio.SocketStream) -> None:
        with self._isolated():
            async with accepted:
                await self._receive(accepted)

    @contextmanager
    def _isolated(self) -> Iterator[None]:
        """Log and count an exception of one stream. It propagates only if the node itself has failed."""
        try:
            yield
        except Exception:
            if self._has_fatal_error:
                raise
            self._failed += 1
            log.exception("peer connection failed")

    async def _verify(self, hello: Hello) -> None:
        """Call ``admit``, if there is one. Raises ``NotAdmitted``."""
        try:
            if self._admit is not None:
                await self._admit(hello)
        except StorageError, AssertionError:
            self._has_fatal_error = True
            raise

    async def _receive(self, accepted: trio.SocketStream) -> None:
        """Deliver the messages of one inbound stream.

        The stream ends when it is closed, broken or replaced, or if the ``Hello`` or the rest of a frame is overdue. A
        corrupt, incompatible or misaddressed frame ends it with a warning, and preceding messages may be lost.
        """
        stream = DirectStream(accepted, is_urgent=True) if self._security is None else self._security.accepted(accepted)
        source: NodeId | None = None
        async with stream:
            _enable_keepalive(stream)
            with trio.CancelScope(deadline=trio.current_time() + HELLO_TIMEOUT_S) as cancel_scope:
                reader = _TimedReader(stream, cancel_scope)
                try:
                    frames = await reader.read()
                    if not frames:
                        return
                    first = frames.pop(0)
                    hello = first if type(first) is PingHello else self._check(first)
                    if self._security is not None:
                        self._security.check(stream, hello.source)

                    source = hello.source
                    if isinstance(hello, PingHello):
                        await self._receive_pings(hello, reader, frames)
                    else:
                        await self._receive_messages(hello, reader, frames)
                except BadFrame as error:
                    if self._has_fatal_error:
                        raise
                    self._refuse(str(error), source)

    async def _receive_messages(self, hello: Hello, reader: _TimedReader, frames: list[Frame]) -> None:
        """Admit a peer, and deliver ``frames`` and the rest of its main stream. Raises ``BadFrame``."""
        try:
            await self._verify(hello)
        except NotAdmitted:
            self._refused += 1
            await reader.stream.send_last(encode(self._introduce(hello.source)))
            return

        inbound = _Inbound(reader, hello)
        source = self._accept(hello, inbound)
        try:
            self._received_bytes[source] = self._received_bytes.get(source, 0) + reader.read_bytes
            await self._deliver_all(frames, source)

            while data := await reader.stream.receive():  # ``reader.read`` would cost a coroutine for each message
                self._received_bytes[source] += len(data)
                frames = reader.feed(data)
                if frames and self._links.to(source) is None:
                    self._link_to_stranger(hello)  # a former peer is still sending
                await self._deliver_all(frames, source)
        finally:
            for scope in inbound.ping_scopes.values():
                scope.cancel()
            if self._inbound.get(source) is inbound:
                del self._inbound[source]
                self._links.forget(source)

    async def _receive_pings(self, hello: PingHello, reader: _TimedReader, frames: list[Frame]) -> None:
        """Deliver the pings of a process whose main stream was admitted. Raises ``BadFrame``."""
        inbound = self._inbound.get(hello.source)
        if inbound is None or inbound.hello.run_id != hello.run_id:
            return  # it dials again
        if hello in inbound.ping_scopes:
            inbound.ping_scopes[hello].cancel()
        inbound.ping_scopes[hello] = reader.cancel_scope

        while frames := frames or await reader.read():
            link = self._links.to(hello.source)
            pings: list[Frame] = [inbound.assessed(frame, link) for frame in frames if type(frame) is Ping]
            if len(pings) < len(frames):
                raise BadFrame("a stream of pings carries another message")
            await self._deliver_all(pings, hello.source)
            frames = []

    async def _deliver_all(self, frames: list[Frame], source: NodeId) -> None:
        for frame in frames:
            if type(frame) is Hello or type(frame) is PingHello or frame.source != source:
                raise BadFrame(f"unexpected Hello or wrong source: {type(frame).__name__}")
            try:
                await self._deliver(frame)
            except Exception:
                self._has_fatal_error = True
                raise

    async def _send_removal(self, stream: DirectStream, peer: NodeId) -> None:
        """Tell a former peer that it was removed, by sending it a ``Hello`` with the current configuration index."""
        cannot_send = (trio.BrokenResourceError, trio.BusyResourceError)  # busy: an earlier notice is still being sent
        with self._isolated(), trio.move_on_after(SEND_TIMEOUT_S), suppress(*cannot_send):
            await stream.send(encode(self._introduce(peer)))

    async def _on_reply_hello(self, message: Frame) -> None:
        """Handle the ``Hello`` of a dialed node that rejected or removed this one. Raises ``BadFrame``.

        Shielded from cancellation, because the ``Hello`` may not be sent again.
        """
        hello = self._check(message)
        with trio.CancelScope(shield=True), suppress(NotAdmitted):
            await self._verify(hello)

    def _refuse(self, error: str, source: NodeId | None) -> None:
        self._refused += 1
        log.warning(log_events.PEER_STREAM_REFUSED, error=error, source=source)

    def _check(self, message: Frame) -> Hello:
        """Return the message if it is a valid ``Hello`` for this node; otherwise raise ``BadFrame``."""
        if not isinstance(message, Hello):
            raise BadFrame("the first frame of a stream must be a Hello")
        expected = (WIRE_VERSION, self._identity.cluster, self._identity.node_id)
        if (message.version, message.cluster, message.target) != expected:
            raise BadFrame(
                f"this is node {self._identity.node_id} of cluster {self._identity.cluster!r}, version {WIRE_VERSION}; "
                f"the stream is for node {message.target} of {message.cluster!r}, version {message.version}"
            )
        if not 0 < message.source <= MAX_NODE_ID or message.source == self._identity.node_id:
            raise BadFrame(f"invalid source node id {message.source}; this is node {self._identity.node_id}")
        return message

    def _accept(self, hello: Hello, inbound: _Inbound) -> NodeId:
        """Register an inbound stream, cancel any earlier one from the same node, and return the node's id. Raises
        ``BadFrame`` if the node is not a peer and has no address."""
        source = hello.source
        link = self._links.to(source)
        if link is not None:
            link.reconnect_now()
        if not self._links.is_peer(source):
            self._link_to_stranger(hello)
        assert self._links.to(source) is not None, "a node that is heard can be answered"
        if source in self._inbound:
            self._inbound[source].reader.cancel_scope.cancel()
        self._inbound[source] = inbound
        return source

    def _link_to_stranger(self, hello: Hello) -> None:
        """Open a link to a non-peer. Raises ``BadFrame`` if it has no address."""
        self._links.add_stranger(hello.source, self._known.get(hello.source) or _parse_address(hello.reply_to))


def _parse_address(text: str) -> tuple[str, int]:
    """Parse the host:port of a ``Hello``. Raises ``BadFrame``."""
    host, _, port = text.rpartition(":")
    if not host or not port.isascii() or not port.isdecimal() or len(port) > 5 or not 1 <= int(port) <= 65_535:
        raise BadFrame(f"an unknown node sent the invalid reply address {text[:64]!r}")
    return host.strip("[]"), int(port)
