"""The rules for accounts: registration, login, administration and deletion.

An *account* is a user with a password. Logging in opens a *session*, and an ``InSession`` command is applied only while
its session is open. ``telegraft.spec.chat.service`` checks that before any other rule.

*A session ends on all nodes at once.* Sessions are replicated state. Each command is checked against the state at its
log position and each query against the state it reads, so every node rejects every request after a session ends.

*Secrets.* The state holds no passwords or tokens: ``password`` is a password hash and ``secret`` a digest of a token's
secret. Hashes are slow and salted, so a node verifies the password before proposing the command, which names the hash
that was used. The command is rejected if the hash has changed since.

*Registration* is open while login is not required, or while the cluster has neither an administrator nor a chat. An
administrator can also open or close it. While it is closed, only administrators can register users, from their sessions
or by ``join_links``, and a claim admits one. A retried registration still gets its stored response.

*Reset codes.* An administrator can issue a code with which a user sets a new password without the old one or a session.
A user has at most one. It ends after ``RESET_CODE_MS``, and when the password changes, so it works only once.
It also ends, for good, when its issuer stops being an administrator. A code without a recorded issuer counts as issued
by every administrator.

*Revocation.* A stolen session may have issued reset codes and join links. So whatever ends all of a user's other
sessions and tokens ends those too: a new password, however it is set, and ``EndOtherSessions``.

*API tokens.* ``MakeToken`` opens a session with limited rights in one or all of the user's chats. Its scope is "read";
"post", which also adds messages; "write", which has the user's rights in chats; or "webhook", which only sends texts to
one chat. No token can change passwords, sessions or administrators. It has no idle timeout, since a program may be
silent for months.

*Backup tokens.* A token with the scope "backup" allows ``MayBackUp`` and nothing else, and no other token allows that.
A backup holds every private chat, so only an administrator can create such a token, even where login is not required.
It ends, for good, when its user stops being an administrator.

*Closing an account* removes everything stored about the user: name, password, sessions, and the stored responses for
creating a user of that name. The user leaves its chats, and those it owns get a new owner. Its messages remain, with an
id that no longer belongs to a user. The name is never reused, because people would mistake the new user for the old one
and old texts mention it; the service keeps a digest of the name for this purpose. Closing one's own account is leaving.
Closing another's *puts the user out*: it has the effect of a removal on the links and invitations of every chat.

*Deletion.* A chat is deleted with all its messages, and users may erase everything they wrote.

*Steps.* Deleting a chat, erasing a user's texts, closing an account and deleting a message with its edits can be any
amount of work. The leader therefore gives such a command a *step limit*. A command that exceeds it does a part of the
work and returns ``DoneInPart``, which is never stored for retries, and the caller repeats it. The first step of a chat
deletion makes the chat private. Invitations are withdrawn in steps too. A ban is in force from the first step, so that
the user cannot add to the work. A removal posts only one message, so it ends the membership in the last.

*Retries.* These commands are idempotent and have no transaction ids: the secret identifies a repeated login, and the
hash a repeated password change.

*Expiry* uses log time. A session ends ``IDLE_MS`` after its last use or ``LIFETIME_MS`` after it began. Use is recorded
at most once per ``USE_STEP_MS``, so most commands leave the session unchanged.
"""

from typing import assert_never

from telegraft.spec.chat import bots
from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_rules import administrators, join_links, push
from telegraft.spec.chat.account_rules.erasure import (
    delete_chat_markers,
    delete_chat_uploads,
    delete_invitations,
    delete_levels,
    delete_markers,
    delete_mutes,
    delete_newest_messages,
    delete_registrations,
    erase_next_texts,
    erase_reactions,
    leave_chats,
    put_out,
    remove_people,
    without_uploads,
    without_user,
)
from telegraft.spec.chat.account_rules.sessions import (
    end_other_sessions,
    end_session,
    find_session,
    list_sessions,
    log_in,
    make_token,
    may_administer,
    password_of,
    redeem_reset_code,
    reset_password,
    set_password,
    use_session,
    with_password,
)
from telegraft.spec.chat.account_types import (
    Account,
    AccountQuery,
    AccountWrite,
    AskForSessions,
    ClaimAdministration,
    CloseAccount,
    CorrectClock,
    CreateJoinLink,
    DeleteChat,
    Done,
    DoneInPart,
    DropPushSubscription,
    EndOtherSessions,
    EndSession,
    FindAccount,
    FindJoinLink,
    FindRegistration,
    FindSession,
    ForgetTexts,
    IssueResetCode,
    ListJoinLinks,
    ListPushSubscriptions,
    ListSessions,
    LogIn,
    MakeToken,
    MayBackUp,
    MayOperate,
    OfferClaim,
    RecordPushes,
    RedeemResetCode,
    Register,
    RegisterByLink,
    Registration,
    Reply,
    ResetPassword,
    RevokeJoinLink,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    State,
    SubscribePush,
    UnsubscribePush,
    UseSession,
)
from telegraft.spec.chat.types import Rejected, UserCreated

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


def execute_write(state: State, command: AccountWrite, session_id: int, step_limit: int = 0) -> tuple[State, Reply]:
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
            corrected = state._replace(chat=chat.correct_clock(state.chat, command.ahead_ms, command.skip_to_ms))
            return join_links.follow_correction(state, corrected), Done()
        case EndSession():
            return end_session(state, command)
        case EndOtherSessions():
            return end_other_sessions(state, command, session_id)
        case SetPassword():
            return set_password(state, command, session_id)
        case ResetPassword():
            return reset_password(state, command)
        case IssueResetCode():
            return administrators.issue_reset_code(state, command)
        case RedeemResetCode():
            return redeem_reset_code(state, command)
        case SetAdministrator():
            return administrators.set_administrator(state, command)
        case SetRegistration():
            return set_registration(state, command)
        case AskForSessions():
            return administrators.ask_for_sessions(state, command)
        case OfferClaim():
            return administrators.offer_claim(state, command)
        case ClaimAdministration():
            return administrators.claim_administration(state, command)
        case CloseAccount():
            return close_account(state, command, step_limit)
        case DeleteChat():
            return delete_chat(state, command, step_limit)
        case ForgetTexts():
            return forget_texts(state, command, step_limit)
        case SubscribePush():
            return push.subscribe(state, command, session_id)
        case UnsubscribePush():
            return push.unsubscribe(state, session_id)
        case DropPushSubscription():
            return push.drop(state, command)
        case RecordPushes():
            return push.record_pushes(state, command)
        case CreateJoinLink():
            return join_links.create(state, command)
        case RevokeJoinLink():
            return join_links.revoke(state, command)
        case RegisterByLink() if command.secret in state.claims:
            return register_by_claim(state, command)
        case RegisterByLink():
            return register_by_link(state, command)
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
        case MayOperate() | MayBackUp():
            return administrators.may_operate(state, command)
        case FindRegistration():
            return find_registration(state)
        case ListPushSubscriptions():
            return push.list_subscriptions(state, command)
        case ListJoinLinks():
            return join_links.list_links(state, command)
        case FindJoinLink():
            return join_links.find_offer(state, command)
        case _:
            assert_never(command)


# --- registration ----------------------------------------------------------------------------------------------


def register(state: State, command: Register, rule: chat.Rule = chat.execute) -> tuple[State, Reply]:
    """Create a user with a password. A retry does not change the password."""
    creation = chat.CreateUser(command.txn_id, command.username, command.proposed_id)
    changed, reply = chat.transact(state.chat, creation, rule)
    if isinstance(reply, UserCreated) and changed.last_id > state.chat.last_id:  # not a retry
        state = with_password(state, reply.user_id, command.password)
    return state._replace(chat=changed), reply


def register_by_claim(state: State, command: RegisterByLink) -> tuple[State, Reply]:
    """Register a user as an administrator, which uses up all claims."""
    changed, reply = register(state, Register(command.txn_id, command.username, command.password, command.proposed_id))
    if isinstance(reply, UserCreated) and changed.chat.last_id > state.chat.last_id:  # not a retry
        changed, _ = administrators.claim_administration(changed, ClaimAdministration(reply.user_id, command.secret))
    return changed, reply


def register_by_link(state: State, command: RegisterByLink, rule: chat.Rule = chat.execute) -> tuple[State, Reply]:
    """Register a user into the chats of a link. A retry gets its stored response even if the link has ended since."""
    registration = Register(command.txn_id, command.username, command.password, command.proposed_id)
    if has_stored_response(state, registration):
        return register(state, registration, rule)

    link = join_links.valid_link(state, command.secret)
    if link is None:
        return state, Rejected("invalid-join-link", 0)

    state, reply = register(state, registration, rule)
    if isinstance(reply, UserCreated):
        state = join_links.admit(state, link, reply.user_id)
    return state, reply


def set_registration(state: State, command: SetRegistration) -> tuple[State, Reply]:
    """Close or open registration."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    return state._replace(is_registration_closed=not command.is_open, is_registration_opened=command.is_open), Done()


def find_registration(state: State) -> Registration:
    if state.is_registration_closed:
        return Registration(open=False)
    if state.is_registration_opened or not (state.administrators or state.chat.chats):
        return Registration(open=True)
    return Registration(open=not state.needs_sessions, closes_by_default=True)


def find_account(state: State, command: FindAccount) -> Account | Rejected:
    """Return the id and password hash of the user with the given name, or a rejection if there is no such user."""
    for user in state.chat.users:
        if user.username == command.username:
            return Account(user.user_id, password_of(state, user.user_id))
    return Rejected("unknown-user", 0)


def may_register(state: State, command: Register | chat.CreateUser, user_id: int) -> bool:
    """Return whether a user may be created now. ``user_id`` is the session's user, or 0 without a session."""
    # A retry must get its stored response even if registration has been closed since.
    return find_registration(state).open or user_id in state.administrators or has_stored_response(state, command)


def has_stored_response(state: State, command: Register | chat.CreateUser) -> bool:
    scope = chat.scope_of(chat.CreateUser(command.txn_id, command.username))
    return any(stored.scope == scope for stored in state.chat.responses)


# --- deletion --------------------------------------------------------------------------------------------------


def close_account(state: State, command: CloseAccount, limit: int) -> tuple[State, Reply]:
    """Remove a user from all chats, and delete the user's data.

    If the work exceeds ``limit``, the response is ``DoneInPart`` and the caller repeats the command. The account stays
    open until the last step.
    """
    user_id = command.user_id
    if command.actor != user_id and not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)
    if command.actor == user_id and password_of(state, user_id) != command.password:
        return state, Rejected("password-changed", 0)
    if state.administrators == {user_id}:
        return state, Rejected("last-administrator", 0)

    if command.actor != user_id:  # even if the user has forestalled this by closing the account
        state, is_finished = put_out(state, user_id, limit)
        if not is_finished:
            return state, DoneInPart(0)
    if not chat.user_exists(state.chat, user_id):
        return state, Done()

    changed, reply = delete_account(state, command, limit)
    for subject in state.chat.chats:
        if chat.chat_of(changed.chat, subject.chat_id).members != subject.members:
            changed = bots.without_ended_webhooks(changed, subject.chat_id, user_id)
    return changed, reply


def delete_account(state: State, command: CloseAccount, limit: int) -> tuple[State, Reply]:
    """Take the next step of deleting an open account, which the actor may close."""
    user_id = command.user_id
    state = without_uploads(state, user_id)
    for phase in (leave_chats, delete_markers, delete_invitations, delete_mutes, delete_levels, delete_registrations):
        state, is_finished = phase(state, command, limit)
        if not is_finished:
            return state, DoneInPart(0)

    state = administrators.demote(state, user_id)
    return without_user(state, user_id), Done()


def delete_chat(state: State, command: DeleteChat, limit: int) -> tuple[State, Reply]:
    """Delete a chat with its members, read markers, files and messages. Only its owner or an administrator may do so.

    If the work exceeds ``limit``, the response is ``DoneInPart`` and the caller repeats the command.
    """
    state = state._replace(chat=chat.with_succession(state.chat, command.chat_id))
    return delete_chat_in_phases(state, command, limit)


def delete_chat_in_phases(state: State, command: DeleteChat, limit: int) -> tuple[State, Reply]:
    """Delete a chat whose owner is settled."""
    subject = chat.chat_of(state.chat, command.chat_id)
    if not subject.as_of:  # the chat never existed, or is already deleted
        return state, Done()
    if command.actor != subject.owner and command.actor not in state.administrators:
        return state, Rejected("not-allowed", 0)

    for phase in (remove_people, delete_chat_markers, delete_chat_uploads, delete_newest_messages):
        state, is_finished = phase(state, chat.chat_of(state.chat, command.chat_id), limit)
        if not is_finished:
            return state, DoneInPart(0)
    return state, Done()


def forget_texts(state: State, command: ForgetTexts, limit: int) -> tuple[State, Reply]:
    """Erase a user's uploads and reactions, and then the user's texts with ids above ``command.after``.

    The emptied messages stay in their chats. If the work exceeds ``limit``, the response is ``DoneInPart`` with the id
    after which to continue.
    """
    if command.actor != command.user_id and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)

    if not command.after:
        state = without_uploads(state, command.user_id)
    state, is_finished = erase_reactions(state, command.user_id, limit)
    if not is_finished:
        return state, DoneInPart(command.after)
    return erase_next_texts(state, command, limit)
