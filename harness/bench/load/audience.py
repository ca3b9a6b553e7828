"""An audience: many clients that listen to one chat, and one that talks there.

Theory of operation
-------------------
Each of the clients has a stream of events at one of the nodes. A request sends one message or more, and the next
request follows when all clients have them. The measured time runs from the acknowledgement until the last client has
the last message; each message counts once for each client that gets it. One loop reads all streams, and only counts
events (``Count``).

The processor time of that loop is measured. Where it takes most of the time, the figures are in part its own.
"""

from __future__ import annotations

import selectors
import socket
import ssl
from collections.abc import Callable, Sequence
from time import perf_counter, process_time
from typing import ClassVar, Final, Protocol

from harness.bench.load.generator import RECEIVE_BYTES, Address, Ask, Tally, Workload, queued_s

MESSAGE: Final = b'\ndata: {"chat_id"'
"""Begins the data of each event that is a message."""

BEGUN: Final = b"\ndata: {}"
"""The data of the first event."""

PATIENCE_S: Final = 10.0
"""The time limit for an answer, and for a message to reach all clients."""


class Talk(Workload, Protocol):
    """A workload with listeners. ``per_request`` messages are sent at a time."""

    per_request: ClassVar[int]

    def listen(self, client: int) -> Ask:
        """The request for the stream of a client."""


class Count:
    """Counts a text in data that arrives in pieces. The text may begin in one piece and end in a later one."""

    def __init__(self, wanted: bytes) -> None:
        self._wanted = wanted
        self._end = b""  # of the last piece: shorter than the text, so that nothing is counted twice

    def take(self, piece: bytes) -> int:
        """The number of texts that end in this piece."""
        data = self._end + piece
        self._end = data[1 - len(self._wanted) :]
        return data.count(self._wanted)


class Audience:
    """Used like a ``Generator``; ``clients`` is the number of those that listen."""

    def __init__(
        self, addresses: Sequence[Address], workload: Talk, clients: int, tls: ssl.SSLContext | None = None
    ) -> None:
        """``tls``: that of ``harness.bench.load.secure``, for nodes that speak it."""
        self._addresses = addresses
        self._tls = tls
        self._workload = workload
        self._clients = clients
        self._selector = selectors.DefaultSelector()
        self._sockets: list[socket.socket] = []
        self._speakers: dict[int, socket.socket] = {}  # by node
        self.tally = Tally()

    def run(
        self, seconds: float, *, warm_up_s: float = 0.0, told: Callable[[Tally], None] = lambda tally: None
    ) -> Tally:
        """Talk for this long. ``told`` gets the tally after each message."""
        tally = self.tally
        try:
            for client in range(self._clients):
                stream = self._stream(self._workload.listen(client))
                self._selector.register(stream, selectors.EVENT_READ, Count(MESSAGE))
            warm_until_s = perf_counter() + warm_up_s
            while perf_counter() < warm_until_s:
                self._say()
            began_s, began_waiting_s, began_working_s = perf_counter(), queued_s(), process_time()
            while (now_s := perf_counter()) < began_s + seconds:
                tally.times.record(int(self._say() * 1e6))
                tally.over_time.append((now_s - began_s, tally.times.count))
                told(tally)
            tally.seconds = perf_counter() - began_s
            tally.waited = (queued_s() - began_waiting_s) / tally.seconds
            tally.busy = (process_time() - began_working_s) / tally.seconds
        except (OSError, TimeoutError) as error:
            tally.errors[f"ended early: {error}"] += 1
        finally:
            for one in self._sockets:
                one.close()
            self._selector.close()
        return tally

    def _say(self) -> float:
        """Send a message. Returns the time from its acknowledgement until all clients have it, in seconds."""
        ask = self._workload.ask(0)
        if ask.node not in self._speakers:
            self._speakers[ask.node] = self._connect(ask.node)
        speaker = self._speakers[ask.node]
        speaker.sendall(ask.data)
        answer = speaker.recv(RECEIVE_BYTES)
        acknowledged_s = perf_counter()
        if not self._workload.is_done(answer):
            raise ConnectionError(f"a message was answered {answer[:12].decode('latin-1')!r}")
        self.tally.answered += 1
        missing = self._clients * self._workload.per_request
        while missing:
            ready = self._selector.select(PATIENCE_S)
            if not ready:
                raise TimeoutError(f"{missing} clients did not get a message")
            for key, _ in ready:
                assert isinstance(key.fileobj, socket.socket)
                try:
                    data = key.fileobj.recv(RECEIVE_BYTES)
                except BlockingIOError:  # only a part of a TLS record has come
                    continue
                if not data:
                    raise ConnectionError("a stream has ended")
                missing -= key.data.take(data)
        return perf_counter() - acknowledged_s

    def _stream(self, ask: Ask) -> socket.socket:
        """A stream that has begun."""
        stream = self._connect(ask.node)
        stream.sendall(ask.data)
        begun = b""
        while BEGUN not in begun:
            piece = stream.recv(RECEIVE_BYTES)
            if not piece:
                raise ConnectionError("a node has opened no stream")
            begun += piece
        stream.setblocking(False)
        return stream

    def _connect(self, node: int) -> socket.socket:
        address = self._addresses[node]
        connected = socket.create_connection(address, timeout=PATIENCE_S)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is not None:
            connected = self._tls.wrap_socket(connected, server_hostname=address[0])
        self._sockets.append(connected)
        return connected
