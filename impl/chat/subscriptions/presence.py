"""Tracks which users are online or typing, and notifies subscribers. Nothing is persisted.

A user is *online* while it has a stream open on any node, and *typing* for a few seconds after its client reports it.
While anyone subscribes to presence, each node broadcasts its local view (``Present``): once a second if changed, or
else every ``REPEAT_S`` to tolerate loss. A silent node's report expires.

A subscriber gets an ``ChatPresence`` per chat, listing the members who are online or typing. A new one replaces the
previous, so a slow reader has at most one per chat. Members are looked up only for chats that may have changed, a
bounded number per round. With 5,000 subscribers on a node, a round without changes takes about 5 ms.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, NamedTuple

import msgspec
import trio

from impl.chat.commands import ListMembers, Members, Page
from impl.chat.store.change_log import Change
from impl.chat.subscriptions.subscriber import ChatPresence as ChatPresence
from impl.chat.subscriptions.subscriber import Subscriber, Subscriptions
from impl.node.service import NotDone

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


class Present(msgspec.Struct, frozen=True, array_like=True):
    """The report of one node to the others."""

    is_wanted: bool  # the node has presence subscribers
    here: tuple[int, ...]  # online users; bounded by the node's stream limit
    typing: tuple[tuple[int, int], ...]  # (chat, user)


class _Heard(NamedTuple):
    at: float
    present: Present


class Presence:
    """The presence of users, as one node knows it."""

    def __init__(self, feed: Subscriptions) -> None:
        self.broadcast: Callable[[bytes], None] = _to_nobody
        """Broadcasts an encoded ``Present`` to the other nodes, best effort."""
        self._feed = feed
        self._audience: dict[Subscriber, None] = {}
        self._is_wanted = trio.Event()
        self._of_others: dict[int, _Heard] = {}
        self._seen: dict[int, float] = {}  # local user -> expiry time
        self._typing: dict[tuple[int, int], float] = {}  # local (chat, user) -> expiry time
        self._told = _Heard(0.0, Present(False, (), ()))
        self._here: frozenset[int] = frozenset()  # online users on all nodes, as last published
        self._typing_now: frozenset[tuple[int, int]] = frozenset()
        self._last: dict[int, ChatPresence] = {}  # the last update of each chat
        self._to_look_at: dict[int, bool] = {}  # chats that may have changed; True forces an update

    # --- inputs ------------------------------------------------------------------------------------------------------

    def add(self, listener: Subscriber) -> None:
        """Subscribe to presence updates."""
        self._audience[listener] = None
        self._is_wanted.set()

    def remove(self, listener: Subscriber) -> None:
        if listener in self._audience:
            del self._audience[listener]
            self._may_differ(listener.chats)

    def follows(self, listener: Subscriber, chat_id: int) -> None:
        """Start sending a chat's presence updates to a subscriber."""
        if listener in self._audience:
            self._to_look_at[chat_id] = True

    def leaves(self, listener: Subscriber, chat_id: int) -> bool:
        """Send an empty ``ChatPresence`` for a chat that a subscriber has lost, since no message announces a deleted
        chat. Return False if it does not subscribe to presence."""
        if listener in self._audience:
            listener.presence_updates[chat_id] = ChatPresence(chat_id, (), ())
        return listener in self._audience

    def changed(self, change: Change) -> None:
        """Handle an applied change: a message ends its author's typing, and membership changes trigger an update."""
        if self._typing:
            for event in change.events:
                self._typing.pop((event.chat_id, event.message.author), None)
        if self._audience:
            self._may_differ(chat_id for chat_id, _ in (*change.joined, *change.left))

    def _may_differ(self, chat_ids: Iterable[int]) -> None:
        for chat_id in chat_ids:
            self._to_look_at.setdefault(chat_id, False)

    def set_typing(self, chat_id: int, user_id: int) -> None:
        """Record that a member is typing in a chat."""
        if len(self._typing) < MAX_TYPING or (chat_id, user_id) in self._typing:
            self._typing[chat_id, user_id] = trio.current_time() + TYPING_S

    def receive_report(self, node_id: int, said: bytes) -> None:
        """Record another node's report. Invalid reports are ignored."""
        try:
            present = msgspec.msgpack.decode(said, type=Present)
        except (msgspec.MsgspecError, RecursionError):
            return
        self._of_others[node_id] = _Heard(trio.current_time(), present)
        if present.is_wanted:
            self._is_wanted.set()

    # --- rounds ------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Background task: broadcast and publish presence while any node has subscribers to it."""
        while True:
            await self._is_wanted.wait()
            now = trio.current_time()
            self._of_others = {
                node: heard for node, heard in self._of_others.items() if now - heard.at < REPORT_EXPIRY_S
            }
            if self._audience or any(heard.present.is_wanted for heard in self._of_others.values()):
                self._broadcast(now)
                if self._audience:
                    await self._publish()
                else:
                    self._last, self._to_look_at = {}, {}
                await trio.sleep(ROUND_S)
            else:
                self._is_wanted = trio.Event()

    def _broadcast(self, now: float) -> None:
        self._seen = {user: until for user, until in self._seen.items() if until > now}
        self._seen.update(dict.fromkeys(self._feed.users(), now + GRACE_S))
        self._typing = {pair: until for pair, until in self._typing.items() if until > now}
        present = Present(bool(self._audience), tuple(sorted(self._seen)), tuple(sorted(self._typing)))
        if present != self._told.present or now - self._told.at >= REPEAT_S:
            self._told = _Heard(now, present)
            self.broadcast(msgspec.msgpack.encode(present))

    async def _publish(self) -> None:
        known = [self._told.present, *[heard.present for heard in self._of_others.values()]]
        here = frozenset([user_id for one in known for user_id in one.here])
        typing = frozenset([pair for one in known for pair in one.typing])
        if here != self._here:
            self._may_differ(chat_id for listener in self._audience for chat_id in listener.chats)
        self._may_differ(chat_id for chat_id, _ in typing ^ self._typing_now)
        self._here, self._typing_now = here, typing
        for chat_id in [*islice(self._to_look_at, CHATS_PER_ROUND)]:
            await self._publish_chat(chat_id, is_new=self._to_look_at.pop(chat_id))

    async def _publish_chat(self, chat_id: int, *, is_new: bool) -> None:
        last = self._last.pop(chat_id, None)
        audience = [listener for listener in self._feed.live_in(chat_id) if listener in self._audience]
        if not audience:
            return
        asks = audience[0]
        try:
            query = ListMembers(asks.user_id, chat_id, Page(0, LARGE_CHAT + 1))
            members = await self._feed.ask(query, asks.session_id, False)
        except NotDone:
            members = None
        if not isinstance(members, Members):  # this subscriber may have lost access
            self._to_look_at[chat_id] = True
        elif len(members.user_ids) <= LARGE_CHAT:
            here = tuple([user_id for user_id in members.user_ids if user_id in self._here])
            typing = tuple([user_id for user_id in members.user_ids if (chat_id, user_id) in self._typing_now])
            now = self._last[chat_id] = ChatPresence(chat_id, here, typing)
            if is_new or now != last:
                told = [one for one in audience if one.user_id in members.user_ids and chat_id in one.chats]
                for listener in told:
                    listener.presence_updates[chat_id] = now
                self._feed.wake(told)


def _to_nobody(_: bytes) -> None:
    """Discard a broadcast; the default when there are no peers."""
