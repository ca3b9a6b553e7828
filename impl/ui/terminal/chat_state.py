"""Keeps a user's chats up to date from any available node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import ParamSpec, TypeVar

import trio

from impl.chat.commands import Message, OwnChat
from impl.chat.subscriptions.subscriber import ChatPresence
from impl.client.client import Client
from impl.client.errors import NotDone, OutcomeUnknown, RequestRejected
from impl.client.message_view import TEXTS, ChatLog, DisplayedMessage
from impl.client.subscriptions import CLUSTER_RESTORED, Link
from impl.runtime.event_loop import Wakeup
from impl.ui.terminal.screen import ScrollPosition

P = ParamSpec("P")
T = TypeVar("T")

PAGE = 100
"""The page size for reading messages, chats and users."""

CONTEXT_MESSAGES = 2
"""Messages of context shown on each side of a search result."""

FETCHED_AROUND = 30
"""Messages fetched around a search result; more than are shown, because edits and reactions get no row."""

MAX_SEQ = 2**62
"""A sequence number greater than any message's, for reading a chat's newest page."""

RETRY_DELAY_S = 0.5
"""The delay before retrying a call; short, because most failed calls have already waited."""

RESTORED = "The cluster was restored from a backup. Recent messages may be lost."

CLOSED_ACCOUNT = "(closed account)"
"""Shown in place of the name of a user who no longer exists."""

USER_KINDS = ("direct", "invite", "uninvite", "remove", "owner", "moderator", "member")
"""Kinds of messages about a user, whose id is the text of the message."""


def subject_of(message: Message) -> int:
    """Return the id of the user that an event such as a membership change refers to, or 0 for other messages."""
    return int(message.text) if message.kind in USER_KINDS else 0


class Chat:
    """The locally loaded part of a chat."""

    def __init__(self, chat: OwnChat) -> None:
        self.id = chat.chat_id
        self.name = chat.name
        self.unread = chat.unread
        self.as_of = chat.as_of  # the highest known sequence number
        self.log = ChatLog()
        self.scroll = ScrollPosition()


class ChatList:
    """All chats of a user. While no node responds, calls are retried indefinitely.

    ``changed`` is called when the screen needs a redraw, and ``notify`` with notices for the user.
    """

    def __init__(
        self, client: Client, username: str, changed: Callable[[], None], notify: Callable[[str], None]
    ) -> None:
        assert client.user_id is not None
        self.open: Chat | None = None
        self.me = client.user_id
        self.names = {self.me: username}
        self.loaded = trio.Event()
        self.link: Link | None = None  # the subscription's state; None until first connected
        self.presence: dict[int, ChatPresence] = {}  # present and typing users, by chat
        self.restores = 0  # how often the cluster was restored while this client ran
        self._connected = trio.Event()  # set while the subscription has a node
        self._while_connected: set[trio.CancelScope] = set()
        self._client = client
        self._changed = changed
        self._notify = notify
        self._all: dict[int, Chat] = {}
        self._refresh_needed = Wakeup()  # notified when the open chat needs a refresh
        self._wants_older = False
        self._list_is_stale = False  # the user may have lost a chat, so reload the list

    def __iter__(self) -> Iterator[Chat]:
        return iter(self._all.values())

    def __len__(self) -> int:
        return len(self._all)

    def name_of(self, user_id: int) -> str:
        return self.names.get(user_id, CLOSED_ACCOUNT)

    # --- Navigation ---

    def show(self, chat_id: int) -> None:
        """Open a chat, scrolled to its end."""
        chat = self._all.get(chat_id)
        if chat is not None:
            self.open, chat.unread, chat.scroll = chat, 0, ScrollPosition()
            self._refresh_needed.notify()
            self._changed()

    def show_number(self, number: int) -> None:
        """Open a chat by its 1-based position in the list."""
        if 0 < number <= len(self._all):
            self.show(list(self._all)[number - 1])

    def show_next(self, step: int) -> None:
        ids = list(self._all)
        if self.open is not None and ids:
            self.show(ids[(ids.index(self.open.id) + step) % len(ids)])

    def load_older(self) -> None:
        """Ask the background task to load earlier messages of the open chat."""
        self._wants_older = True
        self._refresh_needed.notify()

    def get(self, chat_id: int) -> Chat | None:
        return self._all.get(chat_id)

    async def read_around(self, chat_id: int, seq: int) -> list[DisplayedMessage]:
        """Fetch a message of any age, and return it with its neighbors."""
        page = await self.retry(self._client.read, chat_id, around=seq, limit=FETCHED_AROUND)
        await self._load_names_in(page.items)
        log = ChatLog()
        log.add(page.items)
        shown = log.shown()
        at = next((number for number, one in enumerate(shown) if one.message.seq == seq), 0)
        return shown[max(at - CONTEXT_MESSAGES, 0) : at + CONTEXT_MESSAGES + 1]

    # --- Updates ---

    async def run(self, chat_id: int | None) -> None:
        """Join ``chat_id`` if given, and keep all chats up to date until canceled."""
        if chat_id is not None:
            await self.retry(self._client.join, chat_id)
        while True:
            await self._follow(chat_id)
            chat_id = None if self.open is None else self.open.id
            self.restores += 1
            self.open, self._all, self.presence, self.names = None, {}, {}, {self.me: self.names[self.me]}
            self.loaded = trio.Event()
            self._notify(RESTORED)

    async def _follow(self, chat_id: int | None) -> None:
        """Load the chats, open one, and apply new messages. Return if the cluster was restored from a backup."""
        async with (
            self._client.events(people=self._on_presence, link=self._set_link) as events,
            trio.open_nursery() as nursery,
        ):
            try:
                await self.retry(events.begin)
                await self.update()
                self.loaded.set()
                if chat_id is not None:
                    self.show(chat_id)
                nursery.start_soon(self._follow_open)
                while True:
                    event = await self.retry(events.__anext__)
                    await self._receive(event.chat_id, event.message)
                    self._changed()
            except RequestRejected as error:
                if error.reply.reason != CLUSTER_RESTORED:
                    raise
                nursery.cancel_scope.cancel()

    def _set_link(self, link: Link) -> None:
        self.link = link
        if link.url:
            self._connected.set()
        elif self._connected.is_set():
            self._connected = trio.Event()
            for scope in self._while_connected:
                scope.cancel()
        self._changed()

    async def retry_unless_restored(self, restores: int, call: Callable[[], Awaitable[object]]) -> bool:
        """Retry a write that names a message by its sequence number, which a restore gives to another message.

        It is sent only while the subscription, which detects a restore, is connected. Return False, and give up, once
        ``self.restores`` differs from ``restores``.
        """
        while True:
            await self._connected.wait()
            if self.restores != restores:
                return False
            with trio.CancelScope() as scope:
                self._while_connected.add(scope)
                try:
                    if self._connected.is_set():
                        await self.retry(call)
                        return True
                finally:
                    self._while_connected.remove(scope)

    async def retry(self, call: Callable[P, Awaitable[T]], *args: P.args, **named: P.kwargs) -> T:
        """Retry a call until a node responds, and return the result. The call may execute more than once."""
        while True:
            try:
                return await call(*args, **named)
            except (NotDone, OutcomeUnknown):
                await trio.sleep(RETRY_DELAY_S)

    async def update(self) -> None:
        """Reload the list of chats."""
        found: dict[int, Chat] = {}
        after = 0
        while True:
            page = (await self.retry(self._client.own_chats, after=after, limit=PAGE)).items
            await self._load_usernames({item.user_id for item in page})
            for item in page:
                chat = self._all.get(item.chat_id) or Chat(item)
                chat.name = item.name or self.names.get(item.user_id, "")  # a direct chat has no name
                found[item.chat_id] = chat
            if len(page) < PAGE:
                break
            after = page[-1].chat_id
        lost, self._all = [chat for chat in self._all.values() if chat.id not in found], found
        for chat in lost:
            self._notify(await self._describe_loss(chat))
        if self.open is None or self.open.id not in found:
            self.open = None
            self.show(next(iter(found), 0))

    async def _describe_loss(self, chat: Chat) -> str:
        try:
            await self.retry(self._client.roles, chat.id)
        except RequestRejected as error:
            if error.reply.reason == "unknown-chat":
                return f"{chat.name} was deleted."
        return f"You are no longer a member of {chat.name}."

    async def _receive(self, chat_id: int, message: Message) -> None:
        who_left = {"leave": message.author, "remove": subject_of(message)}.get(message.kind)
        if chat_id not in self._all or who_left == self.me:
            await self.update()
        chat = self._all.get(chat_id)
        if chat is None or message.seq <= chat.as_of:  # already counted in the list
            return
        chat.as_of = message.seq
        await self._load_names_in([message])
        if chat.log.last:
            chat.log.add([message])
        if chat is self.open:
            self._refresh_needed.notify()
        elif message.kind in TEXTS and message.author != self.me:
            chat.unread += 1

    def _on_presence(self, presence: ChatPresence) -> None:
        """Handle a presence or typing update."""
        self.presence[presence.chat_id] = presence
        self._list_is_stale = self._list_is_stale or not presence.here
        if self._list_is_stale or (self.open is not None and self.open.id == presence.chat_id):
            self._refresh_needed.notify()  # names may be missing

    async def _follow_open(self) -> None:
        """Background task: load the open chat's missing messages and update how far the user has read."""
        while True:
            await self._refresh_needed.wait()
            if self._list_is_stale:
                self._list_is_stale = False
                await self.update()
            chat = self.open
            if chat is None:
                continue
            try:
                if not chat.log.last:
                    await self._read(chat, before=MAX_SEQ)
                while chat.log.last < chat.as_of:
                    await self._read(chat, after=chat.log.last)
                if self._wants_older and chat.log.first > 1:
                    await self._read(chat, before=chat.log.first)
                self._wants_older = False
                if chat.id in self.presence:
                    await self._load_usernames({*self.presence[chat.id].here})
                self._changed()
                await self.retry_unless_restored(self.restores, partial(self._client.mark_read, chat.id, chat.log.last))
            except RequestRejected:  # the user is no longer a member
                await self.update()

    async def _read(self, chat: Chat, *, after: int = 0, before: int | None = None) -> None:
        page = await self.retry(self._client.read, chat.id, after=after, before=before, limit=PAGE)
        await self._load_names_in(page.items)
        chat.log.add(page.items)
        chat.as_of = max(chat.as_of, page.as_of)

    async def _load_names_in(self, messages: Iterable[Message]) -> None:
        await self._load_usernames({user_id for one in messages for user_id in (one.author, subject_of(one))})

    async def _load_usernames(self, user_ids: set[int]) -> None:
        unknown = sorted(user_ids - self.names.keys() - {0})
        for begin in range(0, len(unknown), PAGE):
            some = unknown[begin : begin + PAGE]
            users = (await self.retry(self._client.users, some)).items
            self.names |= dict.fromkeys(some, CLOSED_ACCOUNT) | {user.user_id: user.username for user in users}
