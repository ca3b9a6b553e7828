"""Dispatches newly applied messages to the subscribers of their chats.

A subscriber has a *position*, the id of the last message that it read. Ids follow log order, so a
position is valid on every node. A *live* subscriber gets new messages in its queue. A new one, or one whose queue
overflows, is *behind*: it reads from the state machine (``telegraft.impl.chat.store.catch_up``) at its own pace until
it has caught up. Slow readers thus block nobody and lose nothing. The first read is linearizable, so a client that
switches nodes sees no gap and an ended session cannot open a stream.

*Authorization.* Chat membership is tracked from the applied changes. Any other event that may revoke access (a logout,
logins becoming required, a snapshot restore) makes the subscriber fall behind, so that the state machine checks it
again. This includes readers that cannot receive now, such as a WebSocket without credits
(``Subscriber.needs_auth_check``).

*Rounds.* A round queues the messages of several log entries, and then wakes each recipient once, so that one write
carries them all. It begins when the node has read its pending input, so rounds grow with the load, without a timer.

*Limits.* Each message is shared by all queues and encoded once. Only ``recent_bytes`` are kept; a subscriber that needs
an older message falls behind. Every loop over subscribers or over a user's chats runs in steps. A subscriber that has
caught up follows its chats a page at a time and is live after the last page. Its chats are unfollowed in the
background, so the index by chat may hold subscribers that no longer follow that chat.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby, islice
from operator import attrgetter
from typing import Final

import msgspec
import trio

from telegraft.impl.chat.commands import Event, Missed
from telegraft.impl.chat.store.change_log import Change
from telegraft.impl.chat.store.epochs import current_epoch
from telegraft.impl.chat.store.files import listed_bytes
from telegraft.impl.chat.subscriptions.presence import Presence
from telegraft.impl.chat.subscriptions.subscriber import RunQuery, SharedMessage, Subscriber
from telegraft.impl.runtime.event_loop import Wakeup, next_turn
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.runtime.steps import in_steps
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

EVENT_BYTES: Final = 1024
"""The memory that a message takes besides its text."""

TEXT_COPIES: Final = 3
"""Copies of a text in memory: itself, and the encodings that clients get."""

MAX_PENDING_MESSAGES: Final = 8192
"""Undispatched messages beyond which all subscribers fall behind, because the node applies faster than it delivers."""

IDLE_CHECK_S: Final = 1.0
"""Interval between checks for idle subscribers."""


class SubscriptionStatistics(msgspec.Struct, frozen=True):
    """The number of subscribers, and delivery counters since the start of the process."""

    subscribers: int  # current subscribers that are clients (gauge)
    delivered: int  # messages, counted once per live subscriber
    fallen_behind: int  # times a live subscriber had to read from the state


class QueueStatistics(msgspec.Struct, frozen=True):
    """The current sizes of a dispatcher's queues."""

    pending_changes: int  # applied and not yet dispatched
    recent_bytes: int  # of the messages that the subscribers' queues share
    longest_queue: int  # in messages
    followed_chats: int


class Dispatcher:
    """Tracks a node's subscribers and delivers each newly applied message to those who follow its chat."""

    def __init__(self, machine: AnyMachine, query: RunQuery, limits: Limits = DEFAULT_LIMITS) -> None:
        self.limits = limits
        self.query = query
        self.close_reason = ""
        self.is_dispatching = False  # some messages of a log entry may not be queued yet
        self.presence = Presence(self)
        self._machine = machine
        self._needs_sessions = machine.needs_sessions
        self._subscribers: dict[Subscriber, None] = {}
        self._clients: dict[Subscriber, None] = {}  # the subscribers that have a connection
        self._clients_by_user: dict[int, dict[Subscriber, None]] = {}
        self._has_clients = trio.Event()  # wakes ``keep_alive`` when a client arrives
        self._by_chat: dict[int, dict[Subscriber, None]] = {}
        self._by_user: dict[int, dict[Subscriber, None]] = {}
        self._unfollowed: deque[tuple[Subscriber, set[int]]] = deque()  # to be removed from ``_by_chat``
        self._recent: deque[tuple[SharedMessage, int]] = deque()  # with their sizes in bytes
        self._recent_bytes = 0
        self._pending: deque[Change] = deque()
        self._pending_messages = 0
        self._dispatched_index = 0  # index of the last dispatched entry
        self._to_wake: dict[Subscriber, None] = {}
        self._has_work = Wakeup()
        self._delivered = 0
        self._fallen_behind = 0

    @property
    def last_id(self) -> int:
        """The greatest message id assigned so far. A subscriber that has read everything is at this position."""
        return self._machine.last_id

    @property
    def epoch(self) -> int:
        """The number that changes whenever the cluster is restored; 0 if it never was."""
        return current_epoch(self._machine.progress.epochs)

    @property
    def is_restored(self) -> bool:
        return bool(self._machine.progress.epochs)

    def has_subscribers(self) -> bool:
        return bool(self._subscribers)

    def subscribe(
        self,
        user_id: int,
        *,
        session_id: int = 0,
        position: int,
        only_chat: int = 0,
        skips: bool = False,
        wants_presence: bool = False,
        wants_invitations: bool = False,
        is_client: bool = True,
    ) -> Subscriber:
        """Subscribe a user to the messages with ids above ``position``. The caller must close the subscriber.

        A position beyond the last id means "from now". With ``skips``, a subscriber that is far behind gets a ``Gap``
        notice instead of the old messages. With ``wants_presence``, it also learns who is online or typing. With
        ``wants_invitations``, it is told to list the user's invitations now, and whenever they may have changed.

        Without ``is_client``, the node itself is the reader. Then the user does not appear online, and the subscriber
        costs nothing while idle: it gets no keep-alives, and its reader must notice that the session has expired.
        """
        subscriber = Subscriber(self, user_id, session_id, position, only_chat, skips=skips)
        subscriber.end_reason = self.close_reason if is_client else ""
        subscriber.wants_invitations = wants_invitations
        subscriber.has_invitation_news = wants_invitations

        self._subscribers[subscriber] = None
        self._by_user.setdefault(user_id, {})[subscriber] = None
        if wants_presence:
            self.presence.add(subscriber)

        if is_client:
            self._clients[subscriber] = None
            self._clients_by_user.setdefault(user_id, {})[subscriber] = None
            self._has_clients.set()

        if not self._machine.changes.is_enabled:
            self._machine.changes.drop()  # a partial entry may be left from earlier subscribers
            self._machine.changes.is_enabled = True
        return subscriber

    def close(self, reason: str) -> None:
        """End all current and future subscriptions of clients."""
        self.close_reason = reason
        self.end_all(reason)

    def end_all(self, reason: str) -> None:
        """End the current subscriptions, so that their clients reconnect to another node."""
        for subscriber in self._clients:
            subscriber.end_reason = reason
        self.wake(self._clients)

    def wake(self, subscribers: Iterable[Subscriber]) -> None:
        """Ask the background task to wake these subscribers, a batch at a time, so that they check for new data."""
        self._to_wake.update(dict.fromkeys(subscribers))
        self._has_work.notify()

    async def keep_alive(self, has_leader: Callable[[], bool]) -> None:
        """Background task: wake idle subscribers for keep-alives. End all subscriptions after ``leaderless_s`` without
        a leader, because the node may be partitioned."""
        leader_seen_at = trio.current_time()
        while True:
            if not self._clients:  # an idle node sleeps
                self._has_clients = trio.Event()
                await self._has_clients.wait()
                leader_seen_at = trio.current_time()
            await trio.sleep(IDLE_CHECK_S)
            now = trio.current_time()
            if has_leader():
                leader_seen_at = now
            if now - leader_seen_at >= self.limits.leaderless_s:
                self.end_all("no-leader")

            async for subscribers in in_steps([*self._clients], self.limits.fan_out_batch):
                for subscriber in subscribers:
                    # No change announces that a session has expired, so even a busy subscriber must ask.
                    if subscriber.session_id and now - subscriber.authorized_at >= self.limits.session_recheck_s:
                        self._reauthorize(subscriber)
                self.wake(one for one in subscribers if one.needs_keep_alive or one.needs_auth_check)

    # --- changes of the state machine --------------------------------------------------------------------------------

    def applied(self) -> None:
        """Queue the changes made by newly applied log entries for delivery. Does nothing without subscribers."""
        if not self._machine.changes.is_enabled:
            return
        if self._machine.needs_sessions != self._needs_sessions:
            self.resync()
        elif changes := self._machine.changes.take():
            self._pending.extend(changes)
            for change in changes:
                self._pending_messages += len(change.events)
            if self._pending_messages > MAX_PENDING_MESSAGES:
                self.resync()
            self._has_work.notify()

    def resync(self) -> None:
        """Make all subscribers reread the state, after a snapshot restore, an overload or a new login mode."""
        self._needs_sessions = self._machine.needs_sessions
        self._machine.changes.take()  # discards the changes so far, which the subscribers will reread
        self._pending.clear()
        self._pending_messages = 0
        self._dispatched_index = self._machine.applied_index

        users = [*self._by_user]
        # Treating every user as logged out and invited makes each subscriber recheck its access and its invitations,
        # before any later change is delivered.
        self._pending.append(Change(logged_out=users, invited=users))
        self._has_work.notify()

    async def run(self) -> None:
        """Background task: deliver newly applied chat changes to the subscribers' queues and wake those readers."""
        while True:
            await self._has_work.wait()

            # These loops do without ``in_steps``, which costs more than a delivery.
            recipients = iter(self.dispatch())
            while step := [*islice(recipients, self.limits.fan_out_batch)]:
                self._to_wake.update(dict.fromkeys(filter(None, step)))
                if len(step) == self.limits.fan_out_batch:
                    await next_turn()

            to_wake = self._to_wake
            self._to_wake = {}
            for count, subscriber in enumerate(to_wake, 1):
                subscriber.wake()
                if count % self.limits.wake_batch == 0:
                    await next_turn()

            if self._unfollowed:
                self._unfollow(self.limits.fan_out_batch)
            if self._pending or self._unfollowed:
                await next_turn()  # the readers empty their queues before the next round
                self._has_work.notify()

    def dispatch(self) -> Iterator[Subscriber | None]:
        """Deliver one round of pending changes to subscribers' queues. After each small piece of work, yield the
        subscriber to wake, if any. Other tasks may run at each of these points."""
        # The other half of a queue holds the largest entry, so a subscriber that reads after each round stays live.
        room = self.limits.queue_events // 2
        for _ in range(self.limits.dispatch_batch):
            if not self._pending or room < 0:
                break
            change = self._pending.popleft()
            self._pending_messages -= len(change.events)
            assert self._pending_messages >= 0, "a pending message was counted when it was queued"
            if 0 < change.index <= self._dispatched_index:  # a change queued by ``resync`` has the index 0
                continue  # the entry was applied again after a rollback

            self._dispatched_index = max(change.index, self._dispatched_index)
            delivered_before = self._delivered
            self.is_dispatching = True
            yield from self._dispatch_change(change)
            self.is_dispatching = False
            room -= min(len(change.events), self._delivered - delivered_before)  # the most that one queue has gained

    def _dispatch_change(self, change: Change) -> Iterator[Subscriber | None]:
        """Pass the effects of one log entry to the subscribers. Yields as ``dispatch`` does."""
        for user_id in dict.fromkeys(change.logged_out):
            for subscriber in [*self._by_user.get(user_id, ())]:
                self._reauthorize(subscriber)
                yield subscriber
        for user_id in dict.fromkeys(change.invited):
            for subscriber in [*self._by_user.get(user_id, ())]:
                subscriber.has_invitation_news = subscriber.wants_invitations
                yield subscriber if subscriber.wants_invitations else None

        self.presence.on_change(change)
        # Joins come before the messages and departures after them, so that users see their own arrival and departure.
        for chat_id, user_id in change.joined:
            yield from self._update(change, user_id, chat_id, self._join)
        for chat_id, user_id in change.left:
            yield from self._update(change, user_id, chat_id, Subscriber.drop)
        left = {*change.left}
        for chat_id, events in groupby(change.events, key=attrgetter("chat_id")):
            yield from self._deliver(chat_id, events, left)
        for chat_id, user_id in change.left:
            yield from self._update(change, user_id, chat_id, self._leave)

    def _update(
        self, change: Change, user_id: int, chat_id: int, update: Callable[[Subscriber, int], None]
    ) -> Iterator[Subscriber | None]:
        """Call ``update`` on each of the user's subscribers that a change of membership in the chat affects.

        A subscriber that listed its chats after the change already reflects it. Yields as ``dispatch`` does.
        """
        for subscriber in [*self._by_user.get(user_id, ())]:
            if subscriber.index < change.index and subscriber.only_chat in (0, chat_id):
                update(subscriber, chat_id)
            yield subscriber if subscriber.presence_updates else None
        yield None

    def _deliver(
        self, chat_id: int, events: Iterable[Event], left: set[tuple[int, int]]
    ) -> Iterator[Subscriber | None]:
        """Append consecutive messages of one chat to the queues of its live subscribers.

        A user who has ``left`` the chat gets only the message of that departure, and not, say, the ban that follows it.
        """
        audience = self._by_chat.get(chat_id)
        if not audience:
            return

        messages = [SharedMessage(chat_id, event.message) for event in events]
        departure = [_departure_in(messages)] if left else []  # before ``_retain`` can evict it
        for message in messages:
            self._retain(message)

        for subscriber in [*audience]:
            if subscriber.is_live and chat_id in subscriber.chats:
                self._delivered += len(messages)
                has_left = left and (chat_id, subscriber.user_id) in left
                has_room = subscriber.put(departure if has_left else messages)
                if not has_room:
                    self.fall_behind(subscriber)
            yield subscriber

    def _retain(self, event: SharedMessage) -> None:
        """Count a message toward ``recent_bytes``, and evict the oldest ones beyond that limit."""
        assert event.message is not None
        size_bytes = EVENT_BYTES + TEXT_COPIES * len(event.message.text)
        if event.message.files:
            size_bytes += TEXT_COPIES * listed_bytes(event.message.files)
        self._recent.append((event, size_bytes))
        self._recent_bytes += size_bytes
        while self._recent_bytes > self.limits.recent_bytes:
            oldest, size_bytes = self._recent.popleft()
            oldest.evict()
            self._recent_bytes -= size_bytes

    # --- called by subscribers ---------------------------------------------------------------------------------------

    def follow(self, subscriber: Subscriber, missed: Missed) -> None:
        """Register a subscriber for the new messages of ``missed.chats``, which is one page of its user's chats.

        After the last page the subscriber is live: it reads from its queue instead of the state machine.
        """
        if subscriber not in self._subscribers:
            return  # it was closed during its query
        if missed.index < self._dispatched_index:
            return  # newer changes were dispatched without it, so it must read again
        if subscriber.only_chat and not missed.chats:
            subscriber.needs_auth_check = True  # its user has left that chat, which the next read or check reports
            return

        self._unfollow(len(missed.chats))  # so that reconnecting clients cannot outrun the background task
        for chat_id in missed.chats:
            self._enter(subscriber, chat_id)
            subscriber.listed = chat_id
        subscriber.is_live = not missed.has_more_chats
        subscriber.index = min(subscriber.index, missed.index)

    def _reauthorize(self, subscriber: Subscriber) -> None:
        """Empty a subscriber's queue and flag it, so that its access rights are checked again before it gets more."""
        subscriber.needs_auth_check = True
        self.fall_behind(subscriber)

    def fall_behind(self, subscriber: Subscriber) -> None:
        """Count a subscriber that cannot keep up, and stop queuing for it."""
        if subscriber.is_live:
            self._fallen_behind += 1
        self.stop_queuing(subscriber)

    def stop_queuing(self, subscriber: Subscriber) -> None:
        """Stop queuing messages for a subscriber, which must then fetch them from the state machine to catch up."""
        self._forget(subscriber)
        subscriber.drop()

    def remove(self, subscriber: Subscriber) -> None:
        """Unregister a closed subscriber. Idempotent."""
        self._subscribers.pop(subscriber, None)
        _discard(self._by_user, subscriber.user_id, subscriber)
        self._clients.pop(subscriber, None)
        _discard(self._clients_by_user, subscriber.user_id, subscriber)
        self.presence.remove(subscriber)
        subscriber.wake = lambda: None  # its connection is closed
        self._forget(subscriber)
        if not self._subscribers:
            self._machine.changes.is_enabled = False
            self._machine.changes.take()

    def _forget(self, subscriber: Subscriber) -> None:
        """Make a subscriber follow no chats. The background task removes it from the index by chat later."""
        if subscriber.chats:
            self._unfollowed.append((subscriber, subscriber.chats))
            self._has_work.notify()
        subscriber.is_live = False
        subscriber.chats = set()
        subscriber.listed = 0
        subscriber.index = math.inf

    def _unfollow(self, count: int) -> None:
        """Remove up to ``count`` outdated entries from the index of subscribers by chat."""
        for _ in range(count):
            if not self._unfollowed:
                break
            subscriber, chats = self._unfollowed[0]
            chat_id = chats.pop()
            if chat_id not in subscriber.chats:  # it may follow the chat again by now
                _discard(self._by_chat, chat_id, subscriber)
                self.presence.on_unfollow(chat_id)
            if not chats:
                self._unfollowed.popleft()

    def _join(self, subscriber: Subscriber, chat_id: int) -> None:
        subscriber.drop(chat_id)
        self._enter(subscriber, chat_id)

    def _enter(self, subscriber: Subscriber, chat_id: int) -> None:
        subscriber.chats.add(chat_id)
        self._by_chat.setdefault(chat_id, {})[subscriber] = None
        self.presence.on_follow(subscriber, chat_id)

    def _leave(self, subscriber: Subscriber, chat_id: int) -> None:
        if chat_id in subscriber.chats:
            subscriber.chats.remove(chat_id)
            _discard(self._by_chat, chat_id, subscriber)
            self.presence.on_leave(subscriber, chat_id)
            if subscriber.only_chat:  # it reads its departure from the state machine, which then rejects it
                self._reauthorize(subscriber)
                self.wake([subscriber])

    def users(self) -> Iterable[int]:
        """Return the ids of the users whose clients are subscribed."""
        return self._clients_by_user.keys()

    def followers_of(self, chat_id: int) -> Iterable[Subscriber]:
        """Return the subscribers that follow a chat."""
        return [subscriber for subscriber in self._by_chat.get(chat_id, ()) if chat_id in subscriber.chats]

    def check_invariants(self) -> None:
        assert self._machine.changes.is_enabled == bool(self._subscribers), "changes are recorded for subscribers only"
        assert self._pending_messages == sum(len(change.events) for change in self._pending), "pending are counted"
        assert self._pending_messages <= MAX_PENDING_MESSAGES, "undispatched messages are bounded"
        assert len(self._recent) * EVENT_BYTES <= self._recent_bytes, "every recent message is counted"
        assert self._recent_bytes <= self.limits.recent_bytes, "recent messages are bounded"

        assert all(self._by_user.values()), "only subscribed users are indexed"
        assert sum(map(len, self._by_user.values())) == len(self._subscribers), "only open subscribers are indexed"
        for subscriber in self._subscribers:
            subscriber.check_invariants()
            if subscriber in self._clients:
                assert subscriber.end_reason or not self.close_reason, "a closed dispatcher serves nobody"
            assert subscriber in self._by_user.get(subscriber.user_id, ()), "a subscriber is indexed by its user"
            for chat_id in subscriber.chats:
                assert subscriber in self._by_chat.get(chat_id, ()), "a subscriber is indexed by each of its chats"

        assert all(self._by_chat.values()), "only followed chats are indexed"
        if not self._unfollowed:
            followed = sum(len(subscriber.chats) for subscriber in self._subscribers)
            assert sum(map(len, self._by_chat.values())) == followed, "every outdated entry is due for removal"

    def statistics(self) -> SubscriptionStatistics:
        return SubscriptionStatistics(len(self._clients), self._delivered, self._fallen_behind)

    def queue_statistics(self) -> QueueStatistics:
        """Measure the queues. Unlike ``statistics``, this visits every subscriber and every recent message."""
        return QueueStatistics(
            pending_changes=len(self._pending),
            recent_bytes=sum(size_bytes for _, size_bytes in self._recent),
            longest_queue=max((subscriber.queued_messages for subscriber in self._subscribers), default=0),
            followed_chats=len(self._by_chat),
        )


def _departure_in(messages: list[SharedMessage]) -> SharedMessage:
    """Return the last message that ends a membership, or else the last message."""
    for shared in reversed(messages):
        if shared.message is not None and shared.message.kind in ("leave", "remove"):
            return shared
    return messages[-1]


def _discard(index: dict[int, dict[Subscriber, None]], key: int, subscriber: Subscriber) -> None:
    subscribers = index.get(key, {})
    subscribers.pop(subscriber, None)
    if not subscribers:
        index.pop(key, None)
