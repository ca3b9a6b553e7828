"""The rules of the chat: the effect of each command on the state, and the answer to each query.

Theory of operation
-------------------
The executable specification of the chat service defines each command, down to the order of its checks. This module is
compared with it in lockstep, and adds only how to find rows quickly.

*To add a command*, give it a struct in the module of its subject (``chat_commands``, ``account_commands`` ...) and a
place in the union there, its name in ``commands``, one method here that carries it out or answers it, and the same in
the specification. The method has the name of the struct: ``CreateChat`` is carried out by ``_create_chat``. A writing
command also needs a schema version that earlier releases do not know, and so does a new kind or argument of a command
that there is (``impl.chat.commands.versions``). A command that needs a table of its own also touches
``database.TABLES`` and ``logical_state.LOGICAL_TABLES``. The rest follows from the fields of the struct:

- a command with a ``chat_id`` is about that chat. Its method is called only if user and chat exist, and receives the
  ``Standing`` of the user there; a query is answered to members only; and no reply tells the length of the chat to a
  user who may not read it;
- chat (or directory), user and transaction id are the *scope*, in which a repetition is recognised;
- the other fields are what the client asked for (``body_of``).

``known`` caches the tables, and holds rows that are not written yet. So a method that ends a membership calls its
``forget_member``, and a writing command calls its ``write`` before a statement that reads ``messages`` or ``answers``.

*First answers.* A writing command carries a transaction id. Its first answer, rejections included, is stored beside
the effect under its scope, with a digest of what the client asked for. Every repetition gets the same answer until it
expires by log time: the sum of the times between stamps, with a bounded step for each entry. The answers are in the
database and not in memory because the retry that matters is the one that arrives after a crash or at another leader.
Expired answers are invisible at once, but their rows are deleted a few at a time, so that no single batch has to delete
those of a whole day.

*Determinism.* Every replica applies the same entries and must reach the same state and give the same replies. So
nothing here reads a clock, draws a random number or depends on the order of a set; time and ids enter as the stamp
that the leader put on the command (``proposed_id``).

*Ids.* SQLite holds signed 64-bit integers, a msgpack integer may be larger. No id outside ``1..ID_MAX`` is ever
given out, so a client that asks about one is told that it does not exist, and a stamp beyond is refused as damage.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol, TypeGuard, get_args

import msgspec

from impl.chat.commands import (
    CatchUp,
    ChatCreated,
    Chats,
    ChatSummary,
    Command,
    CreateChat,
    CreateUser,
    CustomCommand,
    FindUser,
    Join,
    Leave,
    ListChats,
    ListMembers,
    LookUpUsers,
    Members,
    Message,
    Messages,
    Missed,
    PersonalWrite,
    PlainQuery,
    Posted,
    Query,
    ReadMessages,
    Register,
    Rejected,
    Reply,
    Send,
    SendAbout,
    Transaction,
    Unchanged,
    User,
    UserCreated,
    Users,
    Write,
    WriteInSession,
    WriteOnChat,
    decode_reply,
    encode_reply,
    in_session,
)
from impl.chat.rules.permissions import PeopleRules
from impl.chat.secrets import digest_of
from impl.chat.snowflake import TIME_SHIFT
from impl.chat.store.applied_progress import Progress, UnusableEntry, bounds_of, storable
from impl.chat.store.cache import IS_EMPTY, TOGETHER, FirstAnswer
from impl.chat.store.logical_state import DIGEST_BYTES, LOG_TIME_STEP_MS, RETENTION_MS
from impl.chat.subscriptions.change_log import missed

__all__ = ["ChatRules", "Progress", "UnusableEntry", "is_write", "scope_of", "storable"]

NAMES: Final = {kind: re.sub(r"(?<!^)(?=[A-Z])", "_", kind.__name__).lower() for kind in get_args(Command)}
"""``CreateChat`` is ``create_chat``. The digest of a body includes it: a renamed struct must keep its old name here."""

ASKED_FOR: Final = {
    kind: tuple(
        field
        for field in kind.__struct_fields__
        if field not in ("actor", "chat_id", "username", "txn_id", "proposed_id")
    )
    for kind in get_args(Transaction)
}
"""The fields of each command with a transaction id that are in neither its scope nor its stamp. A field that a later
release adds to a command must stay out while it has its default: a repetition may straddle the upgrade, and replicas
would differ."""

METHODS: Final = {kind: f"_{name}" for kind, name in NAMES.items()}
"""The method that carries out or answers each command."""

# Finding a type in a set takes a tenth of the time of ``isinstance`` with the union, and each command is checked often.
WRITES: Final = frozenset(get_args(Write))
TRANSACTIONS: Final = frozenset(get_args(Transaction))
ON_CHAT: Final = frozenset(kind for kind in NAMES if "chat_id" in kind.__struct_fields__)

REGISTRATIONS: Final = (CreateUser, Register)
"""Commands that make a user."""

TELL_A_LENGTH: Final = (Rejected, Unchanged)
"""Replies that tell the length of a chat, or of the directory, to a caller that may not be a member."""


class OnChat(Protocol):
    """A command about one chat."""

    @property
    def actor(self) -> int: ...

    @property
    def chat_id(self) -> int: ...


class Standing(msgspec.Struct, frozen=True, gc=False):
    """The facts that a command on a chat is checked against."""

    user_exists: bool
    as_of: int  # the length of the chat's log, 0 for a chat that does not exist
    is_member: bool


class ChatRules(PeopleRules):
    """The rules, applied to the tables of one database. The caller (``ChatStateMachine``) has begun a transaction."""

    # --- carrying out a command --------------------------------------------------------------------------------

    def _execute(self, progress: Progress, command: Write, scope: bytes, proposed_id: int) -> Reply:
        """Carry out one writing command, if its caller may ask for it. ``proposed_id`` is the stamp of the entry."""
        session_id, asked = in_session(command)
        reply: Reply | None = self.refuse_caller(progress.time_ms, session_id, asked)
        if reply is None:
            if session_id:
                self.note_use(progress.time_ms, session_id)
            if isinstance(asked, REGISTRATIONS) and self._refuses_newcomer(progress, asked, session_id):
                progress.rejections += 1
                return Rejected("registration-closed", 0)
            if is_transaction(asked):
                return self._execute_once(progress, asked, scope, proposed_id)
            if isinstance(asked, PersonalWrite):
                reply = self._answer(asked)
            else:
                carry_out: Callable[..., Reply] = getattr(self, METHODS[type(asked)])
                reply = carry_out(progress, asked, session_id)
        if isinstance(reply, Rejected):
            progress.rejections += 1
        return reply

    def _refuses_newcomer(self, progress: Progress, command: CreateUser | Register, session_id: int) -> bool:
        """Whether registration is closed for this caller. A repetition gets its first answer all the same."""
        if not self._is_closed_for(session_id):
            return False
        scope = scope_of(CreateUser(command.txn_id, command.username))
        return self.first_answer(scope, self._horizon_ms(progress)) is None

    def _execute_once(self, progress: Progress, command: Transaction, scope: bytes, proposed_id: int) -> Reply:
        """Return the first answer if the command was answered before in this scope; otherwise carry it out."""
        body = body_of(command)
        first = self.first_answer(scope, self._horizon_ms(progress))
        if first is not None:
            if first.body != body:
                progress.rejections += 1
                return Rejected("transaction-reused", self._as_of_subject(progress, command))
            progress.repeated_answers += 1
            return decode_reply(first.reply)

        new_id = progress.next_id(proposed_id)
        reply = self._write(progress, command, new_id)
        if isinstance(reply, Rejected):
            progress.rejections += 1
        self._remember(progress, scope, body, reply)
        return reply

    def _advance(self, progress: Progress, proposed_id: int) -> None:
        """Advance log time by the time between the greatest stamp so far and that of the next entry, but by at most
        ``LOG_TIME_STEP_MS``."""
        stamp_ms = proposed_id >> TIME_SHIFT
        passed_ms = stamp_ms - progress.stamp_ms
        if passed_ms > 0:
            progress.time_ms += min(passed_ms, LOG_TIME_STEP_MS)
            progress.stamp_ms = stamp_ms

    def _write(self, progress: Progress, command: Transaction, new_id: int) -> Reply:
        """Carry out a writing command that was not answered before, with the method of its name."""
        carry_out: Callable[..., Reply] = getattr(self, METHODS[type(command)])
        if not is_on_chat(command):
            return carry_out(progress, command, new_id)
        standing = self._standing(command.actor, command.chat_id)
        refusal = None if standing.is_member else refuse(standing)
        return refusal or carry_out(progress, command, new_id, standing)

    # --- first answers -----------------------------------------------------------------------------------------

    def first_answer(self, scope: bytes, horizon_ms: int) -> FirstAnswer | None:
        """The first answer given in this scope, if it was given at ``horizon_ms`` (log time) or later.

        Everything that makes a retry safe goes through here.
        """
        answer = self._known.answer(scope)
        return None if answer is None or answer.time_ms < horizon_ms else answer

    def _horizon_ms(self, progress: Progress) -> int:
        """Answers older than this, in log time, have expired."""
        return progress.time_ms - RETENTION_MS

    def _remember(self, progress: Progress, scope: bytes, body: bytes, reply: Reply) -> None:
        self._known.add_answer(scope, FirstAnswer(body, encode_reply(reply), progress.time_ms))

    def _purge(self, progress: Progress, rows_max: int) -> None:
        """Delete the oldest expired answers: at most ``rows_max`` to single commands, and as many to shared entries."""
        horizon_ms = self._horizon_ms(progress)
        for first in (0, TOGETHER):
            select = "SELECT log_index, time_ms FROM answers WHERE log_index >= ? ORDER BY log_index LIMIT ?"
            oldest = self.database.conn.execute(select, (first, 1)).fetchone()
            if oldest is not None and oldest[1] < horizon_ms:
                self.database.conn.execute(
                    f"DELETE FROM answers WHERE log_index IN (SELECT log_index FROM ({select}) WHERE time_ms < ?)",
                    (first, rows_max, horizon_ms),
                )

    # --- writing commands --------------------------------------------------------------------------------------

    def _register(self, progress: Progress, command: Register, _session_id: int) -> Reply:
        create = CreateUser(command.txn_id, command.username, command.proposed_id)
        last_id = progress.last_id
        reply = self._execute_once(progress, create, scope_of(create), command.proposed_id)
        if isinstance(reply, UserCreated) and progress.last_id > last_id:  # no repetition
            self._save_password(reply.user_id, command.password)
        return reply

    def _create_user(self, progress: Progress, command: CreateUser, new_id: int) -> Reply:
        connection = self.database.conn
        taken = connection.execute(
            "SELECT 1 FROM users WHERE username = ? UNION ALL SELECT 1 FROM closed_names WHERE name = ?",
            (command.username, digest_of(command.username)),
        ).fetchone()
        if taken is not None:
            return Rejected("username-taken", progress.users)
        connection.execute("INSERT INTO users (user_id, username) VALUES (?, ?)", (new_id, command.username))
        progress.last_id = new_id
        progress.users += 1
        return UserCreated(new_id, progress.users)

    def _create_chat(self, progress: Progress, command: CreateChat, new_id: int) -> Reply:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", progress.users)
        self.database.conn.execute("INSERT INTO chats (chat_id, name) VALUES (?, ?)", (new_id, command.name))
        self._known.add_message((new_id, new_id, 1, "create", command.actor, command.txn_id, command.name))
        progress.last_id = new_id
        self._add_member(new_id, command.actor)
        return ChatCreated(new_id, 1)

    def _send(self, progress: Progress, command: Send, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        return self._post(progress, command, standing, new_id, "text", command.text)

    def _send_about(self, progress: Progress, command: SendAbout, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        self._known.write()
        about = self.database.conn.execute(
            f"""
            SELECT author, {IS_EMPTY} FROM messages WHERE chat_id = ? AND seq = ? AND kind IN ('text', 'reply')
            """,
            (command.chat_id, storable(command.seq)),
        ).fetchone()
        if about is None:
            return Rejected("no-such-message", standing.as_of)
        author, is_deleted = about
        is_own = author == command.actor
        if command.kind == "edit" and not is_own:
            return Rejected("not-the-author", standing.as_of)
        if command.kind == "edit" and is_deleted:
            return Rejected("no-such-message", standing.as_of)
        if command.kind == "delete" and not is_own and not self._rank(command.chat_id, command.actor):
            return Rejected("not-allowed", standing.as_of)
        if command.kind == "delete":
            self._known.empty(command.chat_id, command.seq)
        return self._post(progress, command, standing, new_id, command.kind, command.text)

    def _join(self, progress: Progress, command: Join, new_id: int, standing: Standing) -> Reply:
        if standing.is_member:
            return Unchanged(standing.as_of)
        if not self._may_join(command.chat_id, command.actor):
            return Rejected("not-invited", standing.as_of)
        self._add_member(command.chat_id, command.actor)
        return self._post(progress, command, standing, new_id, "join", "")

    def _leave(self, progress: Progress, command: Leave, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Unchanged(standing.as_of)
        if not self._owner(command.chat_id):
            return Rejected("not-allowed", standing.as_of)
        self._end_membership(command.chat_id, command.actor)
        return self._post(progress, command, standing, new_id, "leave", "")

    def _post(
        self,
        progress: Progress,
        command: WriteOnChat,
        standing: Standing,
        new_id: int,
        kind: str,
        text: str,
    ) -> Posted:
        """Append one message to an existing chat."""
        seq = standing.as_of + 1
        self._known.add_message((new_id, command.chat_id, seq, kind, command.actor, command.txn_id, text))
        progress.last_id = new_id
        return Posted(seq, new_id, seq)

    def _add_member(self, chat_id: int, user_id: int) -> None:
        self.database.conn.execute("INSERT INTO members (chat_id, user_id) VALUES (?, ?)", (chat_id, user_id))
        if self.news.is_wanted:
            self.news.joined(chat_id, user_id)

    # --- queries -----------------------------------------------------------------------------------------------

    def query(self, query: Query) -> Reply:
        """Answer a question about the applied state; nothing changes.

        ``ReadMessages.limit`` is taken as it comes: the API bounds it.
        """
        session_id, asked = in_session(query)
        refusal = self.refuse_caller(self._progress.time_ms, session_id, asked)
        return refusal or self.told(asked, self._answer(asked))

    def _answer(self, query: PlainQuery | PersonalWrite) -> Reply:
        answer: Callable[..., Reply] = getattr(self, METHODS[type(query)])
        if not is_on_chat(query):
            return answer(query)
        standing = self._standing(query.actor, query.chat_id)
        refusal = refuse(standing)
        if refusal is None and not standing.is_member:
            refusal = Rejected("not-a-member", standing.as_of)
        return refusal or answer(query, standing)

    def _find_user(self, query: FindUser) -> Reply:
        return self._users("username", (query.username,))

    def _look_up_users(self, query: LookUpUsers) -> Reply:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        return self._users("user_id", sorted({storable(user_id) for user_id in query.user_ids}))

    def _users(self, column: str, values: Iterable[int | str]) -> Users:
        """The users that have one of these values in a column, in the order of the values."""
        select = f"""
            SELECT user_id, username, coalesce(name, ''), coalesce(about, '')
            FROM users LEFT JOIN profiles USING (user_id) WHERE {column} = ?
        """
        rows = (self.database.conn.execute(select, (value,)).fetchone() for value in values)
        return Users(tuple(User(*row) for row in rows if row is not None), self._progress.users)

    def _list_chats(self, query: ListChats) -> Reply:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        after, limit = bounds_of(query.page)
        rows = self.database.conn.execute(
            """
            SELECT chat_id, name, (SELECT max(seq) FROM messages WHERE messages.chat_id = chats.chat_id),
                   coalesce((SELECT topic FROM topics WHERE topics.chat_id = chats.chat_id), ''),
                   coalesce((SELECT CASE one WHEN :user THEN other ELSE one END
                              FROM direct_chats WHERE direct_chats.chat_id = chats.chat_id), 0)
            FROM members JOIN chats USING (chat_id)
            WHERE user_id = :user AND chat_id > :after ORDER BY chat_id LIMIT :limit
            """,
            {"user": query.actor, "after": after, "limit": limit},
        )
        return Chats(tuple(ChatSummary(*row) for row in rows), self._progress.users)

    def _list_members(self, query: ListMembers, standing: Standing) -> Reply:
        rows = self.database.conn.execute(
            "SELECT user_id FROM members WHERE chat_id = ? AND user_id > ? ORDER BY user_id LIMIT ?",
            (query.chat_id, *bounds_of(query.page)),
        )
        return Members(tuple(user_id for (user_id,) in rows), standing.as_of)

    def _read_messages(self, query: ReadMessages, standing: Standing) -> Messages:
        # No sequence number exceeds as_of, so cutting both numbers there changes nothing and keeps them storable.
        after = min(max(query.after, 0), standing.as_of)
        limit = min(max(query.limit, 0), standing.as_of - after)
        place = query.chat_id, after, limit
        items = self._known.pages.get(place)
        if items is None:
            rows = self.database.conn.execute(
                """
                SELECT seq, message_id, kind, author, txn_id, text FROM messages
                WHERE chat_id = ? AND seq > ? ORDER BY seq LIMIT ?
                """,
                place,
            )
            items = tuple([Message(*row) for row in rows])
            self._known.remember_page(place, items)
        return Messages(items, standing.as_of)

    def _catch_up(self, query: CatchUp) -> Rejected | Missed:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        found = missed(self.database.conn, self._progress, query)
        if query.only_chat and not found.chats and not found.events:
            return Rejected("not-a-member", 0)
        return found

    # --- replies to callers ------------------------------------------------------------------------------------

    def told(self, command: Command, reply: Reply) -> Reply:
        """The reply as its caller gets it: a caller that may not read a chat does not learn its length.

        First answers are stored with the length all the same: the stored rows are part of the replicated state, which
        nodes of release 0.1.0 in the same group must share.
        """
        if not isinstance(reply, TELL_A_LENGTH):
            return reply
        _, asked = in_session(command)
        if not is_on_chat(asked):
            return reply
        return msgspec.structs.replace(reply, as_of=self._known_length(asked.chat_id, asked.actor, reply.as_of))

    def _known_length(self, chat_id: int, user_id: int, length: int) -> int:
        """The length that a user may know of a chat with ``length`` messages: for a former member, that at the end of
        the membership; 0 for a user who was never a member."""
        self._known.write()
        row = self.database.conn.execute(
            """
            SELECT * FROM (
                SELECT seq, kind = 'leave' FROM messages INDEXED BY moves
                WHERE chat_id = :chat AND author = :user AND kind != 'text' AND seq <= :length ORDER BY seq DESC LIMIT 1
            ) UNION ALL SELECT * FROM (
                SELECT seq, kind = 'remove' FROM messages INDEXED BY moved
                WHERE chat_id = :chat AND text = :user_text AND kind IN ('remove', 'direct') AND seq <= :length
                ORDER BY seq DESC LIMIT 1
            ) ORDER BY seq DESC LIMIT 1
            """,
            {"chat": storable(chat_id), "user": storable(user_id), "user_text": str(user_id), "length": length},
        ).fetchone()
        if row is None:
            return 0
        seq, is_end = row
        return int(seq) if is_end else length

    # --- looking things up -------------------------------------------------------------------------------------

    def _standing(self, user_id: int, chat_id: int) -> Standing:
        length = self._known.length_for(chat_id, user_id)
        if length:
            return Standing(True, length, True)
        self._known.write()
        row = self.database.conn.execute(
            """
            SELECT EXISTS (SELECT 1 FROM users WHERE user_id = :user),
                   (SELECT coalesce(max(seq), 0) FROM messages WHERE chat_id = :chat),
                   EXISTS (SELECT 1 FROM members WHERE chat_id = :chat AND user_id = :user)
            """,
            {"user": storable(user_id), "chat": storable(chat_id)},
        ).fetchone()
        exists, as_of, is_member = row
        standing = Standing(exists, as_of, is_member and exists)  # direct chats keep members with closed accounts
        if standing.is_member:
            self._known.remember_member(chat_id, user_id, standing.as_of)
        return standing

    def _as_of_subject(self, progress: Progress, command: Transaction) -> int:
        """The length of the chat that the command is about, or else of the directory."""
        return self._standing(command.actor, command.chat_id).as_of if is_on_chat(command) else progress.users


_encoder = msgspec.msgpack.Encoder()


def _begin_body(name: str, fields: int) -> hashlib.blake2b:
    """The digest of a body up to its fields: a msgpack array of the name and the fields, or "" where there is none."""
    beginning = _encoder.encode((name, *[None] * fields))[:-fields] if fields else _encoder.encode((name, ""))
    return hashlib.blake2b(beginning, digest_size=DIGEST_BYTES)


_BODIES: Final = {kind: _begin_body(NAMES[kind], len(fields)) for kind, fields in ASKED_FOR.items()}
"""Digests to be copied for each command, which takes half the time of making one."""


def is_write(command: Command) -> TypeGuard[Write]:
    """Whether the command changes the state, and is an entry of the log; else it is a query."""
    return type(command) in WRITES


def is_transaction(command: Write) -> TypeGuard[Transaction]:
    """Whether the command has a transaction id and a first answer; else it is about accounts."""
    return type(command) in TRANSACTIONS


def is_on_chat(command: Command) -> TypeGuard[OnChat]:
    """Whether the command is about one chat; else it is about the directory of users and chats."""
    return type(command) in ON_CHAT


def scope_of(command: Write) -> bytes:
    """The scope of the command's transaction id, as a key: equal ids in different scopes are different transactions.
    Empty for a command without an id.

    msgpack keeps strings, integers and their boundaries apart, so different scopes have different keys.
    """
    return _SCOPES[type(command)](command)


def _scope_function(kind: type) -> Callable[[Any], bytes]:
    """``scope_of`` for one type of commands."""
    encode = _encoder.encode
    if kind is WriteInSession:
        return lambda command: scope_of(command.command)
    if kind in (CreateUser, Register):
        return lambda command: encode(("user", command.username, command.txn_id))
    if kind not in TRANSACTIONS:
        return lambda _: b""
    if kind is CustomCommand:
        return lambda command: encode(("custom", command.actor, command.txn_id))
    if kind in ON_CHAT:
        return lambda command: encode((command.chat_id, command.actor, command.txn_id))
    return lambda command: encode(("chats", command.actor, command.txn_id))  # no chat id equals "chats"


_SCOPES: Final = {kind: _scope_function(kind) for kind in WRITES}


def body_of(command: Transaction) -> bytes:
    """A digest of the command as the client meant it: without the stamp, which differs between attempts.

    The fields that are in the scope are left out.
    """
    digest = _BODIES[type(command)].copy()
    for field in ASKED_FOR[type(command)]:
        digest.update(_encoder.encode(getattr(command, field)))
    return digest.digest()


def body_of_send(text: str) -> bytes:
    """``body_of`` for a ``Send``, which has no other field to digest."""
    digest = _BODIES[Send].copy()
    digest.update(_encoder.encode(text))
    return digest.digest()


def refuse(standing: Standing) -> Rejected | None:
    """The reason to refuse any command on a chat that does not exist, or by an unknown user; otherwise None."""
    if not standing.user_exists:
        return Rejected("unknown-user", standing.as_of)
    if standing.as_of == 0:
        return Rejected("unknown-chat", 0)
    return None
