"""Presence: the users who are there, and those who are typing. Listeners are told, and nothing is stored.

Theory of operation
-------------------
A user *is there* while it has a stream open at any node, and *is typing* for a few seconds after its client has said
so. Each node knows its own streams, and the typing users whose clients told it. While anybody listens to presence, each
node reports what it knows to all others (``Present``): once a second if it has changed, and every ``REPEAT_S`` if not,
so that a lost message does no harm. The report of a node that falls silent is dropped.

A listener that wants presence gets an ``InChat`` for each of its chats: the *members* who are there, and those who are
typing. A new ``InChat`` replaces the last one of the same chat, so a slow reader has at most one of each to read.
Members are looked up when something may have changed for a chat, for a bounded number of chats in each round. With
5,000 such listeners at a node, a round without news takes some 5 ms. While nobody listens, none of this is done.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, NamedTuple

import msgspec
import trio

from impl.chat.commands import ListMembers, Members, Page
from impl.chat.store.change_log import Change
from impl.chat.subscriptions.subscriber import InChat as InChat
from impl.chat.subscriptions.subscriber import Listener, Subscriptions
from impl.node.service import NotDone

ROUND_S: Final = 1.0
"""Time between two rounds: no listener gets news of a chat more often."""

REPEAT_S: Final = 10.0
"""Time after which a node repeats an unchanged report."""

FORGOTTEN_S: Final = 25.0
"""Silence after which the report of another node is dropped: two of its messages were lost."""

GRACE_S: Final = 5.0
"""Time for which a user is still there after its last stream has ended: clients move between nodes."""

TYPING_S: Final = 6.0
"""Time for which a user is typing after its client has said so. Clients say it again every three seconds."""

MAX_TYPING: Final = 1000
"""Users who are typing, at one node. More are left out."""

LARGE_CHAT: Final = 100
"""Members up to which a chat has presence news: in a larger one, each member would be told of every other."""

CHATS_AT_ONCE: Final = 100
"""Chats whose members are looked up in one round, for some 20 ms. The others have their turn in the next rounds."""


class Present(msgspec.Struct, frozen=True, array_like=True):
    """The report of one node to the others."""

    is_wanted: bool  # whether somebody listens to presence at that node
    here: tuple[int, ...]  # users; no more than the node has room for streams
    typing: tuple[tuple[int, int], ...]  # (chat, user)


class _Heard(NamedTuple):
    at: float
    present: Present


class Presence:
    """The presence of users, as one node knows it."""

    def __init__(self, feed: Subscriptions) -> None:
        self.tell: Callable[[bytes], None] = _to_nobody
        """Sends ``Present`` to all other nodes, as far as they can be reached."""
        self._feed = feed
        self._audience: dict[Listener, None] = {}
        self._is_wanted = trio.Event()
        self._of_others: dict[int, _Heard] = {}
        self._seen: dict[int, float] = {}  # users of this node -> until when they are there
        self._typing: dict[tuple[int, int], float] = {}  # (chat, user) -> until when, as told by clients of this node
        self._told = _Heard(0.0, Present(False, (), ()))
        self._here: frozenset[int] = frozenset()  # users at any node, as listeners know them
        self._typing_now: frozenset[tuple[int, int]] = frozenset()
        self._last: dict[int, InChat] = {}  # the last news of each chat
        self._to_look_at: dict[int, bool] = {}  # chats for which something may have changed; True: a listener is new

    # --- what this node learns ---------------------------------------------------------------------------------------

    def add(self, listener: Listener) -> None:
        """This listener wants presence news."""
        self._audience[listener] = None
        self._is_wanted.set()

    def remove(self, listener: Listener) -> None:
        if listener in self._audience:
            del self._audience[listener]
            self._may_differ(listener.chats)

    def follows(self, listener: Listener, chat_id: int) -> None:
        """A listener gets news of this chat from now on."""
        if listener in self._audience:
            self._to_look_at[chat_id] = True

    def leaves(self, listener: Listener, chat_id: int) -> bool:
        """Give a listener an empty ``InChat`` for a chat that it no longer follows: no message tells of a deleted chat.
        False if the listener does not want presence news."""
        if listener in self._audience:
            listener.in_chats[chat_id] = InChat(chat_id, (), ())
        return listener in self._audience

    def changed(self, change: Change) -> None:
        """An entry has changed the members of a chat, or brings the message that a user was typing."""
        if self._typing:
            for event in change.events:
                self._typing.pop((event.chat_id, event.message.author), None)
        if self._audience:
            self._may_differ(chat_id for chat_id, _ in (*change.joined, *change.left))

    def _may_differ(self, chat_ids: Iterable[int]) -> None:
        for chat_id in chat_ids:
            self._to_look_at.setdefault(chat_id, False)

    def types(self, chat_id: int, user_id: int) -> None:
        """A member of the chat is typing."""
        if len(self._typing) < MAX_TYPING or (chat_id, user_id) in self._typing:
            self._typing[chat_id, user_id] = trio.current_time() + TYPING_S

    def hear(self, node_id: int, said: bytes) -> None:
        """Take the report of another node. Invalid ones are ignored."""
        try:
            present = msgspec.msgpack.decode(said, type=Present)
        except (msgspec.MsgspecError, RecursionError):
            return
        self._of_others[node_id] = _Heard(trio.current_time(), present)
        if present.is_wanted:
            self._is_wanted.set()

    # --- rounds ------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Do the rounds, for ever."""
        while True:
            await self._is_wanted.wait()
            now = trio.current_time()
            self._of_others = {node: heard for node, heard in self._of_others.items() if now - heard.at < FORGOTTEN_S}
            if self._audience or any(heard.present.is_wanted for heard in self._of_others.values()):
                self._tell_others(now)
                if self._audience:
                    await self._tell_listeners()
                else:
                    self._last, self._to_look_at = {}, {}
                await trio.sleep(ROUND_S)
            else:
                self._is_wanted = trio.Event()

    def _tell_others(self, now: float) -> None:
        self._seen = {user: until for user, until in self._seen.items() if until > now}
        self._seen.update(dict.fromkeys(self._feed.users(), now + GRACE_S))
        self._typing = {pair: until for pair, until in self._typing.items() if until > now}
        present = Present(bool(self._audience), tuple(sorted(self._seen)), tuple(sorted(self._typing)))
        if present != self._told.present or now - self._told.at >= REPEAT_S:
            self._told = _Heard(now, present)
            self.tell(msgspec.msgpack.encode(present))

    async def _tell_listeners(self) -> None:
        known = [self._told.present, *[heard.present for heard in self._of_others.values()]]
        here = frozenset([user_id for one in known for user_id in one.here])
        typing = frozenset([pair for one in known for pair in one.typing])
        if here != self._here:
            self._may_differ(chat_id for listener in self._audience for chat_id in listener.chats)
        self._may_differ(chat_id for chat_id, _ in typing ^ self._typing_now)
        self._here, self._typing_now = here, typing
        for chat_id in [*islice(self._to_look_at, CHATS_AT_ONCE)]:
            await self._tell_of(chat_id, is_new=self._to_look_at.pop(chat_id))

    async def _tell_of(self, chat_id: int, *, is_new: bool) -> None:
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
        if not isinstance(members, Members):  # it may be that this listener has lost the right to ask
            self._to_look_at[chat_id] = True
        elif len(members.user_ids) <= LARGE_CHAT:
            here = tuple([user_id for user_id in members.user_ids if user_id in self._here])
            typing = tuple([user_id for user_id in members.user_ids if (chat_id, user_id) in self._typing_now])
            now = self._last[chat_id] = InChat(chat_id, here, typing)
            if is_new or now != last:
                told = [one for one in audience if one.user_id in members.user_ids and chat_id in one.chats]
                for listener in told:
                    listener.in_chats[chat_id] = now
                self._feed.wake(told)


def _to_nobody(_: bytes) -> None:
    """There is no other node."""
