"""Subscribes to new messages through ``GET /v1/events``, with failover between nodes.

A subscriber tracks the *position* of the last message that it returned. Positions increase and are valid on every node.
If a stream ends or times out, the subscriber resumes from that position on another node and drops anything at or before
it, so no message is lost, duplicated or reordered. If it is far behind, the node reports a gap, and the subscriber
fetches the missing messages page by page.

A restore from a backup ends the subscription. Nodes reject a position that was lost with it. A position that survived
is no proof that everything the program has read did, so a change of the cluster's *epoch* is treated alike.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import cycle
from typing import Final, NamedTuple, Self

import httpx2
import msgspec
import trio

from impl.chat.commands import Event, Missed, Rejected
from impl.chat.subscriptions.subscriber import ChatPresence
from impl.client import outcomes
from impl.client.errors import NotDone, RequestInvalid, RequestRejected
from impl.client.failures import Failures
from impl.client.outcomes import AttemptOutcome
from impl.client.requests import Request, event_of

STREAM_READ_TIMEOUT_S: Final = 15.0
"""The read timeout of a stream. A healthy node sends data more often than this."""

CLOSE_TIMEOUT_S: Final = 1.0
"""The time allowed for closing a stream during cancellation."""

CLUSTER_RESTORED: Final = "cluster-restored"
"""The reason with which a subscription is rejected after a restore."""


class StreamSource(NamedTuple):
    """The client functions and settings that a subscription needs."""

    open: Callable[[str, Request], Awaitable[httpx2.Response]]
    """Sends a request to the node at a URL and returns a streaming response."""
    missed: Callable[[int], Awaitable[Missed]]
    """Returns a page of the messages after a position."""
    pause: Callable[[int, float], Awaitable[bool]]
    """Backs off, given the number of attempts and the deadline. Returns False if there is no time for another attempt.
    """
    urls: tuple[str, ...]
    """The URLs of the nodes, in the order in which to try them."""
    timeout_s: float


async def open_stream(
    source: StreamSource, urls: Iterator[str], request: Request, on_failure: Callable[[], object] = lambda: None
) -> tuple[str, httpx2.Response]:
    """Send a request to one node after another. Return the URL of the first that accepts it, and its unread response.
    Raises ``RequestRejected``, ``RequestInvalid`` or ``NotDone``."""
    attempts, failures = 0, Failures()
    deadline = trio.current_time() + source.timeout_s
    while True:
        attempts, url = attempts + 1, next(urls)
        try:
            response = await source.open(url, request)
            if response.status_code == 200:
                return url, response
            attempt = outcomes.of_response(request, response.status_code, await response.aread())
        except httpx2.RequestError as error:
            attempt = outcomes.of_error(error)
        on_failure()
        if isinstance(attempt.value, Rejected):
            raise RequestRejected(attempt.value, attempts=attempts, node=0, detail=attempt.detail)
        failures.add(url, attempt)
        if attempt.outcome is AttemptOutcome.INVALID or failures.need_https(source.urls):
            raise RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=0)
        if not await source.pause(attempts, deadline):
            detail = f"no node opened a stream within {source.timeout_s:g} s; last error: {failures}"
            raise NotDone(failures.reason, detail, attempts=attempts, node=0)


class Link(NamedTuple):
    """The connection state of a subscription."""

    url: str
    """The URL of the connected node; empty while disconnected."""
    since: datetime
    """The time of the last change."""


def _link_to(url: str) -> Link:
    return Link(url, datetime.now(UTC))


class Events(trio.abc.AsyncResource):
    """An async iterator and context manager that yields new messages exactly once, in log order.

    To resume later, pass ``position`` as ``since`` to ``Client.events``; it is None until the stream has begun. Raises
    ``NotDone`` if no node is reachable within the call timeout, and ``RequestRejected`` or ``RequestInvalid`` if the
    user is not, or no longer, authorized. After the cluster was restored from a backup, it raises ``RequestRejected``
    with the reason ``cluster-restored``: discard cached messages, and open a new subscription.
    """

    def __init__(
        self,
        source: StreamSource,
        request: Callable[[int | None], Request],
        position: int | None,
        people: Callable[[ChatPresence], object] | None = None,
        link: Callable[[Link], object] | None = None,
        invitations: Callable[[], object] | None = None,
    ) -> None:
        self.position = position
        self.epoch: int | None = None
        """A number that changes whenever the cluster is restored (0 if it never was); None until connected."""
        self.link = _link_to("")
        """The connection state when the last event was awaited. ``Client.events`` accepts a callback for changes."""
        self._people = people
        self._on_link = link
        self._on_invitations = invitations
        self._source = source
        self._request = request
        self._urls = cycle(source.urls)
        self._url = ""  # of the stream
        self._stream: _Stream | None = None
        self._pending: deque[Event] = deque()

    def __aiter__(self) -> Self:
        return self

    async def begin(self) -> int:
        """Wait until the server reports the message id after which the stream starts, and return that id. A later read
        sees every message that precedes the stream. Raises the same errors as iterating over the stream."""
        while self.position is None:
            await self._read()
        return self.position

    async def __anext__(self) -> Event:
        while not self._pending:
            await self._read()
        event = self._pending.popleft()
        self.position = event.message.message_id
        return event

    async def _read(self) -> None:
        """Read and process one server-sent event, first opening a stream if none is open."""
        if self._stream is None:
            request = self._request(self.position)
            self._url, response = await open_stream(self._source, self._urls, request, lambda: self._set_link(""))
            self._stream = _Stream(response)
        try:
            found = await self._stream.next()
        except httpx2.RequestError:  # the node is gone, or the stream timed out
            found = None
        if found is None:
            self._set_link("")
            await self._close_stream()
            return
        name, message_id, data = found
        if name == "position":
            await self._check_epoch(int(msgspec.json.decode(data).get("epoch", 0)))
        self._set_link(self._url)  # only now, so that a link is never one to a restored cluster
        await self._handle(name, message_id, data)

    async def _check_epoch(self, epoch: int) -> None:
        if self.epoch not in (None, epoch):
            await self._close_stream()
            detail = "The cluster was restored from a backup. Discard cached messages, and subscribe again."
            raise RequestRejected(Rejected(CLUSTER_RESTORED, 0), attempts=1, node=0, detail=detail)
        self.epoch = epoch

    async def _handle(self, name: str, message_id: int, data: bytes) -> None:
        position = self.position or 0
        if name == "people":
            if self._people is not None:
                self._people(msgspec.json.decode(data, type=ChatPresence, strict=False))  # ids come as strings
        elif name == "invitations":
            if self._on_invitations is not None:
                self._on_invitations()
        elif name == "gap":
            try:
                missed = await self._source.missed(position)
            except BaseException:  # the next stream reports this gap again
                self._set_link("")
                with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                    await self._close_stream()
                raise
            self._pending.extend(missed.events)
            if not missed.is_all:
                await self._close_stream()  # the next stream reports the rest of the gap
        elif name == "message" and message_id > position:
            self._pending.append(event_of(data))
        elif self.position is None:
            self.position = message_id

    def _set_link(self, url: str) -> None:
        if url != self.link.url:
            self.link = _link_to(url)
            if self._on_link is not None:
                self._on_link(self.link)

    async def aclose(self) -> None:
        """Close the stream. Reading another event opens a new one."""
        self.link = _link_to("")  # no callback: the caller closed the stream
        await self._close_stream()

    async def _close_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            await stream.aclose()


class _Stream:
    """A parser for the server-sent events in a response body."""

    def __init__(self, response: httpx2.Response) -> None:
        self._response = response
        self._pieces = response.aiter_bytes()
        self._partial = b""
        self._blocks: deque[bytes] = deque()

    async def next(self) -> tuple[str, int, bytes] | None:
        """Return the name, id and data of the next event, or None if the stream has ended."""
        while True:
            while not self._blocks:
                piece = await anext(self._pieces, None)
                if piece is None:
                    return None
                *blocks, self._partial = (self._partial + piece).split(b"\n\n")
                self._blocks.extend(blocks)
            fields = dict(line.split(b": ", 1) for line in self._blocks.popleft().split(b"\n") if b": " in line)
            if b"data" in fields:
                return fields.get(b"event", b"message").decode("ascii"), int(fields.get(b"id", 0)), fields[b"data"]

    async def aclose(self) -> None:
        await self._response.aclose()
        with suppress(httpx2.HTTPError, httpx2.StreamError):
            # This ends the iterators of the HTTP library, which would otherwise be left to the garbage collector.
            await anext(self._pieces, None)
