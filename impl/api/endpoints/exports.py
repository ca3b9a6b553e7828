"""Endpoints that export a chat, or the caller's own data, as JSON lines.

An export is a series of queries, one for each page. So it holds one page in memory, and waits for the caller's read
quota. Like a download, it confirms the leader only at its start, and ends once this node applies the end of the
caller's session or membership. It is not a snapshot: each page shows the node's state at the time when it is read.

Only a complete export ends with the record ``end``. After a failure the connection is aborted, so that HTTP clients
report an error too.

A snapshot would pin SQLite's write-ahead log for the slowest reader. The cost of pages is that an export can contain a
text that was deleted after its page was sent.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import starmap
from typing import Final

from telegraft.impl.api import costs, error_mapping, schemas
from telegraft.impl.api.auth.sessions import session_id_of
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import Caller, ChatId
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.http import problems
from telegraft.impl.http.application import Receive, Response, Scope, Send
from telegraft.impl.http.limits import PAGE_DEFAULT_ITEMS
from telegraft.impl.http.problems import Problem
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.byte_limit import take_bytes

MEDIA_TYPE: Final = "application/x-ndjson"

PAGE_ITEMS: Final = PAGE_DEFAULT_ITEMS

PAGE_RETRIES: Final = 3
"""How often a page is tried again, so that an export outlasts a passing overload."""

MAX_KNOWN_AUTHORS: Final = 10_000
"""The number of authors that an export remembers having described. Beyond it, some are described again."""

Record = tuple[bytes, schemas.Body | bytes]
"""The type of a line, and its other fields as a model or an encoded JSON object."""

Write = Callable[[Iterable[Record]], Awaitable[None]]


class ExportEndpoints(EndpointGroup):
    @Operation("GET", "/v1/chats/{chat}/export", problems=(problems.NOT_A_MEMBER,), media_type=MEDIA_TYPE)
    async def export_chat(self, actor: Caller, chat: ChatId) -> Response:
        """Download a chat's messages and their authors as JSON lines."""
        summary = await self._execute(commands.FindOwnChat(actor, chat), commands.OwnChat)
        return _Export(f"chat-{chat}", partial(self._write_chat, actor, summary), self._charge)

    async def _write_chat(self, actor: int, chat: commands.OwnChat, write: Write) -> None:
        """Write a chat and its messages. The record of each author precedes that author's first message."""
        await write([(b"chat", schemas.own_chat(chat))])

        known: set[int] = set()
        for after in range(0, chat.as_of, PAGE_ITEMS):
            query = commands.ReadMessages(actor, chat.chat_id, after, min(PAGE_ITEMS, chat.as_of - after))
            messages = (await self._page(query, commands.Messages)).items

            new_authors = {message.author for message in messages} - known
            if new_authors:
                if len(known) >= MAX_KNOWN_AUTHORS:
                    known.clear()
                known |= new_authors
                users = await self._page(commands.LookUpUsers(actor, tuple(sorted(new_authors))), commands.Users)
                await write((b"user", schemas.user_item(user)) for user in users.items)
            await write((b"message", schemas.exported_message(chat.chat_id, message)) for message in messages)

    @Operation("GET", "/v1/users/me/export", media_type=MEDIA_TYPE)
    async def export_account(self, actor: Caller) -> Response:
        """Download the caller's profile, sessions, invitations, chats and own texts as JSON lines."""
        sessions = await self._execute(commands.ListSessions(actor), commands.Sessions)  # rejects API tokens
        users = await self._execute(commands.LookUpUsers(actor, (actor,)), commands.Users)

        head: list[Record] = [(b"user", schemas.user_item(user)) for user in users.items]
        current_id = session_id_of(self._service)
        for session in sessions.items:
            head.append((b"session", schemas.session_item(session, sessions.time_ms, current_id)))
        return _Export(f"user-{actor}", partial(self._write_account, actor, head), self._charge)

    async def _write_account(self, actor: int, head: list[Record], write: Write) -> None:
        """Write ``head``, and then the user's invitations, chats and texts. Each list ends at an empty page."""
        await write(head)
        first = commands.Page(0, PAGE_ITEMS)

        page = first
        while invitations := (await self._page(commands.ListInvitations(actor, page), commands.Invitations)).items:
            await write((b"invitation", schemas.invitation(invitation)) for invitation in invitations)
            page = commands.Page(invitations[-1].chat_id, PAGE_ITEMS)

        page = first
        while chats := (await self._page(commands.ListOwnChats(actor, page), commands.OwnChats)).items:
            await write((b"chat", schemas.own_chat(chat)) for chat in chats)
            page = commands.Page(chats[-1].chat_id, PAGE_ITEMS)

        page = first
        while texts := (await self._page(commands.ListOwnTexts(actor, page), commands.OwnTexts)).items:
            await write((b"message", schemas.exported_message(found.chat_id, found.message)) for found in texts)
            page = commands.Page(texts[-1].message.message_id, PAGE_ITEMS)

    async def _page[Expected](self, query: commands.Query, expected: type[Expected]) -> Expected:
        """Run one query within the caller's quota. Raises ``Problem`` or ``NotDone``."""
        admit = partial(self._step, costs.EXPORT, timeout_s=self._context.request_timeout_s)
        return await self._execute_step(query, expected, admit, PAGE_RETRIES)

    def _charge(self, lines: bytes) -> None:
        self._turn.charge(costs.response_cost(lines, costs.EXPORT))


class _Export(Response):
    """Streams the records that ``produce`` writes, and then the record ``end``, or ``error`` if it fails."""

    def __init__(self, name: str, produce: Callable[[Write], Awaitable[None]], charge: Callable[[bytes], None]) -> None:
        headers = {
            "Content-Type": MEDIA_TYPE,
            "Content-Disposition": f'attachment; filename="telegraft-{name}.jsonl"',
            "X-Accel-Buffering": "no",  # or nginx would copy the export to its disk
        }
        super().__init__(200, headers)
        self._produce = produce
        self._charge = charge

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["method"] == "HEAD":
            await super().__call__(scope, receive, send)
            return
        count = 0

        async def write(records: Iterable[Record], *, is_last: bool = False) -> None:
            nonlocal count
            remaining = starmap(_line, records)
            is_full = True
            while is_full:  # other tasks run after each send
                lines, is_full = take_bytes(remaining, len)
                count += len(lines)
                body = b"".join(lines)
                self._charge(body)
                await send({"type": "http.response.body", "body": body, "more_body": is_full or not is_last})

        await self.start(send)
        try:
            await self._produce(write)
        except (Problem, NotDone) as error:  # the server aborts a response that is left unfinished
            await write([(b"error", b'{"problem":%b}' % error_mapping.problem_of(error).body())])
        else:
            await write([(b"end", b'{"records":%d}' % count)], is_last=True)


def _line(kind: bytes, fields: schemas.Body | bytes) -> bytes:
    encoded = fields if isinstance(fields, bytes) else fields.model_dump_json().encode()
    return b'{"type":"%b",%b\n' % (kind, encoded[1:])  # without the object's opening brace
