"""A cache of the tables for the rules, and the new rows that are not written yet.

Theory of operation
-------------------
An SQL statement costs more than all the Python code that decides about a message. So the entries of one batch share
statements: one looks up the first answers to all their transactions. New messages and answers are written together,
also those of several batches: once there are ``MAX_UNWRITTEN``, and before a query, a commit, or any statement that
reads these tables. The members and the length of a chat are kept from batch to batch, because nearly every command and
query needs them. So are pages of messages: all members of a chat read the same newest ones.

*Blobs* are passed to SQLite as ``bytearray``. For ``bytes``, Python's module first looks for an adapter, each time,
which takes half as long as writing the row.

*What is cached.* Memberships, each of an existing user in an existing chat; sessions in use; the administrators.
Everything else is looked up each time. The state machine drops the cache when a transaction is rolled back, and when
the state is replaced by another one.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from itertools import chain, islice
from typing import Final

import msgspec

from impl.chat.commands import Message, Session
from impl.chat.store.mentions import INSERT_MENTION, WITH_MENTIONS, names_in
from impl.chat.subscriptions.change_log import MessageRow, News

MAX_CACHED: Final = 100_000
"""Memberships and lengths of chats: some 20 MB. A full cache is cleared."""

MAX_CACHED_PAGES: Final = 8_000_000
"""Characters in cached pages of messages, with ``MESSAGE_CHARACTERS`` more for each message and page: 8 to 32 MB."""

MESSAGE_CHARACTERS: Final = 500
"""The memory that a message takes besides its text."""

MAX_CACHED_SESSIONS: Final = 20_000
"""Cached sessions: some 10 MB."""

SCOPES_AT_ONCE: Final = 32
"""Scopes that one statement looks up. SQLite prepares one statement for each number of them."""

LOOK_UP_ANSWERS: Final = tuple(
    f"SELECT scope, body, reply, time_ms FROM answers WHERE scope IN ({', '.join('?' * number)})"
    for number in range(SCOPES_AT_ONCE + 1)
)
"""The statement for each number of scopes."""

ROWS_AT_ONCE: Final = 25
"""The most rows that one statement inserts: each row then takes a third less time than alone. SQLite prepares one
statement for each number of them."""

MAX_UNWRITTEN: Final = 100
"""New answers, with their messages, that wait for later batches: writing them takes a millisecond."""

MAX_UNWRITTEN_BYTES: Final = 32 * 1024
"""The same in bytes of the entries that they come from, for long messages."""


class Insert:
    """Inserts rows into a table.

    ``OR FAIL``: an error rolls back the whole transaction anyway. Without it SQLite copies each page that the
    statement changes into a statement journal. SQLite 3.54 does so regardless, which is why the journal is kept in
    memory (``temp_store`` in ``impl.chat.store.database``)."""

    def __init__(self, table: str, columns: int) -> None:
        row = f"({', '.join('?' * columns)})"
        self._for = [f"INSERT OR FAIL INTO {table} VALUES {', '.join([row] * n)}" for n in range(ROWS_AT_ONCE + 1)]

    def __call__(self, connection: sqlite3.Connection, rows: Sequence[tuple[object, ...]]) -> None:
        for first in range(0, len(rows), ROWS_AT_ONCE):
            some = rows[first : first + ROWS_AT_ONCE]
            connection.execute(self._for[len(some)], [*chain.from_iterable(some)])


insert_messages: Final = Insert("messages (message_id, chat_id, seq, kind, author, txn_id, text)", 7)

insert_answers: Final = Insert("answers (log_index, scope, body, reply, time_ms)", 5)
WITHOUT_TEXT: Final = "CASE kind WHEN 'text' THEN '' ELSE substr(text, 1, instr(text, ' ')) END"
"""SQL for the text of a deleted message: only the number of the message that it is about remains, if there is one."""

IS_EMPTY: Final = f"text = {WITHOUT_TEXT}"
"""Whether a text or a reply was deleted."""

EMPTY_MESSAGE: Final = f"UPDATE messages SET text = {WITHOUT_TEXT} WHERE chat_id = ? AND seq = ?"
EMPTY_EDITS: Final = """
    UPDATE messages INDEXED BY edits SET text = substr(text, 1, instr(text, ' '))
    WHERE chat_id = ? AND CAST(text AS INTEGER) = ? AND kind = 'edit'
"""


BATCH_INDEX_BASE: Final = 1 << 62
"""Values of ``log_index`` from here on are for answers to entries with many commands: see ``TableCache.begin_entry``.
"""

BATCH_INDEX_SHIFT: Final = 20
"""Bits for the position of a command in its entry: no entry holds more commands, and no log more than 2^42 entries."""


class StoredResponse(msgspec.Struct, frozen=True, gc=False):
    """The first reply to a transaction, the digest of its request, and the log time of the reply."""

    body: bytes
    reply: bytes  # as of ``encode_reply``
    time_ms: int


UNKNOWN: Final = StoredResponse(b"", b"", 0)
"""In place of an answer that has not been looked up."""


class TableCache:
    """The cache of the tables of one connection."""

    def __init__(self, connection: sqlite3.Connection, news: News | None = None) -> None:
        self._connection = connection
        self._news = news or News()
        self._members: set[tuple[int, int]] = set()  # (chat, user)
        self._lengths: dict[int, int] = {}  # by chat; at least for the chats in ``_members``
        self.sessions: dict[int, Session] = {}
        self.administrators: frozenset[int] | None = None  # None: not looked up yet
        self.pages: dict[tuple[int, int, int], tuple[Message, ...]] = {}  # by chat, the message before it, and length
        self._pages_characters = 0
        self._answers: dict[bytes, StoredResponse | None] = {}  # by scope, for the transactions of this batch
        self._next_answer = 0  # the ``log_index`` of its row
        self._new_messages: list[MessageRow] = []
        self._new_mentions: list[tuple[str, int, int, int]] = []
        self._unwritten_bytes = 0
        self._new_scopes: set[bytes] = set()  # those of ``_new_answers``
        self._new_answers: list[tuple[int, bytearray, bytearray, bytearray, int]] = []

    # --- members and lengths -----------------------------------------------------------------------------------

    def length_for(self, chat_id: int, user_id: int) -> int:
        """The length of the chat if the user is known to be a member, else 0."""
        return self._lengths[chat_id] if (chat_id, user_id) in self._members else 0

    def remember_member(self, chat_id: int, user_id: int, length: int) -> None:
        if len(self._members) + len(self._lengths) >= MAX_CACHED:
            self._members.clear()
            self._lengths.clear()
        self._members.add((chat_id, user_id))
        self._lengths[chat_id] = length

    def forget_member(self, chat_id: int, user_id: int) -> None:
        self._members.discard((chat_id, user_id))
        if self._news.is_wanted:
            self._news.left(chat_id, user_id)

    def remember_page(self, place: tuple[int, int, int], messages: tuple[Message, ...]) -> None:
        """Cache a page. It stays valid until something is deleted: messages have no gaps, and nothing else changes
        them."""
        size = MESSAGE_CHARACTERS + sum([MESSAGE_CHARACTERS + len(message.text) for message in messages])
        self._pages_characters += size
        if self._pages_characters > MAX_CACHED_PAGES:
            self.pages.clear()
            self._pages_characters = size
        self.pages[place] = messages

    def remember_session(self, session: Session) -> None:
        if len(self.sessions) >= MAX_CACHED_SESSIONS:
            self.sessions.clear()
        self.sessions[session.session_id] = session

    # --- first answers -----------------------------------------------------------------------------------------

    def look_up_answers(self, scopes: Iterable[bytes]) -> None:
        """Look up the first answers in these scopes, expired ones too, for as long as the batch lasts."""
        remaining = iter(scopes)
        while some := tuple(islice(remaining, SCOPES_AT_ONCE)):
            if not self._new_scopes.isdisjoint(some):
                self.write()
            self._answers.update(dict.fromkeys(some))
            for scope, *answer in self._connection.execute(LOOK_UP_ANSWERS[len(some)], tuple(map(bytearray, some))):
                self._answers[scope] = StoredResponse(*answer)

    def answer(self, scope: bytes) -> StoredResponse | None:
        """The first answer in this scope, an expired one too."""
        if scope not in self._answers:
            self.look_up_answers((scope,))
        return self._answers[scope]

    def begin_entry(self, index: int, *, together: bool) -> None:
        """The next answers are to this entry of the log. The answer to a single command has the entry's index in its
        row. Answers to commands that share an entry have numbers far above all indexes; they grow with the log, too."""
        self._next_answer = BATCH_INDEX_BASE + (index << BATCH_INDEX_SHIFT) if together else index

    def add_answer(self, scope: bytes, answer: StoredResponse) -> None:
        """Add the answer, in place of an expired one that still waits to be deleted."""
        if self._answers.get(scope, UNKNOWN) is not None and self.answer(scope) is not None:
            self.write()
            self._connection.execute("DELETE FROM answers WHERE scope = ?", (scope,))
        self._answers[scope] = answer
        blobs = bytearray(scope), bytearray(answer.body), bytearray(answer.reply)
        self._new_answers.append((self._next_answer, *blobs, answer.time_ms))
        self._new_scopes.add(scope)
        self._next_answer += 1

    def is_new(self, scope: bytes) -> bool:
        """Whether this scope was looked up in this batch, and has no answer, not even an expired one."""
        return self._answers.get(scope, UNKNOWN) is None

    def are_new(self, scopes: Sequence[bytes]) -> bool:
        """Whether these scopes differ, were looked up in this batch, and have no answer, not even an expired one."""
        found = [self._answers.get(scope, UNKNOWN) for scope in scopes]
        return found.count(None) == len(scopes) == len(set(scopes))

    def add_new_answer(self, scope: bytes, body: bytes, reply: bytes, time_ms: int) -> None:
        """Add the answer for a scope that ``is_new``."""
        self._new_answers.append((self._next_answer, bytearray(scope), bytearray(body), bytearray(reply), time_ms))
        self._new_scopes.add(scope)
        self._next_answer += 1
        del self._answers[scope]  # in the rare case that it is asked for in this batch, it is looked up again

    def add_new_answers(
        self, scopes: Sequence[bytes], bodies: Sequence[bytes], replies: Sequence[bytes], time_ms: int
    ) -> None:
        """Add an answer for each of the scopes, which ``are_new``."""
        first = self._next_answer
        self._next_answer += len(scopes)
        self._new_answers += [
            (number, bytearray(scope), bytearray(body), bytearray(reply), time_ms)
            for number, scope, body, reply in zip(range(first, self._next_answer), scopes, bodies, replies, strict=True)
        ]
        self._new_scopes.update(scopes)
        for scope in scopes:
            del self._answers[scope]  # as above

    def forget_answers(self) -> None:
        """Drop the answers that were looked up: some were deleted."""
        self._answers = {}

    # --- rows --------------------------------------------------------------------------------------------------

    def add_message(self, row: MessageRow) -> None:
        """Append a row to ``messages``: its columns in their order."""
        message_id, chat_id, seq, kind, _, _, text = row
        if chat_id in self._lengths:
            self._lengths[chat_id] = seq
        self._new_messages.append(row)
        if self._news.is_wanted:
            self._news.message(row)
        if "@" in text and kind in WITH_MENTIONS:
            self._new_mentions += ((name, message_id, chat_id, seq) for name in names_in(text))

    def add_messages(self, rows: Sequence[MessageRow]) -> None:
        """As ``add_message``, for one row or more of one chat with a known length."""
        if self._news.is_wanted or any("@" in row[-1] for row in rows):
            for row in rows:
                self.add_message(row)
            return
        _, chat_id, seq, *_ = rows[-1]
        self._lengths[chat_id] = seq
        self._new_messages += rows

    def empty(self, chat_id: int, seq: int) -> None:
        """Empty the text of a message, and of its edits; the number of the message that it is about remains."""
        self.write()
        self._connection.execute(EMPTY_MESSAGE, (chat_id, seq))
        self._connection.execute(EMPTY_EDITS, (chat_id, seq))
        self.forget_pages()

    def forget_pages(self) -> None:
        """Drop the cached pages: texts were deleted."""
        self.pages.clear()
        self._pages_characters = 0

    def write(self) -> None:
        """Write new rows into their tables. Raises ``sqlite3.Error``."""
        if self._new_messages:
            insert_messages(self._connection, self._new_messages)
            self._new_messages = []
        if self._new_mentions:
            self._connection.executemany(INSERT_MENTION, self._new_mentions)
            self._new_mentions = []
        if self._new_answers:
            insert_answers(self._connection, self._new_answers)
            self._new_answers = []
            self._new_scopes.clear()
        self._unwritten_bytes = 0

    @property
    def has_new_rows(self) -> bool:
        """Whether there is anything to ``write``."""
        return bool(self._new_messages or self._new_answers)

    def end_batch(self, size_bytes: int) -> None:
        """Forget the answers that were looked up, and write the new rows if there are many. ``size_bytes`` is
        the payload of the batch. Raises ``sqlite3.Error``."""
        self._unwritten_bytes += size_bytes
        if len(self._new_answers) >= MAX_UNWRITTEN or self._unwritten_bytes >= MAX_UNWRITTEN_BYTES:
            self.write()
        self._answers = {}
