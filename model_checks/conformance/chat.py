"""Does the state machine do what ``spec.chat`` and ``spec.chat.accounts`` say? Both are compared at every step.

Theory of operation
-------------------
Commands are written in the words of the specification (NamedTuples), translated into the structs of the
implementation, encoded into log entries as a leader would, and given to both sides. After each entry the replies are
compared, and on request the whole logical state: users, chats with their logs and members, remembered answers, the
last id, log time and the greatest stamp.

The translation is by position. The two vocabularies have the same names and the same fields in the same order, and
that is asserted when this module is imported: a field added on one side only is found here first.

NamedTuples of different types are equal when their fields are (``Members((), 1) == Chats((), 1)``), so every
comparison of replies goes through ``same``, which looks at the types as well.

Answers are compared by scope and digest of the body, since the database keeps no more of the command than that;
expired answers whose rows still wait to be deleted are not part of the logical state.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

import msgspec

from impl.chat import commands as impl
from impl.chat.rules import accounts as impl_accounts
from impl.chat.rules import erasure as impl_forgetting
from impl.chat.rules import user_views as impl_personal
from impl.chat.rules.accounts import EVERY_NAME, SELECT_SESSION
from impl.chat.rules.chats import body_of, scope_of
from impl.chat.secrets import digest_of
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.applied_progress import storable
from impl.chat.store.logical_state import LOG_TIME_STEP_MS, RETENTION_MS
from impl.raft.messages import Entry
from spec import chat as spec
from spec.chat import accounts, user_views

NO_OP = None
"""In a batch: the empty entry with which a leader opens its term."""

LogCommand: TypeAlias = spec.Write | accounts.AccountWrite | user_views.PersonalWrite | accounts.InSession | None

IMPL_COMMANDS: dict[type, type[impl.Command]] = {
    spec.CreateUser: impl.CreateUser,
    spec.CreateChat: impl.CreateChat,
    spec.Join: impl.Join,
    spec.Leave: impl.Leave,
    spec.MakePrivate: impl.MakePrivate,
    spec.Invite: impl.Invite,
    spec.OpenDirect: impl.OpenDirect,
    spec.Manage: impl.Manage,
    spec.Describe: impl.Describe,
    spec.Send: impl.Send,
    spec.SendAbout: impl.SendAbout,
    spec.ReadMessages: impl.ReadMessages,
    spec.ListMembers: impl.ListMembers,
    spec.ListChats: impl.ListChats,
    spec.LookUpUsers: impl.LookUpUsers,
    spec.FindUser: impl.FindUser,
    accounts.Register: impl.Register,
    accounts.LogIn: impl.LogIn,
    accounts.MakeToken: impl.MakeToken,
    accounts.UseSession: impl.UseSession,
    accounts.SetPassword: impl.SetPassword,
    accounts.ResetPassword: impl.ResetPassword,
    accounts.CloseAccount: impl.CloseAccount,
    accounts.DeleteChat: impl.DeleteChat,
    accounts.ForgetTexts: impl.ForgetTexts,
    accounts.EndSession: impl.EndSession,
    accounts.EndOtherSessions: impl.EndOtherSessions,
    accounts.SetAdministrator: impl.SetAdministrator,
    accounts.SetRegistration: impl.SetRegistration,
    accounts.AskForSessions: impl.AskForSessions,
    accounts.ClaimAdministration: impl.ClaimAdministration,
    accounts.FindAccount: impl.FindAccount,
    accounts.FindSession: impl.FindSession,
    accounts.ListSessions: impl.ListSessions,
    accounts.MayOperate: impl.MayOperate,
    user_views.MoveMarker: impl.MoveMarker,
    user_views.ListOwnChats: impl.ListOwnChats,
    user_views.ListRoles: impl.ListRoles,
    user_views.ReadAround: impl.ReadAround,
    user_views.ListMentions: impl.ListMentions,
    user_views.MaySearch: impl.MaySearch,
    user_views.SetProfile: impl.SetProfile,
}

IMPL_REPLIES: dict[type, type[impl.Reply]] = {
    spec.UserCreated: impl.UserCreated,
    spec.ChatCreated: impl.ChatCreated,
    spec.ChatFound: impl.ChatFound,
    spec.Posted: impl.Posted,
    spec.Unchanged: impl.Unchanged,
    spec.Messages: impl.Messages,
    spec.Members: impl.Members,
    spec.Chats: impl.Chats,
    user_views.Users: impl.Users,
    spec.Rejected: impl.Rejected,
    accounts.SessionOpened: impl.SessionOpened,
    accounts.Done: impl.Done,
    accounts.DoneInPart: impl.DoneInPart,
    accounts.Account: impl.Account,
    accounts.Sessions: impl.Sessions,
    user_views.MarkerMoved: impl.MarkerMoved,
    user_views.OwnChats: impl.OwnChats,
    user_views.Roles: impl.Roles,
    user_views.FoundMessages: impl.FoundMessages,
    user_views.Granted: impl.Granted,
}

SPEC_REPLIES: dict[type[impl.Reply], type] = {theirs: ours for ours, theirs in IMPL_REPLIES.items()}


def _assert_same_vocabulary() -> None:
    pairs: list[tuple[type, type]] = [
        *IMPL_COMMANDS.items(),
        *IMPL_REPLIES.items(),
        (spec.Message, impl.Message),
        (spec.ChatSummary, impl.ChatSummary),
        (user_views.User, impl.User),
        (spec.Page, impl.Page),
        (accounts.Session, impl.Session),
        (user_views.OwnChat, impl.OwnChat),
        (user_views.Found, impl.Found),
    ]
    for ours, theirs in pairs:
        ours_fields, theirs_fields = tuple(ours.__annotations__), tuple(theirs.__annotations__)
        assert ours_fields == theirs_fields, (
            f"{ours.__name__} has the fields {ours_fields} in spec.chat and {theirs_fields} in "
            "impl.chat.commands: give both the same, in the same order"
        )
    assert spec.REASONS == impl.REASONS
    assert spec.ABOUT == impl.ABOUT
    assert (spec.ROLES, spec.MANAGE, spec.DESCRIBE) == (impl.ROLES, impl.MANAGE, impl.DESCRIBE)
    assert accounts.REASONS == impl.ACCOUNT_REASONS
    for limit in ("IDLE_MS", "LIFETIME_MS", "USE_STEP_MS", "MAX_SESSIONS", "MAX_TOKENS"):
        assert getattr(accounts, limit) == getattr(impl_accounts, limit)
    for limit in ("DELETED_AT_ONCE", "LOOKED_THROUGH"):
        assert getattr(accounts, limit) == getattr(impl_forgetting, limit)
    for limit in ("COUNTED", "LOOKED_AT"):
        assert getattr(user_views, limit) == getattr(impl_personal, limit)
    assert spec.RETENTION_MS == RETENTION_MS
    assert spec.LOG_TIME_STEP_MS == LOG_TIME_STEP_MS


_assert_same_vocabulary()


class Divergence(AssertionError):
    """Specification and implementation disagree; the message shows where, and what each says."""


def same(ours: object, theirs: object) -> bool:
    """Equal in type and value."""
    return type(ours) is type(theirs) and ours == theirs


# --- translation -----------------------------------------------------------------------------------------------


def to_impl(command: accounts.Command) -> impl.Command:
    """A command of the specification as the struct that goes into the log."""
    if isinstance(command, accounts.InSession):
        asked = to_impl(command.command)
        is_write = isinstance(command.command, spec.Write | accounts.AccountWrite | user_views.PersonalWrite)
        kind: Any = impl.WriteInSession if is_write else impl.QueryInSession
        in_session: impl.Command = kind(command.session_id, asked)
        return in_session
    fields: list[Any] = [impl.Page(*field) if isinstance(field, spec.Page) else field for field in command]
    return IMPL_COMMANDS[type(command)](*fields)


def to_spec(reply: impl.Reply) -> accounts.Reply:
    """A reply of the state machine in the words of the specification."""
    if isinstance(reply, impl.Messages):
        return spec.Messages(tuple(message_to_spec(item) for item in reply.items), reply.as_of)
    if isinstance(reply, impl.Chats):
        chats = tuple(spec.ChatSummary(*msgspec.structs.astuple(item)) for item in reply.items)
        return spec.Chats(chats, reply.as_of)
    if isinstance(reply, impl.Users):
        return user_views.Users(
            tuple(user_views.User(*msgspec.structs.astuple(item)) for item in reply.items), reply.as_of
        )
    if isinstance(reply, impl.Sessions):
        items = tuple(accounts.Session(*msgspec.structs.astuple(session)) for session in reply.items)
        return accounts.Sessions(items, reply.time_ms)
    if isinstance(reply, impl.OwnChats):
        own_chats = tuple(user_views.OwnChat(*msgspec.structs.astuple(item)) for item in reply.items)
        return user_views.OwnChats(own_chats, reply.as_of)
    if isinstance(reply, impl.FoundMessages):
        found = tuple(user_views.Found(item.chat_id, message_to_spec(item.message)) for item in reply.items)
        return user_views.FoundMessages(found, reply.next, reply.as_of)
    translated: accounts.Reply = SPEC_REPLIES[type(reply)](*msgspec.structs.astuple(reply))
    return translated


def message_to_spec(message: impl.Message) -> spec.Message:
    return spec.Message(message.seq, message.message_id, message.kind, message.author, message.txn_id, message.text)


# --- logical states --------------------------------------------------------------------------------------------


class LogicalAnswer(NamedTuple):
    scope: bytes
    body: bytes
    reply_kind: str  # because NamedTuples of different types may be equal
    reply: accounts.Reply
    time_ms: int


class LogicalState(NamedTuple):
    """The part of the state that can be compared."""

    users: tuple[spec.User, ...]
    chats: tuple[spec.Chat, ...]
    answers: tuple[LogicalAnswer, ...]
    last_id: int
    time_ms: int
    stamp_ms: int
    passwords: tuple[accounts.Password, ...]
    sessions: tuple[accounts.Session, ...]
    administrators: tuple[int, ...]
    claim: str
    markers: tuple[user_views.Marker, ...]
    closed_names: frozenset[str]  # digests, and ``EVERY_NAME`` while registration is closed
    profiles: tuple[user_views.Profile, ...]


def specified_state(service: accounts.State) -> LogicalState:
    """The logical state as the specification has it."""
    state = service.chat
    answers = []
    for answer in state.answers:
        command = to_impl(answer.command)
        assert isinstance(command, impl.ChatWrite)
        kind = type(answer.reply).__name__
        answers.append(LogicalAnswer(scope_of(command), body_of(command), kind, answer.reply, answer.time_ms))
    return LogicalState(
        state.users,
        tuple(map(_with_storable_guests, state.chats)),
        tuple(answers),
        state.last_id,
        state.time_ms,
        state.stamp_ms,
        tuple(sorted(service.passwords)),
        service.sessions,
        tuple(sorted(service.administrators)),
        service.claim,
        tuple(sorted(service.personal.markers)),
        frozenset(map(digest_of, state.closed_names)) | ({EVERY_NAME} if service.is_registration_closed else set()),
        tuple(sorted(service.personal.profiles)),
    )


def _with_storable_guests(chat: spec.Chat) -> spec.Chat:
    """Guests that the database cannot hold will never be users."""
    if chat.guests is None:
        return chat
    return chat._replace(guests=frozenset(user for user in chat.guests if storable(user) == user))


def implemented_state(machine: ChatStateMachine) -> LogicalState:
    """The logical state as it stands in the database; reads every row."""
    connection = machine.database.conn
    users = tuple(spec.User(*row) for row in connection.execute("SELECT user_id, username FROM users ORDER BY user_id"))
    chats = []
    for chat_id, name in connection.execute("SELECT chat_id, name FROM chats ORDER BY chat_id").fetchall():
        messages = connection.execute(
            "SELECT seq, message_id, kind, author, txn_id, text FROM messages WHERE chat_id = ? ORDER BY message_id",
            (chat_id,),
        )
        log = tuple(spec.Message(*row) for row in messages)
        is_private = connection.execute("SELECT 1 FROM private_chats WHERE chat_id = ?", (chat_id,)).fetchone()
        guests = _users_in(connection, "guests", chat_id) if is_private else None
        (owner,) = _users_in(connection, "roles", chat_id, "role = 'owner'") or (
            log[0].author if log[0].kind == "create" else 0,
        )
        moderators = _users_in(connection, "roles", chat_id, "role = 'moderator'")
        members = _users_in(connection, "members", chat_id)
        topics = connection.execute("SELECT topic FROM topics WHERE chat_id = ?", (chat_id,)).fetchone() or ("",)
        chats.append(spec.Chat(chat_id, name, log, members, guests, owner, moderators, *topics))
    ((last_id, time_ms, stamp_ms),) = connection.execute("SELECT last_id, time_ms, stamp_ms FROM progress").fetchall()
    answers = []
    for scope, body, encoded, answered_ms in connection.execute(
        "SELECT scope, body, reply, time_ms FROM answers WHERE time_ms >= ? ORDER BY log_index",
        (time_ms - RETENTION_MS,),
    ):
        reply = to_spec(impl.decode_reply(encoded))
        answers.append(LogicalAnswer(scope, body, type(reply).__name__, reply, answered_ms))
    passwords = connection.execute("SELECT user_id, password FROM passwords ORDER BY user_id")
    sessions = connection.execute(f"{SELECT_SESSION} ORDER BY session_id")
    administrators = connection.execute("SELECT user_id FROM administrators ORDER BY user_id")
    claims = connection.execute("SELECT claim FROM claims").fetchall()
    profiles = connection.execute("SELECT user_id, name, about FROM profiles ORDER BY user_id")
    markers = connection.execute("SELECT user_id, chat_id, seq FROM markers ORDER BY user_id, chat_id")
    return LogicalState(
        users,
        tuple(chats),
        tuple(answers),
        last_id,
        time_ms,
        stamp_ms,
        tuple(accounts.Password(*row) for row in passwords),
        tuple(accounts.Session(*row) for row in sessions),
        tuple(user_id for (user_id,) in administrators),
        claims[0][0] if claims else "",
        tuple(user_views.Marker(*row) for row in markers),
        frozenset(name for (name,) in connection.execute("SELECT name FROM closed_names")),
        tuple(user_views.Profile(*row) for row in profiles),
    )


def _users_in(connection: sqlite3.Connection, table: str, chat_id: int, condition: str = "1") -> frozenset[int]:
    """The users in the rows of one chat."""
    rows = connection.execute(f"SELECT user_id FROM {table} WHERE chat_id = ? AND {condition}", (chat_id,))
    return frozenset(user_id for (user_id,) in rows)


# --- lockstep --------------------------------------------------------------------------------------------------


class Lockstep:
    """One specification and one state machine that are given the same log.

    The machine must be new. ``machine`` may be replaced by another one on the same file: a reopened database must
    continue where the old one stopped.
    """

    def __init__(self, machine: ChatStateMachine) -> None:
        self.machine = machine
        self.state = accounts.initial()
        self.last_index = machine.applied_index
        self.term = 1
        self.agrees = True
        """Whether the last comparison succeeded; after a divergence neither side can be used any more."""
        assert self.last_index == 0, "lockstep begins with an empty database"

    def apply(self, steps: Sequence[LogCommand]) -> list[accounts.Reply | None]:
        """Give both sides one batch of entries. A no-op begins a new term. Raises ``Divergence``."""
        self.agrees = False
        entries = [self._entry(step) for step in steps]
        replies = self.machine.apply(entries)
        if len(replies) != len(entries):
            raise Divergence(f"{len(entries)} entries were applied, {len(replies)} replies came back")
        expected: list[accounts.Reply | None] = []
        for step, entry, reply in zip(steps, entries, replies, strict=True):
            assert not isinstance(reply, tuple)  # each step has an entry of its own
            wanted: accounts.Reply | None = None
            if step is not None:
                self.state, decided = accounts.apply(self.state, step)
                wanted = accounts.told(self.state, step, decided)
            self._compare(f"entry {entry.index}, {step}", wanted, None if reply is None else to_spec(reply))
            expected.append(wanted)
        self._compare("the applied index", self.last_index, self.machine.applied_index)
        self.agrees = True
        return expected

    def ask(
        self, query: spec.Query | accounts.AccountQuery | user_views.PersonalQuery | accounts.InSession
    ) -> accounts.Reply:
        """Put one question to both sides. Raises ``Divergence``."""
        command = to_impl(query)
        assert isinstance(command, impl.Query)
        wanted = accounts.told(self.state, query, accounts.apply(self.state, query)[1])
        self._compare(str(query), wanted, to_spec(self.machine.query(command)))
        return wanted

    def compare_states(self) -> None:
        """Compare the whole logical states. Raises ``Divergence`` naming the first part that differs."""
        wanted, found = specified_state(self.state), implemented_state(self.machine)
        for field in LogicalState._fields:
            self._compare(f"{field} after entry {self.last_index}", getattr(wanted, field), getattr(found, field))

    def _entry(self, step: LogCommand) -> Entry:
        self.last_index += 1
        if step is None:
            self.term += 1
            return Entry(self.last_index, self.term, b"")
        return Entry(self.last_index, self.term, impl.encode_command(to_impl(step)))

    def _compare(self, what: str, wanted: object, found: object) -> None:
        if not same(wanted, found):
            self.agrees = False
            if type(wanted) is tuple and type(found) is tuple:
                at = next((n for n, pair in enumerate(zip(wanted, found, strict=False)) if pair[0] != pair[1]), None)
                at = min(len(wanted), len(found)) if at is None else at
                what, wanted, found = f"{what}, number {at}", wanted[at : at + 1], found[at : at + 1]
            raise Divergence(f"{what}:\n  the specification says {wanted}\n  the state machine says {found}")
