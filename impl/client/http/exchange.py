"""Defines how the client makes one HTTP request, and implements that for asyncio and trio.

Requests go straight to a transport of httpx2. Its ``AsyncClient`` would add cookies, redirects and a log line with the
URL, none of which is wanted here.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple, Protocol, Self

import anyio
import httpx2

from telegraft.impl.client.errors import Unsendable
from telegraft.impl.client.http.connections import SOCKET_EXTENSION, Transport
from telegraft.impl.client.scheduling import asyncio_loop
from telegraft.impl.client.timeouts import AttemptTimer
from telegraft.impl.runtime.sockets.socket_progress import Socket, carried_bytes

STREAM_READ_TIMEOUT_S = 15.0
"""The read timeout of a stream. A healthy node sends data more often than this."""

CLOSE_TIMEOUT_S = 1.0
"""The time allowed for closing a response during cancellation."""

SOCKET_POLL_S = 0.5
"""The interval at which a request that is waiting asks the kernel for its progress."""

STREAMED_STATUSES = (200, 206)

MAX_CACHED_URLS = 256

USER_AGENT = "telegraft-python"


class HttpRequest(NamedTuple):
    method: str
    url: str  # of the node
    path: str
    headers: Mapping[str, str]
    body: bytes | None
    timer: AttemptTimer  # for the whole response, or the headers of a stream
    is_streamed: bool = False
    read_timeout_s: float = STREAM_READ_TIMEOUT_S
    is_subscription: bool = False  # a stream that is mostly idle, so its rate says nothing about the link

    def next_read_timeout_s(self) -> float:
        """Return how long to wait for the next piece of a stream."""
        return max(self.read_timeout_s, self.timer.queueing_s)


class StreamedBody(Protocol):
    def aiter_bytes(self) -> AsyncIterator[bytes]:
        """Iterate over the body. Raises ``httpx2.RequestError``."""

    async def aclose(self) -> None:
        """Release the connection, also in a cancelled task or while another task or thread reads."""


class HttpResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]  # by lower-case name
    body: bytes
    stream: StreamedBody | None = None  # instead of ``body``, if a streamed request succeeded


class DeadlinePassed(httpx2.ReadTimeout):
    """A request, which may have been sent, got no complete response by its deadline."""

    def __init__(self) -> None:
        super().__init__("no response in time")


class Http(Protocol):
    """The connections of a client in one process."""

    async def send(self, request: HttpRequest) -> HttpResponse:
        """Raises ``httpx2.RequestError``."""

    async def aclose(self) -> None: ...


@lru_cache(MAX_CACHED_URLS)
def _headers_for(url: str) -> dict[str, str]:
    parsed = httpx2.URL(url)
    headers = {"Host": parsed.netloc.decode("ascii"), "Accept": "*/*", "User-Agent": USER_AGENT}
    if parsed.userinfo:  # for a proxy
        login = f"{parsed.username}:{parsed.password}"
        headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"
    return headers


def all_headers(request: HttpRequest) -> list[tuple[str, str]]:
    """Return a request's own headers, and those that follow from its URL and its body."""
    own_names = {name.lower() for name in request.headers}
    headers = [header for header in _headers_for(request.url).items() if header[0].lower() not in own_names]
    headers += request.headers.items()
    if request.body is not None or request.method in ("POST", "PUT", "PATCH"):
        headers.append(("Content-Length", str(len(request.body or b""))))
    return headers


def by_name(headers: list[tuple[bytes, bytes]]) -> dict[str, str]:
    return {name.decode("latin-1").lower(): value.decode("latin-1") for name, value in headers}


def header_number(text: str) -> int:
    """Parse a header as a node id or a number of seconds; 0 if it is invalid."""
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= 9 else 0


class _LoopConnections(threading.local):
    """The connections of the calling thread's event loop, which no other loop can use."""

    transport: Transport | None = None
    loop: asyncio.AbstractEventLoop | None = None


class AsyncHttp:
    """Makes requests under asyncio or trio. ``transport`` replaces the network."""

    def __init__(self, transport: httpx2.AsyncBaseTransport | None, tls: ssl.SSLContext | None) -> None:
        self._given = transport
        self._tls = tls
        self._own = _LoopConnections()

    def _transport(self) -> httpx2.AsyncBaseTransport:
        if self._given is not None:
            return self._given
        own = self._own
        loop = asyncio_loop()
        if own.transport is None or loop is not own.loop:  # a program may call ``asyncio.run`` repeatedly
            own.transport = Transport(self._tls)
            own.loop = loop
        return own.transport

    async def send(self, request: HttpRequest) -> HttpResponse:
        with anyio.move_on_after(request.timer.left_s()) as scope:
            try:
                if request.timer.may_be_slow:
                    return await self._watched_exchange(request, scope)
                return await self._exchange(request, scope)
            except ssl.SSLError as error:  # under asyncio, httpx2 translates it only during the handshake
                raise httpx2.ReadError(str(error)) from error
            except httpx2.InvalidURL as error:
                raise Unsendable(f"the arguments do not fit into a URL: {error}") from None
        raise DeadlinePassed

    async def _watched_exchange(self, request: HttpRequest, scope: anyio.CancelScope) -> HttpResponse:
        """Make the request while another task reports the progress of its socket."""
        sockets: list[Socket | None] = [None]

        async def watch() -> None:
            while True:
                await anyio.sleep(SOCKET_POLL_S)
                request.timer.record_socket(carried_bytes(sockets[-1]))
                _follow(request.timer, scope)

        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(watch)
                response = await self._exchange(request, scope, sockets.append)
                tasks.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            failure = group.exceptions[0]
        else:
            return response
        raise failure  # outside the handler, so that it keeps its own context

    async def _exchange(
        self, request: HttpRequest, scope: anyio.CancelScope, on_socket: Callable[[Socket], None] | None = None
    ) -> HttpResponse:
        timer = request.timer
        timeouts = {
            "pool": timer.connect_timeout_s,
            "connect": timer.connect_timeout_s,
            "write": None,
            "read": request.read_timeout_s if request.is_subscription else None,
        }
        prepared = httpx2.Request(
            request.method,
            request.url + request.path,
            headers=all_headers(request),
            stream=httpx2.ByteStream(request.body or b""),
            extensions={"timeout": timeouts, SOCKET_EXTENSION: on_socket},
        )
        prepared.read()  # sets ``content``, which a given transport may use

        response = await self._transport().handle_async_request(prepared)
        headers = by_name(response.headers.raw)
        if request.is_streamed and response.status_code in STREAMED_STATUSES:
            return HttpResponse(response.status_code, headers, b"", _AsyncBody(request, response))
        try:
            pieces = []
            async for piece in response.aiter_bytes():
                pieces.append(piece)
                timer.record_read(len(piece))
                _follow(timer, scope)
            return HttpResponse(response.status_code, headers, b"".join(pieces))
        except BaseException:
            with anyio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await response.aclose()
            raise

    async def aclose(self) -> None:
        await self._transport().aclose()


def _follow(timer: AttemptTimer, scope: anyio.CancelScope) -> None:
    scope.deadline = anyio.current_time() + timer.left_s()  # the timer of a blocking client has another clock


class _AsyncBody:
    def __init__(self, request: HttpRequest, response: httpx2.Response) -> None:
        self._request = request
        self._response = response
        self._pieces = response.aiter_bytes()
        self._is_reading = False

    def aiter_bytes(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        self._is_reading = True
        try:
            if self._request.is_subscription:
                return await anext(self._pieces)
            with anyio.move_on_after(self._request.next_read_timeout_s()):
                piece = await anext(self._pieces)
                self._request.timer.record_read(len(piece))
                return piece
            raise DeadlinePassed
        except (ssl.SSLError, httpx2.StreamClosed) as error:
            raise httpx2.ReadError(str(error)) from error
        finally:
            self._is_reading = False

    async def aclose(self) -> None:
        with anyio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            await self._response.aclose()
            if not self._is_reading:
                # This ends the generators of the HTTP library, which would otherwise be left to the garbage collector.
                with suppress(httpx2.HTTPError):
                    async for _ in self:
                        pass
