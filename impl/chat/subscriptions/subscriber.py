"""Defines ``Subscriber``, which holds one client's position in the message stream and its queue of unread messages."""

import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from operator import attrgetter
from typing import NamedTuple, Protocol

from telegraft.impl.chat.commands import CatchUp, Cursor, ListMembers, Message, Missed, Rejected, Reply
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.files import listed_bytes
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.runtime.byte_limit import take_bytes
from telegraft.impl.runtime.event_loop import current_time, next_turn
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

RunQuery = Callable[[CatchUp | ListMembers, int, bool], Awaitable[Reply]]
"""Runs a query, given a session id (0 for none) and whether the read must be linearizable."""

_text_bytes = attrgetter("text_bytes")


class SharedMessage:
    """A message shared by the queues of its chat's subscribers."""

    __slots__ = ("chat_id", "message_id", "message", "text_bytes", "_encodings")

    def __init__(self, chat_id: int, message: Message) -> None:
        self.chat_id = chat_id
        self.message_id = message.message_id
        self.message: Message | None = message  # None once evicted
        self.text_bytes = len(message.text.encode())
        if message.files:
            self.text_bytes += listed_bytes(message.files)
        self._encodings: dict[Callable[[int, Message], bytes], bytes] = {}

    def encoded(self, encode: Callable[[int, Message], bytes]) -> bytes:
        """Return the message as encoded by ``encode``, caching the result."""
        text = self._encodings.get(encode)
        if text is None:
            assert self.message is not None
            text = self._encodings[encode] = encode(self.chat_id, self.message)
        return text

    def evict(self) -> None:
        """Free the message's text and encodings. A subscriber that still needs it rereads it from the state machine."""
        self.message = None
        self._encodings = {}


class Gap(NamedTuple):
    """Tells a subscriber that was far behind that the messages with ids in (``after``, ``position``] were skipped."""

    after: int
    position: int


class Ended(Exception):
    """The subscription has ended. ``reason`` is a machine-readable code, such as ``no-leader``."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Subscriptions(Protocol):
    """The methods of ``dispatcher.Dispatcher`` that the ``Subscriber`` and ``Presence`` classes call."""

    query: RunQuery
    limits: Limits
    is_dispatching: bool

    @property
    def last_id(self) -> int: ...
    @property
    def epoch(self) -> int: ...
    def follow(self, subscriber: Subscriber, missed: Missed) -> None: ...
    def fall_behind(self, subscriber: Subscriber) -> None: ...
    def remove(self, subscriber: Subscriber) -> None: ...
    def wake(self, subscribers: Iterable[Subscriber]) -> None: ...
    def users(self) -> Iterable[int]: ...
    def followers_of(self, chat_id: int) -> Iterable[Subscriber]: ...


class Subscriber:
    """One client's subscription to new messages, created by ``Dispatcher.subscribe``. Close it after use."""

    def __init__(
        self, dispatcher: Subscriptions, user_id: int, session_id: int, position: int, only_chat: int, *, skips: bool
    ) -> None:
        self.user_id = user_id
        self.session_id = session_id
        self.only_chat = only_chat
        self.position = position
        """The id of the last message read. Resuming from it misses nothing."""
        self.end_reason = ""
        """A stable reason code if the node has ended the subscription; otherwise empty."""
        self.needs_auth_check = False
        """Whether access may have been revoked. The next ``read`` or ``check`` finds out."""

        self.is_live = False
        self.chats: set[int] = set()  # the chats that it follows: all of the user's once it is live
        self.listed = 0  # the id of the last chat that it has been told to follow
        self.index = math.inf  # the log index after which changes of membership update ``chats``

        self.wake: Callable[[], object] = lambda: None
        """Called in the dispatcher's task when there may be something to read. It must be quick, and not raise."""
        self.query = dispatcher.query
        """Runs its queries. The API replaces it with a function that applies the user's quota."""
        self.authorized_at = current_time()
        """The time at which the state machine last checked its session."""
        self.last_write_at = self.authorized_at
        """The time at which something was last written to the client, if its connection is kept alive."""

        self.presence_updates: dict[int, ChatPresence] = {}
        """Pending presence updates by chat. The reader removes them."""
        self.wants_invitations = False
        self.has_invitation_news = False
        """Whether to tell the client that its user's pending invitations may have changed. The reader resets it."""

        self._dispatcher = dispatcher
        self._limits = dispatcher.limits
        self._has_begun = False
        self._cursor: Cursor | None = None
        self._is_all = False  # the last read of the state left no message unread
        self._skips = skips
        self._behind = 0  # messages read from the state since it was last live
        self._queue: list[SharedMessage] = []
        self._must_yield = False  # the last read from the queue was a whole step's worth of bytes

    async def read(self, limit: int = DEFAULT_LIMITS.read_events) -> Sequence[SharedMessage] | Gap:
        """Return up to ``limit`` unread messages, possibly none, or a ``Gap`` that says which messages were skipped.
        Raises ``Ended`` or ``NotDone``."""
        if self._must_yield:  # a client that reads quickly never makes its task wait
            self._must_yield = False
            await next_turn()
        if self.end_reason:
            raise Ended(self.end_reason)
        limit = min(limit, self._limits.read_events)
        if self.is_live:
            step, self._must_yield = take_bytes(self._queue[:limit], _text_bytes)
            events = self._pop(len(step))
            if events or not self._queue:
                return events
            self._dispatcher.fall_behind(self)
        return await self._catch_up(limit)

    def read_all_now(self, limit: int) -> Sequence[SharedMessage]:
        """Return all unread messages, if they are in the queue and at most ``limit``. Otherwise read nothing."""
        count = len(self._queue)  # 0 unless it is live
        if self.end_reason or count > limit or count > self._limits.read_events:
            return ()
        return self._pop(count)

    def skim(self) -> Sequence[SharedMessage]:
        """Return all queued messages, including evicted ones, for a reader that needs only their chats and ids."""
        events = self._queue
        if events:
            self._queue = []
            self.position = events[-1].message_id
        return events

    async def skip_to_now(self) -> None:
        """Become live without reading what was missed. Raises ``Ended`` or ``NotDone``."""
        while not self.is_live:
            self.position = ID_MAX
            await self.read()

    def _pop(self, limit: int) -> Sequence[SharedMessage]:
        """Remove and return up to ``limit`` messages from the queue; none if the first was evicted."""
        queue = self._queue
        if not queue or queue[0].message is None:  # eviction goes oldest first, so otherwise all are intact
            return []
        events = queue[:limit]
        del queue[:limit]
        self.position = events[-1].message_id
        return events

    async def _catch_up(self, limit: int) -> Sequence[SharedMessage] | Gap:
        """Read up to ``limit`` missed messages from the state machine. The result is empty only if none were missed.

        A subscriber that allows skipping and is too far behind gets a ``Gap`` instead.
        """
        if self._skips and self._behind >= self._limits.skip_events:
            gap = Gap(self.position, self._dispatcher.last_id)
            self.position = gap.position
            self._behind = 0
            return gap

        # Stop at the last id that the first reply reports. On a busy node, the current last id may never be reached.
        goal = math.inf
        while True:  # other tasks run between the steps, because a query with a cursor waits for its turn
            listed = self.listed
            reply = await self._read_state(limit, self._cursor)
            self.position = reply.position
            self._cursor = reply.cursor
            self._is_all = reply.is_all

            # ``self.listed`` changes if the dispatcher resets this subscriber during the query.
            if reply.is_all and listed == self.listed:
                self._dispatcher.follow(self, reply)
            if self.is_live:
                self._behind = 0
            else:
                self._behind += len(reply.events)

            goal = min(goal, reply.last_id)
            if reply.events or reply.position >= goal:
                return [SharedMessage(event.chat_id, event.message) for event in reply.events]

    async def check(self) -> None:
        """Check that the user may still read, without consuming messages. Raises ``Ended`` or ``NotDone``."""
        await self._read_state(1, Cursor())

    async def _read_state(self, limit: int, cursor: Cursor | None) -> Missed:
        """Query the state machine for messages after the current position. Raises ``Ended`` if access is denied."""
        self.needs_auth_check = False
        query = CatchUp(self.user_id, self.position, limit, self.only_chat, cursor, self.listed)
        is_linearizable = not self._has_begun  # the client may come from a node that is ahead of this one
        reply = await self.query(query, self.session_id, is_linearizable)
        if isinstance(reply, Rejected):
            raise Ended(reply.reason)
        assert isinstance(reply, Missed)
        self._has_begun = True
        self.authorized_at = current_time()
        return reply

    @property
    def epoch(self) -> int:
        """The cluster's epoch (``telegraft.impl.chat.store.epochs``). It is current after the first read."""
        return self._dispatcher.epoch

    @property
    def queued_messages(self) -> int:
        return len(self._queue)

    @property
    def is_readable(self) -> bool:
        """Whether ``read`` may return something."""
        return bool(self._queue) or not self.is_live or bool(self.end_reason)

    @property
    def has_more(self) -> bool:
        """Whether messages may be waiting behind those that ``read`` has just returned."""
        if self.is_live:
            return bool(self._queue) or self._dispatcher.is_dispatching
        return not self._is_all

    @property
    def needs_keep_alive(self) -> bool:
        """Whether nothing has been written to the client for ``stream_keep_alive_s``, so that a keep-alive is due."""
        return current_time() - self.last_write_at >= self._limits.stream_keep_alive_s

    def check_invariants(self) -> None:
        assert self.is_live or not self._queue, "only a live subscriber has a queue"
        assert len(self._queue) <= self._limits.queue_events, "a subscriber whose queue overflows falls behind"
        if self._queue:
            assert self.position < self._queue[0].message_id, "queued messages are unread"
        if self.only_chat and self.is_live:
            assert self.chats == {self.only_chat}, "a live subscriber of one chat follows exactly that chat"

    # --- called by the dispatcher ------------------------------------------------------------------------------------

    def put(self, events: Sequence[SharedMessage]) -> bool:
        """Append new messages to this subscriber's queue. Return False if the queue now exceeds its limit."""
        if events[0].message_id > self.position:
            self._queue.extend(events)
        else:  # some were read from the state
            self._queue.extend(event for event in events if event.message_id > self.position)
        return len(self._queue) <= self._limits.queue_events

    def drop(self, chat_id: int | None = None) -> None:
        """Discard unread messages and presence updates, for one chat or for all."""
        if chat_id is None:
            self._queue = []
            self.presence_updates = {}
        else:
            self._queue = [event for event in self._queue if event.chat_id != chat_id]
            self.presence_updates.pop(chat_id, None)

    def close(self) -> None:
        self._dispatcher.remove(self)
