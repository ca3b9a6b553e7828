"""Makes the HTTP requests of ``SyncClient`` on the calling thread.

httpcore2 speaks the protocol. The pool is ours because it must work without a lock: Ctrl-C, a signal handler or a fork
can come between any two statements. A thread takes a connection out of the pool in one atomic step, and puts it back
only after a complete response.
"""

from __future__ import annotations

import ssl
import time
import weakref
from collections import deque
from contextlib import suppress
from string import punctuation
from typing import Self
from urllib.parse import quote

import httpcore2
import httpx2

from telegraft.impl.client.http.blocking_sockets import SocketStream, connect
from telegraft.impl.client.http.connections import LIMITS, MAX_IDLE_CONNECTIONS, https_context
from telegraft.impl.client.http.exchange import (
    STREAMED_STATUSES,
    HttpRequest,
    HttpResponse,
    all_headers,
    by_name,
)


class _Connection:
    """A connection to one node. It is in the set ``streams`` until it is closed or garbage collected."""

    def __init__(self, url: httpx2.URL, port: int, stream: SocketStream, streams: set[SocketStream]) -> None:
        self.stream = stream
        self._streams = streams
        streams.add(stream)
        finalizer = weakref.finalize(self, _close, stream, streams)
        finalizer.atexit = False  # other exit handlers may still send
        self._origin = httpcore2.Origin(url.raw_scheme, url.raw_host, port)
        self._path_prefix = url.raw_path.rstrip(b"/")
        self.protocol = httpcore2.HTTP11Connection(self._origin, stream, LIMITS.keepalive_expiry)

    def close(self) -> None:
        _close(self.stream, self._streams)

    def release(self, idle: deque[_Connection]) -> None:
        """Return to the pool after a complete response, or close."""
        if self.protocol.is_idle() and len(idle) < MAX_IDLE_CONNECTIONS:
            idle.append(self)
        else:
            self.close()

    def exchange(self, request: HttpRequest, idle: deque[_Connection]) -> HttpResponse:
        origin = self._origin
        target = self._path_prefix + quote(request.path, safe=punctuation).encode("ascii")
        url = httpcore2.URL(scheme=origin.scheme, host=origin.host, port=origin.port, target=target)
        prepared = httpcore2.Request(request.method, url, headers=all_headers(request), content=request.body)

        self.stream.timer = request.timer
        self.stream.deadline = request.timer.deadline
        try:
            response = self.protocol.handle_request(prepared)
            headers = by_name(response.headers)
            if request.is_streamed and response.status in STREAMED_STATUSES:
                return HttpResponse(response.status, headers, b"", _BlockingBody(self, request, response, idle))
            body = response.read()
        except httpcore2.ProtocolError as error:
            raise httpx2.RemoteProtocolError(str(error)) from error
        response.close()
        return HttpResponse(response.status, headers, body)


def _close(stream: SocketStream, streams: set[SocketStream]) -> None:
    stream.close()
    streams.discard(stream)


class _BlockingBody:
    def __init__(
        self, connection: _Connection, request: HttpRequest, response: httpcore2.Response, idle: deque[_Connection]
    ) -> None:
        self._connection = connection
        self._request = request
        self._response = response
        self._idle = idle
        self._pieces = response.iter_stream()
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
        except httpcore2.ProtocolError as error:
            raise httpx2.RemoteProtocolError(str(error)) from error

    async def aclose(self) -> None:
        if self._is_reusable:
            self._response.close()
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
        response = None
        while response is None:
            connection = _take_usable(idle) or self._connect(request)
            try:
                if self._is_closed:  # by another thread, which may have missed this connection
                    raise httpx2.ConnectError("the client was closed")
                response = connection.exchange(request, idle)
            except httpcore2.ConnectionNotAvailable:  # the node has closed an idle connection; nothing was sent
                connection.close()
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
        return _Connection(url, port, stream, self._streams)

    async def aclose(self) -> None:
        self._is_closed = True
        for stream in self._streams.copy():
            stream.close()


def _take_usable(idle: deque[_Connection]) -> _Connection | None:
    with suppress(IndexError):
        while True:
            connection = idle.pop()
            if not connection.protocol.has_expired():
                return connection
            connection.close()
    return None
