"""Simulates TCP between hosts, as a socket factory for trio.

A connection delivers bytes in order, each segment after a random latency, and may split a segment in two. A sender
blocks while a window of bytes is unread. Closing sends a FIN, or a reset if input is unread; data for a closed socket
is answered with a reset; a port without a listener refuses connections. ``Network.set_links`` adds a steady delay
and a bandwidth (see ``links``).

A *cut* from one host to another holds the bytes in that direction until it heals, as retransmission would. Connecting
and keepalive depend only on the direction from the dialing host, so a one-way cut can last, as behind a firewall or a
proxy. A host that is powered off sends nothing, not even a FIN. A *black hole* holds only the writes that need a large
packet, and what follows them on their connection, as a tunnel with a small MTU does.

The backlog of a listener and the options in ``socket_options`` work as on Linux. Any other option is an error.
``Network.draw_error`` can make any call of a socket fail, with the errors that ``ERRORS`` lists for it.
"""

import errno
import math
import os
import socket
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import count
from random import Random
from typing import Any, NoReturn, Self, TypeAlias

import outcome
import trio
from trio.lowlevel import Abort, Task, checkpoint, current_task, reschedule, wait_task_rescheduled

from telegraft.harness.simulation.runtime.links import FULL_SEGMENT_BYTES, Bottleneck, Link
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS, Process, VirtualClock
from telegraft.harness.simulation.runtime.socket_options import (
    TCP_COUNTERS,
    TCP_INFO,
    TRIO_UNSENT_BYTES,
    SocketOptions,
    UnsupportedOption,
)

Route: TypeAlias = tuple[str, str]
"""The IP addresses of a sender and a receiver."""

Segment: TypeAlias = bytes | int
"""Data, ``FIN``, or the error number of a reset."""

FIN = b""

SYN_RETRY_S = 1.0
"""Linux retransmits an unanswered SYN after a second."""

SMALL_PACKET_BYTES = 1400
"""The largest write that passes a black hole."""

DELAYED_ACK_S = 0.04
"""How long a receiver waits for data of its own to carry an acknowledgment."""

TIME_WAIT_S = 60.0
"""How long the side that closes a connection first keeps its port."""

_BROKEN = ("ECONNRESET", "ETIMEDOUT", "EHOSTUNREACH", "ENETUNREACH")
_EXHAUSTED = ("EMFILE", "ENFILE", "ENOBUFS", "ENOMEM")

ERRORS = {
    "listener.bind": ("EADDRINUSE", "EADDRNOTAVAIL", "EACCES", *_EXHAUSTED),
    "socket.accept": ("ECONNABORTED", "EPERM", "EPROTO", *_EXHAUSTED),
    "socket.connect": ("ECONNREFUSED", "EADDRNOTAVAIL", "EPERM", *_BROKEN, *_EXHAUSTED),
    "socket.getpeername": ("ENOTCONN",),
    "socket.setsockopt": ("EINVAL",),
    "socket.read": (*_BROKEN, "ENOMEM"),
    "socket.write": (*_BROKEN, "EPIPE", "ENOBUFS", "ENOMEM"),
    "socket.shutdown": ("ENOTCONN",),
    "socket.not-ready": ("EAGAIN",),  # a read or write that must be repeated
}
"""The errors of each call. Those of creating a socket are reported by its ``bind`` or ``connect``."""

EPHEMERAL_PORTS = range(32768, 61000)


@dataclass(frozen=True, slots=True)
class LinkConditions:
    """The properties of all connections."""

    latency_s: tuple[float, float] = (0.0002, 0.001)
    window_bytes: int = 256 * 1024
    split_rate: float = 0.0
    """The share of writes that arrive as two segments."""


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class Network(trio.abc.SocketFactory):
    """The hosts and connections of one simulation. A new socket belongs to the process that creates it."""

    def __init__(self, clock: VirtualClock, seed: int, conditions: LinkConditions) -> None:
        self.clock = clock
        self.conditions = conditions
        self.extra_latency_s: dict[str, float] = {}
        """Added to the latency of everything that a host sends or receives."""
        self.on_send: list[Callable[[Socket, bytes], None]] = []
        """Observers of the data that sockets send."""
        self.on_connect: list[Callable[[Socket], None]] = []
        """Observers of each socket that begins to connect."""
        self.on_unsupported: list[Callable[[UnsupportedOption], None]] = []
        """Observers of each use of an option that is not simulated, since the caller may catch the exception."""
        self.draw_error: Callable[[str, Sequence[str]], str] = lambda _call, _errors: ""
        """Returns which of its ``ERRORS`` a call fails with, or "" if it succeeds."""
        self._seed = seed
        self._randoms: dict[Route, Random] = {}  # one per route, so that traffic on one does not shift the others
        self._link_of: Callable[[Route], Link | None] = lambda _: None
        self._bottlenecks: dict[Route, Bottleneck | None] = {}
        self._cuts: Counter[Route] = Counter()
        self._black_holes: Counter[Route] = Counter()
        self._powered_off: set[str] = set()
        self._listeners: dict[tuple[str, int], Socket] = {}
        self._time_wait_until_s: dict[str, dict[int, float]] = {}  # by host and port
        self._open: dict[Socket, None] = {}
        self._holding: dict[Socket, None] = {}  # the sockets with segments that wait for a cut to heal
        self._numbers = count(1)

    def install(self) -> None:
        """Make all sockets of the current trio run simulated ones."""
        trio.socket.set_custom_socket_factory(self)

    def socket(self, family: int = socket.AF_INET, type: int = socket.SOCK_STREAM, proto: int = 0) -> Socket:
        return Socket(self, CURRENT_PROCESS.get())

    def set_links(self, link_of: Callable[[Route], Link | None]) -> None:
        """Give each route the link that ``link_of`` returns for it, if any. This also affects open connections."""
        self._link_of = link_of
        for route, bottleneck in list(self._bottlenecks.items()):
            if bottleneck is None:
                del self._bottlenecks[route]
            else:
                bottleneck.link = link_of(route) or Link()  # it stays, because data may be waiting for it

    def bottleneck(self, route: Route) -> Bottleneck | None:
        if route not in self._bottlenecks:
            link = self._link_of(route)
            self._bottlenecks[route] = None if link is None else Bottleneck(self.clock, link)
        return self._bottlenecks[route]

    def longest_round_trip_s(self) -> float:
        """Return the round trip of the longest link in use, or 0."""
        return max((each.link.round_trip_s for each in self._bottlenecks.values() if each), default=0.0)

    def cut(self, routes: Iterable[Route]) -> None:
        """Hold all traffic on these routes. Cuts nest: each needs its own ``heal``."""
        self._cuts += Counter(routes)

    def heal(self, routes: Iterable[Route]) -> None:
        self._cuts -= Counter(routes)
        self._retransmit()

    @contextmanager
    def black_hole(self, routes: Sequence[Route]) -> Iterator[None]:
        """Make these routes drop large writes until the block ends."""
        self._black_holes += Counter(routes)
        try:
            yield
        finally:
            self._black_holes -= Counter(routes)
            self._retransmit()

    def _drops(self, route: Route, segment: Segment) -> bool:
        if self.is_cut(route):
            return True
        return route in self._black_holes and isinstance(segment, bytes) and len(segment) > SMALL_PACKET_BYTES

    def is_cut(self, route: Route) -> bool:
        return route in self._cuts or route[1] in self._powered_off

    def connections_of(self, host: str) -> list[Socket]:
        """Return a host's connected sockets, oldest first."""
        return [sock for sock in self._open if sock.process.host == host and sock.peer is not None]

    def close_all(self, process: Process) -> None:
        """Close the sockets of a process, as the kernel does when it exits."""
        for sock in [sock for sock in self._open if sock.process is process]:
            sock.close()

    def power_off(self, host: str) -> None:
        """Drop a host's sockets without telling their peers, and hold traffic for it until ``power_on``."""
        self._powered_off.add(host)
        self._time_wait_until_s.pop(host, None)
        sockets = [sock for sock in (*self._open, *self._holding) if sock.process.host == host]
        # Silence all sockets before closing any: a listener would otherwise reset its unaccepted connections.
        for sock in sockets:
            sock.forget()
        for sock in sockets:
            sock.close()

    def power_on(self, host: str) -> None:
        self._powered_off.discard(host)
        self._retransmit()

    def _has_connections(self, host: str, port: int) -> bool:
        """Return whether a local port has connections, counting those in TIME-WAIT."""
        if self.clock.now < self._time_wait_until_s.get(host, {}).get(port, 0.0):
            return True
        return any(sock.getsockname() == (host, port) for sock in self.connections_of(host))

    def _retransmit(self) -> None:
        for sock in [sock for sock in self._holding if not self.is_cut(sock.route)]:
            del self._holding[sock]
            self.clock.call_later(self._latency_s(sock.route), sock.deliver_held)

    def _random(self, route: Route) -> Random:
        if route not in self._randoms:
            self._randoms[route] = Random(f"{self._seed} {route}")
        return self._randoms[route]

    def _latency_s(self, route: Route) -> float:
        latency_s = self._random(route).uniform(*self.conditions.latency_s)
        if extra := self.extra_latency_s:
            latency_s += extra.get(route[0], 0.0) + extra.get(route[1], 0.0)
        if bottleneck := self.bottleneck(route):
            latency_s += bottleneck.link.round_trip_s / 2
        return latency_s


class Socket(trio.socket.SocketType):
    """A simulated TCP socket. Besides trio's methods it has non-blocking ones: ``read``, ``write``, ``accept_now``."""

    family = socket.AF_INET
    type = socket.SOCK_STREAM
    proto = 0
    did_shutdown_SHUT_WR = False
    is_urgent = False

    dialed: tuple[str, int] = ("", 0)
    """The address that it was asked to connect to."""
    connected_s = math.inf
    """When ``connect`` succeeded."""
    closed_s = math.inf
    held_since_s = math.inf
    """Since when a cut has kept its oldest segment from being acknowledged."""
    written_bytes = 0
    flips_bit: int | None = None
    """The bit that is corrupted in transit in its next write, modulo the length of that write."""

    def __init__(self, network: Network, process: Process) -> None:
        self.process = process
        self.opened_s = network.clock.now
        self.peer: Socket | None = None
        self.route: Route = (process.host, process.host)
        self._network = network
        self._number = next(network._numbers)
        self._address = (process.host, EPHEMERAL_PORTS[self._number % len(EPHEMERAL_PORTS)])
        self._dialed_route = self.route
        self._backlog: deque[Socket] | None = None  # of a listening socket
        self._backlog_limit = 0
        self._received = bytearray()
        self._arrived_bytes = 0
        self._held: list[Segment] = []
        self._unsent: deque[Segment] = deque()  # waits for its turn on a link
        self._unsent_bytes = 0
        self.unread_bytes = 0  # sent, and not yet read by the peer
        self._last_arrival_s = 0.0
        self._options = SocketOptions()
        self._extra_buffer_bytes = self._options.extra_buffer_bytes
        self._probe_due_s = math.inf
        self._small_segment_s = -math.inf  # when the last unacknowledged one leaves; only without TCP_NODELAY
        self._errno = 0
        self._has_fin = False
        self._is_forgotten = False  # its host has dropped the connection without telling the peer
        self._has_lost_data = False
        self._has_discarded_data = False
        self._is_closed = process.has_ended
        self._reader: Task | None = None
        self._writer: Task | None = None
        if not self._is_closed:
            network._open[self] = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def fileno(self) -> int:
        """Return -1 once closed, and otherwise a number that no real descriptor has."""
        return -1 if self._is_closed else 2**30 + self._number

    def getsockname(self) -> tuple[str, int]:
        return self._address

    def getpeername(self) -> tuple[str, int]:
        if self.peer is None:
            raise _error(errno.ENOTCONN)
        self._inject_error("socket.getpeername")
        return self.peer._address

    def getsockopt(self, *option: Any) -> Any:
        if option[:2] == (socket.IPPROTO_TCP, TCP_INFO):
            return self._tcp_info()[: option[2]]
        if option != (socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self._reject(UnsupportedOption(f"reading the socket option {option} is not simulated"))
        return self._backlog is not None

    def _tcp_info(self) -> bytes:
        """Return the connection's counters. Data counts as acknowledged as soon as it has arrived."""
        self._check_open()
        acknowledged_bytes = self.peer._arrived_bytes if self.peer else 0
        in_flight_bytes = self.written_bytes - self._unsent_bytes - acknowledged_bytes
        packets = math.ceil(in_flight_bytes / FULL_SEGMENT_BYTES)
        return TCP_COUNTERS.pack(packets, acknowledged_bytes, self._arrived_bytes)

    def setsockopt(self, level: int, optname: int, *value: Any, **length: Any) -> None:
        if self._errno:  # as on macOS
            raise _error(errno.EINVAL)
        if self.peer is not None:
            self._inject_error("socket.setsockopt")

        try:
            self._options.set(level, optname, value[0])
        except UnsupportedOption as error:
            self._reject(error)
        self._apply_options()

    def _apply_options(self) -> None:
        self._extra_buffer_bytes = self._options.extra_buffer_bytes
        if self._options.keeps_alive:
            self._schedule_probe(self._options.idle_s, unanswered=0)
        else:
            self._probe_due_s = math.inf
        if self._held:
            self._schedule_timeout()

    def _reject(self, error: UnsupportedOption) -> NoReturn:
        for observe in self._network.on_unsupported:
            observe(error)
        raise error

    def _inject_error(self, call: str) -> None:
        """Raise the error that is drawn for this call, if any. Most errors of a connection mean that it has ended."""
        name = self._network.draw_error(call, ERRORS[call])
        if not name:
            return
        if self.peer is not None and name not in ("EAGAIN", *_EXHAUSTED):
            self.reset()
        raise _error(getattr(errno, name))

    # --- connecting --------------------------------------------------------------------------------------------------

    async def bind(self, address: Any) -> None:
        await checkpoint()
        self._inject_error("listener.bind")
        if not self._options.reuses_address and self._network._has_connections(self.process.host, address[1]):
            raise _error(errno.EADDRINUSE)
        self._address = (self.process.host, address[1] or self._address[1])

    def listen(self, backlog: int = 128, /) -> None:
        self._check_open()
        owner = self._network._listeners.setdefault(self._address, self)
        if owner is not self:
            raise _error(errno.EADDRINUSE)
        self._backlog = deque()
        self._backlog_limit = max(backlog, 0)

    def _drops_syn(self, address: tuple[str, int]) -> bool:
        listener = self._network._listeners.get(address)
        is_full = listener is not None and len(listener._backlog or ()) > listener._backlog_limit
        return is_full or self._network.is_cut(self.route)

    def accept_now(self) -> Socket:
        self._check_open()
        if not self._backlog:
            raise BlockingIOError
        self._inject_error("socket.accept")
        return self._backlog.popleft()

    async def accept(self) -> tuple[Socket, tuple[str, int]]:
        await self._wait_for_input()
        accepted = self.accept_now()
        assert accepted.peer is not None
        return accepted, accepted.peer.getsockname()

    async def connect(self, address: Any) -> None:
        """Simulate the TCP handshake. Wait while the route is cut or the backlog is full; fail if nothing listens."""
        network = self._network
        route = (self.process.host, address[0])
        self.route = route
        self._dialed_route = route
        self.dialed = address[:2]
        for observe in network.on_connect:
            observe(self)
        self._inject_error("socket.connect")

        # The SYN travels to the listener.
        await trio.sleep(network._latency_s(route))
        while self._drops_syn(address[:2]):  # noqa: ASYNC110 - retransmission is periodic
            await trio.sleep(SYN_RETRY_S)
        self._check_open()
        listener = network._listeners.get(address[:2])
        if listener is None or listener._backlog is None:
            raise _error(errno.ECONNREFUSED)

        # The listener can accept the connection before its answer has travelled back.
        peer = Socket(network, listener.process)
        self.peer = peer
        peer.peer = self
        peer._address = listener._address
        peer.route = route[::-1]
        peer._dialed_route = route
        peer._options = replace(listener._options)
        peer._apply_options()
        listener._backlog.append(peer)
        listener._wake_reader()
        await trio.sleep(network._latency_s(peer.route))
        self.connected_s = network.clock.now
        self._apply_options()

    # --- reading and writing -----------------------------------------------------------------------------------------

    def is_readable(self) -> bool:
        return bool(self._received or self._has_fin or self._errno or self._backlog or self._is_closed)

    def has_ended(self) -> bool:
        return bool(self._has_fin or self._errno)

    def read(self, max_bytes: int, /) -> bytes:
        """Return up to ``max_bytes`` of received data, or b"" at the end of the stream.

        Raises ``BlockingIOError`` if no data has arrived yet, and another ``OSError`` if the connection has failed.
        """
        self._inject_error("socket.not-ready")
        self._inject_error("socket.read")
        return self._take(max_bytes)

    def _take(self, max_bytes: int) -> bytes:
        if self._received and self.peer is not None:
            data = bytes(self._received[:max_bytes])
            del self._received[:max_bytes]
            # Reading makes room in the peer's send window.
            self.peer.unread_bytes -= len(data)
            if self.peer._writer is not None:
                self.peer._wake_writer()
            return data

        self._check_open()
        if self._has_fin:
            return b""
        if self._errno:
            raise _error(self._errno)
        raise BlockingIOError

    def write(self, data: bytes | bytearray, /) -> int:
        """Send as much of ``data`` as the send window allows, and return the number of bytes sent.

        Raises ``BlockingIOError`` if the window is full.
        """
        self._inject_error("socket.not-ready")
        return self._put(data)

    def _put(self, offered: bytes | bytearray) -> int:
        self._inject_error("socket.write")
        if self._is_closed:
            raise _error(errno.EBADF)
        if self._errno or self.did_shutdown_SHUT_WR:
            raise _error(errno.EPIPE)
        if not offered:
            return 0

        network = self._network
        data = bytes(offered[: self._room_bytes()])
        if not data:
            raise BlockingIOError
        self.unread_bytes += len(data)
        self.written_bytes += len(data)
        for observe in network.on_send:
            observe(self, data)

        if self.flips_bit is not None:
            offset, bit = divmod(self.flips_bit % (8 * len(data)), 8)
            data = data[:offset] + bytes([data[offset] ^ 1 << bit]) + data[offset + 1 :]
            self.flips_bit = None

        assert self.peer is not None
        self.peer._small_segment_s = -math.inf  # this data carries the acknowledgment
        if not self._options.has_no_delay and len(data) % FULL_SEGMENT_BYTES:
            self._delay_small_segment()

        # TCP does not preserve write boundaries, so sometimes deliver the data in two segments.
        rest = data
        if network.conditions.split_rate and len(data) > 1:
            random = network._random(self.route)
            if random.random() < network.conditions.split_rate:
                length = random.randrange(1, len(data))
                self._send(data[:length])
                rest = data[length:]
        self._send(rest)
        return len(data)

    def _room_bytes(self) -> int:
        room_bytes = self._network.conditions.window_bytes + self._extra_buffer_bytes - self.unread_bytes
        if bottleneck := self._network.bottleneck(self.route):
            mark_bytes = TRIO_UNSENT_BYTES + self._extra_buffer_bytes
            if self._unsent_bytes >= mark_bytes:
                return 0
            # The window grows to fill the link. The kernel looks at its mark only between pieces, so it takes more.
            room_bytes += bottleneck.link.capacity_bytes
            room_bytes = min(room_bytes, mark_bytes + TRIO_UNSENT_BYTES - self._unsent_bytes)
        return max(room_bytes, 0)

    def _delay_small_segment(self) -> None:
        """Apply Nagle's algorithm: small writes wait together until the previous small segment is acknowledged."""
        now_s = self._network.clock.now
        if self._small_segment_s <= now_s:
            self._small_segment_s = max(now_s, self._small_segment_s + DELAYED_ACK_S)
        self._last_arrival_s = max(self._last_arrival_s, self._small_segment_s)

    def wait(self) -> Awaitable[bool]:
        """Wait until the socket is readable. The result is False if ``end_wait`` interrupted the wait."""
        if self._reader is not None:
            raise trio.BusyResourceError("another task is reading from this socket")
        self._reader = current_task()
        if self.is_readable():
            self._network.clock.call_later(0.0, self._wake_if_readable)
        return wait_task_rescheduled(self._abort_read)  # noqa: ASYNC105 - the caller awaits it

    def end_wait(self) -> None:
        self._wake_reader(is_readable=False)

    async def _wait_for_input(self) -> None:
        await self.wait()
        if self._is_closed:
            raise trio.ClosedResourceError("the socket was closed")

    async def recv(self, max_bytes: int, flags: int = 0, /) -> bytes:
        await self._wait_for_input()
        self._inject_error("socket.read")
        if flags & socket.MSG_PEEK and self._received:
            return bytes(self._received[:max_bytes])
        return self._take(max_bytes)

    async def send(self, data: Any, flags: int = 0, /) -> int:
        await self.wait_writable()
        return self._put(data)

    async def wait_writable(self) -> None:
        await checkpoint()
        while not (self._room_bytes() or self._errno or self._is_closed):
            self._writer = current_task()
            await wait_task_rescheduled(self._abort_write)

    def _wake_if_readable(self) -> None:
        if self.is_readable():
            self._wake_reader()

    def _wake_reader(self, *, is_readable: bool = True) -> None:
        if (task := self._reader) is not None:
            self._reader = None
            reschedule(task, outcome.Value(is_readable))

    def _wake_writer(self) -> None:
        if (task := self._writer) is not None:
            self._writer = None
            reschedule(task)

    def _abort_read(self, _: object) -> Abort:
        self._reader = None
        return Abort.SUCCEEDED

    def _abort_write(self, _: object) -> Abort:
        self._writer = None
        return Abort.SUCCEEDED

    def _check_open(self) -> None:
        if self._is_closed:
            raise _error(errno.EBADF)

    # --- segments in transit -----------------------------------------------------------------------------------------

    def _send(self, segment: Segment) -> None:
        bottleneck = self._network.bottleneck(self.route)
        if bottleneck is None:
            self._depart(segment, self._network.clock.now)
            return

        if isinstance(segment, int):
            self._discard_unsent()  # a reset does not wait for it
        else:
            self._unsent_bytes += len(segment)
        self._unsent.append(segment)
        bottleneck.request_turns(self)

    def transmit(self, max_bytes: int) -> bool:
        """Take a turn on the link, and return whether more is unsent."""
        bottleneck = self._network.bottleneck(self.route)
        assert bottleneck is not None
        while self._unsent and max_bytes:
            segment = self._unsent.popleft()
            if isinstance(segment, int):
                self._depart(segment, bottleneck.enqueue(0))
                continue

            if len(segment) > max_bytes:
                self._unsent.appendleft(segment[max_bytes:])
                segment = segment[:max_bytes]
            max_bytes -= len(segment)
            self._unsent_bytes -= len(segment)
            self._depart(segment, bottleneck.enqueue(len(segment)))

        if self._room_bytes():
            self._wake_writer()
        return bool(self._unsent)

    def _discard_unsent(self) -> None:
        self._unsent.clear()
        self._unsent_bytes = 0

    def _depart(self, segment: Segment, time_s: float) -> None:
        """Let a segment that leaves at ``time_s`` arrive after a random latency, but not before the previous one."""
        self._last_arrival_s = max(self._last_arrival_s, time_s + self._network._latency_s(self.route))
        self._network.clock.call_at(self._last_arrival_s, self._arrive, segment)

    def _arrive(self, segment: Segment) -> None:
        """Deliver a segment that this socket has sent to its peer, or hold the segment while the route is cut."""
        network = self._network
        peer = self.peer
        assert peer is not None
        if self._has_discarded_data and not isinstance(segment, int):
            return

        # To keep the stream in order, a segment also waits behind any earlier one that is held or lost.
        is_dropped = network._drops(self.route, segment)
        if is_dropped or self._held or self._has_lost_data:
            if self._is_forgotten:
                self._has_lost_data = True  # nothing retransmits it, so later segments cannot be delivered either
                return
            self._held.append(segment)
            if self.held_since_s == math.inf:
                self.held_since_s = network.clock.now
                self._schedule_timeout()
            if is_dropped:
                network._holding[self] = None
            return

        # A peer that is gone answers data with a reset, and ignores a FIN.
        if isinstance(segment, int):  # an error number
            peer._fail(segment)
        elif peer._is_forgotten:
            if segment != FIN:
                network.clock.call_later(network._latency_s(peer.route), self._fail, errno.ECONNRESET)
        elif peer._is_closed:
            if segment != FIN:
                peer._send(errno.ECONNRESET)
        else:
            peer._received += segment
            peer._arrived_bytes += len(segment)
            peer._has_fin = segment == FIN
            peer._wake_reader()

    def deliver_held(self) -> None:
        held = self._held
        self._held = []
        for segment in held:
            self._arrive(segment)
        if not self._held:
            self.held_since_s = math.inf

    # --- detecting a silent peer -------------------------------------------------------------------------------------

    def _schedule_timeout(self) -> None:
        self._network.clock.call_at(self.held_since_s + self._options.acknowledgment_timeout_s, self._time_out)

    def _time_out(self) -> None:
        if self._held and self._network.clock.now >= self.held_since_s + self._options.acknowledgment_timeout_s:
            self._fail(errno.ETIMEDOUT)

    def _schedule_probe(self, delay_s: float, *, unanswered: int) -> None:
        """Set the keepalive timer, in place of any earlier one."""
        due_s = self._network.clock.now + delay_s
        if due_s != self._probe_due_s:
            self._probe_due_s = due_s
            self._network.clock.call_at(due_s, self._probe, due_s, unanswered)

    def _probe(self, due_s: float, unanswered: int) -> None:
        """Send a keepalive probe after ``unanswered`` others, and fail the connection if the peer is gone."""
        if due_s != self._probe_due_s or self._is_closed or self._errno or self.peer is None:
            return
        network = self._network
        is_silent = network.is_cut(self._dialed_route) or self.peer.process.host in network._powered_off

        if self._held:  # the kernel sends no probes while it retransmits
            self._schedule_probe(self._options.idle_s, unanswered=0)
        elif is_silent and self._options.gives_up_after(unanswered):
            self._fail(errno.ETIMEDOUT)
        elif is_silent:
            self._schedule_probe(self._options.probe_interval_s, unanswered=unanswered + 1)
        elif self.peer._is_forgotten:
            self._fail(errno.ECONNRESET)
        else:
            self._schedule_probe(self._options.idle_s, unanswered=0)

    # --- ending ------------------------------------------------------------------------------------------------------

    def forget(self) -> None:
        """Drop the connection's state without telling the peer. Segments that are unsent or held are lost."""
        self._is_forgotten = True
        self._discard_unsent()
        if self._held:
            self._has_lost_data = True
        self._held.clear()

    def _fail(self, number: int) -> None:
        self._errno = self._errno or number
        self.forget()
        self._wake_reader()
        self._wake_writer()

    def reset(self) -> None:
        """Reset the connection at both ends, as a firewall does. Data in transit is lost."""
        self._fail(errno.ECONNRESET)
        if self.peer is not None:
            self.peer._fail(errno.ECONNRESET)

    def shutdown(self, how: int, /) -> None:
        self._check_open()
        self._inject_error("socket.shutdown")
        self.did_shutdown_SHUT_WR = True
        if not self._is_forgotten:
            self._send(FIN)

    def _send_end(self) -> None:
        if self._options.resets_on_close and self._held:
            self._has_discarded_data = True  # nothing retransmits it
        if self._received or self._options.resets_on_close:
            self._send(errno.ECONNRESET)
            return

        self._send(FIN)
        if not self._has_fin or self.did_shutdown_SHUT_WR:
            host, port = self._address
            self._network._time_wait_until_s.setdefault(host, {})[port] = self.closed_s + TIME_WAIT_S

    def close(self) -> None:
        """Close the socket, tell its peer, and wake the tasks that are waiting on it."""
        if self._is_closed:
            return
        self._is_closed = True
        self.closed_s = self._network.clock.now
        del self._network._open[self]

        if self._backlog is not None:
            # This is a listening socket. The connections that it has not accepted yet are reset.
            del self._network._listeners[self._address]
            for pending in self._backlog:
                pending._options.resets_on_close = True
                pending.close()
        elif self.peer is not None and not self._is_forgotten:
            self._send_end()

        self._received.clear()
        self.end_wait()
        self._wake_writer()
