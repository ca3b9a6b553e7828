"""Full-text search over all chats, with a node-local index that is not replicated.

The index only proposes candidates. It maps each word that a message or the name of one of its files has ever had to the
message's id, and holds no texts. The state decides whether a candidate still exists, has the words as last edited, and
may be read. So the index is only appended to, and a deletion costs it nothing.

*Words.* ``telegraft.impl.chat.text`` defines them. FTS5's ``ascii`` tokenizer applies the same rules to ASCII, so
only other texts are normalized in Python. A batch is read and inserted as JSON, because a call per row would have to
win the GIL back from the busy node each time. Query words are quoted so that none acts as syntax.

*Windows.* FTS5 intersects words until it finds a match, whatever range of ids the query has. So each message also has
a word that names its *window* of consecutive messages, and one query covers one window. After ``search_page_time_s``
the result carries a cursor to continue from.

*Chats.* Another word names the message's chat. A search that meets many candidates which it must reject goes on in the
user's chats only, so that a word which is frequent elsewhere does not use up the page's time.

*Backlog.* A batch is bounded by its messages and by their *weight* in bytes. Long texts can arrive faster than they are
indexed. A search does not wait for those of other chats: it takes its user's few unindexed messages as candidates too.

*Erasure.* The words of deleted texts stay in the file until it is replaced: FTS5 would keep them in its segments even
if their rows were deleted. Once the oldest deletion has expired, a replacement is built in a second file while the
first serves searches. Both may be deleted while no node uses them, and are rebuilt if damaged or of another state.

*Damage.* Nothing shows that a word in the file has changed. So a file is also replaced once it has been used for
``MAX_AGE_S``, and one that a single step can rebuild is not reused after a start.
"""

import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from itertools import chain
from operator import itemgetter
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import structlog

from telegraft.impl.chat.commands import Found, FoundMessages, Message
from telegraft.impl.chat.store import message_details
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.database import AUXILIARY_SUFFIXES, IN_MEMORY, SEARCH_SUFFIX, Connect, make_private
from telegraft.impl.chat.store.files import FILE_NAMES
from telegraft.impl.chat.text import has_terms, indexed_text
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.byte_limit import take_bytes
from telegraft.impl.runtime.free_space import FreeBytes, real_free_bytes
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

SUFFIX: Final = SEARCH_SUFFIX
NEXT_SUFFIX: Final = "-search-next"
"""The index is ``chat.db-search``, next to ``chat.db``, and its replacement is built in ``chat.db-search-next``."""

VERSION: Final = formats.SEARCH_INDEX
"""``user_version`` of the file. A file with any other is rebuilt: raise it when the rules for words change."""

MAX_WORDS: Final = 32
"""Limit on words per query."""

READ_MESSAGES: Final = 250
"""Messages per read from the state: at most 4 MB of text."""

NORMALIZED_WEIGHT: Final = 16
"""How many times a text counts toward ``search_index_bytes`` if Python has to normalize it."""

MAX_UNINDEXED: Final = 500
"""The most messages that a search examines without the index."""

MAX_AGE_S: Final = 6 * 3600.0
"""How long a process uses one file. Replacing a file takes about ten seconds per million messages."""

MIN_FREE_BYTES: Final = 64 * 1024 * 1024
"""The disk space that building an index leaves to the log and the state."""

WINDOW_MARK: Final = "\u00a7"
"""Begins the word that names a window. No word of a text contains it."""

CHAT_MARK: Final = "\u00b6"
"""Begins the word that names a chat. No word of a text contains it."""

MAX_MISSES: Final = 32
"""The rejected candidates after which a search is restricted to the user's chats."""

MAX_SEARCHED_CHATS: Final = 500
"""The most chats to which a search is restricted. With more, the restriction costs more than it saves."""

TABLES: Final = (
    "CREATE VIRTUAL TABLE texts USING fts5 (words, content = '', tokenize = 'ascii', detail = none, columnsize = 0)",
    # Write a batch as one segment. Merge seldom and incrementally: a crisis merge rewrites a whole level at once.
    "INSERT INTO texts (texts, rank) VALUES ('hashsize', 8000000), ('automerge', 8), ('crisismerge', 64)",
    "CREATE TABLE windows (first_id INTEGER PRIMARY KEY, messages INTEGER NOT NULL) STRICT",
    """
    CREATE TABLE progress (
        origin     TEXT NOT NULL,
        began_id   INTEGER NOT NULL,  -- the state's last id and last erasure when the file was created
        erasure    INTEGER NOT NULL,
        last_id    INTEGER NOT NULL,
        indexed    INTEGER NOT NULL,
        deleted_ms INTEGER
    ) STRICT
    """,
)

log = structlog.get_logger()


class SearchQuery(NamedTuple):
    """A user's search for one page of messages that contain all ``words`` and have ids below ``before``."""

    actor: int
    words: frozenset[str]
    before: int
    limit: int


class IndexStatus(NamedTuple):
    """How far an index has followed the state."""

    indexed: int = 0
    backlog: int = 0
    """The messages that remain to be indexed: an estimate, but 0 only if there are none."""
    deleted_ms: int | None = None
    """The leader timestamp at which the index first held the words of a deleted text; None if it holds none."""
    is_old: bool = False
    """Whether the file is due to be replaced because of its age."""

    @property
    def percent(self) -> int:
        if not self.backlog:
            return 100
        return 100 * self.indexed // (self.indexed + self.backlog)

    def has_expired(self, expired_ms: int) -> bool:
        """Return whether the file is old, or holds the words of a text deleted before this leader timestamp."""
        return self.is_old or (self.deleted_ms is not None and self.deleted_ms < expired_ms)


class SearchIndex:
    """One node's search index. Use it from one thread at a time."""

    def __init__(
        self,
        database: Path | None,
        limits: Limits = DEFAULT_LIMITS,
        connect: Connect = sqlite3.connect,
        timer_s: Callable[[], float] = time.monotonic,
        free_bytes: FreeBytes = real_free_bytes,
    ) -> None:
        """Place the index next to the file ``database``, or in memory if that is None. It is opened on first use."""

        def index_file(suffix: str) -> _IndexFile:
            path = None if database is None else database.with_name(database.name + suffix)
            return _IndexFile(path, limits, connect, free_bytes)

        self._current = index_file(SUFFIX)
        self._next = index_file(NEXT_SUFFIX)
        self._limits = limits
        self._timer_s = timer_s
        self._old_at_s = timer_s() + MAX_AGE_S
        self._is_first_step = True

    def close(self) -> None:
        """Close the files. The next step opens them again."""
        self._current.close()
        self._next.close()

    def step(
        self, state: sqlite3.Connection, query: SearchQuery | None, expired_ms: int = 0
    ) -> tuple[FoundMessages | None, IndexStatus]:
        """Index one batch of new messages, and return the query's results, if any, and the status.

        The query runs once the index has caught up, or is held up by the long texts of other chats. A step without a
        query that catches up works on the file's replacement, if ``IndexStatus.has_expired(expired_ms)``.

        ``state`` must be a consistent view, and is used up. Raises ``sqlite3.Error`` and ``OSError``; the next call
        rebuilds a damaged file.
        """
        try:
            self._open(state)
            status = self._current.extend(state, keeps_view=query is not None)
            if status.backlog and query is not None and self._current.is_slow:
                return _with_details(state, self._find_despite_backlog(state, query)), self._status()
            if status.backlog:
                return None, self._status()
            if query is not None:
                return _with_details(state, self._find(self._current.connection, state, query)), self._status()
            if self._status().has_expired(expired_ms):
                self._extend_replacement(state, expired_ms)
            return None, self._status()
        except (sqlite3.DatabaseError, MemoryError) as error:  # the latter is how SQLite's lack of memory arrives
            self.close()
            is_damaged = not isinstance(error, sqlite3.OperationalError | MemoryError)
            # An index that cannot follow the state would miss deletions, and keep their words.
            may_hold_expired_words = self._current.clean_until_ms < expired_ms
            if is_damaged or may_hold_expired_words:
                self._current.remove()
            raise

    def _open(self, state: sqlite3.Connection) -> None:
        """Open the index file. On first use, discard it if all messages fit into one batch."""
        if self._is_first_step:
            length, _ = _batch_length(state, 0, self._limits)
            if not _has_more_than(state, length, after=0):
                self._current.remove()  # one step rebuilds it, which also repairs any damage
            self._is_first_step = False

        is_new = self._current.open(state)
        if is_new:
            self._next.remove()  # it may hold deleted words, and the new file would never trigger their erasure

    def _status(self) -> IndexStatus:
        return self._current.status._replace(is_old=self._timer_s() >= self._old_at_s)

    def _extend_replacement(self, state: sqlite3.Connection, expired_ms: int) -> None:
        """Index one batch into the replacement, and switch to that file once it has caught up."""
        must_erase = self._current.status.has_expired(expired_ms)
        state.execute("BEGIN")  # a new view
        try:
            self._next.open(state)
            status = self._next.extend(state)
            if not status.backlog:
                self._current.replace_with(self._next)
                self._old_at_s = self._timer_s() + MAX_AGE_S
                log.info("replaced the search index", reason="erasure" if must_erase else "age")
        except sqlite3.Error, OSError, MemoryError:
            self._old_at_s = self._timer_s() + MAX_AGE_S  # each attempt may fill the disk, and pauses indexing
            self._next.remove()
            if must_erase:
                self._current.remove()  # there may be no space for both, and erasure comes before searching
            raise

    def _find_despite_backlog(self, state: sqlite3.Connection, query: SearchQuery) -> FoundMessages | None:
        """Return the page that a complete index would give; None if the index lacks too much of the user's chats."""
        index = self._current.connection
        (last_id,) = index.execute("SELECT last_id FROM progress").fetchone()
        state.execute("BEGIN")  # a new view
        unindexed = _unindexed(state, query.actor, last_id, self._limits)
        if unindexed is None:
            return None

        page = self._find(index, state, query)
        hits = {hit.message.message_id: hit for hit in page.items}
        for message_id in sorted(unindexed):
            if page.next <= message_id < query.before and (hit := _message(state, message_id, query)):
                hits[message_id] = hit

        newest = sorted(hits, reverse=True)[: query.limit]
        next_before = newest[-1] if len(newest) == query.limit else page.next
        return FoundMessages(tuple(hits[message_id] for message_id in newest), next_before, page.as_of)

    def _find(self, index: sqlite3.Connection, state: sqlite3.Connection, query: SearchQuery) -> FoundMessages:
        """Return one page of the indexed messages that match the query, newest first, with the id to continue from.

        The index is searched in windows of consecutive messages, so that the search can stop when its time is up.
        """
        deadline = self._timer_s() + self._limits.search_page_time_s
        (users,) = state.execute("SELECT users FROM progress").fetchone()
        items: list[Found] = []
        words = [f'"{word}"' for word in sorted(query.words)]
        before = query.before
        misses = 0

        while first_id := _next_window(index, words, before):
            match = " AND ".join([*words, f'"{WINDOW_MARK}{first_id}"'])
            for (message_id,) in index.execute(_CANDIDATES, (match, before)):
                hit = _message(state, message_id, query)
                if hit is not None:
                    items.append(hit)
                if len(items) == query.limit or self._timer_s() > deadline:
                    return FoundMessages(tuple(items), message_id, users)
                if hit is not None:
                    continue

                misses += 1
                if misses == MAX_MISSES and (own_chats := _in_chats_of(state, query.actor)):
                    # The words are frequent elsewhere: go on from here with a narrower query.
                    words.append(own_chats)
                    before = message_id
                    break
            else:  # the window has no more candidates
                if self._timer_s() > deadline:
                    return FoundMessages(tuple(items), first_id, users)
                before = first_id
        return FoundMessages(tuple(items), 0, users)


_CANDIDATES: Final = "SELECT rowid FROM texts WHERE texts MATCH ? AND rowid < ? ORDER BY rowid DESC"


def _has_more_than(state: sqlite3.Connection, count: int, *, after: int) -> bool:
    """Return whether more than ``count`` messages follow the id ``after``."""
    select = "SELECT 1 FROM messages WHERE message_id > ? LIMIT 1 OFFSET ?"
    return bool(state.execute(select, (after, count)).fetchall())


def _unindexed(state: sqlite3.Connection, user_id: int, after: int, limits: Limits) -> set[int] | None:
    """Return the ids of the messages in a user's chats that were written or edited after the id ``after``.

    Return None if finding or examining them is more work than one step may do.
    """
    if _has_more_than(state, limits.search_max_backlog, after=after):
        return None

    select = f"""
        SELECT {_INDEXED_ID}, {_WEIGHT} FROM {_SEARCHABLE} AS new
        WHERE message_id > ? AND kind IN ('text', 'reply', 'edit')
          AND EXISTS (SELECT 1 FROM members WHERE chat_id = new.chat_id AND user_id = ?)
        LIMIT {MAX_UNINDEXED + 1}
    """
    with closing(state.execute(select, (after, user_id))) as cursor:
        rows, is_too_heavy = take_bytes(cursor, itemgetter(1), limits.search_index_bytes)
    if is_too_heavy or len(rows) > MAX_UNINDEXED:
        return None
    return {message_id for message_id, _ in rows}


def _in_chats_of(state: sqlite3.Connection, user_id: int) -> str | None:
    """Return an FTS5 expression for the messages in a user's chats; None if there are too many chats."""
    rows = state.execute("SELECT chat_id FROM members WHERE user_id = ? LIMIT ?", (user_id, MAX_SEARCHED_CHATS + 1))
    chats = [f'"{CHAT_MARK}{chat_id}"' for (chat_id,) in rows]
    if len(chats) > MAX_SEARCHED_CHATS:
        return None
    if not chats:
        return f'("{CHAT_MARK}")'  # matches nothing
    return f"({' OR '.join(chats)})"


def _next_window(index: sqlite3.Connection, words: list[str], before: int) -> int | None:
    """Return the first id of the newest window that may have all the words below ``before``; None if none does."""
    # No match is newer than the last occurrence of any one word.
    newest = min(index.execute(f"{_CANDIDATES} LIMIT 1", (word, before)).fetchone() or (0,) for word in words)
    first_id: int | None = index.execute("SELECT max(first_id) FROM windows WHERE first_id <= ?", newest).fetchone()[0]
    return first_id


def _message(state: sqlite3.Connection, message_id: int, query: SearchQuery) -> Found | None:
    """Return a message as last edited, or None unless it exists, has the query's words and is in the user's chats."""
    row = state.execute(
        f"""
        SELECT chat_id, seq, kind, author, txn_id, text, {FILE_NAMES}, {ID_AHEAD_MS}, (
            SELECT edit.text FROM messages AS edit INDEXED BY edits
            WHERE edit.chat_id = messages.chat_id AND edit.kind = 'edit' AND CAST(edit.text AS INTEGER) = +messages.seq
            ORDER BY edit.message_id DESC LIMIT 1
        )
        FROM messages JOIN members USING (chat_id) WHERE message_id = ? AND user_id = ? AND kind IN ('text', 'reply')
        """,
        (message_id, query.actor),
    ).fetchone()
    if row is None:
        return None

    chat_id, seq, kind, author, txn_id, text, file_names, id_ahead_ms, edit = row
    remark = _remark(kind, text)
    if not remark:
        return None  # a deletion in several steps may not have reached its edits yet
    if edit is not None:
        remark = _remark("edit", edit)
    if not has_terms(remark + file_names, query.words):
        return None

    if kind == "reply":
        about, _, _ = text.partition(" ")
        remark = f"{about} {remark}"
    return Found(chat_id, Message(seq, message_id, kind, author, txn_id, text=remark, id_ahead_ms=id_ahead_ms))


def _with_details(state: sqlite3.Connection, page: FoundMessages | None) -> FoundMessages | None:
    if page is None:
        return None
    return msgspec.structs.replace(page, items=message_details.add_to_each(state, page.items))


def _remark(kind: str, text: str) -> str:
    """Return a message's text without the number of the message that it refers to."""
    return text if kind == "text" else text.partition(" ")[2]


class _IndexFile:
    """One file of the index, or one in memory if ``path`` is None."""

    connection: sqlite3.Connection

    def __init__(self, path: Path | None, limits: Limits, connect: Connect, free_bytes: FreeBytes) -> None:
        self._path = path
        self._limits = limits
        self._connect_file = connect
        self._free_bytes = free_bytes
        self._is_open = False
        self._is_building = False
        self.status = IndexStatus()
        self.is_slow = False
        """Whether the last batch was cut short by its weight, so that even a small backlog may take long."""
        self.clean_until_ms = 0
        """The leader timestamp before which no deletion is known to have left words in the file."""

    def open(self, state: sqlite3.Connection) -> bool:
        """Open the file if it was built from this node's state, and otherwise create it. Return whether it is new."""
        if self._is_open:
            return False
        origin = repr(state.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone())
        last_id, stamp_ms, erasure = state.execute(_STATE_PROGRESS).fetchone()

        self._connect()
        is_new = True
        with suppress(sqlite3.DatabaseError):
            if self.connection.execute("PRAGMA user_version").fetchone() == (VERSION,):
                is_new = self.connection.execute("SELECT origin FROM progress").fetchone() != (origin,)
        if is_new:
            self.remove()
            self._connect()

        with self.connection as index:
            index.execute("BEGIN")
            if is_new:
                for statement in (*TABLES, f"PRAGMA user_version = {VERSION}"):
                    index.execute(statement)
                index.execute("INSERT INTO progress VALUES (?, ?, ?, 0, 0, NULL)", (origin, last_id, erasure))
            # After a power loss the state may be behind the index. Rewind, so that replayed messages are indexed again,
            # and record a deletion, so that the words of messages that never return are erased.
            index.execute("DELETE FROM windows WHERE first_id > ?", (last_id,))
            index.execute(
                "UPDATE progress SET last_id = :last, began_id = min(began_id, :last),"
                " deleted_ms = coalesce(deleted_ms, :stamp) WHERE last_id > :last",
                {"last": last_id, "stamp": stamp_ms},
            )
        return is_new

    def _connect(self) -> None:
        if self._path is not None:
            make_private(self._path)
        self.connection = self._connect_file(self._path or IN_MEMORY, check_same_thread=False)
        self._is_open = True
        with suppress(sqlite3.DatabaseError):  # corruption is reported again on the first read
            self.connection.execute("PRAGMA fullfsync = ON")  # on macOS, also flush the drive's cache
            self.connection.execute("PRAGMA locking_mode = EXCLUSIVE")  # avoids memory mapping
            self.connection.execute("PRAGMA journal_mode = WAL")
            self.connection.execute("PRAGMA synchronous = NORMAL")
            self.connection.execute("PRAGMA temp_store = MEMORY")

    def close(self) -> None:
        if self._is_open:
            self.connection.close()
            self._is_open = False

    def remove(self) -> None:
        self.close()
        self.status = IndexStatus()
        if self._path is not None:
            for suffix in (*AUXILIARY_SUFFIXES, ""):
                self._path.with_name(self._path.name + suffix).unlink(missing_ok=True)

    def replace_with(self, other: _IndexFile) -> None:
        """Close both files, and rename ``other`` to replace this one."""
        assert not other.status.backlog, "only a complete index replaces another"
        other.connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()  # ``close`` would hide a failure
        other.close()
        self.remove()
        self.status = other.status
        self.clean_until_ms = other.clean_until_ms
        if self._path is not None and other._path is not None:
            other._path.rename(self._path)

    def extend(self, state: sqlite3.Connection, *, keeps_view: bool = False) -> IndexStatus:
        """Add the next batch of messages to the index, and return the new status.

        The read transaction of ``state`` is ended before the index is written, so that it does not pin the -wal file.
        With ``keeps_view``, it stays open if no messages remain to be indexed.
        """
        began_id, erasure, after, indexed, deleted_ms = self.connection.execute(
            "SELECT began_id, erasure, last_id, indexed, deleted_ms FROM progress"
        ).fetchone()
        length, self.is_slow = _batch_length(state, after, self._limits)
        batch = _read_batch(state, after, length)
        assert batch.messages <= self._limits.search_index_batch, "a step indexes at most one batch"
        _, stamp_ms, last_erasure = state.execute(_STATE_PROGRESS).fetchone()
        # A deletion or erasure since the file was created may have left deleted words in it.
        has_deletion = last_erasure != erasure or batch.last_deletion_id > began_id
        if deleted_ms is None and has_deletion:
            deleted_ms = stamp_ms
        indexed += batch.messages
        status = IndexStatus(indexed, self._backlog(state, batch, indexed), deleted_ms)

        if status.backlog or not keeps_view:
            state.rollback()
        if status.backlog and self._path is not None and self._free_bytes(self._path.parent) < MIN_FREE_BYTES:
            raise sqlite3.OperationalError(f"the disk has less than {MIN_FREE_BYTES >> 20} MiB free")

        with self.connection as index:  # writes nothing if nothing has changed
            if batch.messages:
                _insert(index, batch, after + 1, self._limits.search_window_messages)
            index.execute(
                "UPDATE progress SET last_id = ?, indexed = ?, deleted_ms = ?", (batch.last_id, indexed, deleted_ms)
            )

        self._report_progress(status)
        self.status = status
        self.clean_until_ms = stamp_ms if deleted_ms is None else deleted_ms
        return status

    def _report_progress(self, status: IndexStatus) -> None:
        """Log the beginning of a long build, and each further tenth of it."""
        if not self._is_building and status.backlog <= self._limits.search_max_backlog:
            return
        is_next_tenth = status.percent // 10 != self.status.percent // 10
        if not self._is_building or is_next_tenth:
            log.info("building the search index", percent=status.percent, remaining=status.backlog)
        self._is_building = status.backlog > 0

    def _backlog(self, state: sqlite3.Connection, batch: _Batch, indexed: int) -> int:
        """Estimate how many messages follow the batch. They are counted only when the last estimate is used up."""
        if not _has_more_than(state, 0, after=batch.last_id):
            return 0
        if self.status.backlog > batch.messages:
            return self.status.backlog - batch.messages

        most = self._limits.search_max_backlog + 1
        count = "SELECT count(*) FROM (SELECT 1 FROM messages WHERE message_id > ? LIMIT ?)"
        backlog = int(state.execute(count, (batch.last_id, most)).fetchone()[0])
        if backlog < most:
            return backlog

        # There are too many to count, but the lengths of the chats add up to the number of all messages.
        lengths = "SELECT total((SELECT max(seq) FROM messages WHERE chat_id = chats.chat_id)) FROM chats"
        return max(int(state.execute(lengths).fetchone()[0]) - indexed, most)


_STATE_PROGRESS: Final = "SELECT last_id, stamp_ms, (SELECT coalesce(max(log_index), 0) FROM forgotten) FROM progress"


class _Batch(msgspec.Struct):
    """Consecutive messages, read from the state."""

    last_id: int
    messages: int = 0
    last_deletion_id: int = 0
    # Each text follows the id of its chat and a space.
    ascii_texts: list[str] = []  # members of a JSON object, by message id, which Python need not decode
    other_texts: dict[int, str] = {}  # normalized, by message id; an edit counts for the message that it changes


_SEARCHABLE: Final = f"(SELECT message_id, chat_id, kind, text || {FILE_NAMES} AS text FROM messages NOT INDEXED)"
"""SQL for the messages, with the names of their files at the end of each text."""

_NEXT_MESSAGES: Final = f"(SELECT * FROM {_SEARCHABLE} WHERE message_id > ? ORDER BY message_id LIMIT ? OFFSET 0)"
"""Without the offset, SQLite would flatten the subquery, and look up the files again for each use of ``text``."""

_BYTES: Final = "length(CAST(text AS BLOB))"

_IS_ASCII: Final = f"length(text) = {_BYTES}"
"""An SQL condition: the text needs no normalization. The length of a text ends at a NUL, which needs it."""

_WEIGHT: Final = f"{_BYTES} * iif({_IS_ASCII}, 1, {NORMALIZED_WEIGHT})"
"""SQL for the work of finding a text's words, in bytes of ASCII."""

_EDITED_ID: Final = "SELECT message_id FROM messages WHERE chat_id = new.chat_id AND seq = CAST(new.text AS INTEGER)"

_INDEXED_ID: Final = f"iif(kind = 'edit', coalesce(({_EDITED_ID}), message_id), message_id)"
"""SQL for the id of the message that gets the words of the row ``new``."""

_SELECT_WEIGHTS: Final = f"SELECT max(message_id), json_group_array({_WEIGHT}) FROM {_NEXT_MESSAGES}"

_SELECT_BATCH: Final = f"""
    SELECT count(*), max(message_id), max(message_id) FILTER (WHERE kind = 'delete'),
           json_group_object(message_id, chat_id || iif(kind = 'text', ' ' || text, substr(text, instr(text, ' '))))
               FILTER (WHERE is_ascii),
           json_group_array(json_array({_INDEXED_ID}, chat_id, kind, text))
               FILTER (WHERE NOT is_ascii AND kind IN ('text', 'reply', 'edit'))
    FROM (
        SELECT message_id, chat_id, kind, text, (kind = 'text' OR kind = 'reply') AND {_IS_ASCII} AS is_ascii
        FROM {_NEXT_MESSAGES}
    ) AS new
"""
"""Returns a single row, because each would have to win back the GIL."""


def _batch_length(state: sqlite3.Connection, after: int, limits: Limits) -> tuple[int, bool]:
    """Return the number of messages in the batch that follows the id ``after``, and whether their weight limits it."""
    weights = chain.from_iterable(_read_weights(state, after, limits.search_index_batch))
    taken, is_heavy = take_bytes(weights, int, limits.search_index_bytes)
    return len(taken), is_heavy


def _read_weights(state: sqlite3.Connection, after: int, count: int) -> Iterator[list[int]]:
    """Yield the weights of up to ``count`` messages that follow the id ``after``, in one list per read."""
    for remaining in range(count, 0, -READ_MESSAGES):
        after, encoded = state.execute(_SELECT_WEIGHTS, (after, min(READ_MESSAGES, remaining))).fetchone()
        weights = msgspec.json.decode(encoded)
        yield weights
        if len(weights) < READ_MESSAGES:
            return


def _read_batch(state: sqlite3.Connection, after: int, length: int) -> _Batch:
    """Read and normalize the ``length`` messages that follow the id ``after``."""
    batch = _Batch(after)
    for remaining in range(length, 0, -READ_MESSAGES):
        values = (batch.last_id, min(READ_MESSAGES, remaining))
        count, last_id, last_deletion_id, ascii_texts, other_texts = state.execute(_SELECT_BATCH, values).fetchone()
        batch.messages += count
        batch.last_id = last_id
        batch.last_deletion_id = last_deletion_id or batch.last_deletion_id

        if members := ascii_texts[1:-1]:
            batch.ascii_texts.append(members)
        for message_id, chat_id, kind, text in msgspec.json.decode(other_texts):
            earlier = batch.other_texts.get(message_id, chat_id)
            batch.other_texts[message_id] = f"{earlier} {indexed_text(_remark(kind, text))}"
    return batch


def _insert(index: sqlite3.Connection, batch: _Batch, first_id: int, window_messages: int) -> None:
    """Add a batch to the newest window, or to a new one that begins at ``first_id`` if that is full."""
    newest = index.execute("SELECT first_id, messages FROM windows ORDER BY first_id DESC LIMIT 1").fetchone()
    window_id, messages = newest or (first_id, 0)
    if messages >= window_messages:
        window_id = first_id
        messages = 0
    index.execute("INSERT OR REPLACE INTO windows VALUES (?, ?)", (window_id, messages + batch.messages))

    # FTS5 begins a new segment whenever the id does not increase, so a batch has at most two.
    ascii_texts = f"{{{','.join(batch.ascii_texts)}}}"
    other_texts = msgspec.json.encode(dict(sorted(batch.other_texts.items()))).decode()

    # Each text gets the word of its window. For an edit, that may be an earlier window.
    insert = f"""
        INSERT INTO texts (rowid, words)
        SELECT id, iif(id >= :first, :prefix, (
            SELECT '{WINDOW_MARK}' || max(first_id) || ' {CHAT_MARK}' FROM windows WHERE first_id <= id
        )) || value
        FROM (SELECT CAST(key AS INTEGER) AS id, value FROM json_each(:texts))
    """
    for texts in (ascii_texts, other_texts):
        index.execute(insert, {"texts": texts, "first": window_id, "prefix": f"{WINDOW_MARK}{window_id} {CHAT_MARK}"})
