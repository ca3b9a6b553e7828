"""Accounts, sessions and administrators: which commands the chat service accepts from a client.

Theory of operation
-------------------
An *account* is a user with a password. Logging in with the password opens a *session*. A command that names a session
(``InSession``) is carried out only while that session is open. ``apply(state, command)`` is the whole specification;
``spec.chat`` says what an accepted command does.

*A session ends at all nodes at once.* Sessions are part of the replicated state. Each command is judged on the state at
its own place in the log, and each query on the state that it reads. So every request after the end of a session is
refused, at every node.

*Secrets.* The state holds no password and no token, only values to check them against: ``password`` is the hash of a
password, ``secret`` a digest of the secret in a token. Hashes are slow and salted, so a node checks the password before
it proposes the command, and the command names the hash that was used. It is refused if the hash has changed since.

*Administrators.* Trial groups, and groups older than accounts, trust the user id that a command names. That ends with
the first administrator, for good, since the last one cannot be removed. Any other new group begins with
``AskForSessions`` and needs sessions from then on. Its first administrator is the user that presents the *claim*, a
secret that the node which founded the group has written down.

*Registration* is open to everybody who reaches a node, until an administrator closes it. From then on only
administrators register users, in their sessions. A repeated registration gets its first answer all the same.

*Tokens of programs.* ``MakeToken`` opens a session that may do a part of what its user may: read, or read and write,
in all of the user's chats or in one. Nothing that is asked in it changes passwords, sessions or administrators. It does
not end when idle, since a program may have nothing to say for months.

*Closed accounts.* Closing an account removes all that the state holds of the user: name, password, sessions, and the
answers to the creation of a user of this name. The user leaves its chats, and those that it owns get another owner. Its
messages stay there, with an id that no user has any more. Nobody gets the name again, because people would take the new
user for the old one, and old texts mention it. The service keeps a digest of the name for that.

*Deletions.* A chat is deleted with all its messages, and a user may delete all that it has written. Both are done in
parts of a bounded size, one command for each, so that no chat is too long: the caller repeats the command until the
reply is ``Done``. The first part removes all members from the chat, and nobody can join it any more.

*Repetitions.* These commands have no transaction ids, because carrying one out twice does no harm: the secret tells
whether a log-in was carried out before, the hash whether a password was set.

*Expiry* is by log time. A session ends ``IDLE_MS`` after its last use or ``LIFETIME_MS`` after it began. A use is noted
once in ``USE_STEP_MS``, so most commands leave the session as it is.
"""

from __future__ import annotations

from spec import chat
from spec.chat import Rejected, UserCreated
from spec.chat import user_views as personal
from spec.chat.account_types import (
    OPEN_TO_ALL,
    REASONS,
    Account,
    AccountQuery,
    AccountWrite,
    AskForSessions,
    ClaimAdministration,
    CloseAccount,
    Command,
    DeleteChat,
    Done,
    DoneInPart,
    EndOtherSessions,
    EndSession,
    FindAccount,
    FindSession,
    ForgetTexts,
    InSession,
    ListSessions,
    LogIn,
    MakeToken,
    MayOperate,
    Password,
    Register,
    Reply,
    ResetPassword,
    Session,
    SessionOpened,
    Sessions,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    State,
    UseSession,
)
from spec.chat.erasure import (
    DELETED_AT_ONCE,
    LOOKED_THROUGH,
    close_account,
    delete_chat,
    forget_texts,
    way_out,
)
from spec.chat.sessions import (
    IDLE_MS,
    LIFETIME_MS,
    MAX_SESSIONS,
    MAX_TOKENS,
    USE_STEP_MS,
    covers,
    lives,
    log_in,
    make_token,
    opened,
    password_of,
    used,
    with_password,
    without,
    without_expired,
    without_others,
)
from spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite

__all__ = [
    "initial",
    "apply",
    "told",
    "write",
    "query",
    "set_administrator",
    "Password",
    "Session",
    "State",
    "Register",
    "LogIn",
    "MakeToken",
    "UseSession",
    "SetPassword",
    "ResetPassword",
    "CloseAccount",
    "DeleteChat",
    "ForgetTexts",
    "EndSession",
    "EndOtherSessions",
    "SetAdministrator",
    "SetRegistration",
    "AskForSessions",
    "ClaimAdministration",
    "FindAccount",
    "FindSession",
    "ListSessions",
    "MayOperate",
    "AccountWrite",
    "AccountQuery",
    "InSession",
    "Command",
    "OPEN_TO_ALL",
    "SessionOpened",
    "Done",
    "DoneInPart",
    "Account",
    "Sessions",
    "REASONS",
    "Reply",
    "IDLE_MS",
    "LIFETIME_MS",
    "USE_STEP_MS",
    "MAX_SESSIONS",
    "MAX_TOKENS",
    "lives",
    "covers",
    "used",
    "log_in",
    "make_token",
    "opened",
    "without_expired",
    "without",
    "without_others",
    "password_of",
    "with_password",
    "DELETED_AT_ONCE",
    "LOOKED_THROUGH",
    "close_account",
    "way_out",
    "delete_chat",
    "forget_texts",
]


def initial() -> State:
    """No users, and no need for sessions."""
    return State()


def apply(state: State, command: Command) -> tuple[State, Reply]:
    """Carry out one command. Total and pure; a query returns the state it was given."""
    asked = command.command if isinstance(command, InSession) else command
    if isinstance(asked, chat.Write | AccountWrite | PersonalWrite):
        state = state._replace(chat=chat.advance(state.chat, asked.proposed_id >> chat.TIME_SHIFT))

    session_id = user_id = 0
    if isinstance(command, InSession):
        session = next((s for s in state.sessions if s.session_id == command.session_id), None)
        if session is None or not lives(state, session) or getattr(asked, "actor", session.user_id) != session.user_id:
            return state, Rejected("session-ended", 0)
        if not covers(session, asked):
            return state, Rejected("out-of-scope", 0)
        session_id, user_id = session.session_id, session.user_id
        if isinstance(asked, chat.Write | AccountWrite | PersonalWrite):
            state = used(state, session)
    elif state.needs_sessions and not isinstance(asked, OPEN_TO_ALL):
        return state, Rejected("session-needed", 0)

    if isinstance(asked, Register | chat.CreateUser) and not may_register(state, asked, user_id):
        return state, Rejected("registration-closed", 0)
    if isinstance(asked, AccountQuery):
        return state, query(state, asked)
    if isinstance(asked, AccountWrite):
        return write(state, asked, session_id)
    if isinstance(asked, PersonalQuery):
        return state, personal.query(state.personal, state.chat, asked)
    if isinstance(asked, PersonalWrite):
        own, answer = personal.write(state.personal, state.chat, asked)
        return state._replace(personal=own), answer
    changed, reply = chat.apply(state.chat, asked)
    if isinstance(reply, chat.Users):
        return state, personal.with_profiles(state.personal, reply)
    return state._replace(chat=changed), reply


def told(state: State, command: Command, reply: Reply) -> Reply:
    """The reply as its caller gets it; see ``chat.told``."""
    asked = command.command if isinstance(command, InSession) else command
    if isinstance(asked, AccountWrite | AccountQuery | PersonalWrite | PersonalQuery):
        return reply
    if isinstance(reply, PersonalReply | SessionOpened | Done | DoneInPart | Account | Sessions):
        return reply
    return chat.told(state.chat, asked, reply)


def write(state: State, command: AccountWrite, session_id: int) -> tuple[State, Reply]:
    """Carry out a writing command that is allowed; ``session_id`` 0: it is not asked in a session."""
    if isinstance(command, Register):
        create = chat.CreateUser(command.txn_id, command.username, command.proposed_id)
        changed, reply = chat.apply(state.chat, create)
        if isinstance(reply, UserCreated) and changed.last_id > state.chat.last_id:  # no repetition
            state = with_password(state, reply.user_id, command.password)
        return state._replace(chat=changed), reply

    if isinstance(command, LogIn):
        if password_of(state, command.user_id) != command.password or not command.password:
            return state, Rejected("password-changed", 0)
        known = next((s for s in state.sessions if s.secret == command.secret), None)
        return (state, SessionOpened(known.session_id)) if known is not None else log_in(state, command)

    if isinstance(command, UseSession):
        session = next((s for s in state.sessions if s.session_id == command.session_id), None)
        return (state if session is None or not lives(state, session) else used(state, session)), Done()

    if isinstance(command, SetAdministrator):
        return set_administrator(state, command)

    if isinstance(command, SetRegistration):
        if command.actor not in state.administrators:
            return state, Rejected("not-an-administrator", 0)
        return state._replace(is_registration_closed=not command.is_open), Done()

    if isinstance(command, ResetPassword):
        if state.needs_sessions and command.actor not in state.administrators:
            return state, Rejected("not-an-administrator", 0)
        if not chat.user_exists(state.chat, command.user_id):
            return state, Rejected("unknown-user", 0)
        return without_others(with_password(state, command.user_id, command.password), command.user_id, 0), Done()

    if isinstance(command, AskForSessions):  # only a group in which nothing has happened yet
        if not state.chat.last_id and not state.needs_sessions:
            state = state._replace(claim=command.claim)
        return state, Done() if state.claim == command.claim else Rejected("wrong-claim", 0)

    if not chat.user_exists(state.chat, command.actor):
        return state, Rejected("unknown-user", 0)
    if isinstance(command, MakeToken):
        return make_token(state, command)
    if isinstance(command, CloseAccount):
        return close_account(state, command)
    if isinstance(command, DeleteChat):
        return delete_chat(state, command)
    if isinstance(command, ForgetTexts):
        return forget_texts(state, command)
    if isinstance(command, EndSession):
        return without(state, command.actor, command.session_id), Done()
    if isinstance(command, EndOtherSessions):
        return without_others(state, command.actor, session_id), Done()
    if isinstance(command, ClaimAdministration):
        if not command.claim or command.claim != state.claim:
            return state, Rejected("wrong-claim", 0)
        return state._replace(administrators=frozenset({command.actor}), claim=""), Done()
    now = password_of(state, command.actor)
    if now == command.password:
        return state, Done()
    if now != command.before:
        return state, Rejected("password-changed", 0)
    return without_others(with_password(state, command.actor, command.password), command.actor, session_id), Done()


def query(state: State, command: AccountQuery) -> Reply:
    """Answer a question that is allowed."""
    if isinstance(command, FindAccount):
        user_id = next((u.user_id for u in state.chat.users if u.username == command.username), 0)
        return Account(user_id, password_of(state, user_id)) if user_id else Rejected("unknown-user", 0)
    if isinstance(command, FindSession):
        sessions = tuple(s for s in state.sessions if s.session_id == command.session_id and lives(state, s))
        return Sessions(sessions, state.chat.time_ms)
    if isinstance(command, ListSessions):
        sessions = tuple(s for s in state.sessions if s.user_id == command.actor and lives(state, s))
        return Sessions(sessions, state.chat.time_ms)
    allowed = not state.needs_sessions or command.actor in state.administrators
    return Done() if allowed else Rejected("not-an-administrator", 0)


def may_register(state: State, command: Register | chat.CreateUser, user_id: int) -> bool:
    """Whether a user may be created now; ``user_id`` is that of the session, 0 without one."""
    scope = chat.scope_of(chat.CreateUser(command.txn_id, command.username))
    was_answered = any(answer.scope == scope for answer in state.chat.answers)
    return not state.is_registration_closed or user_id in state.administrators or was_answered


def set_administrator(state: State, command: SetAdministrator) -> tuple[State, Reply]:
    """Make a user an administrator, or end that. Only a user that has a password, and so can log in, becomes one."""
    if state.needs_sessions and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if command.is_one:
        if not password_of(state, command.user_id):
            return state, Rejected("no-password", 0)
        return state._replace(administrators=state.administrators | {command.user_id}), Done()
    if state.administrators == {command.user_id}:
        return state, Rejected("last-administrator", 0)
    return state._replace(administrators=state.administrators - {command.user_id}), Done()
