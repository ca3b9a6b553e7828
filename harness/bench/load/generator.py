"""The load generator: many clients in one thread, fast enough that the system under test never waits for it.

One selector loop does the minimum per response: read, record the latency, get the next request, write. That takes about
50 µs, mostly in system calls. A client has at most one request in flight, and one connection to each node it uses,
unless the workload makes all clients share one.

In a *closed loop*, a client sends its next request as soon as it has a response. In an *open loop*, requests are due at
a fixed rate, and latency counts from the time a request was due, which avoids coordinated omission. Requests that
cannot start within ``LATE_S`` are counted but not sent.

Successes count from the end of the warm-up to the end of the run, and errors at any time. Requests still in flight are
then drained, and so are the workload's event streams: a write that a subscriber does not get is an error, not a
success. The loop also measures its own CPU time, its lag and its run-queue wait; ``Stats.warning`` reports when these
distort the results.
"""

import contextlib
import math
import selectors
import socket
import ssl
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import perf_counter, thread_time
from typing import Any, ClassVar, NamedTuple, TypeAlias

from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.codecs import Codec, EventStreamCodec
from telegraft.harness.bench.load.tls import connect
from telegraft.harness.cluster.machine_load import cpu_times_of
from telegraft.harness.http1 import retry_after_s

Address: TypeAlias = tuple[str, int]

REQUEST_TIMEOUT_S = 10.0
"""A connection without a response is closed after this time. A working node times out earlier."""

LATE_S = 1.0
"""Open loop: how long a request may wait for a free client."""

TICK_S = 0.1
"""Interval for checking timeouts and sampling throughput. After an error, a client resumes at the next tick, or after
``Retry-After``."""

DRAIN_S = 10.0
"""How long to wait for requests in flight after a run. Unanswered ones count as errors, so that a node that starves
some clients does not look fast."""

RECEIVE_BYTES = 1 << 16
"""Each read allocates this much. For a larger buffer, malloc may need system calls."""

MAX_BUSY = 0.8
"""Above this utilization, the generator limits the throughput."""

MAX_LAG = 0.1
"""Above this fraction of the median latency, the generator's own lag causes a warning."""

MAX_RUN_QUEUE_WAIT = 0.1
"""Above this fraction of time spent waiting for a CPU, the machine counts as busy."""

READ = selectors.EVENT_READ
WRITE = selectors.EVENT_WRITE

BUCKETS_PER_DOUBLING = 128
"""Histogram resolution: exact up to 256 µs, and within 0.4% above."""

_BITS = BUCKETS_PER_DOUBLING.bit_length()

LONGEST_US = (1 << 32) - 1
"""Longer latencies are clamped to this, which is over an hour."""


def bucket_of(us: int) -> int:
    shift = us.bit_length() - _BITS
    return us if shift <= 0 else shift * BUCKETS_PER_DOUBLING + (us >> shift)


def bucket_midpoint(bucket: int) -> float:
    """Return the latency, in microseconds, at the middle of the histogram bucket with this index."""
    if bucket < 2 * BUCKETS_PER_DOUBLING:
        return float(bucket)
    shift = bucket // BUCKETS_PER_DOUBLING - 1
    return float((bucket - shift * BUCKETS_PER_DOUBLING << shift) + ((1 << shift) - 1) / 2)


class Histogram:
    """Counts latencies in microseconds, in logarithmic buckets."""

    def __init__(self) -> None:
        self._buckets = [0] * (bucket_of(LONGEST_US) + 1)
        self.count = 0
        self.longest_us = 0

    def record(self, us: int) -> None:
        if us > self.longest_us:
            self.longest_us = us = min(us, LONGEST_US)
        self._buckets[bucket_of(us)] += 1
        self.count += 1

    def percentile(self, share: float) -> float:
        """Return the latency in microseconds at the quantile ``share``, from 0 to 1; 0 if there are no samples."""
        rank = max(1, round(share * self.count))
        seen = 0
        for bucket, count in enumerate(self._buckets):
            seen += count
            if seen >= rank:
                return min(bucket_midpoint(bucket), float(self.longest_us))
        return 0.0


class RawRequest(NamedTuple):
    """An encoded request, the index of the node to send it to, and the command that it encodes."""

    node: int
    data: bytes
    command: Any = None


class Workload:
    """Supplies the load generator's requests. ``leader`` is the current leader's index in the list of nodes."""

    per_request: ClassVar[int] = 1  # messages or reads in each request
    shares_connections = False  # whether all clients use one connection to each node
    changes_nodes = False  # whether a client uses more than one node
    leader = 0

    def new_codec(self, node: int) -> Codec:
        """Return the protocol state for a new connection to a node; by default for HTTP/1.1."""
        return Codec()

    def new_streams(self) -> list[tuple[int, EventStreamCodec]]:
        """Return the event streams to keep open during a run, each after its node."""
        return []

    def note_outcome(self, command: Any, response: bytes | None) -> None:
        """Take the response to a request that has a ``command``, or None if it did not succeed."""

    def next_request(self, client: int) -> RawRequest:
        raise NotImplementedError

    def is_success(self, response: bytes) -> bool:
        """Return whether the response reports complete success; by default, whether its status is 2xx."""
        return response[9:10] == b"2"


class Exchange(NamedTuple):
    """A request and its response, which is empty if none came. ``sent`` is whether any byte was sent."""

    client: int
    command: Any
    began_s: float
    ended_s: float
    response: bytes
    sent: bool = True


@dataclass
class Stats:
    """The measurements between the end of the warm-up and the end of the run."""

    seconds: float = 0.0
    times: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)
    late: int = 0  # requests that were due but could not start
    responses: int = 0  # all responses, including warm-up and drain
    over_time: list[tuple[float, int]] = field(default_factory=list)  # (seconds, responses so far)
    busy: float = 0.0  # fraction of time in which the generator was not waiting
    lag_us: float = 0.0  # mean time that a response waited to be read
    waited: float = 0.0  # fraction of time spent waiting for a CPU
    cpu_s: float = 0.0  # of the generator, for all ``responses``
    deliveries: int = 0  # on the workload's event streams
    undelivered: int = 0  # acknowledged writes that some subscriber did not get

    @property
    def per_s(self) -> float:
        return max(self.times.count - self.undelivered, 0) / self.seconds if self.seconds else 0.0

    @property
    def warning(self) -> str:
        """A warning if a busy machine or the load generator itself distorted the results; otherwise empty."""
        if self.waited > MAX_RUN_QUEUE_WAIT:
            return f"the machine was busy: the generator waited for a CPU {self.waited:.0%} of the time"
        if self.busy > MAX_BUSY:
            return f"the generator was the bottleneck: it was busy {self.busy:.0%} of the time"
        if self.lag_us > MAX_LAG * self.times.percentile(0.5):
            return f"the generator added latency: responses waited {self.lag_us:.0f} µs for it, on average"
        return ""


@dataclass(slots=True, eq=False)
class _Connection:
    """A connection to one node."""

    pool: dict[int, _Connection]  # holds it under ``node``
    node: int
    socket: socket.socket
    codec: Codec
    events: int = WRITE  # the events to wait for; at first, that it is connected
    holds_requests: bool = True  # while it connects or its responses are handled; the requests then share a write
    has_sent: bool = False  # any byte since the latest request began


@dataclass(slots=True, eq=False)
class _Client:
    """One simulated client and its request in flight."""

    number: int
    connections: dict[int, _Connection]
    in_use: _Connection | None = None  # the connection on which it waits for a response
    began_s: float = 0.0
    command: Any = None


class Generator:
    """Runs one load. ``rate`` is in requests/s, or 0 for a closed loop. ``on_exchange`` gets each result.

    The load ends early once ``max_requests`` have ended.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        workload: Workload,
        clients: int,
        *,
        rate: float = 0.0,
        timeout_s: float = REQUEST_TIMEOUT_S,
        on_exchange: Callable[[Exchange], None] | None = None,
        tls: ssl.SSLContext | None = None,
        max_requests: float = math.inf,
    ) -> None:
        self._addresses = [_resolve(address) for address in addresses]
        self._named_addresses = addresses
        self._tls = tls
        self._workload = workload
        shared: dict[int, _Connection] = {}
        self._clients = [_Client(number, shared if workload.shares_connections else {}) for number in range(clients)]
        self._streams: list[EventStreamCodec] = []
        self._interval_s = 1 / rate if rate else 0.0
        self._timeout_s = timeout_s
        self._requests_left = max_requests
        self._on_exchange = on_exchange
        self._selector = selectors.DefaultSelector()
        self._idle: deque[_Client] = deque()  # open loop: idle clients
        self._backing_off: list[tuple[float, _Client]] = []  # with the time to resume
        self._due_s = 0.0  # open loop: when the next request is due
        self._measuring = self._draining = False
        self._busy_s = self._lag_s = 0.0
        self._reads = 0
        self.stats = Stats()

    def run(
        self,
        seconds: float,
        *,
        warm_up_s: float = 0.0,
        on_start: Callable[[], None] = lambda: None,
        on_tick: Callable[[Stats], None] = lambda stats: None,
    ) -> Stats:
        """Run the load for ``seconds`` after the warm-up, periodically passing the statistics to ``on_tick``.

        ``on_start`` is called before the first request is sent, after the TLS handshakes.
        """
        try:
            self._subscribe()
            # In other loads, the first requests open all connections.
            if self._tls is not None and (self._interval_s or self._workload.changes_nodes):
                self._connect_everywhere()
            now_s = self._due_s = perf_counter()
            for client in self._clients:
                self._next(client, now_s)
            on_start()
            began_cpu_s = thread_time()
            began_s = perf_counter()
            self._due_s = began_s + self._interval_s
            for client in self._clients:
                client.began_s = began_s

            self._loop_until(began_s + warm_up_s, on_tick)
            self._busy_s = self._lag_s = 0.0
            self._reads = 0
            waited_s = run_queue_wait_s()
            self._measuring = True
            self._measured_from_s = perf_counter()
            self._loop_until(self._measured_from_s + seconds, on_tick, self._is_exhausted)
            self._finish(perf_counter(), run_queue_wait_s() - waited_s)

            self._drain()
            self.stats.cpu_s = thread_time() - began_cpu_s
        finally:
            for key in self._selector.get_map().values():
                key.data.socket.close()
            self._selector.close()
        return self.stats

    def _is_exhausted(self) -> bool:
        return self._draining and not any(client.in_use for client in self._clients)

    def _subscribe(self) -> None:
        """Open the workload's event streams, and wait for their first events. Raises ``BenchmarkError``."""
        for node, stream in self._workload.new_streams():
            self._streams.append(stream)
            self._open({}, node, stream)

        def are_open() -> bool:
            return all(stream.is_open for stream in self._streams)

        self._loop_until(perf_counter() + self._timeout_s, is_done=are_open)
        if not are_open():
            raise BenchmarkError(f"a node did not open an event stream within {self._timeout_s:g} s")

    def _connect_everywhere(self) -> None:
        """Connect each client to each node, so that no handshake blocks the loop during the run."""
        for client in self._clients:
            for node in range(len(self._addresses)):
                if node not in client.connections:
                    self._open(client.connections, node, self._workload.new_codec(node))

    def _drain(self) -> None:
        """Wait for the outstanding responses and deliveries, and count those that do not come as errors."""

        def is_drained() -> bool:
            is_waiting = any(client.in_use for client in self._clients)
            return not is_waiting and not any(stream.awaited() for stream in self._streams)

        self._loop_until(perf_counter() + DRAIN_S, is_done=is_drained)
        for client in self._clients:
            if client.in_use is not None:
                self._abandon(client.in_use, perf_counter(), "no answer")

        missing = [entry for stream in self._streams for entry in stream.missing()]
        unexpected = sum(stream.unexpected for stream in self._streams)
        self.stats.errors += Counter({"missing delivery": len(missing), "unexpected delivery": unexpected})
        self.stats.undelivered = len(set(missing))
        self.stats.deliveries = sum(stream.deliveries for stream in self._streams)

    def _finish(self, now_s: float, waited_s: float) -> None:
        stats = self.stats
        stats.seconds = now_s - self._measured_from_s
        stats.waited = waited_s / stats.seconds
        stats.busy = self._busy_s / stats.seconds
        stats.lag_us = self._lag_s / max(self._reads, 1) * 1e6
        self._measuring = False
        self._draining = True

    # --- the loop ------------------------------------------------------------------------------------------------

    def _loop_until(
        self,
        end_s: float,
        on_tick: Callable[[Stats], None] = lambda stats: None,
        is_done: Callable[[], bool] = lambda: False,
    ) -> None:
        """Send requests and read responses until ``end_s``, or until ``is_done`` returns True."""
        select = self._selector.select
        stats = self.stats
        woke_s = perf_counter()
        tick_s = woke_s + TICK_S
        while woke_s < end_s and not is_done():
            if woke_s >= tick_s:
                tick_s = woke_s + TICK_S
                self._tick(woke_s)
                if self._measuring:
                    stats.over_time.append((woke_s - self._measured_from_s, stats.times.count))
                    on_tick(stats)

            if self._interval_s and not self._draining:
                self._start_due(woke_s)
            now_s = perf_counter()
            self._busy_s += now_s - woke_s
            until_s = min(tick_s, end_s)
            if self._interval_s and self._idle and not self._draining:
                until_s = min(until_s, self._due_s)
            events = select(max(0.0, until_s - now_s))
            woke_s = perf_counter()

            for key, event in events:
                if key.data.socket.fileno() < 0:  # closed by an earlier event
                    continue
                if event & WRITE:  # writing may close it, so reading waits for the next iteration
                    self._write(key.data)
                else:
                    self._receive(key.data, woke_s)

    def _receive(self, connection: _Connection, woke_s: float) -> None:
        codec = connection.codec
        try:
            data = connection.socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""

        now_s = perf_counter()
        self._lag_s += now_s - woke_s
        self._reads += 1
        if not data:
            self._abandon(connection, now_s, "broken connection")
            return

        try:
            responses = codec.receive(data)
        except ValueError, KeyError:  # malformed, or the response to no request
            self._abandon(connection, now_s, "no HTTP")
            return
        if codec.is_ending:
            self._close(connection)

        connection.holds_requests = True
        for client, response in responses:
            client.in_use = None
            self._handle_response(client, codec, response, now_s)
        connection.holds_requests = False
        if codec.unsent and not codec.is_ending:
            self._write(connection)

    def _handle_response(self, client: _Client, codec: Codec, response: bytes, now_s: float) -> None:
        """Record a response, and let its client continue: at once after a success, otherwise after a pause."""
        stats = self.stats
        is_success = self._workload.is_success(response)
        stats.responses += 1
        if not is_success:
            stats.errors[codec.error_kind(response)] += 1
        elif self._measuring:
            stats.times.record(int((now_s - client.began_s) * 1e6))
        if client.command is not None:
            self._workload.note_outcome(client.command, response if is_success else None)
        if self._on_exchange is not None:
            self._on_exchange(Exchange(client.number, client.command, client.began_s, now_s, response))
        if is_success:
            self._next(client, now_s)
        else:
            self._backing_off.append((now_s + retry_after_s(response), client))

    # --- requests ------------------------------------------------------------------------------------------------

    def _next(self, client: _Client, now_s: float) -> None:
        """Start an idle client's next request, if one is due."""
        if self._draining:
            return
        if not self._interval_s:
            self._start(client, now_s)
        else:
            self._idle.append(client)
            self._start_due(now_s)

    def _start_due(self, now_s: float) -> None:
        """Start the requests that are due in a fixed-rate load, as long as there are idle clients."""
        if (too_late := int((now_s - LATE_S - self._due_s) / self._interval_s)) > 0:
            self._due_s += too_late * self._interval_s
            self.stats.late += too_late if self._measuring else 0
        while self._idle and self._due_s <= now_s and not self._draining:
            due_s = self._due_s
            self._due_s += self._interval_s
            self._start(self._idle.popleft(), due_s)

    def _start(self, client: _Client, began_s: float) -> None:
        self._requests_left -= 1
        if not self._requests_left:
            self._draining = True

        node, data, client.command = self._workload.next_request(client.number)
        client.began_s = began_s
        connection = client.connections.get(node)
        if connection is None:
            connection = self._open(client.connections, node, self._workload.new_codec(node))
        client.in_use = connection
        connection.has_sent = False
        connection.codec.send(data, client)
        if not connection.holds_requests:
            self._write(connection)

    def _write(self, connection: _Connection) -> None:
        """Send as much as the socket accepts, and wait to send the rest."""
        codec = connection.codec
        connection.holds_requests = False
        try:
            sent = connection.socket.send(codec.unsent)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._abandon(connection, perf_counter(), "broken connection" if connection.has_sent else "no connection")
            return
        connection.has_sent = connection.has_sent or sent > 0
        codec.unsent = codec.unsent[sent:]
        events = READ | WRITE if codec.unsent else READ
        if events != connection.events:
            connection.events = events
            self._selector.modify(connection.socket, events, connection)

    # --- connections ---------------------------------------------------------------------------------------------

    def _open(self, pool: dict[int, _Connection], node: int, codec: Codec) -> _Connection:
        sock = self._connect(node)
        sock.setblocking(False)
        connection = pool[node] = _Connection(pool, node, sock, codec)
        self._selector.register(sock, connection.events, connection)
        return connection

    def _connect(self, node: int) -> socket.socket:
        """Begin to connect, or with TLS, block until that is done. A failure shows on the first send."""
        family, address = self._addresses[node]
        if self._tls is not None:
            try:
                return connect(self._named_addresses[node], self._tls)
            except OSError:
                return socket.socket(family)

        sock = socket.socket(family)
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError):
            sock.connect(address)
        return sock

    def _close(self, connection: _Connection) -> None:
        self._selector.unregister(connection.socket)
        connection.socket.close()
        del connection.pool[connection.node]

    def _abandon(self, connection: _Connection, now_s: float, error_kind: str) -> None:
        """Close a connection, and add an error to the statistics for each of its requests in flight."""
        self._close(connection)
        for client in connection.codec.waiting.values():
            client.in_use = None
            self.stats.errors[error_kind] += 1
            if client.command is not None:
                self._workload.note_outcome(client.command, None)
            if self._on_exchange is not None:
                exchange = Exchange(client.number, client.command, client.began_s, now_s, b"", connection.has_sent)
                self._on_exchange(exchange)
            self._backing_off.append((now_s, client))

    def _tick(self, now_s: float) -> None:
        for client in self._clients:
            if client.in_use is not None and now_s - client.began_s > self._timeout_s:
                self._abandon(client.in_use, now_s, "timeout")
        backing_off = self._backing_off
        self._backing_off = []
        for until_s, client in backing_off:
            if until_s <= now_s:
                self._next(client, now_s)
            else:
                self._backing_off.append((until_s, client))


def run_queue_wait_s() -> float:
    """Return the seconds that this process has waited for a CPU; 0 if the OS does not report it."""
    share = cpu_times_of("self")
    return share.waited_s if share else 0.0


def _resolve(address: Address) -> tuple[socket.AddressFamily, Any]:
    """Return the family and socket address for ``connect``. Raises ``OSError`` for an unknown host."""
    family, _, _, _, found = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)[0]
    return family, found
