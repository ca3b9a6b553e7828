"""Specification of accounts, sessions and administrators: which commands the chat service accepts.

An *account* is a user with a password. Logging in opens a *session*, and an ``InSession`` command is applied only while
its session is open. ``apply(state, command)`` is the whole specification; ``spec.chat`` defines what an accepted
command does.

*A session ends on all nodes at once.* Sessions are replicated state. Each command is checked against the state at its
log position and each query against the state it reads, so every node rejects every request after a session ends.

*Secrets.* The state holds no passwords or tokens: ``password`` is a password hash and ``secret`` a digest of a token's
secret. Hashes are slow and salted, so a node verifies the password before proposing the command, which names the hash
that was used. The command is rejected if the hash has changed since.

*Administrators.* Development clusters, and clusters that predate accounts, trust the user id in a command. This ends
permanently with the first administrator, since the last one cannot be removed. Any other new cluster begins with
``AskForSessions`` and requires sessions from then on. Its first administrator is the user who presents the *claim*, a
secret written down by the node that bootstrapped the cluster.

*Registration* is open to anyone who can reach a node until an administrator closes it. Then only administrators can
register users, from their sessions. A retried registration still gets its stored response.

*Reset codes.* An administrator can issue a code with which a user sets a new password without the old one or a session.
A user has at most one. It ends after ``RESET_CODE_MS``, and when the password changes, so it works only once.

*API tokens.* ``MakeToken`` opens a session with limited rights: read, or read and write, in one or all of the user's
chats. It cannot change passwords, sessions or administrators. It has no idle timeout, since a program may be silent for
months.

*Closing an account* removes everything stored about the user: name, password, sessions, and the stored responses for
creating a user of that name. The user leaves its chats, and those it owns get a new owner. Its messages remain, with an
id that no longer belongs to a user. The name is never reused, because people would mistake the new user for the old one
and old texts mention it; the service keeps a digest of the name for this purpose.

*Deletion.* A chat is deleted with all its messages, and users may erase everything they wrote.

*Steps.* Deleting a chat, erasing a user's texts, closing an account and deleting a message with its edits can be any
amount of work. The leader therefore gives such a command a *step limit*. A command that exceeds it does a part of the
work and returns ``DoneInPart``, which is never stored for retries, and the caller repeats it. The first step of a chat
deletion makes the chat private.

*Retries.* These commands are idempotent and have no transaction ids: the secret identifies a repeated login, and the
hash a repeated password change.

*Expiry* uses log time. A session ends ``IDLE_MS`` after its last use or ``LIFETIME_MS`` after it began. Use is recorded
at most once per ``USE_STEP_MS``, so most commands leave the session unchanged.
"""

from __future__ import annotations

from spec import chat
from spec.chat import Rejected, UserCreated, directory
from spec.chat import user_views as personal
from spec.chat.account_types import (
    OPEN_TO_ALL,
    Account,
    AccountQuery,
    AccountReply,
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
    FindRegistration,
    FindSession,
    ForgetTexts,
    InSession,
    IssueResetCode,
    ListSessions,
    LogIn,
    MakeToken,
    RedeemResetCode,
    Register,
    Registration,
    Reply,
    ResetPassword,
    SessionOpened,
    Sessions,
    SetAdministrator,
    SetRegistration,
    State,
    UseSession,
)
from spec.chat.directory import DirectoryQuery, OpenChats
from spec.chat.erasure import (
    close_account,
    delete_chat,
    excess_edits,
    forget_texts,
    without_texts,
)
from spec.chat.sessions import (
    is_open,
    issue_reset_code,
    log_in,
    make_token,
    password_of,
    record_use,
    redeem_reset_code,
    remove_other_sessions,
    remove_session,
    scope_allows,
    with_password,
)
from spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite


def initial() -> State:
    """Return the state with no users, in which sessions are not required."""
    return State()


def apply(
    state: State, command: Command, step_limit: int = 0, rules_version: int = chat.RULES_V6
) -> tuple[State, Reply]:
    """Return the new state and the response for any command, without side effects. Queries leave the state as is."""
    changed, reply = execute(state, command, step_limit, rules_version)
    return (changed if changed.chat is state.chat else without_orphans(changed)), reply


def without_orphans(state: State) -> State:
    """Drop the mutes of users who are no longer members, and the reset codes of closed accounts."""
    mutes = frozenset(mute for mute in state.personal.mutes if mute[0] in chat.chat_of(state.chat, mute[1]).members)
    codes = tuple(code for code in state.reset_codes if chat.user_exists(state.chat, code.user_id))
    return state._replace(personal=state.personal._replace(mutes=mutes), reset_codes=codes)


def execute(state: State, command: Command, step_limit: int, rules_version: int) -> tuple[State, Reply]:
    """Check the command's session, and pass it to the part of the specification that defines it."""
    request = command.command if isinstance(command, InSession) else command
    if isinstance(request, chat.Write | AccountWrite | PersonalWrite):
        state = state._replace(chat=chat.advance_time(state.chat, request.proposed_id >> chat.TIME_SHIFT))

    session_id = user_id = 0
    if isinstance(command, InSession):
        session = next((s for s in state.sessions if s.session_id == command.session_id), None)
        if (
            session is None
            or not is_open(state, session)
            or getattr(request, "actor", session.user_id) != session.user_id
        ):
            return state, Rejected("session-ended", 0)
        if not scope_allows(session, request):
            return state, Rejected("out-of-scope", 0)
        session_id, user_id = session.session_id, session.user_id
        if isinstance(request, chat.Write | AccountWrite | PersonalWrite):
            state = record_use(state, session)
    elif state.needs_sessions and not isinstance(request, OPEN_TO_ALL):
        return state, Rejected("session-needed", 0)

    if isinstance(request, Register | chat.CreateUser) and not may_register(state, request, user_id):
        return state, Rejected("registration-closed", 0)
    if isinstance(request, AccountQuery):
        return state, query(state, request)
    if isinstance(request, AccountWrite):
        return write(state, request, session_id, step_limit, rules_version)
    if isinstance(request, PersonalQuery):
        return state, personal.query(state.personal, state.chat, request)
    if isinstance(request, PersonalWrite):
        own, answer = personal.write(state.personal, state.chat, request)
        return state._replace(personal=own), answer
    reply: Reply
    if isinstance(request, DirectoryQuery):
        changed, reply = state.chat, directory.query(state.chat, state.administrators, request)
    else:
        changed, reply = chat.apply(state.chat, request, rules_version)
    if isinstance(reply, chat.Users):
        return state, personal.with_profiles(state.personal, reply, state.administrators)
    if isinstance(request, chat.SendAbout) and request.kind == "delete" and changed.last_id > state.chat.last_id:
        edits = excess_edits(state, request, step_limit)
        if edits:
            if rules_version >= chat.RULES_V6:
                state = state._replace(chat=chat.with_succession(state.chat, request.chat_id))
            return without_texts(state, edits), DoneInPart(0)
    return state._replace(chat=changed), reply


def visible_reply(state: State, command: Command, reply: Reply) -> Reply:
    """Return the response with any chat length reduced to what the caller may know; see ``chat.visible_reply``."""
    request = command.command if isinstance(command, InSession) else command
    if isinstance(request, AccountWrite | AccountQuery | PersonalWrite | PersonalQuery | DirectoryQuery):
        return reply
    if isinstance(reply, PersonalReply | AccountReply | OpenChats):
        return reply
    return chat.visible_reply(state.chat, request, reply)


def write(
    state: State, command: AccountWrite, session_id: int, step_limit: int = 0, rules_version: int = chat.RULES_V6
) -> tuple[State, Reply]:
    """Apply a write that passed the session checks. ``session_id`` is 0 outside a session."""
    if isinstance(command, Register):
        create = chat.CreateUser(command.txn_id, command.username, command.proposed_id)
        changed, reply = chat.apply(state.chat, create)
        if isinstance(reply, UserCreated) and changed.last_id > state.chat.last_id:  # not a retry
            state = with_password(state, reply.user_id, command.password)
        return state._replace(chat=changed), reply

    if isinstance(command, LogIn):
        if password_of(state, command.user_id) != command.password or not command.password:
            return state, Rejected("password-changed", 0)
        known = next((s for s in state.sessions if s.secret == command.secret), None)
        return (state, SessionOpened(known.session_id)) if known is not None else log_in(state, command)

    if isinstance(command, UseSession):
        session = next((s for s in state.sessions if s.session_id == command.session_id), None)
        return (state if session is None or not is_open(state, session) else record_use(state, session)), Done()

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
        return remove_other_sessions(
            with_password(state, command.user_id, command.password), command.user_id, 0
        ), Done()

    if isinstance(command, IssueResetCode):
        return issue_reset_code(state, command)

    if isinstance(command, RedeemResetCode):
        return redeem_reset_code(state, command)

    if isinstance(command, AskForSessions):  # only in a cluster where nothing has happened yet
        if not state.chat.last_id and not state.needs_sessions:
            state = state._replace(claim=command.claim)
        return state, Done() if state.claim == command.claim else Rejected("wrong-claim", 0)

    if not chat.user_exists(state.chat, command.actor):
        return state, Rejected("unknown-user", 0)
    if isinstance(command, MakeToken):
        return make_token(state, command)
    if isinstance(command, CloseAccount):
        return close_account(state, command, step_limit)
    if isinstance(command, DeleteChat):
        return delete_chat(state, command, step_limit, rules_version)
    if isinstance(command, ForgetTexts):
        return forget_texts(state, command, step_limit, rules_version)
    if isinstance(command, EndSession):
        return remove_session(state, command.actor, command.session_id), Done()
    if isinstance(command, EndOtherSessions):
        return remove_other_sessions(state, command.actor, session_id), Done()
    if isinstance(command, ClaimAdministration):
        if not command.claim or command.claim != state.claim:
            return state, Rejected("wrong-claim", 0)
        return state._replace(administrators=frozenset({command.actor}), claim=""), Done()
    now = password_of(state, command.actor)
    if now == command.password:
        return state, Done()
    if now != command.before:
        return state, Rejected("password-changed", 0)
    return remove_other_sessions(
        with_password(state, command.actor, command.password), command.actor, session_id
    ), Done()


def query(state: State, command: AccountQuery) -> Reply:
    """Answer a query that passed the session checks."""
    if isinstance(command, FindAccount):
        user_id = next((u.user_id for u in state.chat.users if u.username == command.username), 0)
        return Account(user_id, password_of(state, user_id)) if user_id else Rejected("unknown-user", 0)
    if isinstance(command, FindSession):
        sessions = tuple(s for s in state.sessions if s.session_id == command.session_id and is_open(state, s))
        return Sessions(sessions, state.chat.time_ms)
    if isinstance(command, ListSessions):
        sessions = tuple(s for s in state.sessions if s.user_id == command.actor and is_open(state, s))
        return Sessions(sessions, state.chat.time_ms)
    if isinstance(command, FindRegistration):
        return Registration(not state.is_registration_closed)
    allowed = not state.needs_sessions or command.actor in state.administrators
    return Done() if allowed else Rejected("not-an-administrator", 0)


def may_register(state: State, command: Register | chat.CreateUser, user_id: int) -> bool:
    """Return whether a user may be created now. ``user_id`` is the session's user, or 0 without a session."""
    scope = chat.scope_of(chat.CreateUser(command.txn_id, command.username))
    has_stored_response = any(answer.scope == scope for answer in state.chat.responses)
    return not state.is_registration_closed or user_id in state.administrators or has_stored_response


def set_administrator(state: State, command: SetAdministrator) -> tuple[State, Reply]:
    """Grant or revoke the administrator role. Only a user with a password, who can log in, may receive it."""
    if state.needs_sessions and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if command.is_one:
        if not password_of(state, command.user_id):
            return state, Rejected("no-password", 0)
        return state._replace(administrators=state.administrators | {command.user_id}), Done()
    if state.administrators == {command.user_id}:
        return state, Rejected("last-administrator", 0)
    return state._replace(administrators=state.administrators - {command.user_id}), Done()
