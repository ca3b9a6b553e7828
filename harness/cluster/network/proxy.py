"""A TCP proxy for one link, with a valve in each direction that faults can close.

Two pumps per connection copy bytes, *forward* to the target and *backward* from it. A closed valve holds bytes back,
like a network that drops packets while TCP retransmits. A pump holds one chunk; then the socket buffers fill and the
sender blocks. New connections are accepted, but the target is dialed only when both valves are open.

A valve opens when the last fault releases it. Held connections then either resume, delivering old bytes late, or are
reset, as after a TCP timeout. A half-close is passed on, and a broken connection becomes a reset on the other side.

A link between distant nodes has a wire behind each valve (``telegraft.harness.cluster.network.wire``), and connecting
takes a round trip. Unlike a wire, a fault's ``delay_s`` stalls the pump for each chunk, so it also limits the
throughput.

A link can answer some requests in place of its target (``interceptor``), even while the target is unreachable. The
callback sees each chunk; clients wait for a response before their next request, so every request begins a chunk.
"""

import contextlib
import enum
import math
import socket
import struct
import time
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeAlias

import trio

from telegraft.harness.cluster.network.direct_stream import CHUNK_BYTES, DirectStream, connect
from telegraft.harness.cluster.network.wire import Transit, Wire

Interceptor: TypeAlias = Callable[[bytes], bytes | None]
"""Returns the response to an intercepted request, or None to forward the request."""

MAX_CONNECTIONS = 512
"""Limit per link, since reconnecting clients pile up during a long partition. Excess connections are reset."""

DIAL_TIMEOUT_S = 5.0
"""A loopback connect blocks only if the target is paused and its backlog is full."""

LISTEN_BACKLOG = 128

LINGER_S = 5.0
"""How long a client has to notice a clean close. What it sends meanwhile is discarded."""

RECEIVE_BUFFER_BYTES = 64 * 1024
"""Of a socket that feeds a wire. The kernel would grow it to megabytes, which hides a slow wire from the sender."""

Address: TypeAlias = tuple[str, int]


class PrefixedStream(trio.abc.HalfCloseableStream):
    """A stream that yields bytes already read from ``inner`` before the rest."""

    def __init__(self, inner: trio.abc.HalfCloseableStream, first: bytes) -> None:
        self._inner = inner
        self._first = first

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if self._first:
            first = self._first
            self._first = b""
            await trio.lowlevel.checkpoint()
            return first
        return bytes(await self._inner.receive_some(max_bytes))

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._inner.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._inner.send_eof()

    async def aclose(self) -> None:
        await self._inner.aclose()


class Direction(enum.Enum):
    FORWARD = "forward"
    BACKWARD = "backward"


BOTH = (Direction.FORWARD, Direction.BACKWARD)


Exemption: TypeAlias = Callable[[Hashable, bool], bool]
"""Gets a connection, and whether its next segment has data. Returns whether that segment passes a closed valve."""


class Stream:
    """Stands for one direction of a connection, or for one datagram. It lives only as long as that does."""

    def __init__(self, *, follows_gap: bool = False) -> None:
        self.follows_gap = follows_gap
        """Whether the connection has had earlier bytes, so that this may begin in the middle of a message."""
        self.release: trio.Event | None = None
        """If a tap assigns it, a forwarder holds the stream's data until it is set, beginning with the tap's bytes."""


Tap: TypeAlias = Callable[[Stream, bytes], None]
"""Gets the next bytes of a stream as they are delivered."""


class Valve:
    """A gate for one direction of traffic. It stays closed until every fault that closed it has released it."""

    def __init__(self) -> None:
        self.holders: set[Hashable] = set()
        self.exemptions: dict[Hashable, Exemption] = {}  # by holder; only a forwarder applies them
        self.has_blocked = False  # whether a forwarder has held or dropped anything since the valve closed
        self._opened = trio.Event()

    @property
    def is_open(self) -> bool:
        return not self.holders

    def close(self, holder: Hashable) -> None:
        if self.is_open:
            self._opened = trio.Event()
            self.has_blocked = False
        self.holders.add(holder)

    def release(self, holder: Hashable) -> None:
        self.holders.discard(holder)
        if self.is_open:
            self._opened.set()

    def exempts(self, connection: Hashable, has_data: bool) -> bool:
        if self.holders != self.exemptions.keys():
            return False
        return all(passes(connection, has_data) for passes in self.exemptions.values())

    async def wait_open(self) -> None:
        while self.holders:
            await self._opened.wait()


@dataclass
class LinkStatistics:
    """Cumulative traffic counters of a link."""

    connections_accepted: int = 0
    connections_open: int = 0
    connections_reset: int = 0
    connections_refused: int = 0
    forward_bytes: int = 0
    backward_bytes: int = 0
    chunks_held: int = 0  # chunks that had to wait at a closed valve
    connections_held: int = 0  # connections that waited at a closed valve before dialing
    datagrams_dropped: int = 0  # at a closed valve


class Connection:
    """The client and target streams of a proxied connection, and whether to close them with a reset."""

    def __init__(self, near: trio.abc.HalfCloseableStream) -> None:
        self.near = near
        self.far: trio.abc.HalfCloseableStream | None = None
        self.scope = trio.CancelScope()
        self.reset = False
        self.closes_cleanly = False  # towards the client, despite ``reset``
        self.last_delivery: Direction | None = None
        self.is_reply_held = False

    def abort(self, *, cleanly: bool = False) -> None:
        """Close the connections to both the client and the target with a TCP reset; see ``Link.reset_connections``."""
        is_within_reply = self.is_reply_held and self.last_delivery is Direction.BACKWARD
        self.closes_cleanly = cleanly and not is_within_reply
        self.reset = True
        self.scope.cancel()


class Link:
    """A TCP proxy that forwards connections to ``target``. Faults can block each direction of traffic separately."""

    def __init__(self, name: str, target: Address) -> None:
        self.name = name
        self.target = target
        self.source_host: str | None = None  # the address from which the target is dialed
        self.delay_s = 0.0
        self.wires: dict[Direction, Wire] = {}  # for both directions or none; open connections keep theirs
        self.interceptor: Interceptor | None = None  # answers some requests in place of the target
        self.valves = {direction: Valve() for direction in BOTH}
        self.taps: dict[Direction, Tap] = {}  # each sees the data that passes in its direction
        self.on_connection: Callable[[], None] = lambda: None  # called before any of its bytes is forwarded
        self.on_reset: Callable[[bool], None] = lambda cleanly: None  # for the connections that a forwarder carries
        self.reset_s = -math.inf  # ``time.monotonic`` when a fault last reset its connections
        self._connections: set[Connection] = set()
        self._listeners: list[trio.SocketListener] = []
        self.counts = LinkStatistics()

    async def open(self, address: Address = ("127.0.0.1", 0)) -> Address:
        """Bind to ``address``, by default a free loopback port, and return the bound address."""
        host, port = address
        self._listeners = await trio.open_tcp_listeners(port, host=host, backlog=LISTEN_BACKLOG)
        host, port = self._listeners[0].socket.getsockname()[:2]
        return str(host), int(port)

    async def serve(self) -> None:
        """Accept and forward connections until canceled."""
        await trio.serve_listeners(self.handle_connection, self._listeners)

    def close(self, holder: Hashable, directions: tuple[Direction, ...] = BOTH) -> None:
        """Block traffic in these directions until ``release`` is called with the same key, ``holder``."""
        for direction in directions:
            self.valves[direction].close(holder)

    def release(self, holder: Hashable, *, reset: bool, cleanly: bool = False) -> None:
        """Remove any blocks placed under the key ``holder``; with ``reset``, first reset the blocked connections."""
        if reset and any(holder in valve.holders for valve in self.valves.values()):
            self.reset_connections(cleanly=cleanly)
        for valve in self.valves.values():
            valve.release(holder)

    def reset_connections(self, *, cleanly: bool = False) -> None:
        """End all connections. With ``cleanly``, the callers see the end of the stream instead of a reset.

        That end would make half of an HTTP/1.0 response look complete, so a caller with half a reply is still reset.
        """
        self.reset_s = time.monotonic()
        for connection in self._connections:
            connection.abort(cleanly=cleanly)
        self.on_reset(cleanly)

    def statistics(self) -> LinkStatistics:
        return replace(self.counts, connections_open=len(self._connections))

    def admit_datagram(self, direction: Direction, size: int) -> bool:
        """Count a datagram, and return whether it may pass."""
        is_open = self.valves[direction].is_open
        if is_open:
            self.count_bytes(direction, size)
        else:
            self.counts.datagrams_dropped += 1
        return is_open

    def count_bytes(self, direction: Direction, size: int) -> None:
        if direction is Direction.FORWARD:
            self.counts.forward_bytes += size
        else:
            self.counts.backward_bytes += size

    async def handle_connection(self, near: trio.abc.HalfCloseableStream) -> None:
        """Forward a connection until both directions end. Peer errors are not raised."""
        if len(self._connections) >= MAX_CONNECTIONS:
            self.counts.connections_refused += 1
            await close_with_reset(near)
            return
        connection = Connection(DirectStream(near) if isinstance(near, trio.SocketStream) else near)
        self._connections.add(connection)
        self.counts.connections_accepted += 1
        self.on_connection()
        try:
            with connection.scope:
                await self._connect_and_pump(connection)
            if connection.closes_cleanly:
                await _close_cleanly(connection)
        finally:
            self._connections.discard(connection)
            self.counts.connections_reset += connection.reset
            with trio.CancelScope(shield=True):  # never blocks; cancellation would leak the second stream
                for stream in filter(None, (connection.near, connection.far)):
                    if connection.reset:
                        await close_with_reset(stream)
                    else:
                        await trio.aclose_forcefully(stream)

    async def _connect_and_pump(self, connection: Connection) -> None:
        near = connection.near
        interceptor = self.interceptor
        if interceptor is not None:  # answer requests without the target, until one must be forwarded
            try:
                near = PrefixedStream(near, await receive_forwarded(near, interceptor))
            except trio.BrokenResourceError, trio.ClosedResourceError:
                return

        if self.wires:  # TCP's handshake
            await trio.sleep(self.wires[Direction.FORWARD].distance.round_trip_s)
        if any(valve.holders for valve in self.valves.values()):
            self.counts.connections_held += 1
        while closed := [valve for valve in self.valves.values() if not valve.is_open]:
            await closed[0].wait_open()

        try:
            with trio.fail_after(DIAL_TIMEOUT_S):
                connection.far = await self.dial()
        except OSError, trio.TooSlowError:
            connection.reset = True
            return
        async with trio.open_nursery() as nursery:
            to_far = self._path_to(connection.far, Direction.FORWARD, connection, nursery)
            to_near = self._path_to(connection.near, Direction.BACKWARD, connection, nursery)
            nursery.start_soon(self._pump, connection, near, to_far, Direction.FORWARD, interceptor)
            nursery.start_soon(self._pump, connection, connection.far, to_near, Direction.BACKWARD)

    def _path_to(
        self, end: trio.abc.HalfCloseableStream, direction: Direction, connection: Connection, nursery: trio.Nursery
    ) -> trio.abc.HalfCloseableStream | Transit:
        """Return what a pump writes to: this end of the connection, or the wire that leads there."""
        if not self.wires:
            return end
        if isinstance(end, DirectStream):
            end.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        transit = Transit(self.wires[direction], end)

        async def deliver() -> None:
            try:
                await transit.deliver()
            except trio.BrokenResourceError, trio.ClosedResourceError:
                connection.abort()

        nursery.start_soon(deliver)
        return transit

    async def dial(self) -> trio.abc.HalfCloseableStream:
        """Connect to the target. Raises OSError."""
        return await connect(self.target, self.source_host)

    async def _pump(
        self,
        connection: Connection,
        source: trio.abc.HalfCloseableStream,
        sink: trio.abc.HalfCloseableStream | Transit,
        direction: Direction,
        interceptor: Interceptor | None = None,
    ) -> None:
        valve = self.valves[direction]
        stream = Stream()
        receive = source.receive_some if interceptor is None else partial(receive_forwarded, source, interceptor)
        try:
            while True:
                chunk = await receive()
                if valve.holders:
                    self.counts.chunks_held += 1
                    connection.is_reply_held |= direction is Direction.BACKWARD and bool(chunk)
                    await valve.wait_open()
                if self.delay_s:
                    await trio.sleep(self.delay_s)
                if not chunk:
                    await sink.send_eof()
                    return
                await sink.send_all(chunk)
                self.count_bytes(direction, len(chunk))
                if tap := self.taps.get(direction):
                    tap(stream, bytes(chunk))
                connection.last_delivery = direction
                connection.is_reply_held &= direction is Direction.FORWARD
        except trio.BrokenResourceError, trio.ClosedResourceError, trio.BusyResourceError:
            connection.abort()  # busy: a pipelining client caused two concurrent sends


@contextlib.contextmanager
def tapped(link: Link, direction: Direction, tap: Tap) -> Iterator[None]:
    link.taps[direction] = tap
    try:
        yield
    finally:
        del link.taps[direction]


@contextlib.contextmanager
def delayed(links: Iterable[Link], delay_s: float) -> Iterator[None]:
    """Delay these links during the ``with`` block, except those that a ``slow-link`` fault has."""
    free = [link for link in links if not link.delay_s]
    for link in free:
        link.delay_s = delay_s
    try:
        yield
    finally:
        for link in free:
            if link.delay_s == delay_s:
                link.delay_s = 0.0


async def _close_cleanly(connection: Connection) -> None:
    """Closing a socket with unread data sends a reset, so read on until the client has closed its side."""
    if connection.far is not None:
        await close_with_reset(connection.far)
    with trio.move_on_after(LINGER_S), contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        await connection.near.send_eof()
        while await connection.near.receive_some(CHUNK_BYTES):
            pass
    await trio.aclose_forcefully(connection.near)


async def receive_forwarded(source: trio.abc.Stream, interceptor: Interceptor) -> bytes:
    """Read and return the next chunk to forward. If ``interceptor`` answers a chunk, send that answer and read on."""
    while True:
        chunk = bytes(await source.receive_some(CHUNK_BYTES))
        if (response := interceptor(chunk)) is None:
            return chunk
        await source.send_all(response)


async def close_with_reset(stream: trio.abc.AsyncResource) -> None:
    """Close the stream with a TCP RST instead of a FIN."""
    if isinstance(stream, trio.SocketStream | DirectStream):
        with contextlib.suppress(OSError):
            stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await trio.aclose_forcefully(stream)
