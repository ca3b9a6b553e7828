"""Executes the lines that the user enters, and builds the view.

One task processes lines in order, so lines after ``/new`` go to the new chat. Another sends the resulting messages,
retrying each under its transaction id until it is acknowledged. Typing thus never blocks, and an outage neither loses
nor duplicates messages.
"""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

import trio

from impl.client.client import Client
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from impl.client.message_view import TEXTS, DisplayedMessage
from impl.http.wire import ID_MAX
from impl.ui.terminal.chat_state import CLOSED, PAGE, Chat, Chats, named_in
from impl.ui.terminal.line_editor import Line
from impl.ui.terminal.screen import Row, Tab, View
from impl.ui.terminal.scroll_position import ScrollPosition

STATUS_EVERY_S = 2.0
STATUS_TIMEOUT_S = 3.0
"""Shorter than other timeouts, but long enough to try a second node after an unresponsive one."""

NO_ANSWER = "no node answers, trying again"

TYPING_EVERY_S = 3.0
LEAVING_S = 2.0
"""How long to wait for unsent messages on exit."""

NAMES_SHOWN = 3
"""The maximum number of present users listed by name; more are shown as a count."""

NOTICES_KEPT = 30
NO_CHAT = "Open a chat first: /new NAME, or /join ID."

HELP = """\
/new NAME      begin a chat           /join LINK     join one
/invite NAME   let somebody come      /people        who is here
/reply TEXT    answer the last one    /edit TEXT     change your last
/delete        take your last back    /leave         leave this chat
/find WORDS    look for a message     /find          an older one
Tab, /1, /2    another chat           Page Up, Down  read back
/quit, Ctrl-D  leave Telegraft"""

EVENTS = {
    "create": "began this chat",
    "direct": "began to talk with {}",
    "join": "joined",
    "leave": "left",
    "private": "made this chat private",
    "invite": "invited {}",
    "uninvite": "took back the invitation of {}",
    "remove": "removed {}",
    "owner": "handed this chat over to {}",
    "moderator": "made {} a moderator",
    "member": "made {} an ordinary member",
    "name": "named this chat {}",
    "topic": "said that this is about {}",
}
"""Templates by message kind; the placeholder is the message's text or the user it names."""

OF_TEXT = ("name", "topic")
"""Kinds whose text is shown unchanged."""


def now() -> datetime:
    return datetime.now().astimezone()


class Waiting(NamedTuple):
    """A message, or another entry, that is not acknowledged yet."""

    chat_id: int
    text: str
    send: Callable[[str], Awaitable[object]]
    """Sends the entry under the given transaction id. Safe to retry."""


class Talk:
    """The controller of the terminal UI. ``changed`` is called when the screen needs a redraw."""

    def __init__(self, client: Client, username: str, changed: Callable[[], None]) -> None:
        self.line = Line()
        self.has_ended = trio.Event()
        self.chats = Chats(client, username, changed, self.say)
        self._client = client
        self._username = username
        self._changed = changed
        self._state = "connecting"
        self._place = ScrollPosition()  # scroll position while no chat is open
        self._notices: deque[Row] = deque(maxlen=NOTICES_KEPT)
        self._entered: deque[str] = deque()  # lines not yet processed
        self._has_entered = trio.Event()
        self._has_typed = trio.Event()
        self._waiting: deque[Waiting] = deque()
        self._sought = "", ID_MAX  # the last search terms and the id of the last result
        self._has_waiting = trio.Event()

    async def run(self, chat_id: int | None) -> None:
        """Run until the user quits, then wait briefly for unsent messages."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.chats.run, chat_id)
            for task in (self._greet, self._watch, self._take_lines, self._send_waiting, self._say_typing):
                nursery.start_soon(task)
            await self.has_ended.wait()
            with trio.move_on_after(LEAVING_S):
                while self.unsent():  # noqa: ASYNC110 - a brief, bounded wait
                    await trio.sleep(0.02)
            nursery.cancel_scope.cancel()

    def unsent(self) -> list[str]:
        """Return the entered lines that no node has acknowledged."""
        return [*(one.text for one in self._waiting), *self._entered]

    async def _greet(self) -> None:
        await self.chats.are_known.wait()
        if not len(self.chats):
            self.say("You are in no chat yet: /new NAME begins one, /join ID joins one, /help lists all commands.")

    async def _watch(self) -> None:
        """Background task: poll the cluster status for the title bar."""
        while True:
            state = NO_ANSWER
            with trio.move_on_after(STATUS_TIMEOUT_S), suppress(NotDone, OutcomeUnknown, RequestInvalid):
                status = await self._client.status()
                state = f"node {status.leader_id} leads" if status.leader_id else "the nodes elect a leader"
            if state != self._state:
                self._state = state
                self._changed()
            await trio.sleep(STATUS_EVERY_S)

    # --- Input ---

    def enter(self, text: str) -> None:
        """Queue an entered message or command."""
        self.place.scrolled = 0
        if text and not self.has_ended.is_set():
            self._entered.append(text)
            self._has_entered.set()
            self._changed()

    def types(self) -> None:
        """Note a change of the input line; unless it is a command, others see a typing indicator."""
        self._has_typed.set()

    async def _say_typing(self) -> None:
        while True:
            await self._has_typed.wait()
            self._has_typed = trio.Event()
            if not self.line.text or self.line.text.startswith("/"):
                continue
            if self.chats.open is not None:
                with suppress(NotDone, OutcomeUnknown, RequestRejected, RequestInvalid):
                    await self._client.say_typing(self.chats.open.id)
            await trio.sleep(TYPING_EVERY_S)

    async def _take_lines(self) -> None:
        while True:
            await self._has_entered.wait()
            while self._entered:
                await self._take(self._entered[0])
                self._entered.popleft()
                self._changed()
            self._has_entered = trio.Event()

    async def _take(self, text: str) -> None:
        if text.startswith("/") and not text.startswith("//"):
            name, _, rest = text[1:].partition(" ")
            await self._command(name, rest.strip())
            return
        await self.chats.are_known.wait()  # the user may type before the chats are loaded
        if self.chats.open is None:
            self.say(NO_CHAT)
        else:
            chat_id, text = self.chats.open.id, text.removeprefix("/")
            self._put(chat_id, text, lambda txn_id: self._client.send(chat_id, text, txn_id=txn_id))

    def _put(self, chat_id: int, text: str, send: Callable[[str], Awaitable[object]]) -> None:
        self._waiting.append(Waiting(chat_id, text, send))
        self._has_waiting.set()

    async def _send_waiting(self) -> None:
        while True:
            await self._has_waiting.wait()
            while self._waiting:
                one, txn_id = self._waiting[0], secrets.token_hex(16)
                try:
                    await self.chats.answer(one.send, txn_id)
                except (RequestRejected, RequestInvalid) as refusal:
                    self.say(f"{one.text[:60]!r} was refused: {refusal}")
                    await self.chats.update()  # the chat may be deleted, or the user removed
                self._waiting.popleft()
                self._changed()
            self._has_waiting = trio.Event()

    async def _command(self, name: str, rest: str) -> None:
        if name.isdecimal():
            self.chats.show_number(int(name))
            return
        commands: dict[str, Callable[[str], Awaitable[None]]] = {
            "help": self._help,
            "quit": self._quit,
            "new": self._new,
            "join": self._join,
            "leave": self._leave,
            "invite": self._invite,
            "people": self._people,
            "reply": self._reply,
            "edit": self._edit,
            "delete": self._delete,
            "find": self._find,
        }
        if name not in commands:
            self.say(f"Unknown command /{name}; see /help.")
            return
        try:
            await commands[name](rest)
        except NotDone as error:
            self.say(f"/{name} was not done: {error}")
        except OutcomeUnknown as error:
            self.say(f"/{name} may have been executed: {error}")
        except (RequestRejected, RequestInvalid) as refusal:
            self.say(f"/{name} was refused: {refusal}")

    async def _help(self, _rest: str) -> None:
        for line in HELP.splitlines():
            self.say(line)

    async def _quit(self, _rest: str) -> None:
        while len(self._entered) > 1:  # discard later lines
            self._entered.pop()
        self.has_ended.set()

    async def _new(self, name: str) -> None:
        created = await self._client.create_chat(name)
        await self.chats.update()
        self.chats.show(created.chat_id)

    async def _join(self, text: str) -> None:
        text = text.rpartition("#")[2]
        if not text.isdecimal():
            self.say("/join takes the link of a chat, or the long number in it. Somebody who is there has it.")
            return
        await self._client.join(int(text))
        await self.chats.update()
        self.chats.show(int(text))

    async def _leave(self, _rest: str) -> None:
        if self.chats.open is not None:
            await self._client.leave(self.chats.open.id)
            await self.chats.update()

    async def _invite(self, name: str) -> None:
        if self.chats.open is None:
            self.say(NO_CHAT)
            return
        user = await self._client.find_user(name)
        if user is None:
            self.say(f"No user is named {name!r}.")
            return
        await self._client.invite(self.chats.open.id, user.user_id)
        self.say(f"{name} may come by /join {self.chats.open.id}")

    async def _people(self, _rest: str) -> None:
        if self.chats.open is not None:
            members = (await self._client.members(self.chats.open.id)).user_ids[:PAGE]
            users = (await self._client.users(members)).items
            roles = await self._client.roles(self.chats.open.id)
            notes = dict.fromkeys(roles.moderators, " (moderator)") | {roles.owner: " (owner)"}
            self.say("Here are " + ", ".join(sorted(user.username + notes.get(user.user_id, "") for user in users)))

    async def _reply(self, text: str) -> None:
        chat, last = self._last(mine=False)
        if chat is not None and last is not None:
            chat_id, seq = chat.id, last.message.seq
            self._put(chat_id, text, lambda txn_id: self._client.reply(chat_id, seq, text, txn_id=txn_id))

    async def _edit(self, text: str) -> None:
        chat, last = self._last(mine=True)
        if chat is not None and last is not None:
            chat_id, seq = chat.id, last.message.seq
            self._put(chat_id, f"/edit {text}", lambda txn_id: self._client.edit(chat_id, seq, text, txn_id=txn_id))

    async def _delete(self, _rest: str) -> None:
        chat, last = self._last(mine=True)
        if chat is not None and last is not None:
            chat_id, seq = chat.id, last.message.seq
            self._put(chat_id, "/delete", lambda txn_id: self._client.delete(chat_id, seq, txn_id=txn_id))

    async def _find(self, words: str) -> None:
        """Show the newest message that has all these words; without words, the next older one."""
        others = "" if words else "else "
        words, before = (words, ID_MAX) if words else self._sought
        if not words:
            self.say("/find takes the words of a message: /find tea biscuits")
            return
        while True:
            page = await self.chats.answer(self._client.search, words, before=before, limit=1)
            if page.items or not page.next:
                break
            before = page.next
        if not page.items:
            self.say(f"Nothing {others}was found.")
            return
        (found,) = page.items
        self._sought = words, found.message.message_id
        chat = self.chats.get(found.chat_id)
        if chat is None:  # the chat list is stale
            return
        self.say(f"In {chat.name}, {found.message.sent_at.astimezone():%d %B %Y}:")
        for one in await self.chats.read_around(found.chat_id, found.message.seq):
            row = self._row(chat, one)
            mark = ">" if one.message.seq == found.message.seq else " "
            self.say(f"{mark} {row.at:%H:%M} {row.name and row.name + ': '}{row.text}")

    def _last(self, *, mine: bool) -> tuple[Chat | None, DisplayedMessage | None]:
        """Return the open chat and its last message by this user (``mine``) or by others."""
        shown = () if self.chats.open is None else reversed(self.chats.open.log.shown())
        texts = (one for one in shown if one.message.kind in TEXTS and not one.is_deleted)
        last = next((one for one in texts if (one.message.author == self.chats.me) is mine), None)
        if last is None:
            self.say("There is no such message here.")
        return self.chats.open, last

    # --- Display ---

    def say(self, text: str) -> None:
        """Show a local notice to the user."""
        self._notices.append(Row(now(), "", text))
        self._changed()

    @property
    def place(self) -> ScrollPosition:
        """The current scroll position."""
        return self._place if self.chats.open is None else self.chats.open.place

    def view(self) -> View:
        chat = self.chats.open
        rows = [] if chat is None else [self._row(chat, one) for one in chat.log.shown()]
        rows = sorted([*rows, *self._notices], key=lambda row: row.at)
        waiting = [one.text for one in self._waiting if chat is not None and one.chat_id == chat.id]
        rows += [Row(now(), self._username, text, True) for text in (*waiting, *self._entered)]
        return View(
            f"{chat.name} · {self._username}{self._others(chat)}" if chat else self._username,
            self._state_and_link(),
            rows,
            [Tab(one.name, one.unread, one is chat) for one in self.chats],
            self.line.text,
            self.line.at,
            self.place.scrolled,
        )

    def _state_and_link(self) -> str:
        link = self.chats.link
        if link is None or link.url:
            return self._state
        since = f"since {link.since.astimezone():%H:%M}"
        return f"{NO_ANSWER} {since}" if self._state == NO_ANSWER else f"{self._state}, reconnecting {since}"

    def _others(self, chat: Chat) -> str:
        """Summarize which other users are present or typing."""
        told = self.chats.people.get(chat.id)
        if told is None:
            return ""
        typing, here = (
            [self.chats.names.get(user_id, "somebody") for user_id in users if user_id != self.chats.me]
            for users in (told.typing, told.here)
        )
        if typing:
            return f" · {typing[0] if len(typing) == 1 else len(typing)} {'is' if len(typing) == 1 else 'are'} typing"
        if not here:
            return ""
        return f" with {', '.join(here) if len(here) <= NAMES_SHOWN else f'{len(here)} others'}"

    def _row(self, chat: Chat, one: DisplayedMessage) -> Row:
        message = one.message
        at = message.sent_at.astimezone()
        author = self.chats.names.get(message.author, CLOSED)
        if message.kind not in TEXTS:
            what = message.text if message.kind in OF_TEXT else self.chats.names.get(named_in(message), CLOSED)
            return Row(at, "", f"{author} {EVENTS.get(message.kind, message.kind).format(what)}")
        text = "(deleted)" if one.is_deleted else one.text + " (edited)" * one.is_edited
        about = chat.log.get(message.about) if message.kind == "reply" else None
        if about is not None:
            answered = "(deleted)" if about.is_deleted else about.text.split("\n")[0][:40]
            text = f"[{self.chats.names.get(about.message.author, CLOSED)}: {answered}] {text}"
        if one.reactions:
            text += "  " + " ".join(f"{reaction} {count}" for reaction, count in one.reactions)
        return Row(at, author, text)
