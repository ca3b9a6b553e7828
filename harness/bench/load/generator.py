"""The generator: many clients in one process, made so that the measured system never waits for it.

Theory of operation
-------------------
One loop waits for sockets and does, for each answer, as little as it can: read, take the time, ask the workload for the
next request, write. That takes some 50 µs, most of them in the system's calls. A *client* has one request in progress
at most, and one connection to each node that it talks to.

*Closed loop*: a client asks again as soon as it has its answer. *Open loop*: requests are due at a fixed rate, whether
or not earlier ones have been answered. Each goes to a client that is free, and its time runs from the instant at which
it was due, so that a stall of the system counts for all requests that had to wait. Requests that could not begin within
``LATE_S`` are not sent but counted.

Answers count from the end of the warm-up to the end of the run. The generator then waits for the requests in progress,
and counts only those that get no answer at all, as errors.

The loop measures itself: the share of time in which it was not waiting for answers, how long answers that had arrived
waited to be read, and how long it waited for a processor. Where one of them is large, the figures are in part those of
the generator, or of a busy machine, and ``Tally.doubt`` says so.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import ssl
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any, NamedTuple, Protocol, TypeAlias

from harness.bench.load import secure
from harness.bench.load.histogram import Histogram
from harness.bench.load.http1 import NotHttp, end_of, retry_after_s
from harness.run.machine_load import share_of

Address: TypeAlias = tuple[str, int]

REQUEST_TIMEOUT_S = 10.0
"""The node gives up earlier and says so; after this a connection is given up."""

LATE_S = 1.0
"""Open loop: how long a request may wait for a free client."""

TICK_S = 0.1
"""The interval at which requests without an answer are looked for, and the throughput is noted. A client that was
refused, or lost its connection, begins again with the next tick, or as much later as the answer asks it to."""

DRAIN_S = 10.0
"""The time after a run for the requests in progress. Those that have no answer then are errors of the run: a node that
serves some clients and forgets others must not look quick."""

RECEIVE_BYTES = 1 << 18

BUSY_FROM = 0.8
"""A loop that is busy for a larger share of the time is what limits the throughput."""

LAG_FROM = 0.1
"""If the generator causes a larger share of the median time of an answer, ``Tally.doubt`` says so."""

WAITED_FROM = 0.1
"""If the generator waits for a processor for a larger share of the run, so do the nodes beside it."""

READ, WRITE = selectors.EVENT_READ, selectors.EVENT_WRITE

ERRORS = {200: "done in part", 503: "not done", 504: "unknown"}
"""The meaning of each status of an answer that does not say *done*; others are refusals."""


class Ask(NamedTuple):
    """One request: the number of the node that gets it, all of its bytes, and what it means to the workload."""

    node: int
    data: bytes
    meaning: Any = None


class Workload(Protocol):
    def ask(self, client: int) -> Ask:
        """The next request of this client."""

    def is_done(self, answer: bytes) -> bool:
        """Whether an answer says that everything was done that was asked."""


def succeeded(answer: bytes) -> bool:
    """Whether the status of an answer is 2xx."""
    return answer[9:10] == b"2"


class Exchange(NamedTuple):
    """A request and its answer. ``answer`` is empty if none came; ``sent`` tells whether any byte went out."""

    client: int
    meaning: Any
    began_s: float
    ended_s: float
    answer: bytes
    sent: bool = True


@dataclass
class Tally:
    """The measurements between the end of the warm-up and the end of the run."""

    seconds: float = 0.0
    times: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)
    late: int = 0  # requests that were due and could not begin
    answered: int = 0  # from the first request to the last, warm-up and all
    over_time: list[tuple[float, int]] = field(default_factory=list)  # seconds of the run, answers so far
    busy: float = 0.0  # the share of time in which the generator was not waiting for answers
    lag_us: float = 0.0  # for how long an answer that had arrived waited to be read, on average
    waited: float = 0.0  # the share of time for which the generator waited for a processor

    @property
    def per_s(self) -> float:
        return self.times.count / self.seconds if self.seconds else 0.0

    @property
    def doubt(self) -> str:
        """The reason why the figures are not those of the system alone; empty if they are."""
        if self.waited > WAITED_FROM:
            return f"the machine was busy: the generator waited for a processor {self.waited:.0%} of the time"
        if self.busy > BUSY_FROM:
            return f"the generator was the bottleneck: it was busy {self.busy:.0%} of the time"
        if self.lag_us > LAG_FROM * self.times.percentile(0.5):
            return f"the generator added to the times: answers waited {self.lag_us:.0f} µs for it, on average"
        return ""


class _Connection:
    """One client's connection to one node."""

    __slots__ = ("client", "node", "socket", "events", "received", "unsent")

    def __init__(self, client: _Client, node: int, opened: socket.socket) -> None:
        self.client = client
        self.node = node
        self.socket = opened
        self.events = WRITE  # what the loop waits for: at first, that it is open
        self.received = b""
        self.unsent = b""


class _Client:
    """One client. ``in_use`` is the connection on which it waits for an answer."""

    __slots__ = ("number", "connections", "in_use", "began_s", "meaning", "sent")

    def __init__(self, number: int) -> None:
        self.number = number
        self.connections: dict[int, _Connection] = {}
        self.in_use: _Connection | None = None
        self.began_s = 0.0
        self.meaning: Any = None
        self.sent = False


class Generator:
    """Runs one load. ``addresses`` are the nodes, in the order in which the workload numbers them; ``rate`` is in
    requests/s, 0 for a closed loop. ``exchanged`` gets every request that has ended. ``tls``: for nodes that speak
    it."""

    def __init__(
        self,
        addresses: Sequence[Address],
        workload: Workload,
        clients: int,
        *,
        rate: float = 0.0,
        timeout_s: float = REQUEST_TIMEOUT_S,
        exchanged: Callable[[Exchange], None] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._addresses = [_resolved(address) for address in addresses]
        self._hosts = [host for host, _ in addresses]
        self._tls = tls
        self._workload = workload
        self._clients = [_Client(number) for number in range(clients)]
        self._interval_s = 1 / rate if rate else 0.0
        self._timeout_s = timeout_s
        self._exchanged = exchanged
        self._selector = selectors.DefaultSelector()
        self._free: deque[_Client] = deque()  # open loop: with nothing due
        self._resting: list[tuple[float, _Client]] = []  # until the next tick after this time
        self._due_s = 0.0  # open loop: when the next request is
        self._measuring = self._ending = False
        self._outside_s = self._lag_s = 0.0
        self._read = 0
        self.tally = Tally()

    def run(
        self, seconds: float, *, warm_up_s: float = 0.0, told: Callable[[Tally], None] = lambda tally: None
    ) -> Tally:
        """Load the nodes for this long. ``told`` gets the tally at every tick after the warm-up."""
        began_s = self._due_s = perf_counter()
        try:
            for client in self._clients:
                self._next(client, began_s)
            self._turn_until(began_s + warm_up_s, told)
            self._outside_s = self._lag_s = 0.0
            self._read = 0
            waited_s = queued_s()
            self._measuring, self._measured_from_s = True, perf_counter()
            self._turn_until(self._measured_from_s + seconds, told)
            self._finish(perf_counter(), queued_s() - waited_s)
            self._turn_until(perf_counter() + DRAIN_S, told)
            for client in self._clients:
                if client.in_use is not None:
                    self.tally.errors["no answer"] += 1
                    self._lost(client, perf_counter(), "no answer")
        finally:
            for client in self._clients:
                for connection in client.connections.values():
                    connection.socket.close()
            self._selector.close()
        return self.tally

    def _finish(self, now_s: float, waited_s: float) -> None:
        tally = self.tally
        tally.seconds = now_s - self._measured_from_s
        tally.waited = waited_s / tally.seconds
        tally.busy = self._outside_s / tally.seconds
        tally.lag_us = self._lag_s / max(self._read, 1) * 1e6
        self._measuring, self._ending = False, True

    # --- the loop ------------------------------------------------------------------------------------------------

    def _turn_until(self, end_s: float, told: Callable[[Tally], None]) -> None:
        """Serve sockets until then; while the run ends, until no request is in progress."""
        select, tally = self._selector.select, self.tally
        woke_s = perf_counter()
        tick_s = woke_s + TICK_S
        while woke_s < end_s:
            if woke_s >= tick_s:
                tick_s = woke_s + TICK_S
                self._tick(woke_s)
                if self._measuring:
                    tally.over_time.append((woke_s - self._measured_from_s, tally.times.count))
                    told(tally)
                if self._ending and not any(client.in_use for client in self._clients):
                    return
            if self._interval_s and not self._ending:
                self._start_due(woke_s)
            now_s = perf_counter()
            self._outside_s += now_s - woke_s
            until_s = min(tick_s, end_s)
            if self._interval_s and self._free and not self._ending:
                until_s = min(until_s, self._due_s)
            events = select(max(0.0, until_s - now_s))
            woke_s = perf_counter()
            for key, event in events:
                if key.data.socket.fileno() < 0:  # an event before this one has closed it
                    continue
                if event & WRITE:  # which may close it: what there is to read is seen in the next turn
                    self._write(key.data)
                else:
                    self._receive(key.data, woke_s)

    def _receive(self, connection: _Connection, woke_s: float) -> None:
        client = connection.client
        try:
            data = connection.socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        now_s = perf_counter()
        self._lag_s += now_s - woke_s
        self._read += 1
        if client.in_use is not connection:  # nothing was asked: the node closes an idle connection
            self._close(connection)
            return
        if connection.received:
            data = connection.received + data if data else b""
        try:
            end = end_of(data)
        except (NotHttp, ValueError):
            self._lost(client, now_s, "no HTTP")
            return
        if not data:
            self._lost(client, now_s, "broken connection")
        elif end == 0:
            connection.received = data
        else:
            connection.received = b""
            client.in_use = None
            is_done = self._workload.is_done(data)
            self._answered(client, data, now_s, is_done)
            if data.find(b"onnection: close", 0, data.find(b"\r\n\r\n")) >= 0:
                self._close(connection)
            if is_done:
                self._next(client, now_s)
            else:
                self._resting.append((now_s + retry_after_s(data), client))

    def _answered(self, client: _Client, data: bytes, now_s: float, is_done: bool) -> None:
        tally = self.tally
        tally.answered += 1
        if self._measuring:
            if is_done:
                tally.times.record(int((now_s - client.began_s) * 1e6))
            else:
                status = int(data[9:12])
                tally.errors[ERRORS.get(status) or f"refused ({status})"] += 1
        if self._exchanged is not None:
            self._exchanged(Exchange(client.number, client.meaning, client.began_s, now_s, data))

    # --- requests ------------------------------------------------------------------------------------------------

    def _next(self, client: _Client, now_s: float) -> None:
        """Let a client that is free make its next request, if one is due."""
        if self._ending:
            return
        if not self._interval_s:
            self._start(client, now_s)
        else:
            self._free.append(client)
            self._start_due(now_s)

    def _start_due(self, now_s: float) -> None:
        """Open loop: start the requests that are due, as far as there are free clients."""
        if (too_late := int((now_s - LATE_S - self._due_s) / self._interval_s)) > 0:
            self._due_s += too_late * self._interval_s
            self.tally.late += too_late if self._measuring else 0
        while self._free and self._due_s <= now_s:
            due_s = self._due_s
            self._due_s += self._interval_s
            self._start(self._free.popleft(), due_s)

    def _start(self, client: _Client, began_s: float) -> None:
        node, data, client.meaning = self._workload.ask(client.number)
        client.began_s = began_s
        client.sent = False
        connection = client.connections.get(node)
        if connection is None:
            connection = self._open(client, node)
            client.in_use, connection.unsent = connection, data  # sent when the connection is there
        else:
            client.in_use, connection.unsent = connection, data
            self._write(connection)

    def _write(self, connection: _Connection) -> None:
        """Send the unsent bytes; if the socket does not take all, the rest follows when it does."""
        client, data = connection.client, connection.unsent
        try:
            sent = connection.socket.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._lost(client, perf_counter(), "broken connection" if client.sent else "no connection")
            return
        client.sent = client.sent or sent > 0
        connection.unsent = data[sent:]
        events = READ | WRITE if connection.unsent else READ
        if events != connection.events:
            connection.events = events
            self._selector.modify(connection.socket, events, connection)

    # --- connections ---------------------------------------------------------------------------------------------

    def _open(self, client: _Client, node: int) -> _Connection:
        family, address = self._addresses[node]
        if self._tls is None:
            opened = socket.socket(family, socket.SOCK_STREAM)
        else:
            opened = secure.connected(self._tls, self._hosts[node], family, address)
        opened.setblocking(False)
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = client.connections[node] = _Connection(client, node, opened)
        if self._tls is None:
            with contextlib.suppress(OSError):  # in progress; whether it fails is seen when something is sent
                opened.connect(address)
        self._selector.register(opened, connection.events, connection)
        return connection

    def _close(self, connection: _Connection) -> None:
        self._selector.unregister(connection.socket)
        connection.socket.close()
        del connection.client.connections[connection.node]

    def _lost(self, client: _Client, now_s: float, why: str) -> None:
        """The request of this client gets no answer any more: its connection is given up."""
        assert client.in_use is not None
        self._close(client.in_use)
        client.in_use = None
        if self._measuring:
            self.tally.errors[why] += 1
        if self._exchanged is not None:
            self._exchanged(Exchange(client.number, client.meaning, client.began_s, now_s, b"", client.sent))
        self._resting.append((now_s, client))

    def _tick(self, now_s: float) -> None:
        for client in self._clients:
            if client.in_use is not None and now_s - client.began_s > self._timeout_s:
                self._lost(client, now_s, "timeout")
        resting, self._resting = self._resting, []
        for until_s, client in resting:
            if until_s <= now_s:
                self._next(client, now_s)
            else:
                self._resting.append((until_s, client))


def queued_s() -> float:
    """The seconds that this process has waited for a processor; 0 where the system does not count."""
    share = share_of("self")
    return share.waited_s if share else 0.0


def _resolved(address: Address) -> tuple[socket.AddressFamily, Any]:
    """The family and the address for ``connect``. Raises ``OSError`` for an unknown name."""
    family, _, _, _, found = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)[0]
    return family, found
