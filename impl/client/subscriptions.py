"""Subscribes to new messages through ``GET /v1/events``, with failover between nodes.

A subscriber tracks the *position* of the last message that it returned. Positions increase and are valid on every node.
If a stream ends or times out, the subscriber resumes from that position on another node and drops anything at or before
it, so no message is lost, duplicated or reordered. If it is far behind, the node reports a gap, and the subscriber
fetches the missing messages page by page.

A restore from a backup ends the subscription. Nodes reject a position that was lost with it. A position that survived
is no proof that everything the program has read did, so a change of the cluster's *epoch* is treated alike.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime
from itertools import chain, cycle
from typing import Final, NamedTuple, Self, TypeAlias

import httpx2
import msgspec

from telegraft.impl.chat.commands import Event, Missed, Rejected
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.attempts.failures import Failures
from telegraft.impl.client.attempts.outcomes import AttemptOutcome
from telegraft.impl.client.callbacks import notify
from telegraft.impl.client.errors import NotDone, RequestInvalid, RequestRejected, TelegraftError
from telegraft.impl.client.forks import current_process
from telegraft.impl.client.http.exchange import HttpResponse, StreamedBody, header_number
from telegraft.impl.client.requests import Request, event_of
from telegraft.impl.client.timeouts import CallTimer

CLUSTER_RESTORED: Final = "cluster-restored"
"""The reason with which a subscription is rejected after a restore."""

_ServerEvent: TypeAlias = tuple[str, int, bytes]
"""The name, id and data of a server-sent event."""


class StreamSource(NamedTuple):
    """The client functions and settings that a subscription needs."""

    open: Callable[[str, Request, CallTimer], Awaitable[HttpResponse]]
    """Sends a request to the node at a URL and returns a streaming response. Waits for its turn until a deadline."""
    missed: Callable[[int], Awaitable[Missed]]
    """Returns a page of the messages after a position."""
    pause: Callable[[int, float], Awaitable[bool]]
    """Backs off, given the number of attempts and the deadline. Returns False if there is no time for another attempt.
    """
    urls: tuple[str, ...]
    """The URLs of the nodes, in the order in which to try them."""
    start_call: Callable[[], CallTimer]


async def open_stream(
    source: StreamSource, urls: Iterator[str], request: Request, on_failure: Callable[[], Awaitable[None]]
) -> tuple[str, StreamedBody]:
    """Send a request to one node after another. Return the URL of the first that accepts it, and its unread body.
    Raises ``RequestRejected``, ``RequestInvalid`` or ``NotDone``."""
    attempts = 0
    failures = Failures()
    timer = source.start_call()
    limited_until: dict[str, float] = {}  # each node has its own rate limits

    def wait_s(url: str) -> int:
        return math.ceil(max(limited_until[url] - timer.now(), 0)) if url in limited_until else 0

    while True:
        url = next(urls)
        if wait_s(url):
            if not await source.pause(attempts, timer.deadline):
                break
            continue

        attempts += 1
        try:
            response = await source.open(url, request, timer)
            if response.stream is not None:
                return url, response.stream
            attempt = outcomes.of_response(request, response.status, response.body)
            if response.status == 429:
                limited_until[url] = timer.now() + header_number(response.headers.get("retry-after", ""))
        except httpx2.RequestError as error:
            attempt = outcomes.of_error(error)
        await on_failure()
        if isinstance(attempt.value, Rejected):
            raise RequestRejected(attempt.value, attempts=attempts, node=0, detail=attempt.detail)
        failures.add(url, attempt, is_cut_short=timer.deadline - timer.now() < timer.attempt_timeout_s)
        if attempt.timed_out:
            timer.record_timeout(was_connecting=attempt.was_connecting)
        if attempt.outcome is AttemptOutcome.INVALID or failures.need_https(source.urls):
            raise RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=0)
        if not await source.pause(attempts, timer.deadline):
            break

    detail = f"no node opened a stream within {timer.deadline - timer.began_s:g} s; last error: {failures}"
    raise NotDone(failures.reason, detail, attempts=attempts, node=0, wait_s=min(map(wait_s, source.urls)))


class Link(NamedTuple):
    """The connection state of a subscription."""

    url: str
    """The URL of the connected node; empty while disconnected."""
    since: datetime
    """The time of the last change."""


def _link_to(url: str) -> Link:
    return Link(url, datetime.now(UTC))


class Events:
    """An async iterator and context manager that yields new messages exactly once, in log order.

    Entering it begins the subscription. A cancelled read loses no message, and the next one reconnects.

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
        self._reported_url = ""  # to the callback ``link``
        self._is_starting = False
        self._start_error: TelegraftError | None = None
        self._was_interrupted = False
        self._is_ended = False

    async def __aenter__(self) -> Self:
        """Begin the subscription. Errors and callbacks wait for the first read, where programs expect them."""
        self._is_starting = True
        try:
            await self.begin()
        except TelegraftError as error:
            self._start_error = error
        finally:
            self._is_starting = False
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    def __aiter__(self) -> Self:
        return self

    async def begin(self) -> int:
        """Wait until the server reports the message id after which the stream starts, and return that id. A later read
        sees every message that precedes the stream. Raises the same errors as iterating over the stream."""
        await self._report_start()
        while self.position is None:
            await self._read()
        return self.position

    async def __anext__(self) -> Event:
        await self._report_start()
        while not self._pending:
            await self._read()
        event = self._pending[0]
        self.position = event.message.message_id
        return self._pending.popleft()

    async def _report_start(self) -> None:
        self._stop_if_ended()
        error = self._start_error
        self._start_error = None
        if error is not None:
            raise error
        await self._set_link(self.link.url)

    async def _read(self) -> None:
        """Read and process one server-sent event, first opening a stream if none is open."""
        try:
            found = await self._next_event()
            if found is not None:
                await self._handle(*found)
        except BaseException as error:
            # An event may be half processed. The next stream repeats it.
            has_failed = isinstance(error, TelegraftError)
            self._was_interrupted = self._stream is not None and not has_failed
            await self._close_stream()
            if has_failed:
                await self._report_disconnection()
            raise
        if found is None:
            await self._close_stream()
            await self._report_disconnection()
            return

        # Callbacks come last, because they may raise, close the subscription or call the client.
        name, _, data = found
        await self._set_link(self._url)  # only now, so that a link is never one to a restored cluster
        if name == "people":
            await notify(self._people, msgspec.json.decode(data, type=ChatPresence, strict=False))
        elif name == "invitations":
            await notify(self._on_invitations)

    async def _next_event(self) -> _ServerEvent | None:
        self._stop_if_ended()
        stream = self._stream
        if stream is None or stream.process != current_process():
            return await self._connect()
        return await stream.next()

    async def _connect(self) -> _ServerEvent:
        """Open a stream, and return its first event."""
        urls = chain([self._url], self._urls) if self._was_interrupted else self._urls  # the node was not at fault
        self._was_interrupted = False
        request = self._request(self.position)
        deadline = None
        attempts = 0
        while True:
            self._url, body = await open_stream(self._source, urls, request, self._report_disconnection)
            stream = _Stream(body)
            self._stream = stream
            self._stop_if_ended()
            if first := await stream.next():
                return first

            # The node has just failed, or another kind of server has responded.
            await self._close_stream()
            await self._report_disconnection()
            attempts += 1
            deadline = deadline or self._source.start_call().deadline
            if not await self._source.pause(attempts, deadline):
                detail = f"the stream from {self._url} ended before its first event: check that this is a node's URL"
                raise NotDone("connection-lost", detail, attempts=attempts, node=0)

    def _check_epoch(self, epoch: int) -> None:
        if self.epoch not in (None, epoch):
            detail = "The cluster was restored from a backup. Discard cached messages, and subscribe again."
            raise RequestRejected(Rejected(CLUSTER_RESTORED, 0), attempts=1, node=0, detail=detail)
        self.epoch = epoch

    async def _handle(self, name: str, message_id: int, data: bytes) -> None:
        position = self.position or 0
        if name == "position":
            self._check_epoch(int(msgspec.json.decode(data).get("epoch", 0)))
            if self.position is None:
                self.position = message_id
        elif name == "gap":
            missed = await self._source.missed(position)
            self._pending.extend(missed.events)
            if not missed.is_all:
                await self._close_stream()  # the next stream reports the rest of the gap
        elif name == "message" and message_id > position:
            self._pending.append(event_of(data))

    async def _report_disconnection(self) -> None:
        self._stop_if_ended()
        await self._set_link("")

    async def _set_link(self, url: str) -> None:
        if url != self.link.url:
            self.link = _link_to(url)
        if url != self._reported_url and not self._is_starting:
            self._reported_url = url
            await notify(self._on_link, self.link)

    def _stop_if_ended(self) -> None:
        if self._is_ended:
            raise StopAsyncIteration

    async def end(self) -> None:
        """Close the stream and end the iteration, also if another task is waiting for an event."""
        self._is_ended = True
        await self.aclose()

    async def aclose(self) -> None:
        """Close the stream. Reading another event opens a new one."""
        self.link = _link_to("")
        self._reported_url = ""  # no callback: the caller closed the stream
        await self._close_stream()

    async def _close_stream(self) -> None:
        stream = self._stream
        self._stream = None
        if stream is not None and stream.process == current_process():
            await stream.body.aclose()


class _Stream:
    """A parser for the server-sent events in a response body."""

    def __init__(self, body: StreamedBody) -> None:
        self.body = body
        self.process = current_process()  # a forked child opens a stream of its own
        self._pieces = body.aiter_bytes()
        self._partial = b""
        self._blocks: deque[bytes] = deque()

    async def next(self) -> _ServerEvent | None:
        """Return the next event, or None if the stream has ended."""
        while True:
            while not self._blocks:
                try:
                    piece = await anext(self._pieces)
                except StopAsyncIteration, httpx2.RequestError:  # the node is gone, or the stream timed out
                    return None
                *blocks, self._partial = (self._partial + piece).split(b"\n\n")
                self._blocks.extend(blocks)
            fields = dict(line.split(b": ", 1) for line in self._blocks.popleft().split(b"\n") if b": " in line)
            if b"data" in fields:
                return fields.get(b"event", b"message").decode("ascii"), int(fields.get(b"id", 0)), fields[b"data"]
