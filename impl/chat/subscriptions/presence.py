"""Tracks which users are online or typing, and notifies subscribers. Nothing is persisted.

A user is *online* while it has a stream open on any node, and *typing* for a few seconds after its client reports it.
While anyone subscribes to presence, each node broadcasts its local view (``PresenceReport``): once a second if changed,
or else every ``REPEAT_S`` to tolerate loss. A silent node's report expires.

A subscriber gets a ``ChatPresence`` per chat, listing the members who are online or typing. A new one replaces the
previous, so a slow reader has at most one per chat. Members are looked up only for chats that may have changed, a
bounded number per round. With 5,000 subscribers on a node, a round without changes takes about 5 ms.
"""

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, NamedTuple

import msgspec
import trio

from telegraft.impl.chat.commands import ListMembers, Members, Page
from telegraft.impl.chat.store.change_log import Change
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.subscriber import Subscriber, Subscriptions
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.event_loop import next_turn
from telegraft.impl.runtime.steps import in_steps

ROUND_S: Final = 1.0
"""Interval between rounds, and so the minimum interval between updates of a chat."""

REPEAT_S: Final = 10.0
"""Time after which a node repeats an unchanged report."""

REPORT_EXPIRY_S: Final = 25.0
"""Silence after which the report of another node is dropped: two of its messages were lost."""

GRACE_S: Final = 5.0
"""How long a user stays online after its last stream closes, since clients move between nodes."""

TYPING_S: Final = 6.0
"""Lifetime of a typing notification. Clients repeat it every three seconds."""

MAX_TYPING: Final = 1000
"""Limit on typing users per node; further ones are ignored."""

LARGE_CHAT: Final = 100
"""Larger chats get no presence updates, whose cost is quadratic in the number of members."""

CHATS_PER_ROUND: Final = 100
"""Member lookups per round: about 20 ms. Other chats wait for later rounds."""


class PresenceReport(msgspec.Struct, frozen=True, array_like=True):
    """A node's broadcast of which users are online or typing on that node."""

    has_audience: bool  # the node has presence subscribers
    here: tuple[int, ...]  # online users; bounded by the node's stream limit
    typing: tuple[tuple[int, int], ...]  # (chat, user)


class _TimedReport(NamedTuple):
    at: float
    report: PresenceReport


class Presence:
    """Tracks who is online or typing, from local streams and other nodes' reports, and notifies subscribers."""

    def __init__(self, dispatcher: Subscriptions) -> None:
        self.broadcast: Callable[[bytes], None] = lambda payload: None
        """Broadcasts an encoded ``PresenceReport`` to the other nodes, best effort."""
        self._dispatcher = dispatcher
        self._audience: dict[Subscriber, None] = {}
        self._is_needed = trio.Event()
        self._peer_reports: dict[int, _TimedReport] = {}
        self._seen: dict[int, float] = {}  # local user -> expiry time
        self._typing: dict[tuple[int, int], float] = {}  # local (chat, user) -> expiry time
        self._last_sent = _TimedReport(0.0, PresenceReport(False, (), ()))
        self._online: frozenset[int] = frozenset()  # online users on all nodes, as last published
        self._typing_now: frozenset[tuple[int, int]] = frozenset()
        self._last: dict[int, ChatPresence] = {}  # the last update of each chat
        self._dirty_chats: dict[int, bool] = {}  # chats that may have changed; True forces an update

    # --- inputs ------------------------------------------------------------------------------------------------------

    def add(self, subscriber: Subscriber) -> None:
        """Register a subscriber for presence updates."""
        self._audience[subscriber] = None
        self._is_needed.set()

    def remove(self, subscriber: Subscriber) -> None:
        """Unregister any closed subscriber, and begin its user's grace period."""
        self._audience.pop(subscriber, None)
        if subscriber.user_id in self._seen:
            self._seen[subscriber.user_id] = trio.current_time() + GRACE_S

    def on_unfollow(self, chat_id: int) -> None:
        """Schedule a check of whether a chat's last update is still needed."""
        if chat_id in self._last:
            self._mark_dirty((chat_id,))

    def on_follow(self, subscriber: Subscriber, chat_id: int) -> None:
        """Start sending a chat's presence updates to a subscriber."""
        if subscriber in self._audience:
            self._dirty_chats[chat_id] = True

    def on_leave(self, subscriber: Subscriber, chat_id: int) -> None:
        """Queue an empty ``ChatPresence`` when a subscriber loses access to a chat, because no message announces a
        deleted chat."""
        if subscriber in self._audience:
            subscriber.presence_updates[chat_id] = ChatPresence(chat_id, (), ())

    def on_change(self, change: Change) -> None:
        """Clear the typing status of new messages' authors, and schedule updates for chats whose members changed."""
        if self._typing:
            for event in change.events:
                self._typing.pop((event.chat_id, event.message.author), None)
        if self._audience and (change.joined or change.left):
            self._mark_dirty(chat_id for chat_id, _ in (*change.joined, *change.left))

    def _mark_dirty(self, chat_ids: Iterable[int]) -> None:
        for chat_id in chat_ids:
            self._dirty_chats.setdefault(chat_id, False)

    def set_typing(self, chat_id: int, user_id: int) -> None:
        """Record that a member is typing in a chat."""
        if len(self._typing) < MAX_TYPING or (chat_id, user_id) in self._typing:
            self._typing[chat_id, user_id] = trio.current_time() + TYPING_S

    def receive_report(self, node_id: int, payload: bytes) -> None:
        """Record which users another node reports as online or typing. Invalid reports are ignored."""
        try:
            report = msgspec.msgpack.decode(payload, type=PresenceReport)
        except msgspec.MsgspecError, RecursionError:
            return
        self._peer_reports[node_id] = _TimedReport(trio.current_time(), report)
        if report.has_audience:
            self._is_needed.set()

    # --- rounds ------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Background task: while any node has presence subscribers, send reports to peers and updates to clients."""
        while True:
            await self._is_needed.wait()
            now = trio.current_time()
            self._peer_reports = {
                node: timed for node, timed in self._peer_reports.items() if now - timed.at < REPORT_EXPIRY_S
            }

            peers_have_audience = any(timed.report.has_audience for timed in self._peer_reports.values())
            if not self._audience and not peers_have_audience:
                self._is_needed = trio.Event()
                continue

            self._broadcast(now)
            if self._audience:
                await self._publish()
            else:
                self._last = {}
                self._dirty_chats = {}
            await trio.sleep(ROUND_S)

    def _broadcast(self, now: float) -> None:
        """Drop what has expired, and send this node's report if it has changed or is due to be repeated."""
        self._seen = {user: until for user, until in self._seen.items() if until > now}
        self._seen.update(dict.fromkeys(self._dispatcher.users(), now + GRACE_S))
        self._typing = {pair: until for pair, until in self._typing.items() if until > now}

        report = PresenceReport(bool(self._audience), tuple(sorted(self._seen)), tuple(sorted(self._typing)))
        if report != self._last_sent.report or now - self._last_sent.at >= REPEAT_S:
            self._last_sent = _TimedReport(now, report)
            self.broadcast(msgspec.msgpack.encode(report))

    async def _publish(self) -> None:
        """Merge the reports of all nodes, and update some of the chats whose presence may have changed."""
        reports = [self._last_sent.report, *[timed.report for timed in self._peer_reports.values()]]
        here = frozenset([user_id for report in reports for user_id in report.here])
        typing = frozenset([pair for report in reports for pair in report.typing])

        if here != self._online:
            followed = (chat_id for subscriber in [*self._audience] for chat_id in [*subscriber.chats])
            async for chat_ids in in_steps(followed, self._dispatcher.limits.fan_out_batch):
                self._mark_dirty(chat_ids)
        began_or_stopped_typing = typing ^ self._typing_now
        self._mark_dirty(chat_id for chat_id, _ in began_or_stopped_typing)
        self._online = here
        self._typing_now = typing

        for chat_id in [*islice(self._dirty_chats, CHATS_PER_ROUND)]:
            is_new = self._dirty_chats.pop(chat_id)
            await self._publish_chat(chat_id, is_new=is_new)
            await next_turn()

    async def _publish_chat(self, chat_id: int, *, is_new: bool) -> None:
        """Tell a chat's subscribers who is online or typing, if that has changed. ``is_new`` forces an update."""
        last = self._last.pop(chat_id, None)
        audience = [subscriber for subscriber in self._dispatcher.followers_of(chat_id) if subscriber in self._audience]
        if not audience:
            return

        reader = audience[0]  # only a member may list the members
        try:
            query = ListMembers(reader.user_id, chat_id, Page(0, LARGE_CHAT + 1))
            members = await self._dispatcher.query(query, reader.session_id, False)
        except NotDone:
            members = None
        if not isinstance(members, Members):  # this subscriber may have lost access
            self._dirty_chats[chat_id] = True
            return
        if len(members.user_ids) > LARGE_CHAT:
            return

        here = tuple([user_id for user_id in members.user_ids if user_id in self._online])
        typing = tuple([user_id for user_id in members.user_ids if (chat_id, user_id) in self._typing_now])
        update = ChatPresence(chat_id, here, typing)
        self._last[chat_id] = update
        if is_new or update != last:
            await self._notify(audience, update, frozenset(members.user_ids))

    async def _notify(self, audience: list[Subscriber], update: ChatPresence, members: frozenset[int]) -> None:
        """Queue an update for the subscribers that still have access, which any of them may lose between steps."""
        async for subscribers in in_steps(audience, self._dispatcher.limits.fan_out_batch):
            recipients = []
            for subscriber in subscribers:
                if subscriber.user_id in members and update.chat_id in subscriber.chats:
                    subscriber.presence_updates[update.chat_id] = update
                    recipients.append(subscriber)
            self._dispatcher.wake(recipients)
