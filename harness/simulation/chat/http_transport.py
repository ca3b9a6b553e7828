"""Provides the HTTP transport of simulated clients.

The client's transport takes a fifth of a run's CPU time, and reads the real clock to expire idle connections. Most
runs therefore use a small HTTP/1.1 client that raises the same exceptions; the others use the client's without expiry.

Some batches travel on a WebSocket instead, one message per frame, so that the checks of HTTP attempts cover that too.

A request's extensions can make the small client unusual: ``half_closes`` ends the sending half after the request, and
``on_body`` sees each piece of a response that may break off.
"""

import json
import math
import ssl
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from contextvars import ContextVar
from typing import TypeAlias

import httpx2
import trio

from telegraft.harness.chat.replay.api_model import find_operation
from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed
from telegraft.harness.http1 import skip_interim
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.scheduler import Process
from telegraft.impl.api.openapi import template
from telegraft.impl.api.routing import Operation
from telegraft.impl.client.http.connections import MAX_IDLE_S, SOCKET_EXTENSION, Transport
from telegraft.impl.http.header_formats import USER_HEADER
from telegraft.impl.http.parser import Body, ChunkedBody, Malformed

HTTPX_SEED_PERIOD = 7
"""One seed in this many uses the client's transport. It is coprime with the number of themes, so each gets both."""

SOCKET_PERIOD = 3
"""One batch in this many travels on a WebSocket."""

Send: TypeAlias = Callable[[httpx2.Request], Awaitable[httpx2.Response]]
Interceptor: TypeAlias = Callable[[httpx2.Request, Operation, dict[str, str], Send], Awaitable[httpx2.Response]]

INTERCEPTOR: ContextVar[Interceptor | None] = ContextVar("interceptor", default=None)
"""Sends each request for an API operation, given also the parameters in its path. Set it in the run's main task."""

_NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # httpx2 would load the system's certificates without a context


@contextmanager
def intercepted_by(interceptor: Interceptor | None) -> Iterator[None]:
    token = INTERCEPTOR.set(interceptor)
    try:
        yield
    finally:
        INTERCEPTOR.reset(token)


def new_transport(
    plan: Plan, journal: Journal, tls: ssl.SSLContext | None = None, process: Process | None = None
) -> httpx2.AsyncBaseTransport:
    """Return an HTTP transport with its own connection pool, for use on the simulated network.

    The connections belong to ``process`` or, by default, to the simulated process that sends the request.
    """
    uses_httpx = plan.seed % HTTPX_SEED_PERIOD == HTTPX_SEED_PERIOD - 1
    if not uses_httpx:
        return ObservedTransport(SmallTransport(tls), journal, process, tls)

    inner = Transport(tls or _NO_TLS, max_idle_s=math.inf)  # expiry would read the real clock
    return ObservedTransport(inner, journal, process, tls)


def uses_socket(request: httpx2.Request) -> bool:
    """Return whether a request is a batch that is sent on a WebSocket."""
    is_batch = request.method == "POST" and request.url.path == "/v1/messages"
    if not is_batch or "is_invalid" in request.extensions:
        return False
    return zlib.crc32(request.content) % SOCKET_PERIOD == 0


class ObservedTransport(httpx2.AsyncBaseTransport):
    """Passes requests to the interceptor, and counts the successful responses by route."""

    def __init__(
        self, inner: httpx2.AsyncBaseTransport, journal: Journal, process: Process | None, tls: ssl.SSLContext | None
    ) -> None:
        self._inner = inner
        self._journal = journal
        self._process = process
        self._tls = tls

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request, through ``INTERCEPTOR`` if it is an API operation, and count a success as route coverage."""
        send = self._send_on_socket if uses_socket(request) else self._inner.handle_async_request
        intercept = INTERCEPTOR.get()
        operation, path_parameters = find_operation(request.method, request.url.path)

        with self._process.entered() if self._process else nullcontext():
            if operation and intercept:
                response = await intercept(request, operation, path_parameters, send)
            else:
                response = await send(request)

        if operation is not None and not response.is_error:
            self._journal.coverage[f"route: {operation.method} {template(operation.path)}"] += 1
        return response

    async def _send_on_socket(self, request: httpx2.Request) -> httpx2.Response:
        """Send a batch as one frame per message on a new WebSocket, and join the responses into one."""
        connection = _Connection(pool=[])
        connection.report_socket(request)
        messages = json.loads(request.content)["messages"]
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")

        with connection.socket:
            await connection.connect(request.url, self._tls, request.extensions["timeout"]["connect"])
            socket = Socket(connection.stream)
            try:
                with _httpx_errors(None, httpx2.ReadTimeout, httpx2.ReadError):
                    await socket.open(int(request.headers.get(USER_HEADER, 0)), "/v1/socket?since=0", token=token)
                    for message in messages:
                        await socket.send_json({"messages": [message]})
                    frames = [json.loads(await socket.receive_text()) for _ in messages]
            except SocketClosed as closed:
                if not socket.status:
                    raise httpx2.ReadError(str(closed)) from closed

        if socket.status:  # the handshake was refused, so fall back to plain HTTP
            return await self._inner.handle_async_request(request)
        self._journal.coverage["messages sent on a WebSocket"] += 1
        # Each frame is either {"outcomes": [outcome]} or, if the message was refused, an error object.
        outcomes = [frame.get("outcomes", [frame])[0] for frame in frames]
        return httpx2.Response(200, headers=socket.headers, json={"outcomes": outcomes})

    async def aclose(self) -> None:
        await self._inner.aclose()


@contextmanager
def _httpx_errors(
    timeout_s: float | None, timeout_error: type[Exception], network_error: type[Exception]
) -> Iterator[None]:
    """Raise ``timeout_error`` if the block exceeds ``timeout_s``, and ``network_error`` if its connection fails."""
    try:
        with trio.fail_after(math.inf if timeout_s is None else timeout_s):
            yield
    except trio.TooSlowError as error:
        raise timeout_error("") from error
    except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise network_error(str(error)) from error


class _Connection(httpx2.AsyncByteStream):
    """A connection to a node. Iterating yields the body of the current response."""

    def __init__(self, pool: list[_Connection]) -> None:
        self.socket = trio.socket.socket()
        self.idle_since_s = 0.0
        self._pool = pool
        self._body: Body | None = None  # None if the body ends when the connection closes
        self._is_reusable = False

    def report_socket(self, request: httpx2.Request) -> None:
        """Let the client watch the progress of its request."""
        if on_socket := request.extensions.get(SOCKET_EXTENSION):
            on_socket(self.socket)

    async def connect(self, url: httpx2.URL, tls: ssl.SSLContext | None, timeout_s: float | None) -> None:
        """As in httpx2, connecting and the TLS handshake each get the whole timeout."""
        with _httpx_errors(timeout_s, httpx2.ConnectTimeout, httpx2.ConnectError):
            await self.socket.connect((url.host, url.port))
            self.stream: trio.abc.Stream = trio.SocketStream(self.socket)
        if url.scheme == "https":
            self.stream = trio.SSLStream(self.stream, tls or _NO_TLS, server_hostname=url.host, https_compatible=True)
            with _httpx_errors(timeout_s, httpx2.ConnectTimeout, httpx2.ConnectError):
                await self.stream.do_handshake()

    async def exchange(self, request: httpx2.Request, timeouts: dict[str, float | None]) -> httpx2.Response:
        """Send a request, and return the response as soon as its headers have arrived."""
        self._read_timeout_s = timeouts.get("read")
        self._extensions = request.extensions
        lines = [b"%b %b HTTP/1.1" % (request.method.encode(), request.url.raw_path)]
        lines += map(b": ".join, request.headers.raw)
        lines += [b"", request.content]

        # A server may respond and close before it has read the whole request.
        with suppress(httpx2.WriteError), _httpx_errors(timeouts.get("write"), httpx2.WriteTimeout, httpx2.WriteError):
            await self.stream.send_all(b"\r\n".join(lines))
            if request.extensions.get("half_closes"):
                self.socket.shutdown(trio.socket.SHUT_WR)

        data = b""
        while b"\r\n\r\n" not in (response := skip_interim(data)):
            data += await self._receive(may_end=False)
        head, _, self._unparsed = response.partition(b"\r\n\r\n")
        return self._begin_response(request, head)

    def _begin_response(self, request: httpx2.Request, head: bytes) -> httpx2.Response:
        """Parse the status line and headers, and return a response that streams its body from this connection."""
        status_line, *lines = head.split(b"\r\n")
        if not status_line.startswith(b"HTTP/1.1 "):
            raise httpx2.RemoteProtocolError(f"illegal status line: {status_line[:80]!r}")
        status = int(status_line.split()[1])

        headers = []
        for line in lines:
            name, _, value = line.partition(b":")
            headers.append((name.lower(), value.strip()))
        by_name = dict(headers)

        if request.method == "HEAD" or status in (204, 304):
            self._body = Body(0)
        elif by_name.get(b"content-length"):
            self._body = Body(int(by_name[b"content-length"]))
        elif b"transfer-encoding" in by_name:
            self._body = ChunkedBody()
        else:
            self._body = None
        self._keeps_alive = (b"connection", b"close") not in headers and not self.socket.did_shutdown_SHUT_WR
        return httpx2.Response(status, headers=headers, stream=self)

    async def _receive(self, *, may_end: bool) -> bytes:
        with _httpx_errors(self._read_timeout_s, httpx2.ReadTimeout, httpx2.ReadError):
            data = bytes(await self.stream.receive_some())
        if not data and not may_end:
            raise httpx2.RemoteProtocolError("the server disconnected before its response was complete")
        return data

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yield the body of the current response as it arrives."""
        body = self._body
        data = self._unparsed
        if body is None:  # no length was announced, so the body ends when the server closes the connection
            yield data
            while data := await self._receive(may_end=True):
                yield data
            return

        while True:
            try:
                excess = body.add(data)
            except Malformed as error:
                raise httpx2.RemoteProtocolError("illegal chunk") from error
            piece = body.take()
            if observe := self._extensions.get("on_body"):
                observe(piece)
            yield piece
            if body.is_complete:
                self._is_reusable = self._keeps_alive and not excess
                return
            data = await self._receive(may_end=False)

    async def aclose(self) -> None:
        """End the current response. Return the connection to the pool if it can be reused, or else close it."""
        if self._is_reusable:
            self._is_reusable = False
            self.idle_since_s = trio.current_time()
            self._pool.append(self)
        else:
            self.socket.close()


def _close_stale(pool: list[_Connection]) -> None:
    """Drop the idle connections that have expired, or that are readable because the server has closed them."""
    oldest_s = trio.current_time() - MAX_IDLE_S
    for connection in list(pool):
        if connection.idle_since_s < oldest_s or connection.socket.is_readable():
            pool.remove(connection)
            connection.socket.close()


class SmallTransport(httpx2.AsyncBaseTransport):
    """An HTTP/1.1 client on trio's sockets and clock. It takes only IP addresses, and requests of known length."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self._tls = tls
        self._idle: dict[tuple[str, bytes], list[_Connection]] = {}

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request on an idle connection to its server, or on a new connection if none is idle."""
        timeouts = request.extensions.get("timeout", {})
        pool = self._idle.setdefault((request.url.scheme, request.url.netloc), [])
        _close_stale(pool)

        is_new = not pool
        connection = _Connection(pool) if is_new else pool.pop()
        connection.report_socket(request)
        try:
            if is_new:
                await connection.connect(request.url, self._tls, timeouts.get("connect"))
            return await connection.exchange(request, timeouts)
        except BaseException:
            connection.socket.close()
            raise

    async def aclose(self) -> None:
        for pool in self._idle.values():
            while pool:
                pool.pop().socket.close()
