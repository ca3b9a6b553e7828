"""Run an ASGI application, such as a streamed response, on an HTTP connection.

The application runs in the connection's task. ``send`` writes each piece of the response immediately, the first
together with the head. For a long-lived stream, the application can return early and leave the rest to a callback
(``Handover``). After a disconnect, ``receive`` reports it and ``send`` cancels the application, so an application that
only writes need not poll ``receive``.
"""

from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import unquote

import structlog
import trio

from telegraft.impl.http.application import ASGIApp, Disconnected, Message
from telegraft.impl.http.connection import SWITCHING, Connection
from telegraft.impl.http.parser import Head, Malformed, is_text
from telegraft.impl.http.redaction import redacted_target
from telegraft.impl.http.responses import (
    CHUNKED_LINE,
    LAST_CHUNK,
    WITHOUT_BODY,
    chunk,
    header_lines,
    internal_error,
    length_line,
)
from telegraft.impl.http.stream import ClientStream

log = structlog.get_logger("telegraft.http")

DISCONNECT: Message = {"type": "http.disconnect"}

HANDOVER = "telegraft.handover"
"""The name of the ASGI extension for ``Handover``."""

StreamHandler = Callable[[ClientStream, bytes], Awaitable[None]]
"""A callback that takes the client stream and the response head, which it must send first. If the head has
``CHUNKED_LINE``, the callback must send chunks."""


class Handover:
    """ASGI extension that lets an application delegate its response body to a callback."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.run: StreamHandler | None = None
        """Set after ``http.response.start``. Called once the application returns; the connection then closes."""

    def prepare(self) -> str:
        """Reserve capacity for a streaming response. Return "" on success, or else which limit was reached."""
        return self._connection.convert_to_stream()


def run_asgi(connection: Connection, head: Head, app: ASGIApp) -> Awaitable[None]:
    return AsgiCall(connection, head).run(app)


class InvalidResponse(Exception):
    """The application's response is not valid HTTP."""


class AsgiCall:
    """Runs the ASGI application for one request, and implements its ``receive`` and ``send`` callbacks."""

    def __init__(self, connection: Connection, head: Head) -> None:
        self._connection = connection
        self._head = head
        self._body_taken = False
        self._malformed = False  # whether the request body is malformed
        self._is_disconnected = False
        self._start: Message | None = None
        self._has_begun = False
        self._is_done = False
        self._has_no_body = False
        self._is_chunked = False
        self._bytes_left: int | None = None  # of the response, if it has a Content-Length
        self._handover = Handover(connection)

    async def run(self, app: ASGIApp) -> None:
        """Call the application. Raises ``Malformed`` for a malformed body, and ``trio.BrokenResourceError`` if the
        client disconnected or the response was cut short."""
        try:
            await app(self._scope(), self._receive, self._send)
        except Exception:
            log.exception("request failed", method=self._head.method, target=redacted_target(self._head.target))
        if self._handover.run is not None and self._start is not None:
            status = self._start["status"]
            lines = header_lines(self._start["headers"])
            if self._head.minor_version and status != SWITCHING:
                lines += CHUNKED_LINE
            head = self._connection.begin_response(self._head, status, lines)
            await self._handover.run(self._connection.stream, head)
            return
        if self._is_done:
            return
        if self._has_begun or self._is_disconnected:
            await self._connection.stream.abort()  # lets the client see that the response is incomplete
            raise trio.BrokenResourceError
        if self._malformed:
            raise Malformed
        await self._connection.send_response(self._head, internal_error())

    def _scope(self) -> dict[str, Any]:
        client, server = self._connection.stream.addresses
        return {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.1"},
            "http_version": f"1.{self._head.minor_version}",
            "method": self._head.method,
            "scheme": self._connection.stream.scheme,
            "path": unquote(self._head.path),
            "raw_path": self._head.path.encode("ascii"),
            "query_string": self._head.query.encode("ascii"),
            "root_path": "",
            "headers": self._head.headers,
            "client": client,
            "server": server,
            "extensions": {HANDOVER: self._handover},
        }

    async def _receive(self) -> Message:
        """Implement ASGI ``receive``: return the request body (in pieces if large), then wait for a disconnect."""
        try:
            if not self._body_taken:
                piece, has_more = await self._connection.receive_body()
                self._body_taken = not has_more
                return {"type": "http.request", "body": piece, "more_body": has_more}
            if not self._is_done:
                await self._connection.wait_for_disconnect()
                self._is_disconnected = True
        except Malformed:
            self._malformed = True
        except Disconnected:
            self._is_disconnected = True
        return DISCONNECT

    async def _send(self, message: Message) -> None:
        if self._is_done:
            return
        if message["type"] == "http.response.start":
            self._start = message
            return
        piece = message.get("body", b"")
        more = message.get("more_body", False)
        try:
            if self._has_begun:
                await self._connection.stream.send(self._framed(piece, more))
            else:
                await self._begin(piece, more)
            self._is_done = not more
        except trio.BrokenResourceError:
            self._connection.scope.cancel()
        if not self._is_done:
            await trio.lowlevel.checkpoint()  # an application that writes forever must not starve other tasks

    async def _begin(self, piece: bytes, more: bool) -> None:
        """Send the response's status line and headers, together with the first piece of its body."""
        if self._start is None:
            raise InvalidResponse("the response body was sent before its head")

        status = self._start["status"]
        lines = []
        for name, value in self._start.get("headers", ()):
            known = name.lower()
            if known == b"connection":
                self._connection.is_last |= b"close" in value.lower()
                continue
            if known == b"content-length":
                self._bytes_left = int(value)
            elif known == b"upgrade":
                lines.append((b"connection", b"upgrade"))  # RFC 9110, section 7.8
            lines.append((name, value))
        head = header_lines(lines)
        if not is_text(head, len(lines)):
            raise InvalidResponse(f"a header has a line break or a control character: {lines}")

        self._has_no_body = self._head.method == "HEAD" or status in WITHOUT_BODY
        if self._bytes_left is None and not self._has_no_body:  # HEAD does not show how long a stream would be
            if not more:
                head += length_line(status, len(piece))
            elif self._head.minor_version:
                self._is_chunked = True
                head += CHUNKED_LINE
            else:
                self._connection.is_last = True  # closing the connection delimits the response

        framed = self._framed(piece, more)
        self._has_begun = True
        await self._connection.stream.send(self._connection.begin_response(self._head, status, head, framed))

    def _framed(self, piece: bytes, more: bool) -> bytes:
        """Return a piece of the response body in its transfer encoding. Raises ``InvalidResponse``."""
        if self._has_no_body:
            return b""
        if self._is_chunked:
            return chunk(piece) if more else chunk(piece) + LAST_CHUNK
        if self._bytes_left is not None:
            self._bytes_left -= len(piece)
            if self._bytes_left < 0 or (self._bytes_left and not more):
                raise InvalidResponse("the body length does not match Content-Length")
        return piece
