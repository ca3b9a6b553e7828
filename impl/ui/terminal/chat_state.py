"""Keeps a user's chats up to date from any available node."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

import trio

from telegraft.impl.chat.commands import DESCRIBE, MESSAGE_KINDS, Message, OwnChat, Quote, Timeline, TimelineItem
from telegraft.impl.chat.commands.traits import Text
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.subscriptions import CLUSTER_RESTORED, Link
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.terminal.seen_messages import SeenMessages
from telegraft.impl.ui.terminal.timeline_window import TimelineWindow

PAGE = 100
"""The page size for reading messages, chats and users."""

CONTEXT_MESSAGES = 2
"""Messages of context shown on each side of a search result."""

REFRESH_DELAY_S = 0.05
"""The pause after loading a page or moving a read marker, so that the messages of a busy chat share requests."""

POLL_INTERVAL_S = 15.0
"""How often to look for changes that no event announces: erased texts, closed accounts and reading on other devices."""

RETRY_DELAY_S = 0.5
"""The delay before retrying a call; short, because most failed calls have already waited."""

RESTORED = "The cluster was restored from a backup. Recent messages may be lost."

CLOSED_ACCOUNT = "(closed account)"
"""Shown in place of the name of a user who no longer exists."""

TEXTS = ("text", "reply")
"""Kinds of messages that users write."""

USER_KINDS = frozenset(kind for kind, text in MESSAGE_KINDS.items() if text is Text.USER_ID)
"""Kinds of messages about a user, whose id is the text of the message."""


def subject_of(message: Message | TimelineItem) -> int:
    """Return the id of the user that an event such as a membership change refers to, or 0 for other messages."""
    return int(message.text) if message.kind in USER_KINDS else 0


class Chat:
    """The locally loaded part of a chat."""

    def __init__(self, chat_id: int) -> None:
        self.id = chat_id
        self.name = self.topic = ""
        self.read = self.unread = self.mentions = self.notifications = 0
        self.as_of = 0  # the last sequence number that the counts cover
        self.last_sent = 0  # the sequence number of the last entry that this terminal wrote
        self.window = TimelineWindow()
        self.seen = SeenMessages()
        self.first_unread = 0  # the message at which the read marker last stopped
        self.is_direct = False
        self.seen_end = 0  # of a direct chat: the newest item that was on screen as the chat's end

    @property
    def has_skipped_messages(self) -> bool:
        """Whether an unread message that was never on screen holds the read marker back."""
        return self.unread > 0 and self.first_unread > self.read and self.first_unread not in self.seen

    def see_visible_rows(self) -> bool:
        """Record what is on screen, and return whether the read marker may move further because of it.

        Every message of a direct chat notifies, so there the end passes those that were skipped.
        """
        window = self.window
        has_seen_more = self.seen.add(window.scroll.visible, self.read)
        if not self.is_direct or window.has_newer or not window.items:
            return has_seen_more

        last = window.items[-1].seq
        shows_end = any(one.row.seq == last and one.height - 1 in one.lines for one in window.scroll.visible)
        if shows_end and last > self.seen_end:
            self.seen_end = last
            return True
        return has_seen_more

    def update(self, item: OwnChat, name: str) -> None:
        """Take over a node's summary, except for what new messages or the user's reading have overtaken."""
        if item.as_of >= self.as_of:
            self.name = name
            self.topic = item.topic
            self.is_direct = bool(item.user_id)
            self.as_of = item.as_of
            if item.read >= self.read:
                self.read = item.read
                self.unread = item.unread
                self.mentions = item.mentions
                self.notifications = item.notifications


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
        self.is_processing_input = False  # an entered line may be about to replace what is on screen
        self.invitations_changed = Wakeup()
        self._connected = trio.Event()  # set while the subscription has a node
        self._while_connected: set[trio.CancelScope] = set()
        self._client = client
        self._changed = changed
        self._notify = notify
        self._all: dict[int, Chat] = {}
        self._refresh_needed = Wakeup()  # notified when the open chat needs a refresh
        self._drawn: Timeline | None = None  # the page of the last redraw
        self._to_recount: set[int] = set()  # the chats whose read marker or counts may be behind
        self._recount_needed = Wakeup()
        self._to_summarize: set[int] = set()  # the chats that got messages while another was open
        self._summary_needed = Wakeup()
        self._names_are_stale = False  # accounts may have been closed
        self.load_problem = ""  # why the last request for a page failed
        self._list_is_stale = False  # the user may have lost a chat, so reload the list
        self._updating = trio.Lock()  # an older list must not replace a newer one

    def __iter__(self) -> Iterator[Chat]:
        return iter(self._all.values())

    def __len__(self) -> int:
        return len(self._all)

    def name_of(self, user_id: int) -> str:
        return self.names.get(user_id, CLOSED_ACCOUNT)

    def sender_of(self, item: TimelineItem | Quote) -> str:
        """Return the author's name or the bot's label. The mark comes first, so that shortening cannot remove it."""
        return f"[bot] {item.bot}" if item.bot else self.name_of(item.author)

    def is_own(self, item: TimelineItem) -> bool:
        return item.author == self.me and not item.bot

    # --- Navigation ---

    def show(self, chat_id: int, seq: int = 0) -> None:
        """Open a chat at the message ``seq``, or at its first unread one. A new member starts at the end."""
        chat = self._all.get(chat_id)
        if chat is None:
            return
        if self.open is not None:
            self._recount_later(self.open)

        self.open = chat
        chat.window.show_end()
        if seq:
            chat.window.show_message(seq)
        elif chat.read and chat.unread:
            chat.window.show_unread()
        self._reload_open()
        self._changed()

    def _reload_open(self) -> None:
        if self.open is not None:
            self.open.window.is_stale = True
        self._names_are_stale = True
        self._refresh_needed.notify()

    def show_number(self, number: int) -> None:
        """Open a chat by its 1-based position in the list."""
        if 0 < number <= len(self._all):
            self.show(list(self._all)[number - 1])

    def show_next(self, step: int) -> None:
        ids = list(self._all)
        if self.open is not None and ids:
            self.show(ids[(ids.index(self.open.id) + step) % len(ids)])

    def on_drawn(self) -> None:
        """Take note of what the screen now shows: load the rows next to it, and mark it read."""
        chat = self.open
        if chat is None:
            return
        chat.window.on_drawn()
        if chat.window.is_stale:
            self._refresh_needed.notify()

        is_transient = chat.window.is_jumping or self.is_processing_input
        has_seen_more = not is_transient and chat.see_visible_rows()
        if has_seen_more or chat.window.page is not self._drawn:
            self._recount_later(chat)
        self._drawn = chat.window.page

    def get(self, chat_id: int) -> Chat | None:
        return self._all.get(chat_id)

    async def read_around(self, chat_id: int, seq: int) -> tuple[TimelineItem, ...]:
        """Fetch a message of any age, and return it with its neighbors."""
        page = await self.retry(self._client.timeline, chat_id, around=seq, limit=2 * CONTEXT_MESSAGES + 1)
        await self._load_names_in(page.items)
        return page.items

    # --- Updates ---

    async def run(self, chat_id: int | None) -> None:
        """Join ``chat_id`` if given, and keep all chats up to date until canceled."""
        if chat_id is not None:
            await self.retry(self._client.join, chat_id)
        while True:
            await self._follow(chat_id)
            chat_id = None if self.open is None else self.open.id
            self.restores += 1
            self.open = None
            self._all = {}
            self.presence = {}
            self.names = {self.me: self.names[self.me]}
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
                nursery.start_soon(self._follow_others)
                nursery.start_soon(self._move_markers)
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

    async def retry[**P, T](self, call: Callable[P, Awaitable[T]], *args: P.args, **named: P.kwargs) -> T:
        """Retry a call until a node responds, and return the result. The call may execute more than once."""
        while True:
            try:
                return await call(*args, **named)
            except NotDone, OutcomeUnknown:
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
            if len(page) < PAGE:
                break
            after = page[-1].chat_id
        lost = [chat for chat in self._all.values() if chat.id not in found]
        self._all = found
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
        if chat is not None and chat is self.open:  # its messages are counted after they are drawn
            chat.window.on_entry(message.seq)
            self._refresh_needed.notify()

        if chat is None or who_left == self.me or (message.seq > chat.as_of and message.kind in DESCRIBE):
            await self.update()
        elif message.seq > chat.as_of and chat is not self.open:  # the list has counted earlier ones
            self._to_summarize.add(chat_id)
            self._summary_needed.notify()

    async def _follow_others(self) -> None:
        """Background task: fetch the counts of the other chats with new messages. Only a node knows which notify."""
        while True:
            await self._summary_needed.wait()
            chat_ids = sorted(self._to_summarize)
            self._to_summarize.clear()
            for chat in filter(None, map(self.get, chat_ids)):
                with suppress(RequestRejected, RequestInvalid):  # reloading the list reports a lost chat
                    item = await self.retry(self._client.chat, chat.id)
                    chat.update(item, item.name or chat.name)
                    self._changed()
            await trio.sleep(REFRESH_DELAY_S)

    async def _poll(self) -> None:
        """Background task: have the list and the open chat reloaded every ``POLL_INTERVAL_S``."""
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            self._list_is_stale = True
            self._reload_open()

    def _on_presence(self, presence: ChatPresence) -> None:
        """Handle a presence or typing update."""
        self.presence[presence.chat_id] = presence
        self._list_is_stale = self._list_is_stale or not presence.here
        if self._list_is_stale or (self.open is not None and self.open.id == presence.chat_id):
            self._refresh_needed.notify()  # names may be missing

    async def _follow_open(self) -> None:
        """Background task: load the page and the names that the open chat needs."""
        while True:
            await self._refresh_needed.wait()
            if self._list_is_stale:
                self._list_is_stale = False
                await self.update()
            chat = self.open
            if chat is None:
                continue
            try:
                if chat.window.is_stale:
                    await self._load_page(chat)
                if chat.id in self.presence:
                    await self._load_usernames({*self.presence[chat.id].here})
                self.load_problem = ""
            except RequestRejected:  # the user is no longer a member
                await self.update()
            except (NotDone, OutcomeUnknown, RequestInvalid) as error:
                self.load_problem = str(error)
                self._reload_open()
            self._changed()
            await trio.sleep(RETRY_DELAY_S if self.load_problem else REFRESH_DELAY_S)

    async def _load_page(self, chat: Chat) -> None:
        window = chat.window
        window.is_stale = False  # first, because a change during the request needs another
        target = window.jump_seq if window.wants_jump else 0
        if window.wants_jump and not target:
            _, target = await self._find_unread(chat, None)
            if not target:
                window.show_end()

        request = window.request(target)
        page = await self._client.timeline(chat.id, around=request.around, limit=request.limit)
        again = self._names_are_stale
        self._names_are_stale = False
        await self._load_names_in(page.items, again=again)
        window.replace(page, request, target)

    # --- Read markers ---

    def _recount_later(self, chat: Chat) -> None:
        self._to_recount.add(chat.id)
        self._recount_needed.notify()

    async def _move_markers(self) -> None:
        """Background task: move read markers over what was on screen, and fetch the counts that remain."""
        while True:
            await self._recount_needed.wait()
            while self._to_recount:
                if chat := self._all.get(self._to_recount.pop()):
                    with suppress(RequestRejected, RequestInvalid):  # loading the page reports these
                        await self.retry(self._move_marker, chat)
            await trio.sleep(REFRESH_DELAY_S)

    async def _move_marker(self, chat: Chat) -> None:
        read, first_unread = await self._find_unread(chat, chat.window.page)
        if read > chat.read:
            await self.retry_unless_restored(self.restores, partial(self._client.mark_read, chat.id, read))
        item = await self._client.chat(chat.id)
        chat.update(item, item.name or chat.name)
        if chat.read < item.read:  # a new message has overtaken the response
            self._recount_later(chat)

        chat.seen.trim(chat.read)
        chat.first_unread = first_unread
        self._changed()

    async def _find_unread(self, chat: Chat, page: Timeline | None) -> tuple[int, int]:
        """Return how far the read marker may move, and the unseen message that stops it there, or 0.

        ``page`` saves a request if it reaches back to the marker.
        """
        read = max(chat.read, chat.seen_end)
        while True:
            if page is None or page.previous > read:
                page = await self._client.timeline(chat.id, after=read, limit=PAGE)
            for item in page.items:
                counts = item.kind in TEXTS and not self.is_own(item) and not item.deleted
                if counts and item.seq > read and item.seq not in chat.seen:
                    return read, item.seq
                read = max(read, item.seq)
            if not page.next:
                return read, 0
            page = None

    # --- Names ---

    async def _load_names_in(self, items: Sequence[TimelineItem], *, again: bool = False) -> None:
        user_ids = {user_id for item in items for user_id in (item.author, subject_of(item))}
        user_ids |= {item.quote.author for item in items if item.quote is not None}
        await self._load_usernames(user_ids, again=again)

    async def _load_usernames(self, user_ids: set[int], *, again: bool = False) -> None:
        """Look up the names that are not known yet; with ``again`` all, because accounts may have been closed."""
        unknown = sorted((user_ids if again else user_ids - self.names.keys()) - {0})
        for begin in range(0, len(unknown), PAGE):
            some = unknown[begin : begin + PAGE]
            users = (await self.retry(self._client.users, some)).items
            self.names |= dict.fromkeys(some, CLOSED_ACCOUNT) | {user.user_id: user.username for user in users}
