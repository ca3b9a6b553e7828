"""Executes the lines that the user enters, and builds the view.

One task processes lines in order, so lines after ``/new`` go to the new chat. Another sends the resulting messages,
retrying each under its transaction id until it is acknowledged. Typing thus never blocks, and an outage neither loses
nor duplicates messages.
"""

import heapq
import re
import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import NamedTuple, cast

import trio

from telegraft.impl.chat.commands import NOTIFICATION_LEVELS, Posted, TimelineItem
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected, Unsendable
from telegraft.impl.client.options import NotificationLevel
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.files import format_size
from telegraft.impl.ui.links import parse_link
from telegraft.impl.ui.terminal.chat_state import PAGE, TEXTS, USER_KINDS, Chat, ChatList, subject_of
from telegraft.impl.ui.terminal.error_text import describe_error
from telegraft.impl.ui.terminal.invitations import Invitations
from telegraft.impl.ui.terminal.line_editor import LineEditor, trim
from telegraft.impl.ui.terminal.screen import Tab, View
from telegraft.impl.ui.terminal.scroll_position import Row, ScrollPosition
from telegraft.impl.ui.terminal.text_layout import shorten
from telegraft.impl.ui.terminal.timeline_window import TimelineWindow
from telegraft.impl.ui.terminal.transfers import Transfers, parse_path

STATUS_INTERVAL_S = 2.0
STATUS_TIMEOUT_S = 3.0
"""The timeout for a status poll: short, but long enough to try a second node after an unresponsive one."""

NO_RESPONSE = "no node responds, retrying"

TYPING_INTERVAL_S = 3.0
PENDING_TIMEOUT_S = 2.0
"""How long to wait for unsent messages on exit, and before editing or deleting the last one."""

MAX_SEARCHED_PAGES = 20
"""How far back to look for the message that ``/reply``, ``/edit`` or ``/delete`` refers to."""

NAMES_SHOWN = 3
"""The maximum number of present users listed by name; more are shown as a count."""

QUOTE_CELLS = 40
"""The width of a quotation from another message."""

NOTICES_KEPT = 30
NO_CHAT = "Open a chat first: /new NAME, or /join ID."

HELP = """\
/new NAME      create a chat          /join LINK     join a chat
/invite NAME   invite a user          /people        list the members
/invitations   list your invitations  /decline ID    decline one
/reply TEXT    reply to last message  /edit TEXT     edit your last one
/delete        delete your last one   /leave         leave this chat
/attach PATH   send a file            /save N DIR    save [file N]
/find WORDS    search messages        /find          next older result
/unread        go to first unread     /read          mark this chat read
/notify LEVEL  choose what notifies you here: all, addressed or none
Tab, /1, /2    switch chats           Page Up, Down  scroll
/quit, Ctrl-D  quit                   Alt+Enter      add a line"""

EVENTS = {
    "create": "created this chat",
    "direct": "started a direct chat with {}",
    "join": "joined",
    "leave": "left",
    "private": "made this chat private",
    "invite": "invited {}",
    "uninvite": "revoked the invitation of {}",
    "decline": "declined the invitation",
    "remove": "removed {}",
    "ban": "banned {}",
    "unban": "lifted the ban on {}",
    "owner": "transferred this chat to {}",
    "moderator": "made {} a moderator",
    "member": "made {} a regular member",
    "name": "renamed this chat to {}",
    "topic": "set the topic to {}",
}
"""Templates by message kind; the placeholder is the message's text or the user it names."""


def now() -> datetime:
    return datetime.now().astimezone()


def parse_line(line: str) -> tuple[str | None, str]:
    """Return the name of the command in an entered line, or None for a message, and the remaining text.

    Pasted code is a message even if it begins with a slash, and ``//word`` sends ``/word``.
    """
    if "\n" in line and not re.match(r"/(reply|edit)\s", line):
        return None, line
    if command := re.fullmatch(r"/(?!/)(\S*) ?(.*)", line, re.DOTALL):
        return command[1], trim(command[2])
    return None, line[1:] if re.match(r"//\w", line) else line


def _with_files(item: TimelineItem) -> str:
    """Return a message's text, unless it only names the files, and a line for each file."""
    lines = [f"[file {item.seq}] {file.name} ({format_size(file.size)})" for file in item.files]
    if item.text != "\n".join(file.name for file in item.files):
        lines.insert(0, item.text)
    return "\n".join(lines)


async def _wait_for_pending(is_pending: Callable[[], bool]) -> bool:
    """Wait for messages to be sent. Return False if that takes longer than ``PENDING_TIMEOUT_S``."""
    with trio.move_on_after(PENDING_TIMEOUT_S):
        while is_pending():  # noqa: ASYNC110 - a brief, bounded wait
            await trio.sleep(0.02)
    return not is_pending()


class EnteredLine(NamedTuple):
    """A line that is not processed yet, with what the user was looking at when entering it."""

    text: str
    scrolled_chat: Chat | None  # the open chat, if it was scrolled up
    on_screen: list[TimelineItem]


class PendingMessage(NamedTuple):
    """A message or other change to a chat that the user has entered and no node has acknowledged yet."""

    chat_id: int
    text: str
    send: Callable[..., Awaitable[object]]
    """Sends the message, given its transaction id as the keyword argument ``txn_id``. Safe to retry."""
    restores: int | None = None
    """If it refers to another message: ``ChatList.restores`` when it was entered."""


class Controller:
    """The controller of the terminal UI. ``changed`` is called when the screen needs a redraw."""

    def __init__(self, client: Client, username: str, changed: Callable[[], None]) -> None:
        self._has_typed = Wakeup()
        self.line = LineEditor(self._has_typed.notify, self.notify)
        self.has_ended = trio.Event()
        self.exit_status = 0
        self.chats = ChatList(client, username, changed, self.notify)
        self.transfers = Transfers(client, self.chats, changed, self.notify)
        self._invitations = Invitations(client, self.notify)
        self._client = client
        self._username = username
        self._changed = changed
        self._state = "connecting"
        self._empty_window = TimelineWindow()  # shown while no chat is open
        self._notices: deque[Row] = deque(maxlen=NOTICES_KEPT)
        self._entered: deque[EnteredLine] = deque()  # the first is being processed
        self._has_entered = Wakeup()
        self._pending: deque[PendingMessage] = deque()
        self._last_search = "", ID_MAX  # the last search terms and the id of the last result
        self._has_pending = Wakeup()

    async def run(self, chat_id: int | None) -> None:
        """Run until the user quits, then wait briefly for unsent messages."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.chats.run, chat_id)
            nursery.start_soon(self._show_first_steps)
            nursery.start_soon(self._invitations.announce, self.chats.invitations_changed)
            nursery.start_soon(self._poll_status)
            nursery.start_soon(self._process_lines)
            nursery.start_soon(self._send_pending)
            nursery.start_soon(self.transfers.run_downloads)
            nursery.start_soon(self._report_typing)
            await self.has_ended.wait()
            await _wait_for_pending(lambda: bool(self.unsent() or self.transfers.downloads))
            nursery.cancel_scope.cancel()

    def unsent(self) -> list[str]:
        """Return the entered lines that no node has acknowledged."""
        return [*(one.text for one in self._pending), *(line.text for line in self._entered)]

    async def _show_first_steps(self) -> None:
        await self.chats.loaded.wait()
        if not len(self.chats):
            self.notify("You are in no chat yet: /new NAME creates one, /join ID joins one, /help lists all commands.")

    async def _poll_status(self) -> None:
        """Background task: poll the cluster status for the title bar."""

        async def report_silence() -> None:
            await trio.sleep(STATUS_TIMEOUT_S)
            self._show_state(NO_RESPONSE)  # the call goes on, since the link may only be slow

        while True:
            state = NO_RESPONSE
            async with trio.open_nursery() as nursery:
                nursery.start_soon(report_silence)
                with suppress(NotDone, OutcomeUnknown, RequestInvalid):
                    status = await self._client.status()
                    state = f"node {status.leader_id} leads" if status.leader_id else "electing a leader"
                nursery.cancel_scope.cancel()
            self._show_state(state)
            await trio.sleep(STATUS_INTERVAL_S)

    def _show_state(self, state: str) -> None:
        if state != self._state:
            self._state = state
            self._changed()

    # --- Input ---

    def enter(self, text: str) -> None:
        """Queue an entered message or command."""
        scrolled_chat = None if self.scroll.follows else self.chats.open
        visible = {one.row.seq for one in self.scroll.visible}
        on_screen = [item for item in self._window.items if item.seq in visible]

        self._window.show_end()
        if text and not self.has_ended.is_set():
            self._entered.append(EnteredLine(text, scrolled_chat, on_screen))
            self.chats.is_processing_input = True
            self._has_entered.notify()
            self._changed()

    def excess_characters(self) -> int:
        """Return by how many characters the text in the input line exceeds the limit of a message."""
        name, text = parse_line(trim(self.line.text))
        return max(len(text) - TEXT_MAX_CHARACTERS, len(name or "") - TEXT_MAX_CHARACTERS, 0)

    def has_long_message(self) -> bool:
        """Return whether the input line holds a message that can only be sent as a file."""
        name, text = parse_line(trim(self.line.text))
        return name is None and len(text) > TEXT_MAX_CHARACTERS

    async def _report_typing(self) -> None:
        """Background task: show others a typing indicator when the input line changes, unless it is a command."""
        while True:
            await self._has_typed.wait()
            if not self.line.text or self.line.text.startswith("/"):
                continue
            if self.chats.open is not None:
                with suppress(NotDone, OutcomeUnknown, RequestRejected, RequestInvalid):
                    await self._client.say_typing(self.chats.open.id)
            await trio.sleep(TYPING_INTERVAL_S)

    async def _process_lines(self) -> None:
        while True:
            await self._has_entered.wait()
            while self._entered:
                await self._process_line(self._entered[0].text)
                self._entered.popleft()
                self.chats.is_processing_input = bool(self._entered)
                self._changed()

    async def _process_line(self, line: str) -> None:
        name, text = parse_line(line)
        if name is not None:
            await self._command(name, text)
        elif len(text) > TEXT_MAX_CHARACTERS:
            await self._post(text, self.transfers.send_long_text, text)
        else:
            await self._post(text, self._client.send, text)

    async def _post(self, shown: str, send: Callable[..., Awaitable[object]], content: object) -> None:
        """Queue a new message for the open chat. ``send`` takes the chat's id and the content."""
        await self.chats.loaded.wait()  # the user may type before the chats are loaded
        if self.chats.open is None:
            self.notify(NO_CHAT)
        else:
            chat_id = self.chats.open.id
            self._enqueue(chat_id, shown, partial(send, chat_id, content), refers=False)

    def _enqueue(self, chat_id: int, text: str, send: Callable[..., Awaitable[object]], *, refers: bool = True) -> None:
        self._pending.append(PendingMessage(chat_id, text, send, self.chats.restores if refers else None))
        self._has_pending.notify()

    async def _send_pending(self) -> None:
        while True:
            await self._has_pending.wait()
            while self._pending:
                one = self._pending[0]
                send = partial(self._send, one, secrets.token_hex(16))
                quoted = shorten(one.text, QUOTE_CELLS)
                try:
                    if one.restores is None:
                        await self.chats.retry(send)
                    elif not await self.chats.retry_unless_restored(one.restores, send):
                        self.notify(f"'{quoted}' was dropped: the message that it refers to may be lost.")
                except (RequestRejected, RequestInvalid) as error:
                    self.notify(f"'{quoted}' was rejected: {describe_error(error)}")
                    await self.chats.update()  # the chat may be deleted, or the user removed
                except (Unsendable, OSError) as error:
                    self.notify(f"'{quoted}' was not sent: {describe_error(error)}")
                self._pending.popleft()
                self._changed()

    async def _send(self, message: PendingMessage, txn_id: str) -> None:
        result = await message.send(txn_id=txn_id)
        chat = self.chats.get(message.chat_id)
        if chat is not None and isinstance(result, Posted):
            chat.last_sent = result.seq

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
            "invitations": self._invitations.show,
            "decline": self._invitations.decline,
            "people": self._people,
            "reply": self._reply,
            "edit": self._edit,
            "delete": self._delete,
            "attach": self._attach,
            "save": self._save,
            "find": self._find,
            "unread": self._unread,
            "read": self._read,
            "notify": self._set_level,
        }
        if name not in commands:
            self.notify(f"Unknown command /{name}; see /help. To send text that begins with /, type // instead.")
            return

        try:
            await commands[name](rest)
        except NotDone as error:
            self.notify(f"/{name} failed: {error}")
        except OutcomeUnknown as error:
            self.notify(f"/{name} may have been executed: {error}")
        except (RequestRejected, RequestInvalid) as error:
            self.notify(f"/{name} was rejected: {describe_error(error)}")

    async def _help(self, _rest: str) -> None:
        for line in HELP.splitlines():
            self.notify(line)

    async def _quit(self, _rest: str) -> None:
        while len(self._entered) > 1:  # discard later lines
            self._entered.pop()
        self.has_ended.set()

    async def _new(self, name: str) -> None:
        created = await self._client.create_chat(name)
        await self.chats.update()
        self.chats.show(created.chat_id)

    async def _join(self, text: str) -> None:
        link = parse_link(text)
        if link is None:
            self.notify("Usage: /join LINK or /join ID. Ask a member for the chat's link.")
            return
        await self._client.join(link.chat_id)
        await self.chats.update()
        self.chats.show(link.chat_id, link.seq)

    async def _leave(self, _rest: str) -> None:
        if self.chats.open is not None:
            await self._client.leave(self.chats.open.id)
            await self.chats.update()

    async def _invite(self, name: str) -> None:
        if self.chats.open is None:
            self.notify(NO_CHAT)
            return
        user = await self._client.find_user(name)
        if user is None:
            self.notify(f"No user is named {name!r}.")
            return
        await self._client.invite(self.chats.open.id, user.user_id)
        self.notify(f"{name} can now use /join {self.chats.open.id}")

    async def _people(self, _rest: str) -> None:
        if self.chats.open is not None:
            chat_id = self.chats.open.id
            members = (await self._client.members(chat_id)).user_ids
            users = (await self._client.users(members[:PAGE])).items
            roles = await self._client.roles(chat_id)
            notes = dict.fromkeys(roles.moderators, " (moderator)") | {roles.owner: " (owner)"}
            names = (f"{one.username}{one.name and f' [{one.name}]'}{notes.get(one.user_id, '')}" for one in users)
            more = f" and {len(members) - PAGE} more" if len(members) > PAGE else ""
            self.notify(f"Members: {', '.join(sorted(names))}{more}")

    async def _reply(self, text: str) -> None:
        if last := await self._target(mine=False):
            self._enqueue(last[0], text, partial(self._client.reply, *last, text))

    async def _edit(self, text: str) -> None:
        if last := await self._target(mine=True):
            self._enqueue(last[0], f"/edit {text}", partial(self._client.edit, *last, text))

    async def _delete(self, _rest: str) -> None:
        if last := await self._target(mine=True):
            self._enqueue(last[0], "/delete", partial(self._client.delete, *last))

    async def _attach(self, path: str) -> None:
        if path:
            await self._post(f"/attach {path}", self.transfers.send_file, parse_path(path))
        else:
            self.notify("Usage: /attach PATH")

    async def _save(self, rest: str) -> None:
        """Save the files of the message with a given number, or of the last one on screen that has some."""
        chat = self.chats.open
        if chat is None:
            self.notify(NO_CHAT)
            return

        items = [item for item in self._entered[0].on_screen if item.files]
        if number := re.match(r"#?([1-9][0-9]{0,17})(?: +|$)", rest):
            page = await self._client.timeline(chat.id, seqs=[int(number[1])])
            items = [item for item in page.items if item.files]
            rest = rest[number.end() :]
        if items:
            self.transfers.save(chat.id, items[-1].files, parse_path(rest))
        else:
            self.notify("No files were found. Usage: /save [N] [DIR], for the files that are marked [file N].")

    async def _unread(self, _rest: str) -> None:
        self._window.show_unread()

    async def _read(self, _rest: str) -> None:
        if chat := self.chats.open:
            self._enqueue(chat.id, "/read", partial(self._mark_read, chat.id, chat.as_of))

    async def _mark_read(self, chat_id: int, seq: int, **_transaction: str) -> None:
        await self._client.mark_read(chat_id, seq)
        await self.chats.update()

    async def _set_level(self, level: str) -> None:
        """Set the open chat's notification level. Without a valid one, show the current level."""
        chat = self.chats.open
        if chat is None:
            self.notify(NO_CHAT)
        elif level in NOTIFICATION_LEVELS:
            await self._client.set_notifications(chat.id, cast("NotificationLevel", level))
            await self.chats.update()
            self.notify(f"Notifications from {chat.name}: {level}.")
        else:
            current = (await self._client.chat(chat.id)).notify
            self.notify(f"Notifications from {chat.name}: {current}. Usage: /notify {'|'.join(NOTIFICATION_LEVELS)}")

    async def _find(self, words: str) -> None:
        """Show the newest message that contains all of ``words``; without words, the last search's next match."""
        others = "" if words else "else "
        words, before = (words, ID_MAX) if words else self._last_search
        if not words:
            self.notify("Usage: /find WORDS")
            return
        while True:
            page = await self._client.search(words, before=before, limit=1)  # an error says how far indexing is
            if page.items or not page.next:
                break
            before = page.next
        if not page.items:
            self.notify(f"Nothing {others}was found.")
            return
        (found,) = page.items
        self._last_search = words, found.message.message_id
        chat = self.chats.get(found.chat_id)
        if chat is None:  # the chat list is stale
            return
        self.notify(f"In {chat.name}, {found.message.sent_at.astimezone():%d %B %Y}:")
        for one in await self.chats.read_around(found.chat_id, found.message.seq):
            row = self._row(one)
            mark = ">" if one.seq == found.message.seq else " "
            self.notify(f"{mark} {row.at:%H:%M} {row.name and row.name + ': '}{row.text}")

    async def _target(self, *, mine: bool) -> tuple[int, int] | None:
        """Like ``_last_message``, but a command that was entered while scrolled up acts only on what was on screen."""
        _, chat, on_screen = self._entered[0]
        if chat is None or chat is not self.chats.open:
            return await self._last_message(mine=mine)

        shown = [(chat.id, item.seq) for item in on_screen if self._is_candidate(item, mine=mine)]
        if mine:
            last = await self._last_message(mine=True)
            if last is None or last in shown:
                return last
            self.notify("Nothing was changed, because your last message was not on screen. Repeat the command here.")
        elif shown:
            return shown[-1]
        else:
            self.notify("Nothing was sent, because no message of another user was on screen.")
        return None

    def _is_candidate(self, item: TimelineItem, *, mine: bool) -> bool:
        return item.kind in TEXTS and not item.deleted and self.chats.is_own(item) is mine

    async def _last_message(self, *, mine: bool) -> tuple[int, int] | None:
        """Return the chat id and sequence number of the open chat's last message by this user (``mine``) or by others.
        Notify the user if there is none."""
        chat = self.chats.open
        if chat is None:
            self.notify(NO_CHAT)
            return None
        if mine and not await _wait_for_pending(lambda: any(one.chat_id == chat.id for one in self._pending)):
            self.notify("Nothing was changed, because your last message is not sent yet. Try again when it is.")
            return None

        page = chat.window.page
        if page is None or page.next or (mine and page.as_of < chat.last_sent):
            page = await self._client.timeline(chat.id, limit=PAGE)
        for _ in range(MAX_SEARCHED_PAGES):
            if self.chats.get(chat.id) is not chat:  # a restore has meanwhile given its numbers to other messages
                break
            for one in reversed(page.items):
                if self._is_candidate(one, mine=mine):
                    return chat.id, one.seq
            if not page.previous:
                break
            page = await self._client.timeline(chat.id, before=page.previous, limit=PAGE)
        self.notify("There is no such message among the recent ones of this chat.")
        return None

    # --- Display ---

    def notify(self, text: str) -> None:
        """Show a local notice to the user."""
        self._notices.append(Row(now(), "", text))
        self._changed()

    @property
    def _window(self) -> TimelineWindow:
        return self._empty_window if self.chats.open is None else self.chats.open.window

    @property
    def scroll(self) -> ScrollPosition:
        return self._window.scroll

    def view(self) -> View:
        chat = self.chats.open
        tabs = [
            Tab(listed.name, listed.unread, listed is chat, listed.mentions > 0, listed.notifications > 0)
            for listed in self.chats
        ]
        return View(
            self._title(chat) if chat else self._username,
            self._connection_status(),
            self._rows(chat),
            tabs,
            *self.line.shown(),
            hint=self._input_hint() or self.transfers.progress,
            has_newer=self._window.has_newer,
            note=self._note(chat) if chat else "",
            problem=self._load_problem() if chat else "",
        )

    def _rows(self, chat: Chat | None) -> list[Row]:
        """Return the loaded messages with the notices of their time, followed by what is not sent yet."""
        window = self._window
        messages = [self._row(item) for item in window.items]
        notices = list(self._notices)
        waiting = [one.text for one in self._pending if chat is not None and one.chat_id == chat.id]
        waiting += [line.text for line in self._entered]
        pending = [Row(now(), self._username, text, is_pending=True) for text in waiting]

        if window.has_older:
            notices = [notice for notice in notices if notice.at >= messages[0].at]
        if window.has_newer and not window.scroll.follows:
            notices = [notice for notice in notices if notice.at < messages[-1].at]
            pending = []
        # Not sorted: after a correction of the clock, a later message may have an earlier time.
        return [*heapq.merge(messages, notices, key=lambda row: row.at), *pending]

    def _load_problem(self) -> str:
        problem = self.chats.load_problem
        return f"cannot load messages: {shorten(problem, QUOTE_CELLS)}" if problem else ""

    def _note(self, chat: Chat) -> str:
        if chat.window.page is None or chat.window.has_newer:
            return "loading messages"
        return "unread above: /unread or /read" if chat.has_skipped_messages else ""

    def _title(self, chat: Chat) -> str:
        return " · ".join(filter(None, (chat.name, self._username + self._presence_summary(chat), chat.topic)))

    def _input_hint(self) -> str:
        if excess := self.excess_characters():
            return f"{excess:,} characters too many"
        breaks = trim(self.line.text).count("\n")
        return f"{breaks + 1} lines" if breaks else ""

    def _connection_status(self) -> str:
        link = self.chats.link
        if link is None or link.url:
            return self._state
        since = f"since {link.since.astimezone():%H:%M}"
        return f"{NO_RESPONSE} {since}" if self._state == NO_RESPONSE else f"{self._state}, reconnecting {since}"

    def _presence_summary(self, chat: Chat) -> str:
        """Summarize which other users are present or typing."""
        presence = self.chats.presence.get(chat.id)
        if presence is None:
            return ""
        typing, here = (
            [self.chats.names.get(user_id, "someone") for user_id in users if user_id != self.chats.me]
            for users in (presence.typing, presence.here)
        )
        if typing:
            return f" · {typing[0] if len(typing) == 1 else len(typing)} {'is' if len(typing) == 1 else 'are'} typing"
        if not here:
            return ""
        return f" with {', '.join(here) if len(here) <= NAMES_SHOWN else f'{len(here)} others'}"

    def _row(self, item: TimelineItem) -> Row:
        at = item.sent_at.astimezone()
        author = self.chats.sender_of(item)
        if item.kind in TEXTS:
            return Row(at, author, self._message_text(item), seq=item.seq)
        return Row(at, "", f"{author} {self._event_text(item)}", seq=item.seq)

    def _event_text(self, item: TimelineItem) -> str:
        if item.kind == "topic" and not item.text:
            return "removed the topic"
        what = self.chats.name_of(subject_of(item)) if item.kind in USER_KINDS else item.text
        return EVENTS.get(item.kind, item.kind).format(what)

    def _message_text(self, item: TimelineItem) -> str:
        if item.deleted:
            return "(deleted)"
        text = _with_files(item)
        if item.edited:
            text += " (edited)"
        if item.quote is not None:
            quoted = "(deleted)" if item.quote.deleted else shorten(item.quote.text.strip(), QUOTE_CELLS)
            separator = "\n" if "\n" in text else " "  # keeps the lines of code aligned
            text = f"[{self.chats.sender_of(item.quote)}: {quoted}]{separator}{text}"
        if item.reactions:
            text += "  " + " ".join(f"{reaction.text} {reaction.count}" for reaction in item.reactions)
        return f"{text} …" if item.more_reactions else text
