"""Caches frequently read rows and buffers new rows, to save SQL statements.

One SQL statement costs more than all the Python code for a message, so entries share statements. A single lookup
fetches the stored responses of a whole batch. New messages and responses are inserted together, even across batches:
when the buffer is full, and before a query, a commit, or any statement that reads those tables.

Memberships, chat lengths, message pages, active sessions and the login mode are cached across batches. The state
machine discards the cache on a rollback and when it installs a snapshot.

Blobs are passed to SQLite as ``bytearray``. For ``bytes``, Python looks for an adapter each time, which takes half as
long as inserting the row.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple

import msgspec

from impl.chat.commands import CHANGES, Message, Session
from impl.chat.store import derived
from impl.chat.store.change_log import ChangeLog, MessageRow
from impl.runtime.limits import DEFAULT_LIMITS, Limits

MESSAGE_CHARACTERS: Final = 500
"""The memory overhead of a cached message, in characters."""

SCOPES_PER_SELECT: Final = 32
"""The most scopes that one statement looks up. SQLite prepares a statement for each count."""

SELECT_RESPONSES: Final = tuple(
    f"SELECT scope, body, reply, time_ms FROM answers WHERE scope IN ({', '.join('?' * number)})"
    for number in range(SCOPES_PER_SELECT + 1)
)
"""The lookup statement for each number of scopes."""

ROWS_PER_INSERT: Final = 25
"""The most rows that one statement inserts, which saves a third of the time per row. SQLite prepares a statement for
each count."""


class Insert:
    """A multi-row ``INSERT`` into one table.

    It uses ``OR FAIL``, because an error rolls back the whole transaction anyway. Otherwise SQLite copies each changed
    page into a statement journal. SQLite 3.54 does so regardless, which is why the database keeps that journal in
    memory.
    """

    def __init__(self, table: str, columns: int) -> None:
        row = f"({', '.join('?' * columns)})"
        self._statements = [
            f"INSERT OR FAIL INTO {table} VALUES {', '.join([row] * n)}" for n in range(ROWS_PER_INSERT + 1)
        ]

    def __call__(self, connection: sqlite3.Connection, rows: Sequence[tuple[object, ...]]) -> None:
        for first in range(0, len(rows), ROWS_PER_INSERT):
            chunk = rows[first : first + ROWS_PER_INSERT]
            connection.execute(self._statements[len(chunk)], [*chain.from_iterable(chunk)])


insert_messages: Final = Insert("messages (message_id, chat_id, seq, kind, author, txn_id, text)", 7)

insert_responses: Final = Insert("answers (log_index, scope, body, reply, time_ms)", 5)
WITHOUT_TEXT: Final = "CASE kind WHEN 'text' THEN '' ELSE substr(text, 1, instr(text, ' ')) END"
"""SQL for the text of a deleted message: only the sequence number that it refers to, if any."""

IS_EMPTY: Final = f"text = {WITHOUT_TEXT}"
"""An SQL condition: the text or reply was deleted."""

BATCH_INDEX_BASE: Final = 1 << 62
"""The first ``log_index`` for responses to batch entries; see ``TableCache.begin_entry``."""

BATCH_INDEX_SHIFT: Final = 20
"""The number of bits for a command's position in its entry, which leaves 42 bits for the entry's index."""


class StoredResponse(msgspec.Struct, frozen=True, gc=False):
    """A reply that is kept to answer retries, with the digest of its request and the log time when it was stored."""

    body: bytes
    reply: bytes  # encoded by ``encode_reply``
    time_ms: int


UNKNOWN: Final = StoredResponse(b"", b"", 0)
"""A placeholder for a response that has not been looked up."""


class AuthMode(msgspec.Struct, frozen=True):
    """Who administers the cluster, and whether callers must log in."""

    administrators: frozenset[int]
    claim: str  # the digest of the secret that makes a user the first administrator; empty if there is none
    offered_claims: frozenset[str]  # the digests of the other secrets that make a user an administrator
    needs_sessions: bool  # if not, the user id in a request is trusted. Once set, it stays set


class CacheStatistics(NamedTuple):
    """The current sizes of a ``TableCache``."""

    memberships: int  # cached memberships and chat lengths, which share one limit
    page_characters: int
    buffered_responses: int
    buffered_bytes: int


class TableCache:
    """The row cache and write buffer of one connection."""

    def __init__(
        self, connection: sqlite3.Connection, changes: ChangeLog | None = None, limits: Limits = DEFAULT_LIMITS
    ) -> None:
        self.limits = limits
        self._connection = connection
        self._changes = changes or ChangeLog()
        self._members: set[tuple[int, int]] = set()  # (chat, user)
        self._lengths: dict[int, int] = {}  # by chat; at least for the chats in ``_members``
        self.sessions: dict[int, Session] = {}
        self.auth: AuthMode | None = None  # None: not looked up yet
        self.pages: dict[tuple[int, int, int], tuple[Message, ...]] = {}  # by (chat, after, limit)
        self._pages_characters = 0
        self._responses: dict[bytes, StoredResponse | None] = {}  # by scope, for the transactions of this batch
        self._next_response = 0  # the ``log_index`` of the next response
        self._new_messages: list[MessageRow] = []
        self._to_derive: list[MessageRow] = []  # the new messages that may have rows in derived tables
        self._buffered_bytes = 0
        self._new_scopes: set[bytes] = set()  # the idempotency keys of ``_new_responses``
        self._new_responses: list[tuple[int, bytearray, bytearray, bytearray, int]] = []

    def statistics(self) -> CacheStatistics:
        return CacheStatistics(
            memberships=len(self._members) + len(self._lengths),
            page_characters=self._pages_characters,
            buffered_responses=len(self._new_responses),
            buffered_bytes=self._buffered_bytes,
        )

    # --- members and lengths -----------------------------------------------------------------------------------

    def length_for(self, chat_id: int, user_id: int) -> int:
        """Return the number of messages in the chat if the user's membership is cached, and otherwise 0."""
        return self._lengths[chat_id] if (chat_id, user_id) in self._members else 0

    def remember_member(self, chat_id: int, user_id: int, length: int) -> None:
        """Cache that the user is a member of the chat, and the chat's length. A full cache is emptied first."""
        if len(self._members) + len(self._lengths) >= self.limits.max_cached_members:
            self._members.clear()
            self._lengths.clear()
        self._members.add((chat_id, user_id))
        self._lengths[chat_id] = length

    def forget_member(self, chat_id: int, user_id: int) -> None:
        """Remove a membership from the cache, and record its end for subscribers."""
        self._members.discard((chat_id, user_id))
        if self._changes.is_enabled:
            self._changes.current.left.append((chat_id, user_id))

    def forget_user(self, user_id: int) -> None:
        """Discard all cached memberships, and have the user's subscribers check their access again."""
        self._members.clear()
        if self._changes.is_enabled:
            self._changes.current.logged_out.append(user_id)

    def remember_page(self, page_key: tuple[int, int, int], messages: tuple[Message, ...]) -> None:
        """Cache a page of messages. It stays valid until a text is deleted, because nothing else changes messages."""
        size = MESSAGE_CHARACTERS + sum([MESSAGE_CHARACTERS + len(message.text) for message in messages])
        self._pages_characters += size
        if self._pages_characters > self.limits.max_cached_page_characters:
            self.pages.clear()
            self._pages_characters = size
        self.pages[page_key] = messages

    def remember_session(self, session: Session) -> None:
        if len(self.sessions) >= self.limits.max_cached_sessions:
            self.sessions.clear()
        self.sessions[session.session_id] = session

    # --- stored responses --------------------------------------------------------------------------------------

    def load_responses(self, scopes: Iterable[bytes]) -> None:
        """Cache the responses stored under these idempotency keys, including expired ones, until the batch ends."""
        remaining = iter(scopes)
        while chunk := tuple(islice(remaining, SCOPES_PER_SELECT)):
            if not self._new_scopes.isdisjoint(chunk):  # the lookup would miss a buffered response
                self.flush()
            self._responses.update(dict.fromkeys(chunk))  # None unless a row is found
            rows = self._connection.execute(SELECT_RESPONSES[len(chunk)], tuple(map(bytearray, chunk)))
            for scope, *response in rows:
                self._responses[scope] = StoredResponse(*response)

    def response(self, scope: bytes) -> StoredResponse | None:
        """Return the response stored under the idempotency key ``scope``, even if it has expired, or None."""
        if scope not in self._responses:
            self.load_responses((scope,))
        return self._responses[scope]

    def begin_entry(self, index: int, *, is_batch: bool) -> None:
        """Choose the row number at which the stored responses to the log entry ``index`` begin.

        A single command uses the index itself. A batch needs a number for each command, so it gets a range of its own
        above ``BATCH_INDEX_BASE``.
        """
        if is_batch:
            self._next_response = BATCH_INDEX_BASE + (index << BATCH_INDEX_SHIFT)
        else:
            self._next_response = index

    def add_response(self, scope: bytes, response: StoredResponse) -> None:
        """Buffer a response to store under the idempotency key ``scope``, replacing any expired response."""
        may_exist = self._responses.get(scope, UNKNOWN) is not None
        if may_exist and self.response(scope) is not None:
            self.flush()
            self._connection.execute("DELETE FROM answers WHERE scope = ?", (scope,))
        self.add_new_response(scope, response.body, response.reply, response.time_ms)
        self._responses[scope] = response

    def is_new(self, scope: bytes) -> bool:
        """Return whether a lookup in this batch found no stored response (even expired) for this idempotency key."""
        return self._responses.get(scope, UNKNOWN) is None

    def are_new(self, scopes: Sequence[bytes]) -> bool:
        """Return whether these idempotency keys are distinct and all known to have no stored response (``is_new``)."""
        responses = [self._responses.get(scope, UNKNOWN) for scope in scopes]
        count = len(scopes)
        return responses.count(None) == count and len(set(scopes)) == count

    def add_new_response(self, scope: bytes, body: bytes, reply: bytes, time_ms: int) -> None:
        """Buffer the response for an idempotency key. ``is_new`` must hold for the key."""
        self._new_responses.append((self._next_response, bytearray(scope), bytearray(body), bytearray(reply), time_ms))
        self._new_scopes.add(scope)
        self._next_response += 1
        del self._responses[scope]  # a retry within this batch, which is rare, looks it up again

    def add_new_responses(
        self, scopes: Sequence[bytes], bodies: Sequence[bytes], replies: Sequence[bytes], time_ms: int
    ) -> None:
        """Buffer a response for each of these idempotency keys. ``are_new`` must hold for the keys."""
        numbers = range(self._next_response, self._next_response + len(scopes))
        self._next_response = numbers.stop

        # SQLite binds a ``bytearray`` faster than ``bytes``.
        self._new_responses += [
            (number, bytearray(scope), bytearray(body), bytearray(reply), time_ms)
            for number, scope, body, reply in zip(numbers, scopes, bodies, replies, strict=True)
        ]

        self._new_scopes.update(scopes)
        for scope in scopes:
            del self._responses[scope]  # a retry within this batch, which is rare, looks it up again

    def forget_responses(self) -> None:
        """Clear the cache of stored responses. Call it after deleting responses from the database."""
        self._responses = {}

    # --- rows --------------------------------------------------------------------------------------------------

    def add_message(self, row: MessageRow) -> None:
        """Buffer a new message for insertion, and record it for delivery to subscribers."""
        _, chat_id, seq, kind, _, _, text = row
        if chat_id in self._lengths:
            self._lengths[chat_id] = seq
        self._new_messages.append(row)
        if self._changes.is_enabled:
            self._changes.message(row)
        if "@" in text or kind in CHANGES:  # mentions, edits, deletions and reactions have rows in derived tables
            self._to_derive.append(row)

    def add_messages(self, rows: Sequence[MessageRow]) -> None:
        """Buffer one or more plain messages for insertion. All must belong to one chat whose length is cached."""
        # Handle the rows one by one only if there are subscribers, or if a text (the last column) may mention a user.
        if self._changes.is_enabled or any("@" in row[-1] for row in rows):
            for row in rows:
                self.add_message(row)
            return

        _, chat_id, seq, *_ = rows[-1]
        self._lengths[chat_id] = seq
        self._new_messages += rows

    def erase_texts(self, selection: str, *values: int) -> int:
        """Erase the texts of the selected messages, and return how many there were.

        ``selection`` is the SQL after ``FROM messages``, with the parameters ``values``. A message that refers to
        another keeps the sequence number at the start of its text.
        """
        self.flush()
        derived.erase(self._connection, selection, values)
        erase = f"UPDATE messages SET text = {WITHOUT_TEXT} WHERE rowid IN (SELECT rowid FROM messages {selection})"
        count = self._connection.execute(erase, values).rowcount
        if count:
            self.forget_pages()
        return count

    def forget_pages(self) -> None:
        """Discard the cached pages, after texts were deleted."""
        self.pages.clear()
        self._pages_characters = 0

    def flush(self) -> None:
        """Insert the buffered rows into their tables. Raises ``sqlite3.Error``."""
        if self._new_messages:
            insert_messages(self._connection, self._new_messages)
            self._new_messages = []
        if self._to_derive:
            derived.add(self._connection, self._to_derive)
            self._to_derive = []
        if self._new_responses:
            insert_responses(self._connection, self._new_responses)
            self._new_responses = []
            self._new_scopes.clear()
        self._buffered_bytes = 0

    @property
    def has_new_rows(self) -> bool:
        """Whether any rows are buffered."""
        return bool(self._new_messages or self._new_responses)

    def end_batch(self, size_bytes: int) -> None:
        """Discard the responses that were loaded for a batch of entries, and flush the write buffer if it is full.

        ``size_bytes`` is the total size of the entries' payloads. Raises ``sqlite3.Error``.
        """
        self._buffered_bytes += size_bytes
        is_full = len(self._new_responses) >= self.limits.max_buffered_responses
        if is_full or self._buffered_bytes >= self.limits.max_buffered_bytes:
            self.flush()
        self._responses = {}
