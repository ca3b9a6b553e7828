"""The entry point of the specification: ``apply`` executes any command or query under today's rules.

It is total: a command that cannot be executed returns ``Rejected(reason, as_of)``. Values are NamedTuples, tuples and
frozensets, so they are hashable, comparable and suitable for symbolic execution.
"""

from telegraft.spec.chat import bots, directory, files
from telegraft.spec.chat import chats as chat
from telegraft.spec.chat import user_views as personal
from telegraft.spec.chat.account_rules import accounts, join_links, push
from telegraft.spec.chat.account_rules.erasure import (
    excess_edits,
    excess_invitees,
    without_texts,
)
from telegraft.spec.chat.account_rules.sessions import (
    open_session,
    record_use,
    scope_allows,
)
from telegraft.spec.chat.account_types import (
    OPEN_TO_ALL,
    AccountQuery,
    AccountReply,
    AccountWrite,
    Command,
    DoneInPart,
    InSession,
    Register,
    Reply,
    Request,
    State,
    Write,
)
from telegraft.spec.chat.directory import DirectoryQuery, OpenChats
from telegraft.spec.chat.file_types import FileOnChat, FileQuery, FileReply, FileWrite
from telegraft.spec.chat.types import Rejected
from telegraft.spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite


def initial() -> State:
    """Return the state with no users, in which sessions are not required."""
    return State(chat.initial())


def apply(state: State, command: Command, step_limit: int = 0) -> tuple[State, Reply]:
    """Return the new state and the response, without side effects. Queries leave the state as it is.

    A command that needs more than ``step_limit`` units of work does a part and returns ``DoneInPart``. 0 sets no limit.
    """
    state, rejection = authenticate(state, command)
    if rejection is not None:
        return state, rejection

    changed, reply = dispatch(state, request_of(command), session_id_of(command), step_limit)
    if changed.chat is not state.chat or changed.sessions is not state.sessions:
        changed = without_orphans(changed)
    return changed, reply


def authenticate(state: State, command: Command) -> tuple[State, Rejected | None]:
    """Check the command's session, and record its use. Even a rejected write advances log time."""
    request = request_of(command)
    if isinstance(request, Write):
        state = state._replace(chat=chat.advance_time(state.chat, request.proposed_id >> chat.TIME_SHIFT))

    if not isinstance(command, InSession):
        if state.needs_sessions and not isinstance(request, OPEN_TO_ALL):
            return state, Rejected("session-needed", 0)
        return state, None

    session = open_session(state, command.session_id)
    # A request that names an actor is valid only in that user's own session.
    if session is None or getattr(request, "actor", session.user_id) != session.user_id:
        return state, Rejected("session-ended", 0)
    if not scope_allows(session, request):
        return state, Rejected("out-of-scope", 0)

    if isinstance(request, Write):
        state = record_use(state, session)
    return state, None


def dispatch(state: State, request: Request, session_id: int, step_limit: int) -> tuple[State, Reply]:
    """Route an authenticated request to the module that specifies it, and return the new state and the response.

    ``session_id`` is 0 outside a session.
    """
    if isinstance(request, Register | chat.CreateUser):
        session = open_session(state, session_id)
        if not accounts.may_register(state, request, session.user_id if session else 0):
            return state, Rejected("registration-closed", 0)

    if isinstance(request, chat.Join | chat.Leave | chat.Manage):
        return write_membership(state, request, step_limit)
    if isinstance(request, chat.Write):
        return write_chat(state, request, step_limit)
    if isinstance(request, chat.SendAsBot):
        return bots.send_as_bot(state, request, open_session(state, session_id))
    if isinstance(request, AccountWrite):
        return accounts.execute_write(state, request, session_id, step_limit)
    if isinstance(request, PersonalWrite):
        views, reply = personal.write(state.personal, state.chat, request)
        return state._replace(personal=views), reply
    if isinstance(request, FileWrite):
        return files.write(state, request, step_limit)

    if isinstance(request, FileQuery):
        return state, files.query(state, request)
    if isinstance(request, AccountQuery):
        return state, accounts.query(state, request)
    if isinstance(request, PersonalQuery):
        return state, personal.query(state.personal, state.chat, request)
    if isinstance(request, DirectoryQuery):
        return state, with_profiles(state, directory.query(state.chat, state.administrators, request))
    return state, with_profiles(state, chat.query(state.chat, request))


def write_membership(
    state: State, command: chat.Join | chat.Leave | chat.Manage, step_limit: int
) -> tuple[State, Reply]:
    """Apply a write that may change a chat's members. A user who goes or returns loses the earlier webhooks for it."""
    changed, reply = write_chat(state, command, step_limit)
    before = chat.chat_of(state.chat, command.chat_id)
    after = chat.chat_of(changed.chat, command.chat_id)
    for user_id in before.members ^ after.members:
        changed = bots.without_ended_webhooks(changed, command.chat_id, user_id)

    is_removal = isinstance(command, chat.Manage) and command.kind == "remove" and after.as_of > before.as_of
    is_ban = not after.banned <= before.banned
    if is_removal or is_ban:
        changed = join_links.without_private_chat(changed, before)
    return changed, reply


def write_chat(state: State, command: chat.Write, step_limit: int) -> tuple[State, Reply]:
    """Apply a write that ``telegraft.spec.chat.chats`` defines, and return the new state and the response.

    Deleting a message with many edits, or putting out a user who sent many invitations, may exceed ``step_limit``. Then
    only the first edits or invitations are handled, and ``DoneInPart`` tells the caller to repeat the command.
    """
    # Try the whole command first. A rejection, a retry or a no-op assigns no id, and is never split into steps.
    changed, reply = chat.transact(state.chat, command, chat.execute)
    takes_effect = changed.last_id > state.chat.last_id

    if isinstance(command, chat.SendAbout) and command.kind == "delete" and takes_effect:
        edits = excess_edits(state, command, step_limit)
        if edits:
            state = state._replace(chat=chat.with_succession(state.chat, command.chat_id))
            return without_texts(state, edits), DoneInPart(0)

    if isinstance(command, chat.Manage) and command.kind in ("remove", "ban") and takes_effect:
        invitees = excess_invitees(state, command, step_limit)
        if invitees:
            service = chat.with_succession(state.chat, command.chat_id)
            if command.kind == "ban":
                service = chat.exclude(service, chat.next_id(service, command.proposed_id), command, invitees)
            else:
                subject = chat.chat_of(service, command.chat_id)
                service = chat.with_chat(service, chat.withdraw_invitations(subject, invitees, command.user_id))
            return state._replace(chat=service), DoneInPart(0)

    return state._replace(chat=changed), reply


def without_orphans(state: State) -> State:
    """Drop what belonged to deleted messages, ended sessions, former members and closed accounts."""
    state = files.without_deleted(state)
    state = state._replace(chat=bots.without_erased_labels(state.chat))
    state = push.without_ended(state)

    mutes = of_members(state, state.personal.mutes)
    followed = of_members(state, state.personal.followed)
    codes = tuple(code for code in state.reset_codes if chat.user_exists(state.chat, code.user_id))
    return state._replace(personal=state.personal._replace(mutes=mutes, followed=followed), reset_codes=codes)


def of_members(state: State, settings: frozenset[tuple[int, int]]) -> frozenset[tuple[int, int]]:
    """Return the pairs of a user and a chat of which that user is a member."""
    return frozenset(
        (user_id, chat_id) for user_id, chat_id in settings if user_id in chat.chat_of(state.chat, chat_id).members
    )


def with_profiles(state: State, reply: Reply) -> Reply:
    """Return the response with the profile of each user that it lists."""
    if isinstance(reply, chat.Users):
        return personal.with_profiles(state.personal, reply, state.administrators)
    return reply


def visible_reply(state: State, command: Command, reply: Reply) -> Reply:
    """Return the response with any chat length reduced to what the caller may know; see ``chat.visible_reply``."""
    request = request_of(command)
    if isinstance(request, FileOnChat | chat.SendAsBot) and isinstance(reply, Rejected):
        subject = chat.chat_of(state.chat, request.chat_id)
        return reply._replace(as_of=chat.known_length(subject, request.actor, reply.as_of))
    if isinstance(request, FileWrite | FileQuery | chat.SendAsBot):
        return reply
    if isinstance(request, AccountWrite | AccountQuery | PersonalWrite | PersonalQuery | DirectoryQuery):
        return reply
    if isinstance(reply, PersonalReply | AccountReply | OpenChats | FileReply):
        return reply
    return chat.visible_reply(state.chat, request, reply)


def request_of(command: Command) -> Request:
    return command.command if isinstance(command, InSession) else command


def session_id_of(command: Command) -> int:
    return command.session_id if isinstance(command, InSession) else 0
