"""Caches frequently read rows and buffers new rows, to save SQL statements.

One SQL statement costs more than all the Python code for a message, so writes share statements. The stored responses,
referenced messages and read markers of a batch of entries are each loaded together. That is only an optimization: each
lookup here loads what is missing, and sees the buffered rows.

New messages, markers and responses are written together, even across batches: when the buffer is full, and before a
commit or any other statement that reads those tables.

Stored responses are cached until their batch ends. Referenced messages, markers, memberships, chat lengths, message
pages, timeline items, users, active sessions and the login mode are cached across batches. The state machine discards
the cache on a rollback and when it installs a snapshot.

Blobs are passed to SQLite as ``bytearray``. For ``bytes``, Python looks for an adapter each time, which takes half as
long as inserting the row.

A leader also writes its buffered rows right after it proposes an entry, because it would otherwise be idle until the
commit.
"""

import sqlite3
from collections.abc import Collection, Iterable
from itertools import filterfalse, takewhile
from typing import Final, NamedTuple

import msgspec

from telegraft.impl.chat.commands import File, Message, Session, TimelineItem, User
from telegraft.impl.chat.store import bots
from telegraft.impl.chat.store.change_log import ChangeLog, MessageRow
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.derived_tables import derived, mentions
from telegraft.impl.chat.store.files import listed_bytes
from telegraft.impl.chat.store.logical_state import storable
from telegraft.impl.chat.store.statements import Insert, MultiRow
from telegraft.impl.chat.store.timeline_cache import TimelineCache
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

MESSAGE_CHARACTERS: Final = 500
"""The memory overhead of a cached message, reaction or user, in characters."""

TIMELINE_CHARACTERS: Final = 6 * MESSAGE_CHARACTERS
"""The same for a chat with cached timeline items, mostly for the numbers of its newest ones."""

WITHOUT_TEXT: Final = "CASE kind WHEN 'text' THEN '' ELSE substr(text, 1, instr(text, ' ')) END"
"""SQL for the text of a deleted message: only the sequence number that it refers to, if any."""

IS_EMPTY: Final = f"text = {WITHOUT_TEXT}"
"""An SQL condition: the text or reply was deleted."""

insert_messages: Final = Insert("messages (message_id, chat_id, seq, kind, author, txn_id, text)", 7)
insert_responses: Final = Insert("answers (log_index, scope, body, reply, time_ms)", 5)
save_markers: Final = MultiRow(
    "INSERT OR FAIL INTO markers (user_id, chat_id, seq) {rows} ON CONFLICT DO UPDATE SET seq = excluded.seq", 3
)

select_responses: Final = MultiRow(
    "SELECT scope, body, reply, time_ms FROM ({rows}) CROSS JOIN answers ON scope = column1", 1
)
select_targets: Final = MultiRow(
    f"""
    SELECT chat_id, seq, kind, author, {IS_EMPTY}
    FROM ({{rows}}) CROSS JOIN messages ON chat_id = column1 AND seq = column2
    """,
    2,
)
select_markers: Final = MultiRow(
    "SELECT user_id, chat_id, seq FROM ({rows}) CROSS JOIN markers ON user_id = column1 AND chat_id = column2", 2
)

BATCH_INDEX_BASE: Final = 1 << 62
"""The first ``log_index`` for responses to batch entries; see ``TableCache.begin_entry``."""

BATCH_INDEX_SHIFT: Final = 20
"""The number of bits for a command's position in its entry, which leaves 42 bits for the entry's index."""

EARLY_FLUSH_SHARE: Final = 0.03
"""How full the write buffer must be to be flushed in idle time: enough for several messages to share a statement."""


class StoredResponse(msgspec.Struct, frozen=True, gc=False):
    """A reply that is kept to answer retries, with the digest of its request and the log time when it was stored."""

    body: bytes
    reply: bytes  # encoded by ``encode_reply``
    time_ms: int


class Target(msgspec.Struct, frozen=True, gc=False):
    """What a reply, reaction, edit or deletion needs to know about the message that it refers to."""

    kind: str
    author: int
    is_deleted: bool


class AuthMode(msgspec.Struct, frozen=True):
    """Who administers the cluster, whether callers must log in, and which rules admit them."""

    administrators: frozenset[int]
    claim: str  # the digest from ``AskForSessions``; empty if there is none
    claims: frozenset[str]  # the digests of all secrets that make a user an administrator
    needs_sessions: bool  # if not, each node decides whether to trust the user id in a request. Once set, it stays set
    rules_version: int = 0  # the newest rules in the log, if they are ``RULES_V10`` or later


class CacheStatistics(NamedTuple):
    """The current sizes of a ``TableCache``."""

    memberships: int  # cached memberships and chat lengths, which share one limit
    positions: int  # read markers and referenced messages
    page_characters: int
    buffered_responses: int  # or messages, if those are more, and read markers, which share one limit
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
        self._targets: dict[tuple[int, int], Target] = {}  # by (chat, seq)
        self._markers: dict[tuple[int, int], int] = {}  # by (user, chat)
        self.sessions: dict[int, Session] = {}
        self.auth: AuthMode | None = None  # None: not looked up yet
        self.pages: dict[tuple[int, int, int], tuple[Message, ...]] = {}  # by (chat, after, limit)
        self._paged: dict[int, dict[int, Message]] = {}  # the messages of those pages, by chat and seq
        self.timelines = TimelineCache()
        self.users: dict[int, User] = {}
        self._pages_characters = 0  # of the cached pages, timeline items and users

        self.have_files_changed = False  # since the state machine last read their totals

        # Loaded for the current batch.
        self.unused_scopes: set[bytes] = set()  # known to have no response, not even an expired one
        self._responses: dict[bytes, StoredResponse] = {}  # by scope

        # The write buffer, with the same keys.
        self._new_responses: dict[bytes, tuple[int, bytearray, bytearray, bytearray, int]] = {}
        self._new_messages: dict[tuple[int, int], MessageRow] = {}
        self._new_markers: dict[tuple[int, int], int] = {}
        self._new_labels: list[tuple[int, int, str]] = []  # rows of ``bot_messages``; empty between batches
        self._to_derive: list[MessageRow] = []  # the new messages that may have rows in derived tables
        self._next_response = 0  # the ``log_index`` of the next response
        self._buffered_bytes = 0

    def statistics(self) -> CacheStatistics:
        return CacheStatistics(
            memberships=len(self._members) + len(self._lengths),
            positions=len(self._targets) + len(self._markers),
            page_characters=self._pages_characters,
            buffered_responses=self._buffered_writes(),
            buffered_bytes=self._buffered_bytes,
        )

    def check_invariants(self) -> None:
        """Assert that the limits hold, and that the cache agrees with the write buffer. Call it between batches."""
        sizes = self.statistics()
        limits = self.limits
        assert sizes.memberships <= limits.max_cached_members + 1, "memberships are bounded"  # one may add a length
        assert sizes.positions <= limits.max_cached_positions, "markers and targets are bounded"
        assert len(self.sessions) <= limits.max_cached_sessions, "sessions are bounded"
        if len(self.pages) + len(self.timelines.chats) + len(self.users) > 1:
            assert sizes.page_characters <= limits.max_cached_page_characters, "only a single page exceeds the limit"
        assert bool(self.pages) == bool(self._paged), "messages are discarded with their pages"
        assert not self._responses, "stored responses are cached only during a batch"
        assert not self.unused_scopes, "unused idempotency keys are cached only during a batch"

        assert sizes.buffered_responses < limits.max_buffered_responses, "a buffer with too many rows is flushed"
        assert sizes.buffered_bytes < limits.max_buffered_bytes, "a buffer with too many bytes is flushed"
        assert len(self._to_derive) <= len(self._new_messages), "derived rows are written with their messages"
        for key, seq in self._new_markers.items():
            assert self._markers.get(key, seq) == seq, "a cached marker equals the buffered one"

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
        size += sum([listed_bytes(message.files) for message in messages if message.files])
        self._make_room(size)
        self.pages[page_key] = messages
        chat_id, after, _ = page_key
        self._paged.setdefault(chat_id, {}).update(enumerate(messages, after + 1))

    def page_start(self, chat_id: int, after: int, limit: int) -> tuple[Message, ...]:
        """Return as much of the beginning of a page as other cached pages contain."""
        paged = self._paged.get(chat_id, {})
        seqs = takewhile(paged.__contains__, range(after + 1, after + 1 + limit))
        return tuple(map(paged.__getitem__, seqs))

    def remember_items(self, chat_id: int, reader: int, items: Collection[TimelineItem]) -> None:
        """Cache items of a chat's timeline, as the user ``reader`` sees them."""
        size = 0 if chat_id in self.timelines.chats else TIMELINE_CHARACTERS
        for item in items:
            size += MESSAGE_CHARACTERS * (1 + len(item.reactions)) + len(item.text)
            if item.files:
                size += listed_bytes(item.files)
            if item.quote is not None:
                size += MESSAGE_CHARACTERS
        self._make_room(size)
        self.timelines.add(chat_id, reader, items)

    def remember_user(self, user: User) -> None:
        self._make_room(MESSAGE_CHARACTERS + len(user.name) + len(user.about))
        self.users[user.user_id] = user

    def _make_room(self, characters: int) -> None:
        """Count the size of a result that is about to be cached. A full cache is emptied first."""
        if self._pages_characters + characters > self.limits.max_cached_page_characters:
            self.forget_pages()
        self._pages_characters += characters

    def remember_session(self, session: Session) -> None:
        if len(self.sessions) >= self.limits.max_cached_sessions:
            self.sessions.clear()
        self.sessions[session.session_id] = session

    # --- stored responses --------------------------------------------------------------------------------------

    def load_responses(self, scopes: Collection[bytes]) -> None:
        """Cache the responses stored under these idempotency keys, including expired ones, until the batch ends."""
        self.unused_scopes.update(filterfalse(self._new_responses.__contains__, scopes))
        for scope, *response in select_responses.with_values(self._connection, [*map(bytearray, scopes)]):
            self._responses[scope] = StoredResponse(*response)
            self.unused_scopes.discard(scope)

    def response(self, scope: bytes) -> StoredResponse | None:
        """Return the response stored under the idempotency key ``scope``, even if it has expired, or None."""
        if scope in self._new_responses:
            _, _, body, reply, time_ms = self._new_responses[scope]
            return StoredResponse(bytes(body), bytes(reply), time_ms)
        if scope not in self._responses:
            self.load_responses((scope,))
        return self._responses.get(scope)

    def begin_entry(self, index: int, *, is_batch: bool) -> None:
        """Choose the row number at which the stored responses to the log entry ``index`` begin.

        A single command uses the index itself. A batch needs a number for each command, so it gets a range of its own
        above ``BATCH_INDEX_BASE``.
        """
        if is_batch:
            self._next_response = BATCH_INDEX_BASE + (index << BATCH_INDEX_SHIFT)
        else:
            self._next_response = index

    def add_response(self, scope: bytes, body: bytes, reply: bytes, time_ms: int) -> None:
        """Buffer a response to store under the idempotency key ``scope``, replacing any expired response."""
        if scope in self.unused_scopes:
            self.unused_scopes.remove(scope)
        else:
            self._responses.pop(scope, None)
            self._connection.execute("DELETE FROM answers WHERE scope = ?", (scope,))
        self._new_responses[scope] = (self._next_response, bytearray(scope), bytearray(body), bytearray(reply), time_ms)
        self._next_response += 1

    def forget_responses(self) -> None:
        """Clear the cache of stored responses. Call it after deleting responses from the database."""
        self._responses = {}

    # --- read markers ------------------------------------------------------------------------------------------

    def load_markers(self, keys: Iterable[tuple[int, int]]) -> None:
        """Cache the read markers of these (user, chat) pairs."""
        unbuffered = []
        for key in filterfalse(self._markers.__contains__, keys):
            self._markers[key] = self._new_markers.get(key, 0)
            if key not in self._new_markers:
                unbuffered.append(map(storable, key))
        for user_id, chat_id, seq in select_markers(self._connection, unbuffered):
            self._markers[user_id, chat_id] = seq

    def marker(self, user_id: int, chat_id: int) -> int:
        """Return the sequence number up to which the user has read the chat; 0 if there is no marker."""
        key = (user_id, chat_id)
        if key not in self._markers:
            self.load_markers((key,))
        return self._markers[key]

    def set_marker(self, user_id: int, chat_id: int, seq: int) -> None:
        self._markers[user_id, chat_id] = seq
        self._new_markers[user_id, chat_id] = seq

    def forget_markers(self) -> None:
        """Write the buffered markers and clear the cached ones. Call it before deleting markers from the database."""
        self.flush_readable()
        self._markers = {}

    # --- messages ----------------------------------------------------------------------------------------------

    def load_targets(self, keys: Iterable[tuple[int, int]]) -> None:
        """Cache the stored messages with these (chat, seq) pairs."""
        missing = dict.fromkeys(filterfalse(self._targets.__contains__, keys))
        unbuffered = [map(storable, key) for key in missing if key not in self._new_messages]
        for chat_id, seq, kind, author, is_deleted in select_targets(self._connection, unbuffered):
            self._targets[chat_id, seq] = Target(kind, author, is_deleted)

    def target(self, chat_id: int, seq: int) -> Target | None:
        """Look up the message that a write refers to. Return None if there is none."""
        key = (chat_id, seq)
        if key in self._new_messages:
            _, _, _, kind, author, _, text = self._new_messages[key]
            remark = text if kind == "text" else text.partition(" ")[2]
            return Target(kind, author, not remark)
        if key not in self._targets:
            self.load_targets((key,))
        return self._targets.get(key)

    def is_buffered(self, chat_id: int, seq: int) -> bool:
        return (chat_id, seq) in self._new_messages

    def buffered_after(self, chat_id: int, seq: int) -> list[MessageRow]:
        """Return the buffered messages that directly follow a chat's message ``seq``, in order."""
        rows: list[MessageRow] = []
        while row := self._new_messages.get((chat_id, seq + len(rows) + 1)):
            rows.append(row)
        return rows

    def add_message(self, row: MessageRow) -> None:
        """Buffer a new message for insertion, and record it for delivery to subscribers."""
        _, chat_id, seq, kind, _, _, text = row
        if chat_id in self._lengths:
            self._lengths[chat_id] = seq
        self._new_messages[chat_id, seq] = row
        if self._changes.is_enabled:
            self._changes.message(row)
        if "@" in text or kind in derived.ABOUT_KINDS:
            self._to_derive.append(row)

    def attach_label(self, chat_id: int, seq: int, label: str) -> None:
        """Mark the message that was just added as that of a bot."""
        assert self.is_buffered(chat_id, seq), "a label precedes the derived rows, which depend on it"
        self._new_labels.append((chat_id, seq, label))
        if self._changes.is_enabled:
            self._changes.add_details(bot=label)

    def erase_texts(self, selection: str, *values: int) -> int:
        """Erase the texts, files and labels of the selected messages, and return the number of messages.

        ``selection`` is the SQL after ``FROM messages``, with the parameters ``values``. A message that refers to
        another keeps the sequence number at the start of its text.
        """
        self.flush_readable()
        derived.erase(self._connection, selection, values)
        self.delete_files(selection, *values)
        bots.erase_labels(self._connection, selection, values)
        erase = f"UPDATE messages SET text = {WITHOUT_TEXT} WHERE rowid IN (SELECT rowid FROM messages {selection})"
        count = self._connection.execute(erase, values).rowcount
        if count:
            self.forget_pages()
        return count

    def forget_pages(self) -> None:
        """Discard the cached messages, timeline items and users. Call it after texts were deleted."""
        self._targets.clear()
        self.pages.clear()
        self._paged.clear()
        self.timelines.chats.clear()
        self.users.clear()
        self._pages_characters = 0

    # --- files -------------------------------------------------------------------------------------------------

    def change_files(self, statement: str, *values: object) -> None:
        """Run a statement that writes to the table ``files``."""
        if self._connection.execute(statement, values).rowcount:
            self.have_files_changed = True

    def attach_files(self, seq: int, uploads: tuple[File, ...]) -> None:
        """Make uploads the files of the message that was just added, whose sequence number is ``seq``."""
        for position, upload in enumerate(uploads):
            self.change_files("UPDATE files SET seq = ?, position = ? WHERE file_id = ?", seq, position, upload.file_id)
        if self._changes.is_enabled:
            self._changes.add_details(files=uploads)
        self.flush_readable()  # so that the readers of buffered messages need not look for files

    def delete_files(self, selection: str, *values: int) -> None:
        """Delete the files of messages that are about to be erased or deleted, selected as for ``erase_texts``."""
        rows = f"(SELECT chat_id, seq FROM messages {selection}) CROSS JOIN files USING (chat_id, seq)"
        self.change_files(f"DELETE FROM files WHERE file_id IN (SELECT file_id FROM {rows})", *values)

    # --- the write buffer --------------------------------------------------------------------------------------

    @property
    def is_flushed(self) -> bool:
        return not (self._new_responses or self._new_messages or self._new_markers or self._to_derive)

    @property
    def is_worth_flushing(self) -> bool:
        return self._buffered_bytes > EARLY_FLUSH_SHARE * self.limits.max_buffered_bytes

    def flush(self) -> None:
        """Write all buffered rows to their tables. Raises ``sqlite3.Error``."""
        self.flush_readable()
        if self._new_responses:
            insert_responses(self._connection, self._new_responses.values())
            self._new_responses = {}
        self._buffered_bytes = 0

    def flush_readable(self) -> None:
        """Write the buffered rows that a query can read, which are all but the responses. Raises ``sqlite3.Error``."""
        if self._new_messages:
            insert_messages(self._connection, self._new_messages.values())
            if self.timelines.chats:
                self.timelines.follow(self._new_messages.values())
            self._new_messages = {}
        if self._new_labels:
            self._flush_labels()
        if self._to_derive:
            derived.add(self._connection, self._to_derive)
            self._to_derive = []
        if self._new_markers:
            save_markers(self._connection, [(*key, seq) for key, seq in self._new_markers.items()])
            self._new_markers = {}

    def _flush_labels(self) -> None:
        bots.insert_labels(self._connection, self._new_labels)
        update_user_version(self._connection)
        first_seqs = {chat_id: seq for chat_id, seq, _ in reversed(self._new_labels)}
        for chat_id, seq in first_seqs.items():
            mentions.add_bots(self._connection, "chat_id = ? AND seq >= ?", chat_id, seq)
        self._new_labels = []

    @property
    def has_readable_rows(self) -> bool:
        """Whether ``flush_readable`` has anything to write."""
        return bool(self._new_messages or self._new_markers)

    def _buffered_writes(self) -> int:
        # Most messages have a response, but not those that a closed account leaves in its chats.
        return max(len(self._new_responses), len(self._new_messages)) + len(self._new_markers)

    def end_batch(self, size_bytes: int) -> None:
        """Discard a batch's stored responses, and empty the write buffer and the cached positions if they are full.

        ``size_bytes`` is the total size of the entries' payloads. Raises ``sqlite3.Error``.
        """
        self._buffered_bytes += size_bytes
        is_full = self._buffered_writes() >= self.limits.max_buffered_responses
        if is_full or self._buffered_bytes >= self.limits.max_buffered_bytes:
            self.flush()
        elif self._new_labels:
            self.flush_readable()  # so that the readers of buffered messages need not look for labels
        self.unused_scopes.clear()
        self._responses.clear()
        if len(self._targets) + len(self._markers) > self.limits.max_cached_positions:
            self._targets.clear()
            self._markers.clear()
