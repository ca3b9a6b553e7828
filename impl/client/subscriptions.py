"""Live messages from any node that answers: the client side of ``GET /v1/events``.

Theory of operation
-------------------
A listener knows the *position* of the last message that it has returned. Positions are valid at every node, and
increase. If a stream ends or falls silent, another node is asked for the messages after that position, and a message at
or before it is dropped. So no message is lost, duplicated or out of order, whatever happens to the nodes.

``Events.link`` tells the program which node it hears from, or since when there is none.

If the client is far behind, the node reports a gap; the client then reads the missing messages page by page.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from itertools import cycle
from types import TracebackType
from typing import Final, NamedTuple, Self

import httpx2
import msgspec
import trio

from impl.chat.commands import Event, Missed, Rejected
from impl.chat.subscriptions.presence import InChat
from impl.client import outcomes
from impl.client.errors import NotDone, RequestInvalid, RequestRejected
from impl.client.outcomes import AttemptOutcome
from impl.client.requests import Request, event_of

SILENCE_S: Final = 15.0
"""A node sends something more often than this."""

CLOSING_S: Final = 1.0
"""The time for closing a stream while the caller is cancelled."""


class Connection(NamedTuple):
    """The functions and settings of a client that listening needs."""

    open: Callable[[str, Request], Awaitable[httpx2.Response]]
    """Sends a request to the node at a URL. The body of the answer is to be read."""
    missed: Callable[[int], Awaitable[Missed]]
    """Returns a page of the messages after a position."""
    pause: Callable[[int, float], Awaitable[bool]]
    """Waits before another attempt, longer after more of them; False if there is no time for one until a deadline."""
    urls: tuple[str, ...]
    """The URLs of the nodes; the first is asked first."""
    timeout_s: float


class Link(NamedTuple):
    """The way in which new messages reach a listener."""

    url: str
    """The address of the node that sends them; empty while there is none."""
    since: datetime
    """The time since which this is so."""


def _link_to(url: str) -> Link:
    return Link(url, datetime.now(UTC))


class Events:
    """Messages as they are posted, each once, in the order of the log. An async iterator, and a context that ends it.

    ``position`` is the ``since`` of ``Client.events`` with which another listener would continue. None: the stream has
    not begun yet. Raises ``NotDone`` if no node could be asked within the time of a call, ``RequestRejected`` and
    ``RequestInvalid`` if the user may not listen, or no longer.
    """

    def __init__(
        self,
        connection: Connection,
        request: Callable[[int | None], Request],
        position: int | None,
        people: Callable[[InChat], object] | None = None,
        link: Callable[[Link], object] | None = None,
    ) -> None:
        self.position = position
        self.link = _link_to("")
        """As it was when the last event was awaited. ``Client.events`` takes a function that is told of each change."""
        self._people = people
        self._tell_link = link
        self._connection = connection
        self._request = request
        self._urls = cycle(connection.urls)
        self._stream: _Stream | None = None
        self._arrived: deque[Event] = deque()

    def __aiter__(self) -> Self:
        return self

    async def begin(self) -> int:
        """Wait until a node has reported the position at which the stream begins. Chats that are read after this call
        are complete. Raises as the iterator does."""
        while self.position is None:
            await self._read()
        return self.position

    async def __anext__(self) -> Event:
        while not self._arrived:
            await self._read()
        event = self._arrived.popleft()
        self.position = event.message.message_id
        return event

    async def _read(self) -> None:
        """Handle the next event from a node."""
        if self._stream is None:
            url, self._stream = await self._open()
            self._set_link(url)
        try:
            found = await self._stream.next()
        except httpx2.RequestError:  # the node has left, or is silent
            found = None
        if found is None:
            self._set_link("")
            await self._leave()
        else:
            await self._take(*found)

    async def _take(self, name: str, message_id: int, data: bytes) -> None:
        position = self.position or 0
        if name == "people":
            if self._people is not None:
                self._people(msgspec.json.decode(data, type=InChat, strict=False))  # ids come as strings
        elif name == "gap":
            try:
                missed = await self._connection.missed(position)
            except BaseException:  # the next stream reports this gap again
                self._set_link("")
                with trio.move_on_after(CLOSING_S, shield=True):
                    await self._leave()
                raise
            self._arrived.extend(missed.events)
            if not missed.is_all:
                await self._leave()  # the next stream reports the rest of the gap, if there is any
        elif name == "message" and message_id > position:
            self._arrived.append(event_of(data))
        elif self.position is None:
            self.position = message_id

    async def _open(self) -> tuple[str, _Stream]:
        """Open a stream of the messages after the position, at the first node that has one. Returns its URL, too."""
        connection, attempts = self._connection, 0
        deadline = trio.current_time() + connection.timeout_s
        while True:
            attempts, request, url = attempts + 1, self._request(self.position), next(self._urls)
            try:
                response = await connection.open(url, request)
                if response.status_code == 200:
                    return url, _Stream(response)
                attempt = outcomes.of_response(request, response.status_code, await response.aread())
            except httpx2.RequestError as error:
                attempt = outcomes.of_error(error)
            self._set_link("")
            if isinstance(attempt.value, Rejected):
                raise RequestRejected(attempt.value, attempts=attempts, node=0, detail=attempt.detail)
            if attempt.outcome is AttemptOutcome.INVALID:
                raise RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=0)
            if not await connection.pause(attempts, deadline):
                detail = f"no node has opened a stream in {connection.timeout_s:g} s; the last: {attempt.detail}"
                raise NotDone(attempt.reason, detail, attempts=attempts, node=0)

    def _set_link(self, url: str) -> None:
        if url != self.link.url:
            self.link = _link_to(url)
            if self._tell_link is not None:
                self._tell_link(self.link)

    async def aclose(self) -> None:
        """End the stream; reading another event would open a new one."""
        self.link = _link_to("")  # the caller knows
        await self._leave()

    async def _leave(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            await stream.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.aclose()


class _Stream:
    """Server-sent events in the body of an answer."""

    def __init__(self, response: httpx2.Response) -> None:
        self._response = response
        self._pieces = response.aiter_bytes()
        self._begun = b""
        self._blocks: deque[bytes] = deque()

    async def next(self) -> tuple[str, int, bytes] | None:
        """The name, id and data of the next event; None at the end."""
        while True:
            while not self._blocks:
                piece = await anext(self._pieces, None)
                if piece is None:
                    return None
                *blocks, self._begun = (self._begun + piece).split(b"\n\n")
                self._blocks.extend(blocks)
            fields = dict(line.split(b": ", 1) for line in self._blocks.popleft().split(b"\n") if b": " in line)
            if b"data" in fields:
                return fields.get(b"event", b"message").decode("ascii"), int(fields.get(b"id", 0)), fields[b"data"]

    async def aclose(self) -> None:
        await self._response.aclose()
        with suppress(httpx2.HTTPError, httpx2.StreamError):
            # This ends the iterators of the HTTP library, which would otherwise be left to the garbage collector.
            await anext(self._pieces, None)
