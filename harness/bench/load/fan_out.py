"""Measures fan-out: one client sends to a chat to which many subscribers hold event streams.

The next request is sent when all subscribers have the previous one's messages. Latency runs from the acknowledgment
until the last subscriber has the last message, and each message counts once per subscriber. One loop reads all streams
and only counts events; its CPU time is measured, because it can be the bottleneck.
"""

import selectors
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import perf_counter, process_time
from typing import Final

from telegraft.harness.bench.load.generator import RECEIVE_BYTES, Address, RawRequest, Stats, run_queue_wait_s
from telegraft.harness.bench.load.tls import connect
from telegraft.harness.bench.load.workloads import FanOut

MESSAGE: Final = b'\ndata: {"chat_id"'
"""The start of a message event's data."""

FIRST_EVENT: Final = b"\ndata: {}"
"""The data of the first event."""

TIMEOUT_S: Final = 10.0
"""Timeout for a response, and for a message to reach all subscribers."""


class SubstringCounter:
    """Counts the occurrences of a substring in a stream, including those that span chunks."""

    def __init__(self, substring: bytes) -> None:
        self._substring = substring
        self._end = b""  # shorter than the substring, so that nothing is counted twice

    def feed(self, chunk: bytes) -> int:
        """Return the number of occurrences that end in this chunk."""
        data = self._end + chunk
        self._end = data[1 - len(self._substring) :]
        return data.count(self._substring)


@dataclass
class FanOutGenerator:
    """Runs one fan-out load with ``clients`` subscribers. It is used like a ``Generator``."""

    addresses: Sequence[Address]
    workload: FanOut
    clients: int
    tls: ssl.SSLContext | None = None

    def __post_init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self._sockets: list[socket.socket] = []
        self._senders: dict[int, socket.socket] = {}  # by node
        self.stats = Stats()

    def run(
        self,
        seconds: float,
        *,
        warm_up_s: float = 0.0,
        on_start: Callable[[], None] = lambda: None,
        on_tick: Callable[[Stats], None] = lambda stats: None,
    ) -> Stats:
        """Send messages for ``seconds`` after the warm-up, calling ``on_tick`` after each."""
        stats = self.stats
        try:
            for client in range(self.clients):
                stream = self._stream(self.workload.subscribe(client))
                self._selector.register(stream, selectors.EVENT_READ, SubstringCounter(MESSAGE))
            on_start()
            began_cpu_s = process_time()
            warm_until_s = perf_counter() + warm_up_s
            while perf_counter() < warm_until_s:
                self._send_and_wait()
            began_s = perf_counter()
            began_waiting_s = run_queue_wait_s()
            began_working_s = process_time()
            while (now_s := perf_counter()) < began_s + seconds:
                stats.times.record(int(self._send_and_wait() * 1e6))
                stats.over_time.append((now_s - began_s, stats.times.count))
                on_tick(stats)
            stats.seconds = perf_counter() - began_s
            stats.waited = (run_queue_wait_s() - began_waiting_s) / stats.seconds
            stats.busy = (process_time() - began_working_s) / stats.seconds
            stats.cpu_s = process_time() - began_cpu_s
        except OSError as error:
            stats.errors[f"ended early: {error}"] += 1
        finally:
            for one in self._sockets:
                one.close()
            self._selector.close()
        return stats

    def _send_and_wait(self) -> float:
        """Send one request. Return the seconds from its acknowledgment until all subscribers have its messages."""
        request = self.workload.next_request(0)
        if request.node not in self._senders:
            self._senders[request.node] = self._connect(request.node)
        sender = self._senders[request.node]

        sender.sendall(request.data)
        response = sender.recv(RECEIVE_BYTES)
        acknowledged_s = perf_counter()
        if not self.workload.is_success(response):
            raise ConnectionError(f"a send failed with {response[:12].decode('latin-1')!r}")
        self.stats.responses += 1

        missing = self.clients * self.workload.per_request
        while missing:
            ready = self._selector.select(TIMEOUT_S)
            if not ready:
                raise TimeoutError(f"{missing} deliveries did not arrive")
            for key, _ in ready:
                assert isinstance(key.fileobj, socket.socket)
                try:
                    data = key.fileobj.recv(RECEIVE_BYTES)
                except BlockingIOError:  # only part of a TLS record has arrived
                    continue
                if not data:
                    raise ConnectionError("an event stream ended")
                missing -= key.data.feed(data)
        return perf_counter() - acknowledged_s

    def _stream(self, request: RawRequest) -> socket.socket:
        """Open an event stream and wait for its first event."""
        stream = self._connect(request.node)
        stream.sendall(request.data)
        received = b""
        while FIRST_EVENT not in received:
            chunk = stream.recv(RECEIVE_BYTES)
            if not chunk:
                raise ConnectionError("a node closed the connection before the first event")
            received += chunk
        stream.setblocking(False)
        return stream

    def _connect(self, node: int) -> socket.socket:
        connection = connect(self.addresses[node], self.tls, TIMEOUT_S)
        self._sockets.append(connection)
        return connection
