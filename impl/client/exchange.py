"""Defines how the client makes one HTTP request, and implements that for asyncio and trio.

Requests go straight to a transport of httpx2. Its ``AsyncClient`` would add cookies, redirects and a log line with the
URL, none of which is wanted here.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from base64 import b64encode
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple, Protocol, Self

import anyio
import httpx2

from impl.client.connections import Transport
from impl.client.errors import Unsendable
from impl.client.scheduling import asyncio_loop

STREAM_READ_TIMEOUT_S = 15.0
"""The read timeout of a stream. A healthy node sends data more often than this."""

CLOSE_TIMEOUT_S = 1.0
"""The time allowed for closing a response during cancellation."""

STREAMED_STATUSES = (200, 206)

MAX_CACHED_URLS = 256

USER_AGENT = "telegraft-python"


class HttpRequest(NamedTuple):
    method: str
    url: str  # of the node
    path: str
    headers: Mapping[str, str]
    body: bytes | None
    deadline: float  # for the whole response, or the headers of a stream
    connect_timeout_s: float
    is_streamed: bool = False
    read_timeout_s: float | None = None  # of a stream, in place of ``STREAM_READ_TIMEOUT_S``
    is_subscription: bool = False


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
        with anyio.CancelScope(deadline=request.deadline):
            try:
                return await self._exchange(request)
            except ssl.SSLError as error:  # under asyncio, httpx2 translates it only during the handshake
                raise httpx2.ReadError(str(error)) from error
            except httpx2.InvalidURL as error:
                raise Unsendable(f"the arguments do not fit into a URL: {error}") from None
        raise DeadlinePassed

    async def _exchange(self, request: HttpRequest) -> HttpResponse:
        timeouts = {
            "pool": request.connect_timeout_s,
            "connect": request.connect_timeout_s,
            "write": None,
            "read": (request.read_timeout_s or STREAM_READ_TIMEOUT_S) if request.is_streamed else None,
        }
        prepared = httpx2.Request(
            request.method,
            request.url + request.path,
            headers=all_headers(request),
            stream=httpx2.ByteStream(request.body or b""),
            extensions={"timeout": timeouts},
        )
        prepared.read()  # sets ``content``, which a given transport may use

        response = await self._transport().handle_async_request(prepared)
        headers = by_name(response.headers.raw)
        if request.is_streamed and response.status_code in STREAMED_STATUSES:
            return HttpResponse(response.status_code, headers, b"", _AsyncBody(response))
        try:
            return HttpResponse(response.status_code, headers, await response.aread())
        except BaseException:
            with anyio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await response.aclose()
            raise

    async def aclose(self) -> None:
        await self._transport().aclose()


class _AsyncBody:
    def __init__(self, response: httpx2.Response) -> None:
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
            return await anext(self._pieces)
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
