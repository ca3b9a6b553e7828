"""Keeps a user's chats up to date from any available node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import ParamSpec, TypeVar

import trio

from impl.chat.commands import DESCRIBE, Message, OwnChat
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

MIN_ROWS = 50
MAX_PAGES = 20
"""Edits and reactions get no row, so up to this many pages are read to find ``MIN_ROWS`` rows."""

POLL_INTERVAL_S = 15.0
"""How often to look for changes that no event announces: erased texts, closed accounts and reading on other devices."""

MAX_SEQ = 2**62
"""A sequence number greater than any message's, for reading a chat's newest page."""

RETRY_DELAY_S = 0.5
"""The delay before retrying a call; short, because most failed calls have already waited."""

RESTORED = "The cluster was restored from a backup. Recent messages may be lost."

CLOSED_ACCOUNT = "(closed account)"
"""Shown in place of the name of a user who no longer exists."""

USER_KINDS = ("direct", "invite", "uninvite", "remove", "ban", "unban", "owner", "moderator", "member")
"""Kinds of messages about a user, whose id is the text of the message."""


def subject_of(message: Message) -> int:
    """Return the id of the user that an event such as a membership change refers to, or 0 for other messages."""
    return int(message.text) if message.kind in USER_KINDS else 0


class Chat:
    """The locally loaded part of a chat."""

    def __init__(self, chat_id: int) -> None:
        self.id = chat_id
        self.name = self.topic = ""
        self.read = self.unread = self.mentions = 0
        self.as_of = 0  # the highest known sequence number
        self.log = ChatLog()
        self.needs_reload = True  # the log may be outdated, or longer than needed
        self.scroll = ScrollPosition()

    def update(self, item: OwnChat, name: str) -> None:
        """Take over a node's summary, except for what new messages or the user's reading have overtaken."""
        if item.as_of >= self.as_of:
            self.name, self.topic, self.as_of = name, item.topic, item.as_of
            if item.read >= self.read:
                self.read, self.unread, self.mentions = item.read, item.unread, item.mentions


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
        self.invitations_changed = Wakeup()
        self._connected = trio.Event()  # set while the subscription has a node
        self._while_connected: set[trio.CancelScope] = set()
        self._client = client
        self._changed = changed
        self._notify = notify
        self._all: dict[int, Chat] = {}
        self._refresh_needed = Wakeup()  # notified when the open chat needs a refresh
        self._wants_older = False
        self._list_is_stale = False  # the user may have lost a chat, so reload the list
        self._updating = trio.Lock()  # an older list must not replace a newer one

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
            self.open, chat.scroll, chat.needs_reload = chat, ScrollPosition(), True
            chat.unread = chat.mentions = 0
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
        invited = self.invitations_changed.notify
        async with (
            self._client.events(people=self._on_presence, link=self._set_link, invitations=invited) as events,
            trio.open_nursery() as nursery,
        ):
            try:
                await self.retry(events.begin)
                await self.update()
                self.loaded.set()
                if chat_id is not None:
                    self.show(chat_id)
                nursery.start_soon(self._follow_open)
                nursery.start_soon(self._poll)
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
        """Reload the list of chats, with their names, topics and counts."""
        async with self._updating:
            await self._update()
        self._refresh_needed.notify()
        self._changed()

    async def _update(self) -> None:
        found: dict[int, Chat] = {}
        after = 0
        while True:
            page = (await self.retry(self._client.own_chats, after=after, limit=PAGE)).items
            await self._load_usernames({item.user_id for item in page}, again=True)
            for item in page:
                chat = found[item.chat_id] = self._all.get(item.chat_id) or Chat(item.chat_id)
                chat.update(item, item.name or self.names.get(item.user_id, ""))  # a direct chat has no name
                if chat is self.open:
                    chat.unread = chat.mentions = 0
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
        chat = self._all.get(chat_id)
        if chat is None or who_left == self.me or (message.seq > chat.as_of and self._changes_summary(chat, message)):
            await self.update()
        elif message.seq > chat.as_of:  # otherwise the list has already counted it
            chat.as_of = message.seq
            if chat is self.open:
                await self._load_names_in([message])
                if chat.log.last:
                    chat.log.add([message])
                self._refresh_needed.notify()
            elif message.kind in TEXTS and message.author != self.me:
                chat.unread += 1

    def _changes_summary(self, chat: Chat, message: Message) -> bool:
        """Return whether a message may change a chat's entry in the list by more than one unread message."""
        if message.kind in TEXTS:
            return chat is not self.open and not chat.mentions and f"@{self.names[self.me]}" in message.text.lower()
        return message.kind in DESCRIBE or (message.kind == "delete" and chat.unread > 0)

    async def _poll(self) -> None:
        """Background task: have the list and the open chat reloaded every ``POLL_INTERVAL_S``."""
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            self._list_is_stale = True
            if self.open is not None:
                self.open.needs_reload = True
            self._refresh_needed.notify()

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
                if not chat.log.last or (chat.needs_reload and not chat.scroll.scrolled):
                    await self._reload(chat)
                while chat.log.last < chat.as_of:
                    await self._read(chat.id, chat.log, after=chat.log.last)
                if self._wants_older and chat.log.first > 1:
                    await self._read_older(chat.id, chat.log)
                self._wants_older = False
                if chat.id in self.presence:
                    await self._load_usernames({*self.presence[chat.id].here})
                self._changed()
                if chat is self.open and chat.read < chat.log.last:
                    chat.read = chat.log.last
                    await self.retry_unless_restored(self.restores, partial(self._client.mark_read, chat.id, chat.read))
            except RequestRejected:  # the user is no longer a member
                await self.update()

    async def _reload(self, chat: Chat) -> None:
        """Replace a chat's log with its newest messages, unless that would take rows off the screen."""
        chat.needs_reload, log = False, ChatLog()
        await self._read_older(chat.id, log)
        is_enough = log.first <= chat.log.first or len(log.shown()) >= MIN_ROWS
        if not chat.log.last or (is_enough and not chat.scroll.scrolled):
            chat.log = log

    async def _read_older(self, chat_id: int, log: ChatLog) -> None:
        wanted = len(log.shown()) + MIN_ROWS
        for _ in range(MAX_PAGES):
            await self._read(chat_id, log, before=log.first or MAX_SEQ)
            if log.first <= 1 or len(log.shown()) >= wanted:
                break

    async def _read(self, chat_id: int, log: ChatLog, *, after: int = 0, before: int | None = None) -> None:
        page = await self.retry(self._client.read, chat_id, after=after, before=before, limit=PAGE)
        await self._load_names_in(page.items, again=not log.last)
        log.add(page.items)

    async def _load_names_in(self, messages: Iterable[Message], *, again: bool = False) -> None:
        user_ids = {user_id for one in messages for user_id in (one.author, subject_of(one))}
        await self._load_usernames(user_ids, again=again)

    async def _load_usernames(self, user_ids: set[int], *, again: bool = False) -> None:
        """Look up the names that are not known yet; with ``again`` all, because accounts may have been closed."""
        unknown = sorted((user_ids if again else user_ids - self.names.keys()) - {0})
        for begin in range(0, len(unknown), PAGE):
            some = unknown[begin : begin + PAGE]
            users = (await self.retry(self._client.users, some)).items
            self.names |= dict.fromkeys(some, CLOSED_ACCOUNT) | {user.user_id: user.username for user in users}
