"""Subscribes to chats during a run, and compares the delivered messages with the chat logs.

A ``Subscriber`` follows the chats of one user. It keeps reconnecting to any node, rotating through server-sent events,
long polling and a WebSocket with few credits. Its ``Behavior`` says where it resumes and how slowly it reads.

After all faults heal, ``delivery_error`` checks that no message was lost, duplicated, reordered, altered or delivered
to a non-member. A user who left a chat while disconnected receives only the departure (``spec.chat.subscriptions``).
"""

from __future__ import annotations

import random
import ssl
from bisect import bisect_right
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from itertools import count
from operator import attrgetter
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec
import trio

from harness.chat.workloads.client_calls import CLIENT_ERRORS
from harness.chat.workloads.subscription import Notice, Observer, Page, Subscription, ignore
from harness.chat.workloads.websocket_client import SocketClosed
from impl.chat.commands import Event, Message
from impl.client.client import Client
from impl.client.errors import NotDone, RequestInvalid
from impl.client.messages import as_logged
from impl.http.limits import PAGE_MAX_ITEMS
from impl.http.server import parse_bind
from impl.runtime.supervisor import TimeLimit
from spec.chat import Message as SpecMessage
from spec.chat import affected_members, without_text

TRANSPORTS: Final = ("events", "sync", "socket")
"""The subscription transports, named after their paths under /v1."""

MIN_CONNECTION_S: Final = 0.2

POLL_PAUSE_S: Final = 0.1

REWIND_EVENTS: Final = 40
"""How far back a subscriber may resume."""

DELETABLE_KINDS: Final = ("text", "reply", "edit", "react")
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


class Behavior(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """How one subscriber uses the service."""

    lane: int = 0
    """The workload client whose user it subscribes as."""
    transport: str = ""
    """One of ``TRANSPORTS``; by default all in turn."""
    uses_library: bool = False
    """Whether it reads server-sent events through the client library, which reconnects by itself."""
    connection_s: float = 4.0
    """The maximum duration of one connection."""
    start: Literal["last", "earlier", "now"] = "last"
    """Where each connection begins. Only with "last" must the subscriber receive every message."""
    one_chat: bool = False
    """Whether it follows one chat at a time. Requires another ``start`` than "last"."""
    stall_s: float = 0.0
    """The maximum time for which it stops reading."""
    presence: bool = False
    """Whether it asks who is online, and reports that it is typing."""
    token: bool = False
    """Whether it uses API tokens, which it sometimes revokes."""
    visitor: bool = False
    """Whether it subscribes as a visitor, if the run has any. Their chats and sessions change in every way."""
    node: int = 0
    """The only node that it connects to until the faults end; 0 for any."""


@dataclass
class Subscriber:
    """One user's subscriber and the messages it received."""

    client: Client
    rng: random.Random
    urls: Sequence[str]  # of the nodes
    connect: Callable[[str], Awaitable[trio.abc.Stream]] = connect_to
    first_transport: int = 0  # an index in ``TRANSPORTS``
    behavior: Behavior = field(default_factory=Behavior)
    observe: Observer = ignore
    subscriptions: list[Subscription] = field(default_factory=list)
    received: list[Event] = field(default_factory=list)
    received_by: Counter[str] = field(default_factory=Counter)  # the number of messages, by transport
    violation: str = ""  # the first message that was delivered when it should not have been, such as without a credit
    sessions_ended: int = 0  # during a subscription
    position: int = 0  # the last one that a node reported
    only_chat: int = 0
    is_acting: bool = True

    @property
    def user_id(self) -> int:
        assert self.client.user_id is not None
        return self.client.user_id

    @property
    def reader(self) -> Client:
        """The client used to subscribe."""
        return self.client

    async def run(self, move_on_after: TimeLimit = trio.move_on_after) -> None:
        """Subscribe until canceled."""
        for turn in count(self.first_transport):
            transport = self.behavior.transport or TRANSPORTS[turn % len(TRANSPORTS)]
            self.choose_chat()
            try:
                seconds = self.rng.uniform(MIN_CONNECTION_S, self.behavior.connection_s)
                await self.subscribe_for(transport, seconds, move_on_after)
            except (*CONNECTION_ERRORS, RequestInvalid):  # the checks judge refusals
                await trio.sleep(self.rng.uniform(POLL_PAUSE_S, 4 * POLL_PAUSE_S))

    def choose_chat(self) -> None:
        """Choose the chat to follow next, if any, giving rarely used chats the same chance as busy ones."""
        if self.behavior.one_chat:
            self.only_chat = self.rng.choice([0, *sorted({event.chat_id for event in self.received})])

    async def subscribe_for(self, transport: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Run ``subscribe`` for at most ``seconds``."""
        with move_on_after(seconds):
            await self.subscribe(transport)

    async def subscribe(self, transport: str) -> None:
        """Receive messages over one of ``TRANSPORTS`` until disconnected. Raises one of ``CONNECTION_ERRORS``."""
        behavior, rng = self.behavior, self.rng
        since = None if behavior.start == "now" else self.position
        if behavior.start == "earlier" and self.received:
            since = rng.choice(self.received[-REWIND_EVENTS:]).message.message_id - rng.randrange(2)
        urls = self.urls[behavior.node - 1 : behavior.node] or self.urls
        url = "" if behavior.uses_library and transport == "events" else rng.choice(urls)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.act)
            try:
                await self._connect(transport, url, since)
            except (*CONNECTION_ERRORS, *CLIENT_ERRORS) as error:
                lost = error  # raised below, outside of an exception group
            nursery.cancel_scope.cancel()
        raise lost

    async def _connect(self, transport: str, url: str, since: int | None) -> None:
        options = self.only_chat, self.behavior.presence, self.behavior.stall_s
        async with await self.connect(url) if url else nullcontext() as stream:
            while True:  # only polls return, and they share the connection
                subscription = Subscription(self.reader, transport, url, since, self.rng, self._record, *options)
                self.subscriptions.append(subscription)
                await subscription.run(stream)
                since = self.position
                await trio.sleep(self.rng.uniform(0, POLL_PAUSE_S))

    async def act(self) -> None:
        """Make the user's own requests during a connection."""
        if self.behavior.presence and self.received and self.rng.randrange(2):
            with suppress(*CLIENT_ERRORS):
                await self.reader.say_typing(self.received[-1].chat_id)

    def _record(self, subscription: Subscription, notice: Notice) -> None:
        self.observe(subscription, notice)
        if isinstance(notice, Page):
            self.position = notice.position
            self.received += notice.events
            self.received_by[subscription.transport] += len(notice.events)
            if subscription.credits < 0 and not self.violation:
                self.violation = f"{describe_delivery(self.user_id, notice.events[-1])} without a credit for it"

    def settle(self) -> None:
        """Stop stalling and changing chats, for the final checks."""
        self.is_acting = False
        self.behavior = msgspec.structs.replace(self.behavior, stall_s=0.0, node=0)
        for subscription in self.subscriptions[-1:]:
            subscription.stall_s = 0.0

    def first_error(self, logs: Logs) -> str:
        """Describe the first wrong delivery, or return an empty string."""
        if self.behavior.start == "last":
            return delivery_error(self.received, self.user_id, logs) or self.violation
        starts = [
            (one.events, one.events[0].message.message_id - 1 if one.since is None else one.since)
            for one in self.subscriptions
            if one.events
        ]
        errors = (delivery_error(events, self.user_id, logs, since) for events, since in starts)
        return next(filter(None, errors), self.violation)


class Subscribers:
    """All subscribers of a run."""

    def __init__(self, subscribers: Sequence[Subscriber], move_on_after: TimeLimit = trio.move_on_after) -> None:
        self._subscribers = subscribers
        self._compared = [one for one in subscribers if not one.behavior.visitor]  # visitors delete their chats
        self._move_on_after = move_on_after
        self.violation = ""
        """Describes the first delivery violation; empty if there is none."""

    @property
    def received_by(self) -> dict[str, int]:
        """The total number of messages received, by transport."""
        return {transport: sum(one.received_by[transport] for one in self._subscribers) for transport in TRANSPORTS}

    @property
    def wants_presence(self) -> bool:
        return any(subscriber.behavior.presence for subscriber in self._subscribers)

    @property
    def sessions_ended(self) -> int:
        return sum(subscriber.sessions_ended for subscriber in self._subscribers)

    async def run(self) -> None:
        """Run all subscribers until canceled."""
        async with trio.open_nursery() as nursery:
            for subscriber in self._subscribers:
                nursery.start_soon(subscriber.run, self._move_on_after)

    def settle(self) -> None:
        for subscriber in self._subscribers:
            subscriber.settle()

    async def compare(self, members: Mapping[int, Client]) -> str:
        """Wait for the subscribers to catch up, and set ``violation`` if their messages differ from the chats' logs.
        Return an error message on timeout, or an empty string."""
        logs = {}
        self.settle()
        missing = "the logs of all chats were not read"
        with self._move_on_after(CATCH_UP_S):
            readers = dict(members)
            for subscriber in self._compared:  # finds chats whose creation had an unknown outcome
                readers |= {chat.chat_id: subscriber.client for chat in (await subscriber.client.chats()).items}
            logs = {chat_id: await log_of(chat_id, client) for chat_id, client in readers.items()}
            missing = ""
            for subscriber in [one for one in self._compared if one.behavior.start == "last"]:
                while missing := missing_delivery(subscriber.received, subscriber.user_id, logs):  # noqa: ASYNC110 - no event to wait on
                    await trio.sleep(POLL_PAUSE_S)
        if logs:
            self.violation = next(filter(None, (one.first_error(logs) for one in self._compared)), "")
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
        log += map(as_logged, page.items)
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
        if user_id in affected_members(SpecMessage(*msgspec.structs.astuple(message)[: len(SpecMessage._fields)])):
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


def delivery_error(received: Sequence[Event], user_id: int, logs: Logs, position: int = 0) -> str:
    """Describe the first wrong delivery after ``position``, or return "". Messages that have not arrived yet are not
    errors."""
    intervals = {chat_id: memberships_of(user_id, log) for chat_id, log in logs.items()}
    newest = {chat_id: bisect_right(log, position, key=attrgetter("message_id")) for chat_id, log in logs.items()}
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
