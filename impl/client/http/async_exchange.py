"""Makes the HTTP requests of ``Client``, under asyncio or trio.

Requests go straight to a transport of httpx2. Its ``AsyncClient`` would add cookies, redirects and a log line with the
URL, none of which is wanted here.
"""

import asyncio
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Self

import anyio
import httpcore2  # noqa: F401 (httpx2 would import it during the first request, and use up that request's time)
import httpx2

from telegraft.impl.client.errors import Unsendable
from telegraft.impl.client.http.connections import SOCKET_EXTENSION, Transport
from telegraft.impl.client.http.exchange import (
    SOCKET_POLL_S,
    STREAMED_STATUSES,
    DeadlinePassed,
    HttpRequest,
    HttpResponse,
    all_headers,
    by_name,
)
from telegraft.impl.client.scheduling import asyncio_loop
from telegraft.impl.client.timeouts import AttemptTimer
from telegraft.impl.runtime.sockets.socket_progress import Socket, carried_bytes

CLOSE_TIMEOUT_S = 1.0
"""The time allowed for closing a response during cancellation."""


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
