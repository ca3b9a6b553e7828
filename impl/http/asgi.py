"""Answers the requests of a connection by calling an ASGI application.

Theory of operation
-------------------
``Call`` is one request. The application runs in the task of the connection, and each piece of its answer is written at
once: ``send`` returns when the client, or the kernel, has taken the piece. An answer of one piece is written together
with its head.

*Streams.* An answer may last as long as the client stays. The application need not run for all that time: it hands the
stream over to a function that sends the rest (``Handover``).

*A client that has left.* ``receive`` reports this, and ``send`` cancels the application. So an application that writes
without end need not call ``receive`` at the same time.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

import structlog
import trio

from impl.http.connection import Connection, Respond
from impl.http.parser import Body, Head, Malformed, is_text
from impl.http.responses import WITHOUT_BODY, header_lines, internal_error, length_line
from impl.http.stream import ClientStream

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message

log = structlog.get_logger("telegraft.http")

LEFT: Message = {"type": "http.disconnect"}

HANDOVER = "telegraft.handover"
"""The name of the ASGI extension."""


Run = Callable[[ClientStream, bytes], Awaitable[None]]
"""A function that gets the stream to a client and the head of the answer, which it sends first."""


class Handover:
    """Lets an application hand the body of its answer over to another function."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.run: Run | None = None
        """Set after ``http.response.start``, and called when the application has returned. The connection ends with
        it."""

    def prepare(self) -> str:
        """To be called before the answer begins. Returns why the server has no room for a stream; empty if it has
        room."""
        return self._connection.change_to_stream()


def responding(app: ASGIApp) -> Respond:
    """Answers requests by calling the application."""

    async def respond(connection: Connection, head: Head, body: Body) -> None:
        await Call(connection, head, body).run(app)

    return respond


class BadAnswer(Exception):
    """The application's answer is not valid HTTP."""


class Call:
    """One call of an application."""

    def __init__(self, connection: Connection, head: Head, body: Body) -> None:
        self._connection = connection
        self._head = head
        self._body = body
        self._body_taken = False
        self._malformed = False  # the body
        self._has_left = False
        self._start: Message | None = None
        self._has_begun = False
        self._is_done = False
        self._has_no_body = False
        self._in_chunks = False
        self._bytes_left: int | None = None  # of the answer, if it states its length
        self._handover = Handover(connection)

    async def run(self, app: ASGIApp) -> None:
        """Raises ``Malformed`` for a malformed body, and ``trio.BrokenResourceError`` if the client has left or its
        answer was cut."""
        try:
            await app(self._scope(), self._receive, self._send)
        except Exception:
            log.exception("request failed", method=self._head.method, target=self._head.target)
        if self._handover.run is not None and self._start is not None:
            lines = header_lines(self._start["headers"])
            await self._handover.run(
                self._connection.stream, self._connection.begin_answer(self._head, self._start["status"], lines)
            )
            return
        if self._is_done:
            return
        if self._has_begun or self._has_left:
            await self._connection.stream.abort()  # the client sees that the answer was cut
            raise trio.BrokenResourceError
        if self._malformed:
            raise Malformed
        await self._connection.send_answer(self._head, internal_error())

    def _scope(self) -> dict[str, Any]:
        path, _, query = self._head.target.partition(b"?")
        client, server = self._connection.stream.addresses
        return {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.1"},
            "http_version": f"1.{self._head.minor_version}",
            "method": self._head.method,
            "scheme": self._connection.stream.scheme,
            "path": unquote(path.decode("ascii")),
            "raw_path": path,
            "query_string": query,
            "root_path": "",
            "headers": list(self._head.fields.headers),
            "client": client,
            "server": server,
            "extensions": {HANDOVER: self._handover},
        }

    async def _receive(self) -> Message:
        """The body, in one piece unless it is large; after it, the message that the client has left."""
        try:
            if not self._body_taken:
                await self._connection.read_body(self._body)
                self._body_taken = self._body.is_complete
                return {
                    "type": "http.request",
                    "body": self._body.take(),
                    "more_body": not self._body.is_complete,
                }
            if not self._is_done:
                await self._connection.client_has_left()
                self._has_left = True
        except Malformed:
            self._malformed = True
        except trio.BrokenResourceError:
            self._has_left = True
        return LEFT

    async def _send(self, message: Message) -> None:
        if self._is_done:
            return
        if message["type"] == "http.response.start":
            self._start = message
            return
        piece, more = message.get("body", b""), message.get("more_body", False)
        try:
            if self._has_begun:
                await self._connection.stream.send(self._framed(piece, more))
            else:
                await self._begin(piece, more)
            self._is_done = not more
        except trio.BrokenResourceError:
            self._connection.scope.cancel()
        if not self._is_done:
            await trio.lowlevel.checkpoint()  # an application that writes without end must let other tasks run

    async def _begin(self, piece: bytes, more: bool) -> None:
        """The head of the answer, and the first piece of its body."""
        if self._start is None:
            raise BadAnswer("a body came before its head")
        status, lines = self._start["status"], []
        for name, value in self._start.get("headers", ()):
            known = name.lower()
            if known == b"connection":
                self._connection.is_last |= b"close" in value.lower()
                continue
            if known == b"content-length":
                self._bytes_left = int(value)
            lines.append((name, value))
        head = header_lines(lines)
        if not is_text(head, len(lines)):
            raise BadAnswer(f"a header has a line break or a control character: {lines}")
        self._has_no_body = self._head.method == "HEAD" or status in WITHOUT_BODY
        if self._bytes_left is None and status not in WITHOUT_BODY:
            if not more:
                head += length_line(status, len(piece))
            elif self._head.minor_version:
                self._in_chunks = True
                head += b"transfer-encoding: chunked\r\n"
            else:
                self._connection.is_last = True  # the end of the connection is the end of the answer
        framed = self._framed(piece, more)
        self._has_begun = True
        await self._connection.stream.send(self._connection.begin_answer(self._head, status, head) + framed)

    def _framed(self, piece: bytes, more: bool) -> bytes:
        """A piece of the body in its transfer encoding. Raises ``BadAnswer``."""
        if self._has_no_body:
            return b""
        if self._in_chunks:
            chunk = b"%x\r\n%b\r\n" % (len(piece), piece) if piece else b""
            return chunk if more else chunk + b"0\r\n\r\n"
        if self._bytes_left is not None:
            self._bytes_left -= len(piece)
            if self._bytes_left < 0 or (self._bytes_left and not more):
                raise BadAnswer("the body has another length than its head says")
        return piece
