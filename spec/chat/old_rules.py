"""The rules that exist only to replay old logs. Today's rules begin at ``telegraft.spec.chat.service``.

Each log entry names the version of the rules that apply to it, so that it always replays as it first did. This module
states how each version differs from today's. A command that it does not list has today's rules under every version.

Before ``RULES_V11``:

- Reset codes and join links outlived their issuer's password and sessions.
- A removal withdrew no invitations, and changed join links only if it ended a membership.
- Closing another user's account changed neither the links to that user's chats nor the invitations that it had sent.
- The webhooks of an account that was being closed lasted until the last step.

Before ``RULES_V10``, in addition:

- Registration was open until an administrator closed it, and a claim admitted nobody.
- The names that notify everyone could be registered.
- A claim could be offered only where login was mandatory, and unrequested only while the first claim was pending.
- A user who had left a private chat could rejoin it, and a webhook outlived its creator's membership.
- Removals and bans did not change join links.

Before ``RULES_V7``, in addition:

- A moderator could delete any message.
- A ban withdrew no invitations, so a chat did not remember what an invitation replaced.
- A reset code had no recorded issuer, and outlived a demotion.

Before ``RULES_V6``, in addition:

- A closed account could remain an owner.
- Invitations were not kept pending, and a removal affected only members.
- Reactions could be neither deleted nor erased.

The oldest entries also lack a step limit. They delete a chat, or scan for a user's texts, in batches of a fixed size.
"""

from functools import partial

from telegraft.spec.chat import bots, service
from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_rules import accounts, administrators, erasure, join_links, sessions
from telegraft.spec.chat.account_types import (
    UNKNOWN_ISSUER,
    AccountWrite,
    CloseAccount,
    Command,
    DeleteChat,
    Done,
    DoneInPart,
    EndOtherSessions,
    ForgetTexts,
    IssueResetCode,
    OfferClaim,
    RedeemResetCode,
    Register,
    RegisterByLink,
    Reply,
    Request,
    ResetPassword,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    State,
)
from telegraft.spec.chat.types import (
    Chat,
    CreateUser,
    Decline,
    Describe,
    Invite,
    Join,
    Leave,
    MakePrivate,
    Manage,
    Message,
    Rejected,
    Send,
    SendAbout,
    Unchanged,
)

RULES_V6 = 6
RULES_V7 = 7
RULES_V10 = 10
RULES_V11 = 11
"""The versions of the rules; the last is today's. Entries from before ``RULES_V6`` have the version 0."""

DELETE_LIMIT = 1000
"""Maximum number of messages that one ``DeleteChat`` without a step limit deletes."""

ERASE_SCAN_LIMIT = 10_000
"""Maximum number of messages that one ``ForgetTexts`` without a step limit scans."""

CHAT_WRITES = (Join, Leave, MakePrivate, Invite, Decline, Manage, Describe, Send, SendAbout)
ACCOUNT_WRITES = (IssueResetCode, SetAdministrator, CloseAccount, DeleteChat, ForgetTexts)
"""The commands whose rules have changed up to ``RULES_V7``."""

REGISTRATIONS = (CreateUser, Register, RegisterByLink)
CHANGED_IN_V10 = (*REGISTRATIONS, SetRegistration, OfferClaim, Join, Leave, Manage)

REVOCATIONS = (EndOtherSessions, SetPassword, ResetPassword, RedeemResetCode)


def apply(state: State, command: Command, step_limit: int = 0, rules_version: int = RULES_V11) -> tuple[State, Reply]:
    """Apply a command with the step limit and the rules version of its log entry, whichever release wrote that."""
    request = service.request_of(command)
    if not differs(request, step_limit, rules_version):
        return service.apply(state, command, step_limit)

    state, rejection = service.authenticate(state, command)
    if rejection is not None:
        return state, rejection
    state, reply = dispatch(state, request, service.session_id_of(command), step_limit, rules_version)
    return service.without_orphans(state), reply


def differs(request: Request, step_limit: int, rules_version: int) -> bool:
    """Return whether a request may have another result than under today's rules. The functions below assume so."""
    if is_removal(request) or isinstance(request, (*REVOCATIONS, CloseAccount)):
        return rules_version < RULES_V11
    if isinstance(request, CHANGED_IN_V10):
        return rules_version < RULES_V10
    if isinstance(request, CHAT_WRITES):
        if chat.is_plain_message(request):
            return rules_version >= RULES_V6  # every release logs these without a version
        return rules_version < RULES_V7
    if isinstance(request, DeleteChat | ForgetTexts):
        return rules_version < RULES_V6 or not step_limit
    return isinstance(request, ACCOUNT_WRITES) and rules_version < RULES_V7


def is_removal(request: Request) -> bool:
    return isinstance(request, Manage) and request.kind == "remove"


def dispatch(
    state: State, request: Request, session_id: int, step_limit: int, rules_version: int
) -> tuple[State, Reply]:
    if isinstance(request, REGISTRATIONS):
        return register(state, request, session_id)
    if isinstance(request, SetRegistration):
        changed, reply = accounts.set_registration(state, request)
        return changed._replace(is_registration_opened=state.is_registration_opened), reply
    if isinstance(request, OfferClaim):
        return offer_claim(state, request)
    if isinstance(request, Manage) and rules_version >= RULES_V10:
        return write_removal(state, request)
    if isinstance(request, Manage) and rules_version >= RULES_V7 and not is_removal(request):
        return service.write_chat(state, request, step_limit)
    if isinstance(request, CHAT_WRITES):
        return write_chat(state, request, step_limit, rules_version)
    assert isinstance(request, (*ACCOUNT_WRITES, *REVOCATIONS))
    return write_account(state, request, session_id, step_limit, rules_version)


def with_succession(state: chat.State, chat_id: int, rules_version: int) -> chat.State:
    if rules_version < RULES_V6:
        return state
    return chat.with_succession(state, chat_id)


# --- chats -----------------------------------------------------------------------------------------------------


def write_chat(state: State, command: chat.Write, step_limit: int, rules_version: int) -> tuple[State, Reply]:
    """Apply a write on a chat. Only the deletion of a message is split into steps."""
    changed, reply = chat.transact(state.chat, command, partial(write_on_chat, rules_version=rules_version))
    takes_effect = changed.last_id > state.chat.last_id

    match command:
        case SendAbout(kind="delete") if takes_effect:
            edits = erasure.excess_edits(state, command, step_limit)
            if edits:
                state = state._replace(chat=with_succession(state.chat, command.chat_id, rules_version))
                return erasure.without_texts(state, edits), DoneInPart(0)
    return state._replace(chat=changed), reply


def write_removal(state: State, command: Manage) -> tuple[State, Reply]:
    """Apply a removal under ``RULES_V10``. Only that of a member ends webhooks and changes join links."""
    changed, reply = write_chat(state, command, 0, RULES_V10)
    before = chat.chat_of(state.chat, command.chat_id)
    if chat.chat_of(changed.chat, command.chat_id).members != before.members:
        changed = bots.without_ended_webhooks(changed, command.chat_id, command.user_id)
        changed = join_links.without_private_chat(changed, before)
    return changed, reply


def write_on_chat(
    state: chat.State, command: chat.Write, new_id: int, rules_version: int
) -> tuple[chat.State, chat.Reply]:
    if isinstance(command, CreateUser):
        return add_user(state, command, new_id)

    assert isinstance(command, CHAT_WRITES)
    rejection = chat.reject_unknown(state, command.actor, command.chat_id)
    if rejection is not None:
        return state, rejection

    state = with_succession(state, command.chat_id, rules_version)
    subject = chat.chat_of(state, command.chat_id)
    if not chat.may_write(subject, command):
        return state, Rejected("not-a-member", subject.as_of)
    return execute_on_chat(state, subject, new_id, command, rules_version)


def execute_on_chat(
    state: chat.State, subject: Chat, new_id: int, command: chat.WriteOnChat, rules_version: int
) -> tuple[chat.State, chat.Reply]:
    """Try a write under today's rules, and replace the result where the old ones differ."""
    if isinstance(command, Join):
        return chat.join(state, chat.without_departure(subject, command.actor), new_id, command)

    changed, reply = chat.execute_on_chat(state, subject, new_id, command)
    reason = reply.reason if isinstance(reply, Rejected) else None

    match command:
        case SendAbout(kind="delete") if reason != "no-such-message":
            target = subject.messages[command.seq - 1]
            if target.kind == "react" and rules_version < RULES_V6:
                return state, Rejected("no-such-message", subject.as_of)
            return delete_message(state, subject, new_id, command, target)
        case Invite() if reason is None:
            return invite(state, subject, new_id, command, rules_version)
        case Manage(kind="remove") if reason is None:
            return remove(state, subject, new_id, command, rules_version)
        case Manage(kind="ban") if reason is None:
            return ban(state, subject, new_id, command)
    return changed, reply


def delete_message(
    state: chat.State, subject: Chat, new_id: int, command: SendAbout, target: Message
) -> tuple[chat.State, chat.Reply]:
    """Let the author or anyone with a role delete a message, whatever the author's rank."""
    if target.author != command.actor and chat.rank_of(subject, command.actor) == chat.NO_RANK:
        return state, Rejected("not-allowed", subject.as_of)

    state, reply = chat.post(state, subject, new_id, "delete", command, command.text)
    return chat.erase_text(state, subject.chat_id, command.seq), reply


def invite(
    state: chat.State, subject: Chat, new_id: int, command: Invite, rules_version: int
) -> tuple[chat.State, chat.Reply]:
    """Invite a user, and forget what the invitation replaces. Before ``RULES_V6``, only make the user a guest."""
    user = command.user_id
    if rules_version >= RULES_V6 and chat.can_be_invited(subject, user):
        subject = chat.with_invitation(subject, user, command.actor)
    if abs(user) <= chat.ID_MAX:
        subject = chat.with_guest(subject, user)
    return chat.post(state, subject, new_id, "invite", command, command.text)


def remove(
    state: chat.State, subject: Chat, new_id: int, command: Manage, rules_version: int
) -> tuple[chat.State, chat.Reply]:
    """Remove a user, and keep the invitations that the user sent. Before ``RULES_V6``, a non-member may still join."""
    if command.user_id in subject.members:
        return chat.end_membership(state, subject, new_id, command)
    if rules_version < RULES_V6:
        return state, Unchanged(subject.as_of)
    return chat.uninvite(state, subject, new_id, command)


def ban(state: chat.State, subject: Chat, new_id: int, command: Manage) -> tuple[chat.State, chat.Reply]:
    """Ban a user, and keep the invitations that the user sent."""
    if not 0 < command.user_id <= chat.ID_MAX or command.user_id in subject.banned:
        return state, Unchanged(subject.as_of)

    state = chat.exclude(state, new_id, command, invitees=())
    subject = chat.chat_of(state, subject.chat_id)
    return chat.post(state, subject, chat.next_id(state, new_id), "ban", command, command.text)


# --- accounts --------------------------------------------------------------------------------------------------


def register(state: State, command: CreateUser | Register | RegisterByLink, session_id: int) -> tuple[State, Reply]:
    """Create a user under any free name, unless an administrator has closed registration."""
    if isinstance(command, RegisterByLink):
        return accounts.register_by_link(state, command, add_user)

    session = sessions.open_session(state, session_id)
    never_closed_by_default = state._replace(is_registration_opened=True)
    if not accounts.may_register(never_closed_by_default, command, session.user_id if session else 0):
        return state, Rejected("registration-closed", 0)

    if isinstance(command, Register):
        return accounts.register(state, command, add_user)
    return write_chat(state, command, 0, RULES_V7)


def add_user(state: chat.State, command: chat.Write, new_id: int) -> tuple[chat.State, chat.Reply]:
    assert isinstance(command, CreateUser)
    return chat.add_user(state, new_id, command)


def offer_claim(state: State, command: OfferClaim) -> tuple[State, Reply]:
    """Add a claim if login is mandatory, and it is requested or the cluster's first claim is pending."""
    if not command.claim or not state.needs_sessions or not (command.is_requested or state.claim):
        return state, Rejected("wrong-claim", 0)
    if command.is_requested:
        return administrators.offer_claim(state, command)
    return state._replace(offered_claims=state.offered_claims | {command.claim}), Done()


def write_account(
    state: State, command: AccountWrite, session_id: int, step_limit: int, rules_version: int
) -> tuple[State, Reply]:
    """Try a write under today's rules, and replace the result where the old ones differ."""
    changed, reply = accounts.execute_write(state, command, session_id, step_limit)
    reason = reply.reason if isinstance(reply, Rejected) else None

    match command:
        case DeleteChat() if reason != "unknown-user":
            return delete_chat(state, command, step_limit, rules_version)
        case ForgetTexts() if reason is None:
            return forget_texts(state, command, step_limit, rules_version)
        case IssueResetCode() if reason is None:
            return sessions.with_reset_code(state, command.user_id, command.secret, UNKNOWN_ISSUER), reply
        case SetAdministrator():
            return with_old_reset_codes(state, changed), reply
        case CloseAccount() if reason is None:
            return close_account(state, command, step_limit, rules_version)
        case EndOtherSessions() if reason is None:
            return sessions.remove_other_sessions(state, command.actor, session_id), reply
        case SetPassword() if reason is None:
            return sessions.set_password(state, command, session_id, sessions.remove_other_sessions)
        case ResetPassword():
            return sessions.reset_password(state, command, sessions.remove_other_sessions)
        case RedeemResetCode():
            return sessions.redeem_reset_code(state, command, sessions.remove_other_sessions)
    return changed, reply


def close_account(state: State, command: CloseAccount, limit: int, rules_version: int) -> tuple[State, Reply]:
    """Close an account, and keep the links to its chats and the invitations that it sent."""
    if not chat.user_exists(state.chat, command.user_id):
        return state, Done()

    changed, reply = accounts.delete_account(state, command, limit)
    if rules_version < RULES_V7:
        changed = with_old_reset_codes(state, changed)
    return changed, reply


def with_old_reset_codes(before: State, after: State) -> State:
    """Return the state after a demotion, but with the reset codes that have no recorded issuer as they were before."""
    pairs = zip(before.reset_codes, after.reset_codes, strict=True)
    return after._replace(reset_codes=tuple(old if old.issuer == UNKNOWN_ISSUER else new for old, new in pairs))


def delete_chat(state: State, command: DeleteChat, limit: int, rules_version: int = RULES_V11) -> tuple[State, Reply]:
    """Delete a chat. Without a step limit, delete its people and markers, but at most ``DELETE_LIMIT`` messages."""
    state = state._replace(chat=with_succession(state.chat, command.chat_id, rules_version))
    changed, reply = accounts.delete_chat_in_phases(state, command, limit)
    subject = chat.chat_of(state.chat, command.chat_id)
    if limit or isinstance(reply, Rejected) or subject.as_of <= DELETE_LIMIT:
        return changed, reply

    subject = subject._replace(messages=subject.messages[:-DELETE_LIMIT])
    state, _ = erasure.remove_people(state, subject, limit)
    state, _ = erasure.delete_chat_markers(state, subject, limit)
    state, _ = erasure.delete_chat_uploads(state, subject, limit)
    return state, DoneInPart(0)


def forget_texts(state: State, command: ForgetTexts, limit: int, rules_version: int) -> tuple[State, Reply]:
    """Erase a user's texts and, since ``RULES_V6``, reactions."""
    if not command.after:
        state = erasure.without_uploads(state, command.user_id)
    if rules_version >= RULES_V6:
        assert not limit  # with one, today's rules apply
        state, _ = erasure.erase_reactions(state, command.user_id, limit)
    return erase_texts(state, command, limit)


def erase_texts(state: State, command: ForgetTexts, limit: int) -> tuple[State, Reply]:
    """Erase the next batch of texts. Without a step limit, scan ``ERASE_SCAN_LIMIT`` messages of any author."""
    if limit:
        return erasure.erase_next_texts(state, command, limit)

    following = erasure.messages_after(state, command.after)
    step = following[:ERASE_SCAN_LIMIT]
    state = erasure.without_texts(state, erasure.written_by(command.user_id, erasure.TEXT_KINDS, step))
    if step != following:
        return state, DoneInPart(step[-1].message_id)
    return state, Done()
