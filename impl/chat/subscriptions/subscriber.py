"""One listener: its position, and the messages that it has not read yet."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple, Protocol

import msgspec
import trio

from impl.chat.commands import CatchUp, ListMembers, Message, Missed, Rejected, Reply

QUEUE_EVENTS: Final = 1024
"""Messages in the queue of a live listener: more than clients send in one request. Each takes a few bytes here."""

READ_EVENTS: Final = 100
"""Messages in one read."""

QUIET_S: Final = 10.0
"""Silence after which a client gets a sign of life: proxies cut a silent connection after 60 s, and clients want to
know soon that a node is gone."""

SKIP_EVENTS: Final = 1000
"""Messages that a listener with ``skips`` reads from the state before it is told of a gap: what a person may scroll."""

Ask = Callable[[CatchUp | ListMembers, int, bool], Awaitable[Reply]]
"""Answers a query in a session (0: in none), from the state as it is or, for True, by a linearizable read."""


class Live:
    """A message on its way to the listeners of its chat."""

    __slots__ = ("chat_id", "message_id", "message", "_texts")

    def __init__(self, chat_id: int, message: Message) -> None:
        self.chat_id = chat_id
        self.message_id = message.message_id
        self.message: Message | None = message  # None: not kept any more
        self._texts: dict[Callable[[int, Message], bytes], bytes] = {}

    def encoded(self, encode: Callable[[int, Message], bytes]) -> bytes:
        """The message in the encoding of ``encode``, which is called once."""
        text = self._texts.get(encode)
        if text is None:
            assert self.message is not None
            text = self._texts[encode] = encode(self.chat_id, self.message)
        return text

    def forget(self) -> None:
        """Free the memory of the message. Only listeners that are far behind still have it in their queues."""
        self.message = None
        self._texts = {}


class InChat(msgspec.Struct, frozen=True):
    """The members of a chat who are there, and those who are typing, as user ids in ascending order. The listener's own
    user is there, too: if nobody is, the chat was deleted, or the user is no member any more."""

    chat_id: int
    here: tuple[int, ...]
    typing: tuple[int, ...]


class Gap(NamedTuple):
    """The listener has not been told of the messages after one position, up to another."""

    after: int
    position: int


class Ended(Exception):
    """The listener gets nothing more. ``reason`` is a short stable word."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Subscriptions(Protocol):
    """The part of ``dispatcher.Feed`` that subscribers and presence use."""

    ask: Ask

    @property
    def last_id(self) -> int: ...
    def follow(self, listener: Listener, missed: Missed) -> bool: ...
    def fall_behind(self, listener: Listener) -> None: ...
    def remove(self, listener: Listener) -> None: ...
    def wake(self, listeners: Iterable[Listener]) -> None: ...
    def users(self) -> set[int]: ...
    def live_in(self, chat_id: int) -> Iterable[Listener]: ...


class Listener:
    """One listener, made by ``Feed.listen``. Close it after use."""

    def __init__(
        self, feed: Subscriptions, user_id: int, session_id: int, position: int, only_chat: int, *, skips: bool
    ) -> None:
        self.user_id = user_id
        self.session_id = session_id
        self.only_chat = only_chat
        self.is_out = False  # it listens to one chat, of which the user is no member any more
        self.position = position
        """The id of the last message read. A listener that continues from there misses nothing."""
        self.why_ended = ""
        """The reason, a short stable word, if the node has ended the listener; otherwise empty."""
        self.may_have_ended = False
        """Whether it may have lost its right to read: the next read tells, and so does ``check``."""
        self.is_live = False
        self.chats: set[int] = set()  # the chats that it follows while it is live
        self.index = 0  # of the log: the changes up to there were read from the state
        self.wake: Callable[[], object] = _nobody
        """Called when there may be something to read."""
        self.asked_at = trio.current_time()
        """The time at which the state machine last checked its session."""
        self.quiet_since = self.asked_at
        """The time at which something was last written to the client, if its connection is kept alive."""
        self.in_chats: dict[int, InChat] = {}
        """Presence news by chat, for a listener that wants them. The reader takes them out."""
        self._feed = feed
        self._has_begun = False
        self._skips = skips
        self._behind = 0  # messages that were read from the state since it was live
        self._queue: deque[Live] = deque()

    async def read(self, limit: int = READ_EVENTS) -> Sequence[Live] | Gap:
        """The next messages, ``limit`` at most; none if there are none yet. Raises ``Ended`` and ``NotDone``."""
        if self.why_ended:
            raise Ended(self.why_ended)
        if self.is_live:
            events = [self._queue.popleft() for _ in range(min(len(self._queue), limit, READ_EVENTS))]
            if not events:
                return events
            if events[0].message is not None:  # the oldest are forgotten first
                self.position = events[-1].message_id
                return events
            self._feed.fall_behind(self)
        return await self._catch_up(min(limit, READ_EVENTS))

    async def _catch_up(self, limit: int) -> Sequence[Live] | Gap:
        if self._skips and self._behind >= SKIP_EVENTS:
            gap = Gap(self.position, self._feed.last_id)
            self.position, self._behind = gap.position, 0
            return gap
        reply = await self._ask(limit)
        self._has_begun = True
        self.position = reply.position
        self.is_out = bool(self.only_chat) and reply.is_all and not reply.chats
        if reply.is_all and self._feed.follow(self, reply):
            self._behind = 0
        else:
            self._behind += len(reply.events)
        return [Live(event.chat_id, event.message) for event in reply.events]

    async def check(self) -> None:
        """Check the right to read without reading anything. Raises ``Ended`` and ``NotDone``."""
        await self._ask(1)

    async def _ask(self, limit: int) -> Missed:
        self.may_have_ended = False
        query = CatchUp(self.user_id, self.position, limit, self.only_chat)
        reply = await self._feed.ask(query, self.session_id, not self._has_begun)
        if isinstance(reply, Rejected):
            raise Ended(reply.reason)
        assert isinstance(reply, Missed)
        self.asked_at = trio.current_time()
        return reply

    @property
    def has_news(self) -> bool:
        """Whether ``read`` may return something."""
        return bool(self._queue) or not self.is_live or bool(self.why_ended)

    @property
    def is_quiet(self) -> bool:
        """Whether the client has heard nothing for a while."""
        return trio.current_time() - self.quiet_since >= QUIET_S

    async def wait(self) -> None:
        """Wait until there may be something to read."""
        while not self.has_news:
            arrived = trio.Event()
            self.wake = arrived.set
            await arrived.wait()

    # --- for the feed ------------------------------------------------------------------------------------------------

    def put(self, events: Sequence[Live]) -> bool:
        """Put messages into the queue. False if it is full."""
        if events[0].message_id > self.position:
            self._queue.extend(events)
        else:  # some were read from the state
            self._queue.extend(event for event in events if event.message_id > self.position)
        return len(self._queue) <= QUEUE_EVENTS

    def drop(self, chat_id: int | None = None) -> None:
        """Drop the news that were not read, of one chat or of all."""
        self._queue = deque(event for event in self._queue if chat_id not in (None, event.chat_id))
        self.in_chats = {} if chat_id is None else {one: told for one, told in self.in_chats.items() if one != chat_id}

    def close(self) -> None:
        self._feed.remove(self)


def _nobody() -> None:
    """Nobody waits."""
