"""Subscribes to chats during a run, and compares the delivered messages with the chat logs.

A ``Subscriber`` follows all chats of one user from the beginning. Every few seconds it reconnects to any node and
resumes from its position, rotating through server-sent events, polling and a WebSocket with few credits.

After all faults heal, ``delivery_error`` checks that no message was lost, duplicated, reordered, altered or delivered
to a non-member. A user who left a chat while disconnected receives only the departure (``spec.chat.subscriptions``).
"""

from __future__ import annotations

import random
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import trio

from harness.chat.workloads.websocket_client import Socket, SocketClosed
from impl.chat.commands import CatchUp, Event, Message, Missed, Rejected
from impl.client.client import Client
from impl.client.errors import NotDone, RequestRejected
from impl.client.requests import missed_of
from impl.http.limits import PAGE_MAX_ITEMS
from impl.http.server import parse_bind
from impl.runtime.supervisor import TimeLimit
from spec.chat import Message as SpecMessage
from spec.chat import affected_members, without_text

TRANSPORTS: Final = ("events", "sync", "socket")
"""The subscription transports, named after their paths under /v1."""

CONNECTION_S: Final = (0.2, 4.0)
"""The minimum and maximum duration of one connection."""

POLL_PAUSE_S: Final = 0.1

CREDITS: Final = 8
"""The maximum credits granted at once: few, so that messages have to wait for more."""

WITHOUT_CREDITS_S: Final = 0.2
"""The maximum time for which a subscriber withholds credits."""

DELETABLE_KINDS: Final = ("text", "reply", "edit")
"""Kinds of messages whose text may be gone when the log is read."""

CATCH_UP_S: Final = 20.0
"""Timeout for all subscribers to catch up after the faults heal."""

CONNECTION_ERRORS: Final = (NotDone, SocketClosed, OSError, trio.BrokenResourceError)
"""The exceptions that indicate a lost subscription."""

Logs = Mapping[int, Sequence[Message]]
"""All messages of each chat."""


async def connect_to(url: str, tls: ssl.SSLContext | None = None) -> trio.abc.Stream:
    """Connect to a node's URL, over TLS if ``tls`` is given."""
    host, port = parse_bind(url.partition("://")[2])
    stream = await trio.open_tcp_stream(host, port)
    return stream if tls is None else trio.SSLStream(stream, tls, server_hostname=host, https_compatible=True)


@dataclass
class Subscriber:
    """One user's subscriber and the messages it received."""

    client: Client
    rng: random.Random
    urls: Sequence[str]  # of the nodes, for WebSockets
    connect: Callable[[str], Awaitable[trio.abc.Stream]] = connect_to
    first_transport: int = 0  # an index in ``TRANSPORTS``
    received: list[Event] = field(default_factory=list)
    received_by: Counter[str] = field(default_factory=Counter)  # the number of messages, by transport
    violation: str = ""  # the first message that was delivered when it should not have been, such as without a credit
    sessions_ended: int = 0  # during a subscription

    @property
    def user_id(self) -> int:
        assert self.client.user_id is not None
        return self.client.user_id

    @property
    def reader(self) -> Client:
        """The client used to subscribe."""
        return self.client

    @property
    def position(self) -> int:
        return self.received[-1].message.message_id if self.received else 0

    async def run(self, move_on_after: TimeLimit = trio.move_on_after) -> None:
        """Subscribe until canceled, rotating through the transports."""
        for turn in count(self.first_transport):
            transport, before = TRANSPORTS[turn % len(TRANSPORTS)], len(self.received)
            try:
                await self.subscribe_for(transport, self.rng.uniform(*CONNECTION_S), move_on_after)
            except CONNECTION_ERRORS:
                await trio.sleep(POLL_PAUSE_S)
            finally:
                self.received_by[transport] += len(self.received) - before

    async def subscribe_for(self, transport: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Run ``subscribe`` for at most ``seconds``."""
        with move_on_after(seconds):
            await self.subscribe(transport)

    async def subscribe(self, transport: str) -> None:
        """Receive messages over one of ``TRANSPORTS`` until disconnected. Raises one of ``CONNECTION_ERRORS``."""
        await {"events": self._stream, "sync": self._poll, "socket": self._socket}[transport]()

    async def _stream(self) -> None:
        async with self.reader.events(self.position) as events:
            async for event in events:
                self.received.append(event)

    async def _poll(self) -> None:
        while True:
            missed = await self.reader.execute(CatchUp(self.user_id, self.position, 0))
            if isinstance(missed, Rejected):
                raise RequestRejected(missed, attempts=1, node=0)
            assert isinstance(missed, Missed)
            self.received += missed.events
            if missed.is_all:
                await trio.sleep(POLL_PAUSE_S)

    async def _socket(self) -> None:
        async with await self.connect(self.rng.choice(self.urls)) as stream:
            socket = Socket(stream)
            await socket.open(self.user_id, f"/v1/socket?since={self.position}", token=self.reader.token)
            while True:
                credits_left = self.rng.randint(1, CREDITS)
                await socket.send_json({"credits": credits_left})
                while credits_left > 0:
                    credits_left -= self._record(await socket.receive_text(), credits_left)
                with trio.move_on_after(self.rng.uniform(0, WITHOUT_CREDITS_S)):
                    self._record(await socket.receive_text(), 0)

    def _record(self, frame: bytes, credits_left: int) -> int:
        """Record the messages in a WebSocket frame and return their number."""
        events = missed_of(frame).events
        if len(events) > credits_left and not self.violation:
            self.violation = f"{describe_delivery(self.user_id, events[credits_left])} without a credit for it"
        self.received += events
        return len(events)


class Subscribers:
    """All subscribers of a run."""

    def __init__(self, subscribers: Sequence[Subscriber], move_on_after: TimeLimit = trio.move_on_after) -> None:
        self._subscribers = subscribers
        self._move_on_after = move_on_after
        self.violation = ""
        """Describes the first delivery violation; empty if there is none."""

    @property
    def received_by(self) -> dict[str, int]:
        """The total number of messages received, by transport."""
        return {transport: sum(one.received_by[transport] for one in self._subscribers) for transport in TRANSPORTS}

    @property
    def sessions_ended(self) -> int:
        return sum(subscriber.sessions_ended for subscriber in self._subscribers)

    async def run(self) -> None:
        """Run all subscribers until canceled."""
        async with trio.open_nursery() as nursery:
            for subscriber in self._subscribers:
                nursery.start_soon(subscriber.run, self._move_on_after)

    async def compare(self, members: Mapping[int, Client]) -> str:
        """Wait for the subscribers to catch up, and set ``violation`` if their messages differ from the chats' logs.
        Return an error message on timeout, or an empty string."""
        logs = {}
        missing = "the logs of all chats were not read"
        with self._move_on_after(CATCH_UP_S):
            readers = dict(members)
            for subscriber in self._subscribers:  # finds chats whose creation had an unknown outcome
                readers |= {chat.chat_id: subscriber.client for chat in (await subscriber.client.chats()).items}
            logs = {chat_id: await log_of(chat_id, client) for chat_id, client in readers.items()}
            missing = ""
            for subscriber in self._subscribers:
                while missing := missing_delivery(subscriber.received, subscriber.user_id, logs):  # noqa: ASYNC110 - no event to wait on
                    await trio.sleep(POLL_PAUSE_S)
        if logs:
            errors = [delivery_error(subscriber.received, subscriber.user_id, logs) for subscriber in self._subscribers]
            self.violation = next(filter(None, errors + [one.violation for one in self._subscribers]), "")
        return f"{missing} within {CATCH_UP_S:g} s after all faults healed" if missing else ""

    def write(self, path: Path) -> None:
        """Write the received messages as JSON Lines, each with its user and chat."""
        records = [
            {"user_id": str(subscriber.user_id), "chat_id": str(event.chat_id), "message": event.message}
            for subscriber in self._subscribers
            for event in subscriber.received
        ]
        path.write_bytes(msgspec.json.Encoder().encode_lines(records))


async def log_of(chat_id: int, client: Client) -> list[Message]:
    """Return all messages of a chat. ``client`` must be a member."""
    log: list[Message] = []
    while True:
        page = await client.read(chat_id, after=len(log), limit=PAGE_MAX_ITEMS)
        log += page.items
        if len(log) >= page.as_of:
            return log


class Membership(NamedTuple):
    """A membership interval, given by the sequence numbers of its first and last message."""

    first: int
    last: int
    is_over: bool  # whether the user left with the last message


def memberships_of(user_id: int, log: Sequence[Message]) -> list[Membership]:
    """Return a user's membership intervals in a chat."""
    intervals: list[Membership] = []
    for message in log:
        if user_id in affected_members(SpecMessage(*msgspec.structs.astuple(message))):
            if intervals and not intervals[-1].is_over:
                intervals[-1] = Membership(intervals[-1].first, message.seq, is_over=True)
            else:
                intervals.append(Membership(message.seq, len(log), is_over=False))
    return intervals


def missing_delivery(received: Sequence[Event], user_id: int, logs: Logs) -> str:
    """Describe a message that the subscriber has not received yet; empty if it has caught up."""
    newest = {event.chat_id: event.message.seq for event in received}
    for chat_id, log in logs.items():
        last = max((interval.last for interval in memberships_of(user_id, log)), default=0)
        if newest.get(chat_id, 0) < last:
            return f"user {user_id} did not receive message {last} of chat {chat_id}"
    return ""


def describe_delivery(user_id: int, event: Event) -> str:
    """Return the common prefix of violation messages, which names the user, message and chat."""
    return f"user {user_id} received message {event.message.seq} of chat {event.chat_id}"


def delivery_error(received: Sequence[Event], user_id: int, logs: Logs) -> str:
    """Describe the first wrong delivery, or return "". Messages that have not arrived yet are not errors."""
    intervals = {chat_id: memberships_of(user_id, log) for chat_id, log in logs.items()}
    newest: dict[int, int] = {}
    position = 0
    for event in received:
        chat_id, message, name = event.chat_id, event.message, describe_delivery(user_id, event)
        possible = [message]
        if message.kind in DELETABLE_KINDS:
            possible.append(msgspec.structs.replace(message, text=without_text(message.kind, message.text)))
        if not any(found in possible for found in logs.get(chat_id, ())[message.seq - 1 : message.seq]):
            return f"{name}, which does not match the log"
        if message.message_id <= position:
            return f"{name} twice or out of order"
        interval = next((one for one in intervals[chat_id] if one.first <= message.seq <= one.last), None)
        if interval is None:
            return f"{name}, which was posted while the user was not a member"
        before = newest.get(chat_id, 0)
        is_departure = interval.is_over and message.seq == interval.last
        if message.seq != max(before + 1, interval.first) and not is_departure:
            return f"{name} after message {before}: those in between were lost"
        newest[chat_id], position = message.seq, message.message_id
    return ""
