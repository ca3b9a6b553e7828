"""Defines how the client makes one HTTP request. ``async_exchange`` and ``blocking_exchange`` implement that."""

from base64 import b64encode
from collections.abc import AsyncIterator, Mapping
from functools import lru_cache
from typing import NamedTuple, Protocol

import httpx2

from telegraft.impl.client.timeouts import AttemptTimer

STREAM_READ_TIMEOUT_S = 15.0
"""The read timeout of a stream. A healthy node sends data more often than this."""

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
