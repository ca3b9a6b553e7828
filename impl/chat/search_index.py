"""Full-text search over all chats, with a node-local index that is not replicated.

Indexing is lazy: ``answer`` indexes new messages in batches, about 27,000 per second without slowing writes, and
searches once it has caught up. It reads a consistent view of the state through a separate connection, so results show
the messages that the user could read at that moment, as last edited and without deleted ones.

Texts and queries are tokenized by the specification's rules (``words_in``). FTS5 only splits at spaces, and query words
are quoted so that none acts as syntax. A rare combination of words could scan the whole index, so it is searched in
*windows*, newest first; after ``search_page_time_s`` the result carries a cursor to continue from.

Most deletions are messages and are indexed like any other. After a chat or all of a user's texts are deleted, the index
is reconciled with the state (``_purge_erased``). The file may be deleted while no node uses it, and is rebuilt if it is
damaged or belongs to another state.
"""

from __future__ import annotations

import re
import sqlite3
import threading
import time
import unicodedata
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from impl.chat.commands import Found, FoundMessages, Message
from impl.chat.store.cache import IS_EMPTY
from impl.chat.store.database import AUXILIARY_SUFFIXES, IN_MEMORY, Connect, make_private
from impl.runtime.limits import DEFAULT_LIMITS, Limits

SUFFIX: Final = "-search"
"""The index is ``chat.db-search``, next to ``chat.db``."""

VERSION: Final = 2
"""``user_version`` of the file. A file with any other is rebuilt: raise it when the rules for words change."""

MAX_WORDS: Final = 32
"""Limit on words per query."""

TABLES: Final = (
    # Deleted messages have no row.
    "CREATE VIRTUAL TABLE texts USING fts5 (words, tokenize = 'ascii', detail = none, columnsize = 0)",
    "CREATE TABLE edits (message_id INTEGER PRIMARY KEY, edit_id INTEGER NOT NULL) STRICT",
    "CREATE TABLE windows (first_id INTEGER PRIMARY KEY, messages INTEGER NOT NULL) STRICT",
    "CREATE TABLE taken (cluster TEXT NOT NULL, group_number INTEGER NOT NULL, last_id INTEGER NOT NULL,"
    " forgotten INTEGER NOT NULL) STRICT",
)

_ACCENTS = re.compile("[\u0300-\u036f]")
_WITHOUT_SPACES = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff]"
)
_ASCII_WORD = re.compile("[a-z0-9]+")


class SearchQuery(NamedTuple):
    """A user's search for one page of messages that contain all ``words`` and have ids below ``before``."""

    actor: int
    words: frozenset[str]
    before: int
    limit: int


def words_in(text: str) -> frozenset[str]:
    """Return the words of a text, normalized for comparison."""
    if text.isascii():  # the same result, much faster
        return frozenset(_ASCII_WORD.findall(text.lower()))
    plain = _without_accents(_without_accents(text).casefold())
    spaced = _WITHOUT_SPACES.sub(lambda found: f" {found[0]} ", unicodedata.normalize("NFC", plain))
    return frozenset("".join(c if c.isalnum() or unicodedata.category(c)[0] == "M" else " " for c in spaced).split())


def _without_accents(text: str) -> str:
    return _ACCENTS.sub("", unicodedata.normalize("NFKD", text))


class SearchIndex:
    """One node's search index. Calls from any thread are serialized."""

    def __init__(
        self,
        database: Path | None,
        limits: Limits = DEFAULT_LIMITS,
        connect: Connect = sqlite3.connect,
        timer_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Place the index next to the file ``database``, or in memory if that is None. It is opened on first use."""
        self._path = None if database is None else database.with_name(database.name + SUFFIX)
        self._limits, self._connect_file, self._timer_s = limits, connect, timer_s
        self._connection: sqlite3.Connection | None = None
        self._lock = threading.RLock()  # shutdown may close the index during a search

    def close(self) -> None:
        """Close the index after any running search. Idempotent."""
        with self._lock:
            if self._connection is not None:
                self._connection.close()
                self._connection = None

    def answer(self, state: sqlite3.Connection, query: SearchQuery) -> FoundMessages | None:
        """Index a batch of new messages, then run the search. Return None if more remain to be indexed: call again.

        ``state`` must be a consistent view. Raises ``sqlite3.Error``; the next call rebuilds a damaged file.
        """
        with self._lock:
            try:
                connection = self._connection = self._connection or self._open(state)
                return self._find(connection, state, query) if self._catch_up(connection, state) else None
            except sqlite3.DatabaseError as error:
                self.close()
                if not isinstance(error, sqlite3.OperationalError):
                    self._remove()
                raise

    # --- the file ----------------------------------------------------------------------------------------------

    def _open(self, state: sqlite3.Connection) -> sqlite3.Connection:
        """Open the search index if it was built from the chat database ``state``; otherwise create an empty index."""
        origin = state.execute("SELECT cluster, group_number FROM origin").fetchone()
        connection = self._connect()
        try:
            if connection.execute("PRAGMA user_version").fetchone() == (VERSION,):
                *stored_origin, last_id = connection.execute(
                    "SELECT cluster, group_number, last_id FROM taken"
                ).fetchone()
                exists = state.execute("SELECT 1 FROM messages WHERE message_id = ?", (last_id,)).fetchone()
                if tuple(stored_origin) == origin and (exists or not last_id):
                    return connection
        except sqlite3.DatabaseError:
            pass
        connection.close()
        self._remove()
        connection = self._connect()
        with connection:
            connection.execute("BEGIN")
            for statement in TABLES:
                connection.execute(statement)
            connection.execute("INSERT INTO taken VALUES (?, ?, 0, ?)", (*origin, _last_erasure(state)))
            connection.execute(f"PRAGMA user_version = {VERSION}")
        return connection

    def _connect(self) -> sqlite3.Connection:
        if self._path is None:
            return sqlite3.connect(IN_MEMORY, check_same_thread=False)
        make_private(self._path)
        connection = self._connect_file(self._path, check_same_thread=False)
        with suppress(sqlite3.DatabaseError):  # corruption is reported again on the first read
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")  # avoids memory mapping
            connection.execute("PRAGMA journal_mode = WAL")
            connection.execute("PRAGMA synchronous = NORMAL")
        return connection

    def _remove(self) -> None:
        if self._path is not None:
            for suffix in ("", *AUXILIARY_SUFFIXES):
                self._path.with_name(self._path.name + suffix).unlink(missing_ok=True)

    # --- indexing ----------------------------------------------------------------------------------------------

    def _catch_up(self, connection: sqlite3.Connection, state: sqlite3.Connection) -> bool:
        """Index the next ``search_index_batch`` messages. Returns whether none are left."""
        last_id, forgotten = connection.execute("SELECT last_id, forgotten FROM taken").fetchone()
        if forgotten != _last_erasure(state):
            self._purge_erased(connection, state)
        rows = state.execute(
            "SELECT message_id, chat_id, kind, text FROM messages WHERE message_id > ? ORDER BY message_id LIMIT ?",
            (last_id, self._limits.search_index_batch),
        ).fetchall()
        if rows:
            with connection:
                for row in rows:
                    _index_message(connection, state, *row)
                _extend_window(connection, rows[0][0], len(rows), self._limits.search_window_messages)
                connection.execute("UPDATE taken SET last_id = ?", (rows[-1][0],))
        return len(rows) < self._limits.search_index_batch

    def _purge_erased(self, connection: sqlite3.Connection, state: sqlite3.Connection) -> None:
        """Remove erased texts from the index."""
        texts = state.execute(
            f"SELECT message_id, {IS_EMPTY} FROM messages WHERE kind IN ('text', 'reply') ORDER BY message_id"
        )
        with closing(texts):  # an unfinished query keeps the read transaction, even after ``state`` is closed
            row, gone, emptied = texts.fetchone(), [], []
            for (message_id,) in connection.execute("SELECT rowid FROM texts ORDER BY rowid"):
                while row is not None and row[0] < message_id:
                    row = texts.fetchone()
                if row is None or row[0] != message_id:
                    gone.append((message_id,))
                elif row[1]:
                    emptied.append((message_id,))
        (last_id,) = connection.execute("SELECT last_id FROM taken").fetchone()
        (last_left,) = state.execute(
            "SELECT max(message_id) FROM messages WHERE message_id <= ?", (last_id,)
        ).fetchone()
        with connection:
            connection.executemany("DELETE FROM texts WHERE rowid = ?", gone + emptied)
            connection.executemany("DELETE FROM edits WHERE message_id = ?", gone)
            for (message_id,) in emptied:
                edit = connection.execute("SELECT edit_id FROM edits WHERE message_id = ?", (message_id,)).fetchone()
                _index_text(connection, message_id, "" if edit is None else _edit_text(state, edit[0]))
            connection.execute("UPDATE taken SET forgotten = ?, last_id = ?", (_last_erasure(state), last_left or 0))

    # --- searching ---------------------------------------------------------------------------------------------

    def _find(self, connection: sqlite3.Connection, state: sqlite3.Connection, query: SearchQuery) -> FoundMessages:
        deadline = self._timer_s() + self._limits.search_page_time_s
        (users,) = state.execute("SELECT users FROM progress").fetchone()
        memberships = state.execute("SELECT chat_id FROM members WHERE user_id = ?", (query.actor,))
        readable = frozenset(chat_id for (chat_id,) in memberships)
        items: list[Found] = []
        match = " ".join(f'"{word}"' for word in sorted(query.words))
        before = query.before
        windows = connection.execute("SELECT first_id FROM windows WHERE first_id < ? ORDER BY 1 DESC", (before,))
        for (first_id,) in windows.fetchall():
            hits = connection.execute(
                """
                SELECT texts.rowid, edit_id FROM texts LEFT JOIN edits ON message_id = texts.rowid
                WHERE texts MATCH ? AND texts.rowid >= ? AND texts.rowid < ? ORDER BY texts.rowid DESC
                """,
                (match, first_id, before),
            )
            for message_id, edit_id in hits:
                found = _message(state, message_id, edit_id, readable)
                items += [] if found is None else [found]
                if len(items) == query.limit or self._timer_s() > deadline:
                    return FoundMessages(tuple(items), message_id, users)
            if self._timer_s() > deadline:
                return FoundMessages(tuple(items), first_id, users)
            before = first_id
        return FoundMessages(tuple(items), 0, users)


def _index_message(
    connection: sqlite3.Connection, state: sqlite3.Connection, message_id: int, chat_id: int, kind: str, text: str
) -> None:
    number, _, remark = text.partition(" ")
    if kind in ("text", "reply"):
        _index_text(connection, message_id, text if kind == "text" else remark)
    elif kind in ("edit", "delete"):
        select = "SELECT message_id FROM messages WHERE chat_id = ? AND seq = ?"
        (about,) = state.execute(select, (chat_id, int(number))).fetchone()
        exists = connection.execute("DELETE FROM texts WHERE rowid = ?", (about,)).rowcount
        if kind == "edit" and exists:
            _index_text(connection, about, remark)
            connection.execute("INSERT OR REPLACE INTO edits VALUES (?, ?)", (about, message_id))


def _index_text(connection: sqlite3.Connection, message_id: int, text: str) -> None:
    connection.execute("INSERT INTO texts (rowid, words) VALUES (?, ?)", (message_id, " ".join(words_in(text))))


def _extend_window(connection: sqlite3.Connection, first_id: int, messages: int, window_messages: int) -> None:
    newest = connection.execute("SELECT first_id, messages FROM windows ORDER BY first_id DESC LIMIT 1").fetchone()
    if newest is None or newest[1] >= window_messages:
        newest = first_id, 0
    connection.execute("INSERT OR REPLACE INTO windows VALUES (?, ?)", (newest[0], newest[1] + messages))


def _edit_text(state: sqlite3.Connection, message_id: int) -> str:
    """Return the text of an edit, without the number of the message that it refers to."""
    (text,) = state.execute("SELECT text FROM messages WHERE message_id = ?", (message_id,)).fetchone()
    return str(text.partition(" ")[2])


def _last_erasure(state: sqlite3.Connection) -> int:
    """Return the log index of the last ``DeleteChat`` or ``ForgetTexts`` that deleted texts, or 0."""
    return int(state.execute("SELECT coalesce(max(log_index), 0) FROM forgotten").fetchone()[0])


def _message(state: sqlite3.Connection, message_id: int, edit_id: int | None, readable: frozenset[int]) -> Found | None:
    """Return a message with its latest edit applied, or None if its chat is not in ``readable``."""
    select = "SELECT chat_id, seq, message_id, kind, author, txn_id, text FROM messages WHERE message_id = ?"
    chat_id, seq, _, kind, author, txn_id, text = state.execute(select, (message_id,)).fetchone()
    if chat_id not in readable:
        return None
    if edit_id is not None:
        remark = _edit_text(state, edit_id)
        text = remark if kind == "text" else f"{text.partition(' ')[0]} {remark}"
    return Found(chat_id, Message(seq, message_id, kind, author, txn_id, text))
