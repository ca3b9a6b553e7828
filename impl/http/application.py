"""Defines what the server and an application expect of each other, and adapts such an application to ASGI.

An application gets a request's head and returns a complete response, which takes no messages or callbacks. For a
response that is streamed, it returns an ASGI application instead, which the server then runs
(``telegraft.impl.http.asgi``).
"""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from contextlib import suppress
from typing import Any, Protocol, TypeAlias

from telegraft.impl.http.parser import Fields, Head
from telegraft.impl.http.responses import CompleteResponse, encoded, length_line

Scope: TypeAlias = MutableMapping[str, Any]
Message: TypeAlias = MutableMapping[str, Any]
Receive: TypeAlias = Callable[[], Awaitable[Message]]
Send: TypeAlias = Callable[[Message], Awaitable[None]]
ASGIApp: TypeAlias = Callable[[Scope, Receive, Send], Awaitable[None]]


class Disconnected(Exception):
    """The client disconnected before completing its request, so no response can be sent."""


class Channel(Protocol):
    """The connection of the current request, as an application sees it."""

    content: bytes | None
    """The request's body, if all of it has arrived with the head."""

    has_ended: Callable[[], bool]
    """Returns whether the client has closed the connection or its sending half."""

    @property
    def peer(self) -> str:
        """The IP address of the other end, or "" if it is unknown."""

    async def receive_body(self, enough_bytes: int = ...) -> tuple[bytes, bool]:
        """Return the next piece of the body, and whether more follows, without waiting for more than ``enough_bytes``.
        Raises ``Disconnected`` and ``Malformed``."""

    async def wait_for_disconnect(self) -> None:
        """Wait until the client has closed the connection or its sending half. The body must have been read."""


class Application(ABC):
    """An application that the server calls directly. Other callers, such as tests, can use it through ASGI."""

    @abstractmethod
    async def respond(self, head: Head, channel: Channel) -> CompleteResponse | ASGIApp:
        """Serve a request. The errors of ``Channel.receive_body`` must propagate."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            response = await self.respond(_AsgiHead(scope), _AsgiChannel(scope, receive))
        except Disconnected:
            return
        if not isinstance(response, CompleteResponse):
            await response(scope, receive, send)
            return

        lines = response.headers + length_line(response.status, len(response.body))
        headers = [tuple(line.split(b": ", 1)) for line in lines.splitlines()]
        await send({"type": "http.response.start", "status": response.status, "headers": headers})
        await send({"type": "http.response.body", "body": response.body})


class Response:
    """A response with headers of its own, as an ASGI application. Subclasses stream their bodies."""

    def __init__(self, status: int, headers: Mapping[str, str], body: bytes | None = None) -> None:
        """Without a ``body``, the response states no length."""
        self.status = status
        self.headers = list(encoded(headers.items()))
        self._body = body or b""
        if body is not None:
            self.headers.append((b"content-length", b"%d" % len(body)))

    async def start(self, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status, "headers": self.headers})

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self.start(send)
        await send({"type": "http.response.body", "body": self._body})


class _AsgiHead(Head):
    """The head of a request that an ASGI server has parsed."""

    def __init__(self, scope: Scope) -> None:
        self.method = scope["method"]
        self.path = scope["path"].replace("%", "%25")  # ASGI has decoded it
        self.query = scope["query_string"].decode("latin-1")
        self.minor_version = int(scope["http_version"] != "1.0")
        self.fields = Fields(b"", 0)
        self.fields.headers = list(scope["headers"])
        self._values = []

        self.length = None
        with suppress(ValueError):
            self.length = int(self.value_of("Content-Length"))


class _AsgiChannel:
    def __init__(self, scope: Scope, receive: Receive) -> None:
        self.content: bytes | None = None
        self.has_ended: Callable[[], bool] = lambda: False
        self.peer: str = scope["client"][0] if scope.get("client") else ""
        self._receive = receive

    async def receive_body(self, enough_bytes: int = 1) -> tuple[bytes, bool]:
        message = await self._receive()
        if message["type"] == "http.disconnect":
            raise Disconnected
        return message.get("body", b""), message.get("more_body", False)

    async def wait_for_disconnect(self) -> None:
        await self._receive()
