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
``AskForSessions`` and requires sessions from then on. Its first administrator is the user who presents a claim.

*Claims* are secrets on the nodes' disks. The node that bootstraps the cluster has the first, and while that is pending,
each other node offers its own. Later, a node offers one only at the request of an operator with access to its disk,
which revokes all others. A claim makes a user an administrator or, if nobody can log in, serves as the reset code of an
existing administrator. Either use ends all claims.

*Registration* is open to anyone who can reach a node until an administrator closes it. Then only administrators can
register users, from their sessions. A retried registration still gets its stored response.

*Reset codes.* An administrator can issue a code with which a user sets a new password without the old one or a session.
A user has at most one. It ends after ``RESET_CODE_MS``, and when the password changes, so it works only once.
It also ends, for good, when its issuer stops being an administrator. A code from before ``RULES_V7`` has no recorded
issuer, so it ends when any administrator does.

*API tokens.* ``MakeToken`` opens a session with limited rights in one or all of the user's chats. Its scope is "read";
"post", which also adds messages; "write", which has the user's rights in chats; or "webhook", which only sends texts to
one chat. No token can change passwords, sessions or administrators. It has no idle timeout, since a program may be
silent for months.

*Closing an account* removes everything stored about the user: name, password, sessions, and the stored responses for
creating a user of that name. The user leaves its chats, and those it owns get a new owner. Its messages remain, with an
id that no longer belongs to a user. The name is never reused, because people would mistake the new user for the old one
and old texts mention it; the service keeps a digest of the name for this purpose.

*Deletion.* A chat is deleted with all its messages, and users may erase everything they wrote.

*Steps.* Deleting a chat, erasing a user's texts, closing an account and deleting a message with its edits can be any
amount of work. The leader therefore gives such a command a *step limit*. A command that exceeds it does a part of the
work and returns ``DoneInPart``, which is never stored for retries, and the caller repeats it. The first step of a chat
deletion makes the chat private. A ban withdraws invitations in steps too. It is in force from the first step, so that
the user cannot add to the work.

*Retries.* These commands are idempotent and have no transaction ids: the secret identifies a repeated login, and the
hash a repeated password change.

*Expiry* uses log time. A session ends ``IDLE_MS`` after its last use or ``LIFETIME_MS`` after it began. Use is recorded
at most once per ``USE_STEP_MS``, so most commands leave the session unchanged.
"""

from __future__ import annotations

from typing import assert_never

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
    CorrectClock,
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
    MayOperate,
    OfferClaim,
    RedeemResetCode,
    Register,
    Registration,
    Reply,
    Request,
    ResetPassword,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    State,
    UseSession,
)
from spec.chat.directory import DirectoryQuery, OpenChats
from spec.chat.erasure import (
    close_account,
    delete_chat,
    excess_edits,
    excess_invitees,
    forget_texts,
    without_texts,
)
from spec.chat.sessions import (
    demote,
    end_other_sessions,
    end_session,
    find_session,
    issue_reset_code,
    list_sessions,
    log_in,
    make_token,
    may_administer,
    open_session,
    password_of,
    record_use,
    redeem_reset_code,
    reset_password,
    scope_allows,
    set_password,
    use_session,
    with_password,
    without_claims,
)
from spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite

NEED_ACTOR = (
    MakeToken,
    SetPassword,
    EndSession,
    EndOtherSessions,
    ClaimAdministration,
    CloseAccount,
    DeleteChat,
    ForgetTexts,
)
"""Writes that are rejected first of all if their actor does not exist."""


def initial() -> State:
    """Return the state with no users, in which sessions are not required."""
    return State(chat.initial())


def apply(
    state: State, command: Command, step_limit: int = 0, rules_version: int = chat.RULES_V7
) -> tuple[State, Reply]:
    """Return the new state and the response for any command, without side effects. Queries leave the state as is."""
    changed, reply = execute(state, command, step_limit, rules_version)
    if changed.chat is not state.chat:
        changed = without_orphans(changed)
    return changed, reply


def without_orphans(state: State) -> State:
    """Drop the mutes of users who are no longer members, and the reset codes of closed accounts."""
    mutes = frozenset(
        (user_id, chat_id)
        for user_id, chat_id in state.personal.mutes
        if user_id in chat.chat_of(state.chat, chat_id).members
    )
    codes = tuple(code for code in state.reset_codes if chat.user_exists(state.chat, code.user_id))
    return state._replace(personal=state.personal._replace(mutes=mutes), reset_codes=codes)


def execute(state: State, command: Command, step_limit: int, rules_version: int) -> tuple[State, Reply]:
    """Check the command's session, and execute its request. Even a rejected write advances log time."""
    request = command.command if isinstance(command, InSession) else command
    if isinstance(request, chat.Write | AccountWrite | PersonalWrite):
        state = state._replace(chat=chat.advance_time(state.chat, request.proposed_id >> chat.TIME_SHIFT))

    if not isinstance(command, InSession):
        if state.needs_sessions and not isinstance(request, OPEN_TO_ALL):
            return state, Rejected("session-needed", 0)
        return dispatch(state, request, 0, step_limit, rules_version)

    session = open_session(state, command.session_id)
    # A request that names an actor is valid only in that user's own session.
    if session is None or getattr(request, "actor", session.user_id) != session.user_id:
        return state, Rejected("session-ended", 0)
    if not scope_allows(session, request):
        return state, Rejected("out-of-scope", 0)

    if isinstance(request, chat.Write | AccountWrite | PersonalWrite):
        state = record_use(state, session)
    return dispatch(state, request, session.session_id, step_limit, rules_version)


def dispatch(
    state: State, request: Request, session_id: int, step_limit: int, rules_version: int
) -> tuple[State, Reply]:
    """Route an authenticated request to the module that specifies it, and return the new state and the response.

    ``session_id`` is 0 outside a session.
    """
    if isinstance(request, Register | chat.CreateUser):
        session = open_session(state, session_id)
        if not may_register(state, request, session.user_id if session else 0):
            return state, Rejected("registration-closed", 0)

    if isinstance(request, chat.Write):
        return write_chat(state, request, step_limit, rules_version)
    if isinstance(request, AccountWrite):
        return write(state, request, session_id, step_limit, rules_version)
    if isinstance(request, PersonalWrite):
        views, reply = personal.write(state.personal, state.chat, request)
        return state._replace(personal=views), reply

    if isinstance(request, AccountQuery):
        return state, query(state, request)
    if isinstance(request, PersonalQuery):
        return state, personal.query(state.personal, state.chat, request)
    if isinstance(request, DirectoryQuery):
        return state, with_profiles(state, directory.query(state.chat, state.administrators, request))
    _, answer = chat.apply(state.chat, request)
    return state, with_profiles(state, answer)


def write_chat(state: State, command: chat.Write, step_limit: int, rules_version: int) -> tuple[State, Reply]:
    """Apply a write that ``spec.chat`` defines, and return the new state and the response.

    Deleting a message with many edits, or banning a user who sent many invitations, may exceed ``step_limit``. Then
    only the first edits or invitations are handled, and ``DoneInPart`` tells the caller to repeat the command.
    """
    # Try the whole command first. A rejection, a retry or a no-op assigns no id, and is never split into steps.
    changed, reply = chat.apply(state.chat, command, rules_version)
    takes_effect = changed.last_id > state.chat.last_id

    if isinstance(command, chat.SendAbout) and command.kind == "delete" and takes_effect:
        edits = excess_edits(state, command, step_limit)
        if edits:
            if rules_version >= chat.RULES_V6:
                state = state._replace(chat=chat.with_succession(state.chat, command.chat_id))
            return without_texts(state, edits), DoneInPart(0)

    if isinstance(command, chat.Manage) and command.kind == "ban" and takes_effect and rules_version >= chat.RULES_V7:
        invitees = excess_invitees(state, command, step_limit)
        if invitees:
            service = chat.with_succession(state.chat, command.chat_id)
            service = chat.exclude(service, chat.next_id(service, command.proposed_id), command, invitees)
            return state._replace(chat=service), DoneInPart(0)

    return state._replace(chat=changed), reply


def with_profiles(state: State, reply: Reply) -> Reply:
    """Return the response with the profile of each user that it lists."""
    if isinstance(reply, chat.Users):
        return personal.with_profiles(state.personal, reply, state.administrators)
    return reply


def visible_reply(state: State, command: Command, reply: Reply) -> Reply:
    """Return the response with any chat length reduced to what the caller may know; see ``chat.visible_reply``."""
    request = command.command if isinstance(command, InSession) else command
    if isinstance(request, AccountWrite | AccountQuery | PersonalWrite | PersonalQuery | DirectoryQuery):
        return reply
    if isinstance(reply, PersonalReply | AccountReply | OpenChats):
        return reply
    return chat.visible_reply(state.chat, request, reply)


def write(
    state: State, command: AccountWrite, session_id: int, step_limit: int = 0, rules_version: int = chat.RULES_V7
) -> tuple[State, Reply]:
    """Apply a write on accounts or sessions, and return the new state and the response.

    The caller has already checked the session. ``session_id`` is 0 outside a session.
    """
    if isinstance(command, NEED_ACTOR) and not chat.user_exists(state.chat, command.actor):
        return state, Rejected("unknown-user", 0)

    match command:
        case Register():
            return register(state, command)
        case LogIn():
            return log_in(state, command)
        case MakeToken():
            return make_token(state, command)
        case UseSession():
            return use_session(state, command)
        case CorrectClock():
            return state._replace(chat=chat.correct_clock(state.chat, command.ahead_ms, command.skip_to_ms)), Done()
        case EndSession():
            return end_session(state, command)
        case EndOtherSessions():
            return end_other_sessions(state, command, session_id)
        case SetPassword():
            return set_password(state, command, session_id)
        case ResetPassword():
            return reset_password(state, command)
        case IssueResetCode():
            return issue_reset_code(state, command, rules_version)
        case RedeemResetCode():
            return redeem_reset_code(state, command)
        case SetAdministrator():
            return set_administrator(state, command, rules_version)
        case SetRegistration():
            return set_registration(state, command)
        case AskForSessions():
            return ask_for_sessions(state, command)
        case OfferClaim():
            return offer_claim(state, command)
        case ClaimAdministration():
            return claim_administration(state, command)
        case CloseAccount():
            return close_account(state, command, step_limit, rules_version)
        case DeleteChat():
            return delete_chat(state, command, step_limit, rules_version)
        case ForgetTexts():
            return forget_texts(state, command, step_limit, rules_version)
        case _:
            assert_never(command)


def query(state: State, command: AccountQuery) -> Reply:
    """Answer a query about accounts or sessions. The caller has already checked the session."""
    match command:
        case FindAccount():
            return find_account(state, command)
        case FindSession():
            return find_session(state, command)
        case ListSessions():
            return list_sessions(state, command)
        case MayOperate():
            return may_operate(state, command)
        case FindRegistration():
            return find_registration(state)
        case _:
            assert_never(command)


# --- registration ----------------------------------------------------------------------------------------------


def register(state: State, command: Register) -> tuple[State, Reply]:
    """Create a user with a password. A retry does not change the password."""
    changed, reply = chat.apply(state.chat, chat.CreateUser(command.txn_id, command.username, command.proposed_id))
    if isinstance(reply, UserCreated) and changed.last_id > state.chat.last_id:  # not a retry
        state = with_password(state, reply.user_id, command.password)
    return state._replace(chat=changed), reply


def set_registration(state: State, command: SetRegistration) -> tuple[State, Reply]:
    """Close or reopen registration."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    return state._replace(is_registration_closed=not command.is_open), Done()


def find_registration(state: State) -> Registration:
    return Registration(not state.is_registration_closed)


def find_account(state: State, command: FindAccount) -> Account | Rejected:
    """Return the id and password hash of the user with the given name, or a rejection if there is no such user."""
    for user in state.chat.users:
        if user.username == command.username:
            return Account(user.user_id, password_of(state, user.user_id))
    return Rejected("unknown-user", 0)


def may_register(state: State, command: Register | chat.CreateUser, user_id: int) -> bool:
    """Return whether a user may be created now. ``user_id`` is the session's user, or 0 without a session."""
    # A retry must get its stored response even if registration has been closed since.
    scope = chat.scope_of(chat.CreateUser(command.txn_id, command.username))
    has_stored_response = any(stored.scope == scope for stored in state.chat.responses)
    return not state.is_registration_closed or user_id in state.administrators or has_stored_response


# --- administrators --------------------------------------------------------------------------------------------


def ask_for_sessions(state: State, command: AskForSessions) -> tuple[State, Reply]:
    """Make login mandatory, but only in a cluster where nothing has happened yet."""
    if not state.chat.last_id and not state.needs_sessions:
        state = state._replace(claim=command.claim)
    if state.claim != command.claim:
        return state, Rejected("wrong-claim", 0)
    return state, Done()


def offer_claim(state: State, command: OfferClaim) -> tuple[State, Reply]:
    """Add a claim: a secret with which a user can become an administrator.

    A claim that an operator requested replaces all others. A cluster that does not require login accepts no claims,
    because having one would make login mandatory.
    """
    if not command.claim or not state.needs_sessions:
        return state, Rejected("wrong-claim", 0)

    if command.is_requested:
        state = without_claims(state)
    elif not state.claim:  # an unrequested claim is accepted only while the cluster's initial claim is pending
        return state, Rejected("wrong-claim", 0)
    return state._replace(offered_claims=state.offered_claims | {command.claim}), Done()


def claim_administration(state: State, command: ClaimAdministration) -> tuple[State, Reply]:
    """Make the actor an administrator, which uses up all claims."""
    if command.claim not in state.claims:
        return state, Rejected("wrong-claim", 0)
    return without_claims(state)._replace(administrators=state.administrators | {command.actor}), Done()


def may_operate(state: State, command: MayOperate) -> Done | Rejected:
    if not may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    return Done()


def set_administrator(
    state: State, command: SetAdministrator, rules_version: int = chat.RULES_V7
) -> tuple[State, Reply]:
    """Grant or revoke the administrator role. Only a user with a password, who can log in, may receive it."""
    if not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)

    if command.is_one:  # the user is to become an administrator
        if not password_of(state, command.user_id):
            return state, Rejected("no-password", 0)
        return state._replace(administrators=state.administrators | {command.user_id}), Done()

    if state.administrators == {command.user_id}:
        return state, Rejected("last-administrator", 0)
    return demote(state, command.user_id, rules_version), Done()
