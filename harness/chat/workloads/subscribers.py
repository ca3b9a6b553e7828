"""Clients that listen while others chat. The messages that they get are compared with the logs of the chats.

Theory of operation
-------------------
A ``Listener`` follows all chats of one user, from the beginning. Every few seconds it disconnects, and continues from
its position at any node, each time in another way: by a stream of events, by polling, or on a WebSocket with few
credits at a time. It keeps the messages in the order in which it gets them, and notes one for which it had no credit.

When everything is healed and the listeners have caught up, ``fault`` compares this with the whole logs: no message is
lost, doubled, out of order or altered, and none is shown that was posted while the user was no member. If a user left a
chat while its listener was disconnected, the listener gets the departure, and nothing else that it missed there
(``spec.chat.subscriptions``).

In runs with sessions, listeners use them, too, and some end meanwhile (``harness.chat.workloads.revoked_subscribers``).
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
from spec.chat import Message as Specified
from spec.chat import moved_by, without_text

WAYS: Final = ("events", "sync", "socket")
"""The ways to listen, named as their paths below /v1."""

STAY_S: Final = (0.2, 4.0)
"""The shortest and the longest time with one node and one way of listening."""

POLL_PAUSE_S: Final = 0.1

CREDITS: Final = 8
"""The most credits that a listener gives at once: few, so that messages wait for the next ones."""

WITHOUT_CREDITS_S: Final = 0.2
"""The longest time for which a listener gives no new credits."""

DELETED: Final = ("text", "reply", "edit")
"""Kinds of messages whose text may be gone when the log is read."""

CATCH_UP_S: Final = 20.0
"""The time for all listeners to catch up after everything is healed."""

LOST: Final = (NotDone, SocketClosed, OSError, trio.BrokenResourceError)
"""The ways in which a node stops serving a listener."""

Logs = Mapping[int, Sequence[Message]]
"""All messages of each chat."""


async def connect_to(url: str) -> trio.abc.Stream:
    return await trio.open_tcp_stream(*parse_bind(url.removeprefix("http://")))


def connecting(tls: ssl.SSLContext | None) -> Callable[[str], Awaitable[trio.abc.Stream]]:
    """Opens connections to nodes; ``tls`` is None for those that do not speak it."""
    if tls is None:
        return connect_to

    async def connect_securely(url: str) -> trio.abc.Stream:
        host, port = parse_bind(url.removeprefix("https://"))
        stream = await trio.open_tcp_stream(host, port)
        return trio.SSLStream(stream, tls, server_hostname=host, https_compatible=True)

    return connect_securely


@dataclass
class Listener:
    """The listener of one user, and the messages that it got."""

    client: Client
    rng: random.Random
    urls: Sequence[str]
    """The URLs of the nodes, for WebSockets."""
    connect: Callable[[str], Awaitable[trio.abc.Stream]] = connect_to
    """Opens a connection to the node at a URL."""
    first_way: int = 0
    """The place in ``WAYS`` of the first one; the others follow in turns."""
    told: list[Event] = field(default_factory=list)
    told_by: Counter[str] = field(default_factory=Counter)
    """The number of messages by way of listening."""
    violation: str = ""
    """The first message that should not have come at this time, in words: one without a credit, for example."""
    sessions_ended: int = 0
    """The number of sessions that ended while this listener used them."""

    @property
    def user_id(self) -> int:
        assert self.client.user_id is not None
        return self.client.user_id

    @property
    def reader(self) -> Client:
        """The client with which it listens."""
        return self.client

    @property
    def position(self) -> int:
        return self.told[-1].message.message_id if self.told else 0

    async def run(self, move_on_after: TimeLimit = trio.move_on_after) -> None:
        """Listen until cancelled."""
        for turn in count(self.first_way):
            way, before = WAYS[turn % len(WAYS)], len(self.told)
            try:
                await self.stay(way, self.rng.uniform(*STAY_S), move_on_after)
            except LOST:
                await trio.sleep(POLL_PAUSE_S)
            finally:
                self.told_by[way] += len(self.told) - before

    async def stay(self, way: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Listen in one way for some time. Raises as ``listen`` does."""
        with move_on_after(seconds):
            await self.listen(way)

    async def listen(self, way: str) -> None:
        """Listen in one of ``WAYS``, until a node ends it. Raises ``NotDone``, ``SocketClosed``, and the errors of a
        lost connection."""
        await {"events": self._stream, "sync": self._poll, "socket": self._socket}[way]()

    async def _stream(self) -> None:
        async with self.reader.events(self.position) as events:
            async for event in events:
                self.told.append(event)

    async def _poll(self) -> None:
        while True:
            missed = await self.reader.execute(CatchUp(self.user_id, self.position, 0))
            if isinstance(missed, Rejected):
                raise RequestRejected(missed, attempts=1, node=0)
            assert isinstance(missed, Missed)
            self.told += missed.events
            if missed.is_all:
                await trio.sleep(POLL_PAUSE_S)

    async def _socket(self) -> None:
        async with await self.connect(self.rng.choice(self.urls)) as stream:
            socket = Socket(stream)
            await socket.open(self.user_id, f"/v1/socket?since={self.position}", token=self.reader.token)
            while True:
                credits_left = self.rng.randint(1, CREDITS)
                await socket.say({"credits": credits_left})
                while credits_left > 0:
                    credits_left -= self._take(await socket.hear(), credits_left)
                with trio.move_on_after(self.rng.uniform(0, WITHOUT_CREDITS_S)):
                    self._take(await socket.hear(), 0)

    def _take(self, news: bytes, credits_left: int) -> int:
        """Keep the messages that a node has sent on a WebSocket. Returns their number."""
        events = missed_of(news).events
        if len(events) > credits_left and not self.violation:
            event = events[credits_left]
            self.violation = f"{words_of(self.user_id, event)} without a credit for it"
        self.told += events
        return len(events)


class Listeners:
    """All listeners of a run."""

    def __init__(self, listeners: Sequence[Listener], move_on_after: TimeLimit = trio.move_on_after) -> None:
        self._listeners = listeners
        self._move_on_after = move_on_after
        self.violation = ""
        """The first violation, in words; empty if each listener got the right messages."""

    @property
    def told(self) -> dict[str, int]:
        """The number of messages that all listeners got, by way of listening."""
        return {way: sum(listener.told_by[way] for listener in self._listeners) for way in WAYS}

    @property
    def sessions_ended(self) -> int:
        """The number of sessions that ended while a listener used them."""
        return sum(listener.sessions_ended for listener in self._listeners)

    async def run(self) -> None:
        """Listen until cancelled."""
        async with trio.open_nursery() as nursery:
            for listener in self._listeners:
                nursery.start_soon(listener.run, self._move_on_after)

    async def compare(self, members: Mapping[int, Client]) -> str:
        """Read the logs of all chats, each through the client of a member, wait for the listeners to catch up, and look
        for a fault. Returns in words which listener did not catch up in time, or an empty string."""
        logs = {}
        missing = "the logs of all chats were not read"
        with self._move_on_after(CATCH_UP_S):
            readers = dict(members)
            for listener in self._listeners:  # a chat whose creation has an unknown outcome is known to them alone
                readers |= {chat.chat_id: listener.client for chat in (await listener.client.chats()).items}
            logs = {chat_id: await log_of(chat_id, client) for chat_id, client in readers.items()}
            for listener in self._listeners:
                while missing := lacks(listener.told, listener.user_id, logs):  # noqa: ASYNC110 - nobody can tell us
                    await trio.sleep(POLL_PAUSE_S)
        if logs:
            faults = [fault(listener.told, listener.user_id, logs) for listener in self._listeners]
            self.violation = next(filter(None, faults + [one.violation for one in self._listeners]), "")
        return f"{missing} within {CATCH_UP_S:g} s after all faults healed" if missing else ""

    def write(self, path: Path) -> None:
        """Write the messages that each listener got: one JSON object a line, with the user, the chat and a message."""
        lines = [
            msgspec.json.encode(
                {"user_id": str(listener.user_id), "chat_id": str(event.chat_id), "message": event.message}
            )
            for listener in self._listeners
            for event in listener.told
        ]
        path.write_bytes(b"".join(line + b"\n" for line in lines))


async def log_of(chat_id: int, client: Client) -> list[Message]:
    """All messages of a chat, read by a member."""
    log: list[Message] = []
    while True:
        page = await client.read(chat_id, after=len(log), limit=PAGE_MAX_ITEMS)
        log += page.items
        if len(log) >= page.as_of:
            return log


class Stay(NamedTuple):
    """A time in a chat: the sequence numbers of its first and its last message."""

    first: int
    last: int
    is_over: bool  # whether the user left with the last message


def stays_of(user_id: int, log: Sequence[Message]) -> list[Stay]:
    """The times in which a user was a member of a chat."""
    stays: list[Stay] = []
    for message in log:
        if user_id in moved_by(Specified(*msgspec.structs.astuple(message))):
            if stays and not stays[-1].is_over:
                stays[-1] = Stay(stays[-1].first, message.seq, is_over=True)
            else:
                stays.append(Stay(message.seq, len(log), is_over=False))
    return stays


def lacks(told: Sequence[Event], user_id: int, logs: Logs) -> str:
    """A message that a listener has not got yet, in words; empty if it has caught up."""
    newest = {event.chat_id: event.message.seq for event in told}
    for chat_id, log in logs.items():
        last = max((stay.last for stay in stays_of(user_id, log)), default=0)
        if newest.get(chat_id, 0) < last:
            return f"user {user_id} was not told of message {last} of chat {chat_id}"
    return ""


def words_of(user_id: int, event: Event) -> str:
    """The beginning of every complaint: the listener, the message and its chat."""
    return f"user {user_id} was told of message {event.message.seq} of chat {event.chat_id}"


def fault(told: Sequence[Event], user_id: int, logs: Logs) -> str:
    """The first error in the messages that a listener got, in words; empty if there is none. The listener need not have
    caught up."""
    stays = {chat_id: stays_of(user_id, log) for chat_id, log in logs.items()}
    newest: dict[int, int] = {}
    position = 0
    for event in told:
        chat_id, message, name = event.chat_id, event.message, words_of(user_id, event)
        possible = [message]
        if message.kind in DELETED:
            possible.append(msgspec.structs.replace(message, text=without_text(message.kind, message.text)))
        if not any(found in possible for found in logs.get(chat_id, ())[message.seq - 1 : message.seq]):
            return f"{name}, which is not so in the log"
        if message.message_id <= position:
            return f"{name} twice, or too late"
        stay = next((stay for stay in stays[chat_id] if stay.first <= message.seq <= stay.last), None)
        if stay is None:
            return f"{name}, which was posted while it was no member"
        before = newest.get(chat_id, 0)
        is_departure = stay.is_over and message.seq == stay.last
        if message.seq != max(before + 1, stay.first) and not is_departure:
            return f"{name} after message {before}: those in between were lost"
        newest[chat_id], position = message.seq, message.message_id
    return ""
