"""Makes the HTTP requests of ``SyncClient`` on the calling thread.

h11 speaks the protocol, without httpcore2 around it, because that imports trio. The pool is ours because it must work
without a lock: Ctrl-C, a signal handler or a fork can come between any two statements. A thread takes a connection out
of the pool in one atomic step, and puts it back only after a complete response.
"""

import ssl
import time
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from string import punctuation
from typing import Self
from urllib.parse import quote

import h11
import httpx2

from telegraft.impl.client.http.blocking_sockets import SocketStream, connect
from telegraft.impl.client.http.connections import MAX_IDLE_CONNECTIONS, MAX_IDLE_S, https_context
from telegraft.impl.client.http.exchange import (
    STREAMED_STATUSES,
    HttpRequest,
    HttpResponse,
    all_headers,
    by_name,
)

READ_BYTES = 64 * 1024
MAX_HEAD_BYTES = 100 * 1024


class _Connection:
    """A connection to one node. It is in the set ``streams`` until it is closed or garbage collected."""

    def __init__(self, url: httpx2.URL, stream: SocketStream, streams: set[SocketStream]) -> None:
        self.stream = stream
        self._streams = streams
        streams.add(stream)
        finalizer = weakref.finalize(self, _close, stream, streams)
        finalizer.atexit = False  # other exit handlers may still send
        self._path_prefix = url.raw_path.rstrip(b"/")
        self._protocol = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
        self._idle_since_s = 0.0

    def close(self) -> None:
        _close(self.stream, self._streams)

    def release(self, idle: deque[_Connection]) -> None:
        """Return to the pool after a complete response, or close."""
        protocol = self._protocol
        if protocol.our_state is protocol.their_state is h11.DONE and len(idle) < MAX_IDLE_CONNECTIONS:
            protocol.start_next_cycle()
            self._idle_since_s = time.monotonic()
            idle.append(self)
        else:
            self.close()

    def is_usable(self) -> bool:
        """Return whether an idle connection can carry a request. It is readable only if the node has given it up."""
        return time.monotonic() - self._idle_since_s <= MAX_IDLE_S and not self.stream.is_readable()

    def exchange(self, request: HttpRequest, idle: deque[_Connection]) -> HttpResponse:
        self.stream.timer = request.timer
        self.stream.deadline = request.timer.deadline
        with suppress(httpx2.WriteError):  # a node may refuse a request and close before it has read all of it
            self._write(request)

        while not isinstance(head := self._next_event(), h11.Response):
            pass  # an informational response
        headers = by_name(list(head.headers))
        if request.is_streamed and head.status_code in STREAMED_STATUSES:
            return HttpResponse(head.status_code, headers, b"", _BlockingBody(self, request, idle))
        return HttpResponse(head.status_code, headers, b"".join(self.read_body()))

    def _write(self, request: HttpRequest) -> None:
        target = self._path_prefix + quote(request.path, safe=punctuation).encode("ascii")
        try:
            head = h11.Request(method=request.method, target=target, headers=all_headers(request))
        except h11.LocalProtocolError as error:
            raise httpx2.RemoteProtocolError(str(error)) from error

        self.stream.write(self._protocol.send(head))
        if request.body:
            self.stream.write(self._protocol.send(h11.Data(request.body)))
        self.stream.write(self._protocol.send(h11.EndOfMessage()))

    def read_body(self) -> Iterator[bytes]:
        """Yield the pieces of a response's body. Any exception closes the connection."""
        try:
            while isinstance(event := self._next_event(), h11.Data):
                yield bytes(event.data)
        except BaseException:
            self.close()
            raise

    def _next_event(self) -> object:
        try:
            while (event := self._protocol.next_event()) is h11.NEED_DATA:
                data = self.stream.read(READ_BYTES)
                if not data and self._protocol.their_state is h11.SEND_RESPONSE:
                    raise httpx2.RemoteProtocolError("Server disconnected without sending a response.")  # as for Client
                self._protocol.receive_data(data)
        except h11.RemoteProtocolError as error:
            raise httpx2.RemoteProtocolError(str(error)) from error
        return event


def _close(stream: SocketStream, streams: set[SocketStream]) -> None:
    stream.close()
    streams.discard(stream)


class _BlockingBody:
    def __init__(self, connection: _Connection, request: HttpRequest, idle: deque[_Connection]) -> None:
        self._connection = connection
        self._request = request
        self._idle = idle
        self._pieces = connection.read_body()
        self._is_reusable = False
        if request.is_subscription:
            connection.stream.timer = None

    def aiter_bytes(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        self._connection.stream.deadline = time.monotonic() + self._request.next_read_timeout_s()
        try:
            return next(self._pieces)
        except StopIteration:
            self._is_reusable = not self._request.is_subscription  # which several threads may close
            raise StopAsyncIteration from None

    async def aclose(self) -> None:
        if self._is_reusable:
            self._connection.release(self._idle)
        else:
            self._connection.close()


class BlockingHttp:
    """An ``Http`` whose coroutines block. Each thread in a call, and each subscription, has one connection."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._idle: dict[str, deque[_Connection]] = {}
        self._streams: set[SocketStream] = set()
        self._is_closed = False

    async def send(self, request: HttpRequest) -> HttpResponse:
        idle = self._idle.setdefault(request.url, deque())
        connection = _take_usable(idle) or self._connect(request)
        try:
            if self._is_closed:  # by another thread, which may have missed this connection
                raise httpx2.ConnectError("the client was closed")
            response = connection.exchange(request, idle)
        except BaseException:
            connection.close()
            raise

        if response.stream is None:
            connection.release(idle)
        return response

    def _connect(self, request: HttpRequest) -> _Connection:
        url = httpx2.URL(request.url)
        is_secure = url.scheme == "https"
        if is_secure and self._tls is None:
            self._tls = https_context()
        port = url.port or (443 if is_secure else 80)
        tls = self._tls if is_secure else None
        stream = connect(url.raw_host.decode("ascii"), port, tls, request.timer.connect_timeout_s)
        return _Connection(url, stream, self._streams)

    async def aclose(self) -> None:
        self._is_closed = True
        for stream in self._streams.copy():
            stream.close()


def _take_usable(idle: deque[_Connection]) -> _Connection | None:
    with suppress(IndexError):
        while True:
            connection = idle.pop()
            if connection.is_usable():
                return connection
            connection.close()
    return None
