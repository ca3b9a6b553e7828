"""The feed of one node: delivers new messages, as they are applied, to the listeners of their chats.

Theory of operation
-------------------
A ``Listener`` has a *position*, the id of the last message that it has read. Ids grow in the order of the log, so a
position is valid at every node. While a listener is *live*, the feed puts new messages into its queue. A listener that
is new, or whose queue is full, is *behind*: it reads the messages that it has missed from the state machine
(``impl.chat.store.change_log``), at its own pace, and is live again when it has read all. So nobody waits for a
slow reader, and a slow reader loses nothing.

*The first read* of a listener is linearizable: it shows all that was acknowledged before. So a client that comes from
another node finds no gap here, even if this node was behind, and a session that has ended opens no stream.

*Rights.* The feed follows memberships by the changes that entries make. Any other event that may end a listener's right
to read makes the listener fall behind, so that the state machine checks it again: the end of a session of its user, a
group that begins to require sessions, a state that a snapshot has replaced. A reader that may be told nothing now, as a
WebSocket without credits, has it checked all the same (``Listener.may_have_ended``).

*Bounds.* A message is one object, however many queues it is in, and is encoded once. The feed keeps ``RECENT_BYTES`` of
them: a listener that has an older one next in its queue falls behind. Thousands of listeners are woken
``WOKEN_AT_ONCE`` at a time, and the rest of the node goes on in between.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import msgspec
import trio

from impl.chat.commands import Event, Missed
from impl.chat.store.change_log import Change
from impl.chat.subscriptions.presence import Presence
from impl.chat.subscriptions.subscriber import QUIET_S, Ask, Listener, Live

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

RECENT_BYTES: Final = 16 * 1024 * 1024
"""Messages that the feed keeps: some seconds of a busy node."""

EVENT_BYTES: Final = 1024
"""The memory that a message takes besides its text."""

TEXT_COPIES: Final = 3
"""Copies of a text in memory: itself, and the encodings that clients get."""

TOLD_AT_ONCE: Final = 32
"""Changes that are delivered at once. Each takes a millisecond or less for a thousand listeners to the same chat."""

WOKEN_AT_ONCE: Final = 64
"""Listeners that are woken at once. Writing to one takes some 20 us."""

WATCH_S: Final = 1.0
"""Time between two checks for quiet listeners."""

LEADERLESS_S: Final = 3.0
"""Time without a leader after which listeners are ended: several elections."""

ASK_AGAIN_S: Final = 3600.0
"""Time after which a listener has the state machine check its session again, which may have expired."""


class FeedStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    listeners: int  # now
    delivered: int  # messages, once for each listener that was live
    fallen_behind: int  # times that a live listener had to read from the state


class Feed:
    """All listeners of one node."""

    def __init__(self, machine: AnyMachine, ask: Ask) -> None:
        self.ask = ask
        self.why_closed = ""
        self.presence = Presence(self)
        self._machine = machine
        self._needs_sessions = machine.needs_sessions
        self._listeners: dict[Listener, None] = {}
        self._first_came = trio.Event()  # ends the sleep of a node without listeners
        self._in_chat: dict[int, dict[Listener, None]] = {}  # live listeners by chat
        self._of_user: dict[int, dict[Listener, None]] = {}  # live listeners by user
        self._recent: deque[tuple[Live, int]] = deque()  # with their sizes in bytes
        self._recent_bytes = 0
        self._untold: deque[Change] = deque()
        self._told_index = 0  # of the last entry that live listeners know of
        self._to_wake: dict[Listener, None] = {}
        self._arrived = trio.Event()
        self._delivered = self._fallen_behind = 0

    @property
    def last_id(self) -> int:
        """The position of a listener that has read everything."""
        return self._machine.last_id

    def has_subscribers(self) -> bool:
        return bool(self._listeners)

    def listen(
        self,
        user_id: int,
        *,
        session_id: int = 0,
        position: int,
        only_chat: int = 0,
        skips: bool = False,
        wants_presence: bool = False,
    ) -> Listener:
        """A new listener for a user, to be closed. It reads the messages after ``position``; a position greater than
        any id stands for the present. With ``skips`` it is told of a gap when it is far behind, and with
        ``wants_presence`` it gets presence news."""
        listener = Listener(self, user_id, session_id, position, only_chat, skips=skips)
        listener.why_ended = self.why_closed
        self._listeners[listener] = None
        if wants_presence:
            self.presence.add(listener)
        self._first_came.set()
        if not self._machine.news.is_wanted:
            self._machine.news.drop()  # half an entry may be left from the last time
            self._machine.news.is_wanted = True
        return listener

    def close(self, reason: str) -> None:
        """End all listeners, and any that are added later."""
        self.why_closed = reason
        self.end_all(reason)

    def end_all(self, reason: str) -> None:
        """End the present listeners: their clients continue at another node."""
        for listener in self._listeners:
            listener.why_ended = reason
        self.wake(self._listeners)

    def wake(self, listeners: Iterable[Listener]) -> None:
        """Wake listeners, a few at a time."""
        self._to_wake.update(dict.fromkeys(listeners))
        self._arrived.set()

    async def keep_alive(self, has_leader: Callable[[], bool]) -> None:
        """Wake listeners that have been quiet for a while, for ever. End all when the node has known no leader for
        ``LEADERLESS_S``: it may be cut off, and miss new messages."""
        led_at = trio.current_time()
        while True:
            if not self._listeners:  # an idle node sleeps
                self._first_came = trio.Event()
                await self._first_came.wait()
                led_at = trio.current_time()
            await trio.sleep(WATCH_S)
            now = trio.current_time()
            led_at = now if has_leader() else led_at
            if now - led_at >= LEADERLESS_S:
                self.end_all("no-leader")
            quiet = [listener for listener in self._listeners if now - listener.quiet_since >= QUIET_S]
            for listener in quiet:
                if now - listener.asked_at >= ASK_AGAIN_S:
                    self._doubt(listener)
            self.wake(quiet)

    # --- changes of the state machine --------------------------------------------------------------------------------

    def applied(self) -> None:
        """Take the changes of applied entries. Costs next to nothing while nobody listens."""
        if not self._machine.news.is_wanted:
            return
        if self._machine.needs_sessions != self._needs_sessions:
            self.begin_anew()
        elif changes := self._machine.news.take():
            self._untold.extend(changes)
            self._arrived.set()

    def begin_anew(self) -> None:
        """Have all listeners read the state again: it was replaced, or the group now requires sessions."""
        self._needs_sessions = self._machine.needs_sessions
        self._machine.news.take()
        self._untold.clear()
        self._told_index = self._machine.applied_index
        for listener in self._listeners:
            self._doubt(listener)
        self.wake(self._listeners)

    async def run(self) -> None:
        """Deliver changes to live listeners, for ever."""
        while True:
            await self._arrived.wait()
            self._arrived = trio.Event()
            to_wake, self._to_wake = {**self._to_wake, **dict.fromkeys(self.tell())}, {}
            for number, listener in enumerate(to_wake, 1):
                listener.wake()
                if not number % WOKEN_AT_ONCE:
                    await trio.lowlevel.checkpoint()

    def tell(self) -> Iterable[Listener]:
        """Put new messages into the queues of live listeners. Returns the listeners that have something to read."""
        to_wake: dict[Listener, None] = {}
        for _ in range(min(len(self._untold), TOLD_AT_ONCE)):
            change = self._untold.popleft()
            if change.index > self._told_index:  # else applied again, after a transaction was rolled back
                self._told_index = change.index
                self._tell(change, to_wake)
        if self._untold:
            self._arrived.set()
        return to_wake

    def _tell(self, change: Change, to_wake: dict[Listener, None]) -> None:
        if change.logged_out:
            for listener in [one for one in self._listeners if one.user_id in change.logged_out]:
                self._doubt(listener)
                to_wake[listener] = None
        self.presence.changed(change)
        for chat_id, user_id in change.joined:
            for listener in self._concerned(change, [user_id]):
                if listener.only_chat in (0, chat_id):
                    listener.drop(chat_id)
                    self._enter(listener, chat_id)
        left = [
            (listener, chat_id) for chat_id, user_id in change.left for listener in self._concerned(change, [user_id])
        ]
        for listener, chat_id in left:
            listener.drop(chat_id)
        for chat_id, events in groupby(change.events, key=attrgetter("chat_id")):
            self._deliver(chat_id, events, to_wake)
        for listener, chat_id in left:
            if chat_id in listener.chats:
                self._leave(listener, chat_id)
                if self.presence.leaves(listener, chat_id):
                    to_wake[listener] = None

    def _deliver(self, chat_id: int, events: Iterable[Event], to_wake: dict[Listener, None]) -> None:
        """Deliver consecutive messages of one chat to its live listeners."""
        audience = self._in_chat.get(chat_id)
        if audience:
            live = [Live(chat_id, event.message) for event in events]
            for event in live:
                self._keep(event)
            self._delivered += len(live) * len(audience)
            to_wake.update(audience)
            for listener in [listener for listener in audience if not listener.put(live)]:
                self.fall_behind(listener)

    def _concerned(self, change: Change, user_ids: list[int]) -> list[Listener]:
        """The live listeners of these users who do not know of the change yet."""
        found = [listener for user_id in user_ids for listener in self._of_user.get(user_id, ())]
        return [listener for listener in found if listener.index < change.index]

    def _keep(self, event: Live) -> None:
        assert event.message is not None
        size_bytes = EVENT_BYTES + TEXT_COPIES * len(event.message.text)
        self._recent.append((event, size_bytes))
        self._recent_bytes += size_bytes
        while self._recent_bytes > RECENT_BYTES:
            oldest, size_bytes = self._recent.popleft()
            oldest.forget()
            self._recent_bytes -= size_bytes

    # --- for listeners -----------------------------------------------------------------------------------------------

    def follow(self, listener: Listener, missed: Missed) -> bool:
        """Make a listener live that has read all. False if live listeners know of more by now: it has to read again."""
        if missed.index < self._told_index or (listener.only_chat and not missed.chats):
            return False
        listener.is_live, listener.index = True, missed.index
        self._of_user.setdefault(listener.user_id, {})[listener] = None
        for chat_id in missed.chats:
            self._enter(listener, chat_id)
        return True

    def _doubt(self, listener: Listener) -> None:
        """Have the state machine check the right of a listener to read."""
        listener.may_have_ended = True
        self.fall_behind(listener)

    def fall_behind(self, listener: Listener) -> None:
        """Have a listener read the next messages from the state."""
        if listener.is_live:
            self._fallen_behind += 1
            self._forget(listener)
            listener.drop()

    def remove(self, listener: Listener) -> None:
        """The listener is closed; closing twice is harmless."""
        self._listeners.pop(listener, None)
        self.presence.remove(listener)
        if listener.is_live:
            self._forget(listener)
        if not self._listeners:
            self._machine.news.is_wanted = False
            self._machine.news.take()

    def _forget(self, listener: Listener) -> None:
        listener.is_live = False
        _take_out(self._of_user, listener.user_id, listener)
        for chat_id in listener.chats:
            _take_out(self._in_chat, chat_id, listener)
        listener.chats = set()

    def _enter(self, listener: Listener, chat_id: int) -> None:
        listener.chats.add(chat_id)
        self._in_chat.setdefault(chat_id, {})[listener] = None
        self.presence.follows(listener, chat_id)

    def _leave(self, listener: Listener, chat_id: int) -> None:
        listener.chats.remove(chat_id)
        _take_out(self._in_chat, chat_id, listener)

    def users(self) -> set[int]:
        """The users who listen."""
        return {listener.user_id for listener in self._listeners}

    def live_in(self, chat_id: int) -> Iterable[Listener]:
        """The live listeners that follow a chat."""
        return self._in_chat.get(chat_id, ())

    def statistics(self) -> FeedStatistics:
        return FeedStatistics(
            listeners=len(self._listeners), delivered=self._delivered, fallen_behind=self._fallen_behind
        )


def _take_out(of: dict[int, dict[Listener, None]], key: int, listener: Listener) -> None:
    del of[key][listener]
    if not of[key]:
        del of[key]
