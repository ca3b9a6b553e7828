"""The rules for users, chats, members and messages.

The service is a *directory* of users and a set of *chats*. A chat is an append-only log of messages numbered 1, 2, 3
... without gaps. Every change to a chat is a message: its creation (``create``, message 1), ``join``, ``leave`` and
``text``. A reply, edit, deletion or reaction is a message *about* another, and its text begins with that message's
number. An action on a user is a message whose text is the user's id. A chat's state is therefore a function of its log
length, which every response about the chat carries as ``as_of``, rejections included. Clients use it to detect gaps,
and checkers to locate each response in the log.

*Roles.* A chat has one owner, initially its creator, and any number of moderators. They may remove members, revoke
invitations, delete others' messages, change the name or topic, and make the chat private. They can act only on users
with a lower role, and on those users' messages. Only the owner assigns roles. A moderator who leaves loses the role.
The owner keeps the role and may always rejoin. If the owner's account is closed, the chat passes to a ``successor``.

*Admission.* Anyone may join an open chat. A private chat admits its *guests*, who are its members and the users invited
to it. A guest who has left needs a new invitation, except for the owner. An invitation is *pending* until it is
accepted, declined or revoked, and stays valid if the chat becomes private. Removing a user ends the membership and the
invitation, whichever the user has. A *ban* does the same, and keeps the user from joining or being invited, even to an
open chat. ``telegraft.spec.chat.permissions`` states what users may rely on.

*Withdrawal.* A removal or a ban also withdraws the pending invitations that the user sent, even if the user has left
since. A user sees only the last invitation to a chat, so the chat remembers what that *replaced*: other members'
invitations, or being a guest. Those stay valid.

*Deletion* erases the text of a message and its edits from the state, and so from everything derived from it afterward.
A deleted message cannot be edited. Reactions can be deleted too.

*Direct chats* are between two users, or a user and themselves. There is one per pair, whichever user opens it. Nobody
can join or leave it, and it has no owner, so its settings cannot change.

*Only members learn the length.* A response is computed and stored with the chat's length, which a caller without read
access must not learn. ``visible_reply(state, command, reply)`` returns the response that the caller sees. It depends
only on the log up to ``as_of``, so a retry gets the same response whatever has happened since.

*Transactions.* Each write carries a transaction id chosen by the client. Its first response is stored, and a retry with
the same id and body returns that response with no further effect. The same id with another body is rejected
(``transaction-reused``). Ids are scoped by actor and chat for commands on a chat, by actor for creating a chat, and by
username for creating a user. Stored responses expire after ``RETENTION_MS`` of log time.

*Log time* advances by the time between the stamps of successive commands, but at most ``LOG_TIME_STEP_MS`` per command.
The excess is never counted: the log cannot distinguish a long idle period from a leader whose clock is ahead, and
keeping a response longer is harmless. A clock that is ahead by any amount thus shortens retention by at most one step;
only a still later stamp advances log time again.

*Stamps.* The only sources of nondeterminism, the clock and id generation, enter as data: the leader stamps each write
with ``proposed_id``, a Snowflake id whose upper bits are milliseconds. The assigned id is ``max(last id + 1,
proposed_id)``, so ids increase in log order regardless of clocks.

*Corrections.* Ids cannot follow a clock that is set back. Instead the leader records how far the time in its stamps is
ahead from now on, and lets them advance at the clock's rate, so that log time advances too. A message was sent at the
time in its id minus ``id_ahead_ms``. A correction changes neither an existing message nor a deadline.
If the leader saw its clock jump forward, the correction *skips* to the new time, which does not advance log time.
"""

# ruff: noqa: F405 (mypy checks the names that ``types`` defines)
from collections.abc import Callable, Iterable
from typing import TypeAlias, assert_never

from telegraft.spec.chat.types import *  # noqa: F403

ID_MAX = 2**63 - 1
"""No user, chat or message has a greater id."""

TIME_SHIFT = 22
"""Position of the milliseconds in a Snowflake id, above 10 bits of group and 12 bits of sequence."""

RETENTION_MS = 24 * 60 * 60 * 1000
"""How long a stored response is kept, in log time; longer than any client retries."""

LOG_TIME_STEP_MS = 60 * 60 * 1000
"""Maximum advance of log time per command; far below the retention, and above a busy service's idle periods."""

OWN_RIGHT = 0
"""Stands for the inviter in ``Chat.replaced`` if the user was a guest before being invited."""

MAX_REPLACED = 8
"""The maximum number of replaced invitations that a chat keeps per user. It keeps the earliest."""

BROADCAST_NAMES = frozenset({"all", "channel", "here", "everyone"})
"""A mention of one of these names addresses every member."""

NO_RANK = 0
MODERATOR_RANK = 1
OWNER_RANK = 2

NEW_CHATS = "chats"
"""Scope of transactions that create a chat. It cannot collide with any chat id that a client sends."""

Rule: TypeAlias = Callable[[State, Write, int], tuple[State, Reply]]
"""A function such as ``execute``, which receives the id to assign."""


# --- the specification -----------------------------------------------------------------------------------------


def initial() -> State:
    """Return the state with no users and no chats."""
    return State()


def transact(state: State, command: Write, rule: Rule) -> tuple[State, Reply]:
    """Execute a write by ``rule`` and store its response. A retry gets the stored response instead."""
    state = advance_time(state, command.proposed_id >> TIME_SHIFT)
    stored = reply_to_retry(state, command)
    if stored is not None:
        assert not isinstance(stored, UploadBegun)  # which answers another type of command
        return state, stored

    state, reply = rule(state, command, next_id(state, command.proposed_id))
    return with_response(state, command, reply), reply


def reply_to_retry(state: State, command: Transaction) -> Reply | UploadBegun | None:
    """Return the response to a command whose transaction id is in use, or None if it is not."""
    scope = scope_of(command)
    stored = next((response for response in state.responses if response.scope == scope), None)
    if stored is None:
        return None

    # Compare the types too: named tuples such as ``Join`` and ``Leave`` are equal if their fields are.
    if type(stored.command) is not type(command) or stored.command != body_of(command):
        return Rejected("transaction-reused", as_of_subject(state, command))
    return stored.reply


def with_response(state: State, command: Transaction, reply: Reply | UploadBegun) -> State:
    """Return the state in which a retry of the command gets this response."""
    response = StoredResponse(scope_of(command), body_of(command), reply, state.time_ms)
    return state._replace(responses=(*state.responses, response))


def execute(state: State, command: Write, new_id: int) -> tuple[State, Reply]:
    """Execute a write that is not a retry of a stored transaction, and return the new state and the response."""
    match command:
        case CreateUser():
            return create_user(state, new_id, command)
        case CreateChat():
            return create_chat(state, new_id, command)
        case OpenDirect():
            return open_direct(state, new_id, command)
        case _:
            return write_on_chat(state, new_id, command)


def write_on_chat(state: State, new_id: int, command: WriteOnChat) -> tuple[State, Reply]:
    """Check that the actor may write to the chat, then execute the command. Return the new state and the response."""
    rejection = reject_unknown(state, command.actor, command.chat_id)
    if rejection is not None:
        return state, rejection

    # If the owner's account was closed, appoint the next owner before this command can change who that is.
    if not is_plain_message(command):
        state = with_succession(state, command.chat_id)
    chat = chat_of(state, command.chat_id)
    if not may_write(chat, command):
        return state, Rejected("not-a-member", chat.as_of)
    return execute_on_chat(state, chat, new_id, command)


def execute_on_chat(state: State, chat: Chat, new_id: int, command: WriteOnChat) -> tuple[State, Reply]:
    """Execute a write whose actor may write to the chat."""
    match command:
        case Send():
            return send(state, chat, new_id, command)
        case SendAbout():
            return send_about(state, chat, new_id, command)
        case Describe():
            return describe(state, chat, new_id, command)
        case Join():
            return join(state, chat, new_id, command)
        case Leave():
            return leave(state, chat, new_id, command)
        case MakePrivate():
            return make_private(state, chat, new_id, command)
        case Invite():
            return invite(state, chat, new_id, command)
        case Decline():
            return decline(state, chat, new_id, command)
        case Manage():
            return manage(state, chat, new_id, command)
        case _:
            assert_never(command)


def query(state: State, command: Query) -> Reply:
    """Return the response to a read-only command about users, chats, members or messages."""
    match command:
        case FindUser():
            return find_user(state, command)
        case LookUpUsers():
            return look_up_users(state, command)
        case ListChats():
            return list_chats(state, command)
        case ListMembers():
            return reject_outsider(state, command.actor, command.chat_id) or list_members(state, command)
        case ReadMessages():
            return reject_outsider(state, command.actor, command.chat_id) or read_messages(state, command)
        case _:
            assert_never(command)


# --- creating users and chats ----------------------------------------------------------------------------------


def create_user(state: State, new_id: int, command: CreateUser) -> tuple[State, Reply]:
    """Add a user, unless every mention of the name would notify everyone."""
    if notifies_everyone(command.username):
        return state, Rejected("username-taken", len(state.users))
    return add_user(state, new_id, command)


def add_user(state: State, new_id: int, command: CreateUser) -> tuple[State, Reply]:
    """Add a user under a name that no account has ever had."""
    if command.username in state.closed_names or any(user.username == command.username for user in state.users):
        return state, Rejected("username-taken", len(state.users))

    users = (*state.users, User(new_id, command.username))
    return state._replace(users=users, last_id=new_id), UserCreated(new_id, len(state.users) + 1)


def create_chat(state: State, new_id: int, command: CreateChat) -> tuple[State, Reply]:
    """Add a chat whose owner and only member is the actor.

    A private chat is created open and then made private, so it begins with two messages instead of one.
    """
    if not user_exists(state, command.actor):
        return state, Rejected("unknown-user", len(state.users))

    creation = Message(1, new_id, "create", command.actor, command.txn_id, command.name)
    chat = Chat(new_id, command.name, (creation,), frozenset({command.actor}), owner=command.actor)
    state = state._replace(chats=(*state.chats, chat), last_id=new_id)
    if not command.private:
        return state, ChatCreated(new_id, as_of=1)

    state, _ = make_private(state, chat, new_id + 1, MakePrivate(command.actor, new_id, command.txn_id))
    return state, ChatCreated(new_id, as_of=2)


def open_direct(state: State, new_id: int, command: OpenDirect) -> tuple[State, Reply]:
    """Return the direct chat of two users, creating it if they have none."""
    if not user_exists(state, command.actor):
        return state, Rejected("unknown-user", len(state.users))
    if not user_exists(state, command.user_id):
        return state, Rejected("no-such-user", len(state.users))

    pair = frozenset({command.actor, command.user_id})
    for chat in state.chats:
        if is_direct(chat) and chat.members == pair:
            return state, ChatFound(chat.chat_id, len(state.users))

    creation = Message(1, new_id, "direct", command.actor, command.txn_id, command.text)
    chat = Chat(new_id, name="", messages=(creation,), members=pair, guests=frozenset())
    return state._replace(chats=(*state.chats, chat), last_id=new_id), ChatCreated(new_id, as_of=1)


# --- messages and settings -------------------------------------------------------------------------------------


def send(state: State, chat: Chat, new_id: int, command: Send) -> tuple[State, Reply]:
    """Append a text message to the chat."""
    return post(state, chat, new_id, "text", command, command.text)


def send_about(state: State, chat: Chat, new_id: int, command: SendAbout) -> tuple[State, Reply]:
    """Append a reply, reaction, edit or deletion that refers to the message numbered ``command.seq``.

    That message must be a text or a reply. A deletion may also refer to a reaction.
    """
    if not 1 <= command.seq <= chat.as_of:
        return state, Rejected("no-such-message", chat.as_of)

    target = chat.messages[command.seq - 1]
    deletes_reaction = target.kind == "react" and command.kind == "delete"
    if target.kind not in ("text", "reply") and not deletes_reaction:
        return state, Rejected("no-such-message", chat.as_of)

    match command.kind:
        case "edit":
            return edit_message(state, chat, new_id, command, target)
        case "delete":
            return delete_message(state, chat, new_id, command, target)
        case _:
            return post(state, chat, new_id, command.kind, command, command.text)


def edit_message(state: State, chat: Chat, new_id: int, command: SendAbout, target: Message) -> tuple[State, Reply]:
    """Append a new text for one of the actor's own messages."""
    if target.author != command.actor:
        return state, Rejected("not-the-author", chat.as_of)
    if is_deleted(target):
        return state, Rejected("no-such-message", chat.as_of)
    return post(state, chat, new_id, "edit", command, command.text)


def delete_message(state: State, chat: Chat, new_id: int, command: SendAbout, target: Message) -> tuple[State, Reply]:
    """Erase the text of ``target``, and append a message that records the deletion.

    The actor must be its author or outrank the author.
    """
    if target.author != command.actor and rank_of(chat, command.actor) <= rank_of(chat, target.author):
        return state, Rejected("not-allowed", chat.as_of)

    state, reply = post(state, chat, new_id, "delete", command, command.text)
    return erase_text(state, chat.chat_id, command.seq), reply


def describe(state: State, chat: Chat, new_id: int, command: Describe) -> tuple[State, Reply]:
    """Set the chat's name or topic."""
    if rank_of(chat, command.actor) == NO_RANK:
        return state, Rejected("not-allowed", chat.as_of)

    described = chat._replace(name=command.text) if command.kind == "name" else chat._replace(topic=command.text)
    if described == chat:
        return state, Unchanged(chat.as_of)
    return post(state, described, new_id, command.kind, command, command.text)


# --- membership ------------------------------------------------------------------------------------------------


def join(state: State, chat: Chat, new_id: int, command: Join) -> tuple[State, Reply]:
    """Make the actor a member, which uses up a pending invitation."""
    if command.actor in chat.members:
        return state, Unchanged(chat.as_of)
    if command.actor in chat.banned:
        return state, Rejected("banned", chat.as_of)
    if not may_join(chat, command.actor):
        return state, Rejected("not-invited", chat.as_of)

    chat = without_invitation(chat, command.actor)
    chat = with_guest(chat, command.actor)
    chat = without_departure(chat, command.actor)
    return post(state, chat, new_id, "join", command, "", chat.members | {command.actor})


def leave(state: State, chat: Chat, new_id: int, command: Leave) -> tuple[State, Reply]:
    """End the actor's membership. A moderator loses the role; the owner keeps it."""
    if command.actor not in chat.members:
        return state, Unchanged(chat.as_of)
    if is_direct(chat):
        return state, Rejected("not-allowed", chat.as_of)

    chat = without_member(chat, command.actor)
    chat = chat._replace(departed=chat.departed | {command.actor})
    return post(state, chat, new_id, "leave", command)


def make_private(state: State, chat: Chat, new_id: int, command: MakePrivate) -> tuple[State, Reply]:
    """Make the chat private. Its members and its owner become its first guests."""
    if rank_of(chat, command.actor) == NO_RANK:
        return state, Rejected("not-allowed", chat.as_of)
    if chat.guests is not None:
        return state, Unchanged(chat.as_of)

    chat = chat._replace(guests=chat.members | {chat.owner})
    return post(state, chat, new_id, "private", command)


def invite(state: State, chat: Chat, new_id: int, command: Invite) -> tuple[State, Reply]:
    """Invite a user to the chat. The invitation replaces any pending one that the user has for this chat."""
    user = command.user_id
    if is_direct(chat):
        return state, Rejected("not-allowed", chat.as_of)
    if user in chat.banned:
        return state, Rejected("banned", chat.as_of)

    # The user need not exist. If the id is out of range, the message is still posted, but nobody is invited.
    if can_be_invited(chat, user):
        # If the actor is put out later, the user keeps any right to join that predates this invitation.
        chat = remember_admission(chat, user)
        chat = with_invitation(chat, user, command.actor)
    if abs(user) <= ID_MAX:
        chat = with_guest(chat, user)
    return post(state, chat, new_id, "invite", command, command.text)


def decline(state: State, chat: Chat, new_id: int, command: Decline) -> tuple[State, Reply]:
    """End the actor's pending invitation and, except for the owner, the right to join a private chat."""
    if command.actor not in chat.invited:
        return state, Unchanged(chat.as_of)

    chat = without_invitation(chat, command.actor)
    chat = without_departure(chat, command.actor)
    if command.actor != chat.owner:
        chat = without_admission(chat, command.actor)
    return post(state, chat, new_id, "decline", command)


# --- moderation ------------------------------------------------------------------------------------------------


def manage(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """Remove, uninvite, ban or unban a user, or assign the user a role. The actor must outrank that user.

    In the chat's log, a ``remove`` message appears exactly when one user ends another's membership. Banning a member
    therefore posts ``remove`` before ``ban``, and removing a non-member posts ``uninvite`` instead.
    """
    if rank_of(chat, command.actor) <= rank_of(chat, command.user_id):
        return state, Rejected("not-allowed", chat.as_of)

    match command.kind:
        case "remove":
            return remove(state, chat, new_id, command)
        case "uninvite":
            return uninvite(state, chat, new_id, command)
        case "ban":
            return ban(state, chat, new_id, command)
        case "unban":
            return unban(state, chat, new_id, command)
        case _:
            return assign_role(state, chat, new_id, command)


def remove(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """End a user's membership, role and admission, and withdraw the invitations that the user sent."""
    user = command.user_id
    if not is_involved(chat, user):
        return state, Unchanged(chat.as_of)

    chat = withdraw_invitations(chat, invitees_of(chat, user), user)
    if user in chat.members:
        return end_membership(state, chat, new_id, command)
    return post(state, without_admission(chat, user), new_id, "uninvite", command, command.text)


def end_membership(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """End a member's membership, role and admission."""
    chat = without_admission(chat, command.user_id)
    chat = without_member(chat, command.user_id)
    return post(state, chat, new_id, "remove", command, command.text)


def uninvite(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """End a non-member's invitation and admission."""
    if command.user_id in chat.members or not is_admitted(chat, command.user_id):
        return state, Unchanged(chat.as_of)

    chat = without_admission(chat, command.user_id)
    return post(state, chat, new_id, "uninvite", command, command.text)


def ban(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """Remove a user, who then can neither join nor be invited, and withdraw the invitations that the user sent.

    Banning a user again has an effect only if some of those invitations remain, as between the steps of a ban.
    """
    user = command.user_id
    invitees = invitees_of(chat, user)
    if not 0 < user <= ID_MAX or (user in chat.banned and not invitees):
        return state, Unchanged(chat.as_of)

    state = exclude(state, new_id, command, invitees)
    chat = chat_of(state, chat.chat_id)
    ban_id = next_id(state, new_id)  # if the user was a member, the ``remove`` message has used ``new_id``
    return post(state, chat, ban_id, "ban", command, command.text)


def exclude(state: State, new_id: int, command: Manage, invitees: Iterable[int]) -> State:
    """Return the state in which the user is removed and banned, and its invitations to ``invitees`` are withdrawn.

    This does not post the ``ban`` message, so a ban that is split into steps can call it once per step.
    """
    user = command.user_id
    chat = chat_of(state, command.chat_id)
    if user in chat.members:
        state, _ = end_membership(state, chat, new_id, command._replace(txn_id=""))
        chat = chat_of(state, chat.chat_id)

    chat = without_admission(chat, user)._replace(banned=chat.banned | {user})
    return with_chat(state, withdraw_invitations(chat, invitees, user))


def unban(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """Lift a ban. The user needs a new invitation to a private chat."""
    if command.user_id not in chat.banned:
        return state, Unchanged(chat.as_of)

    chat = chat._replace(banned=chat.banned - {command.user_id})
    return post(state, chat, new_id, "unban", command, command.text)


def assign_role(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """Let the owner give a member one of ``ROLES``. An owner who transfers the chat becomes a plain member."""
    user = command.user_id
    if rank_of(chat, command.actor) < OWNER_RANK:
        return state, Rejected("not-allowed", chat.as_of)
    if user not in chat.members:
        return state, Rejected("no-such-member", chat.as_of)

    assigned = without_moderator(chat, user)
    if command.kind == "owner":
        assigned = assigned._replace(owner=user)
    elif command.kind == "moderator":
        assigned = assigned._replace(moderators=chat.moderators | {user})
    else:
        assert command.kind == "member"

    if assigned == chat:
        return state, Unchanged(chat.as_of)
    return post(state, assigned, new_id, command.kind, command, command.text)


# --- queries ---------------------------------------------------------------------------------------------------


def find_user(state: State, command: FindUser) -> Users:
    """Return the user with the given name, or an empty result if there is none."""
    users = tuple(user for user in state.users if user.username == command.username)
    return Users(users, len(state.users))


def look_up_users(state: State, command: LookUpUsers) -> Users | Rejected:
    """Return the users with the given ids in ascending order. Unknown ids are omitted."""
    if not user_exists(state, command.actor):
        return Rejected("unknown-user", len(state.users))

    users = sorted(user for user in state.users if user.user_id in command.user_ids)
    return Users(tuple(users), len(state.users))


def list_chats(state: State, command: ListChats) -> Chats | Rejected:
    """Return a page of the chats of which the actor is a member."""
    if not user_exists(state, command.actor):
        return Rejected("unknown-user", len(state.users))

    joined = {chat.chat_id: chat for chat in state.chats if command.actor in chat.members}
    summaries = tuple(summary_for(command.actor, joined[chat_id]) for chat_id in page_of(joined, command.page))
    return Chats(summaries, len(state.users))


def list_members(state: State, command: ListMembers) -> Members:
    chat = chat_of(state, command.chat_id)
    return Members(page_of(chat.members, command.page), chat.as_of)


def read_messages(state: State, command: ReadMessages) -> Messages:
    """Return up to ``command.limit`` messages that follow message number ``command.after``."""
    chat = chat_of(state, command.chat_id)
    start = max(command.after, 0)
    end = start + max(command.limit, 0)
    return Messages(chat.messages[start:end], chat.as_of)


# --- admission, roles and the log ------------------------------------------------------------------------------


def is_direct(chat: Chat) -> bool:
    return chat.owner == 0


def may_write(chat: Chat, command: WriteOnChat) -> bool:
    """Return whether the actor is a member, or the command needs no membership."""
    return command.actor in chat.members or isinstance(command, Join | Leave | Decline)


def is_plain_message(command: WriteOnChat) -> bool:
    """Return whether a write is a text, reply, edit or reaction. These neither depend on roles nor change them."""
    if isinstance(command, SendAbout):
        return command.kind in ("reply", "edit", "react")
    return isinstance(command, Send)


def can_be_invited(chat: Chat, user_id: int) -> bool:
    return 0 < user_id <= ID_MAX and user_id not in chat.members


def without_moderator(chat: Chat, user_id: int) -> Chat:
    return chat._replace(moderators=chat.moderators - {user_id})


def without_member(chat: Chat, user_id: int) -> Chat:
    """Return the chat in which the user is neither a member nor a moderator."""
    return chat._replace(members=chat.members - {user_id}, moderators=chat.moderators - {user_id})


def without_departure(chat: Chat, user_id: int) -> Chat:
    return chat._replace(departed=chat.departed - {user_id})


def may_join(chat: Chat, user_id: int) -> bool:
    """Return whether a user who is neither a member nor banned may join the chat."""
    if chat.guests is None or user_id in chat.invited:
        return True
    if user_id in chat.departed and user_id != chat.owner:
        return False
    return user_id in chat.guests


def is_admitted(chat: Chat, user_id: int) -> bool:
    """Return whether the user is a guest of the chat or has a pending invitation to it."""
    return user_id in (chat.guests or ()) or user_id in chat.invited


def is_involved(chat: Chat, user_id: int) -> bool:
    """Return whether a removal would take anything from the user: a membership, an admission or a sent invitation."""
    return user_id in chat.members or is_admitted(chat, user_id) or bool(invitees_of(chat, user_id))


def with_guest(chat: Chat, user_id: int) -> Chat:
    """Return the chat with the user among its guests, if it is private."""
    if chat.guests is None:
        return chat
    return chat._replace(guests=chat.guests | {user_id})


def with_invitation(chat: Chat, user_id: int, inviter: int) -> Chat:
    """Return the chat in which the user's pending invitation is from ``inviter``."""
    invitation = (user_id, inviter)
    others = without_invitation(chat, user_id).invitations
    return chat._replace(invitations=others | {invitation}, replaced=chat.replaced - {invitation})


def without_invitation(chat: Chat, user_id: int) -> Chat:
    """Return the chat without the user's pending invitation and the earlier invitations that it replaced."""
    invitations = frozenset((user, inviter) for user, inviter in chat.invitations if user != user_id)
    replaced = frozenset((user, inviter) for user, inviter in chat.replaced if user != user_id)
    return chat._replace(invitations=invitations, replaced=replaced)


def replaced_inviters(chat: Chat, user_id: int) -> set[int]:
    """Return the senders of the user's replaced invitations, and ``OWN_RIGHT`` if the user could join before them."""
    return {inviter for user, inviter in chat.replaced if user == user_id}


def remember_admission(chat: Chat, user_id: int) -> Chat:
    """Record why a non-member may join, before a new invitation replaces that reason."""
    if not is_admitted(chat, user_id) or len(replaced_inviters(chat, user_id)) >= MAX_REPLACED:
        return chat
    inviter = dict(chat.invitations).get(user_id, OWN_RIGHT)
    return chat._replace(replaced=chat.replaced | {(user_id, inviter)})


def invitees_of(chat: Chat, user_id: int) -> list[int]:
    """Return the users who have a pending or replaced invitation from this user, in ascending order."""
    if user_id == OWN_RIGHT:  # the id of no user
        return []
    return sorted(invitee for invitee, inviter in chat.invitations | chat.replaced if inviter == user_id)


def withdraw_invitations(chat: Chat, invitees: Iterable[int], inviter: int) -> Chat:
    for invitee in invitees:
        chat = withdraw_invitation(chat, invitee, inviter)
    return chat


def withdraw_invitation(chat: Chat, user_id: int, inviter: int) -> Chat:
    """Return the chat without the invitation that ``inviter`` sent to the user.

    If that was the pending invitation, the user falls back on what it had replaced: another member's invitation, or
    being a guest. A user who has neither can no longer join a private chat.
    """
    if (user_id, inviter) in chat.replaced:
        return chat._replace(replaced=chat.replaced - {(user_id, inviter)})

    earlier = replaced_inviters(chat, user_id)
    other_inviters = earlier - {OWN_RIGHT}
    if other_inviters:
        return with_invitation(chat, user_id, min(other_inviters))  # the lowest id is the oldest account
    if OWN_RIGHT in earlier or user_id == chat.owner:
        return without_invitation(chat, user_id)
    return without_admission(chat, user_id)


def without_admission(chat: Chat, user_id: int) -> Chat:
    """Return the chat in which the user is neither invited nor a guest."""
    chat = without_invitation(chat, user_id)
    if chat.guests is None:
        return chat
    return chat._replace(guests=chat.guests - {user_id})


def successor(chat: Chat) -> int:
    """Return the next owner: the oldest account among the moderators, or else among the other members; 0 if none."""
    candidates = chat.moderators or chat.members
    return min(candidates - {chat.owner}, default=0)


def with_succession(state: State, chat_id: int) -> State:
    """Return the state in which the chat has passed to the next owner, if its owner's account is closed.

    Closing an account does not transfer a chat that the owner had left, or that had no other member. Such a chat is
    transferred lazily: queries call this function to show the new owner, and the next write stores the result.
    """
    chat = chat_of(state, chat_id)
    if not chat.owner or user_exists(state, chat.owner):  # a direct chat has no owner
        return state

    owner = successor(chat)
    if not owner:
        return state
    return with_chat(state, chat._replace(owner=owner, moderators=chat.moderators - {owner}))


def with_chat(state: State, changed: Chat) -> State:
    """Return the state with this version of one of its chats."""
    return state._replace(chats=replace_chat(state.chats, changed))


def replace_chat(chats: tuple[Chat, ...], changed: Chat) -> tuple[Chat, ...]:
    return tuple([changed if chat.chat_id == changed.chat_id else chat for chat in chats])


def post(
    state: State,
    chat: Chat,
    new_id: int,
    kind: str,
    command: WriteOnChat,
    text: str = "",
    members: frozenset[int] | None = None,
) -> tuple[State, Reply]:
    """Append one message to a chat, and store the chat with any changes that the caller has made to it.

    ``members``, if given, replaces the chat's members.
    """
    if members is not None:
        chat = chat._replace(members=members)

    message = Message(chat.as_of + 1, new_id, kind, command.actor, command.txn_id, text)
    chat = chat._replace(messages=(*chat.messages, message))
    state = state._replace(chats=replace_chat(state.chats, chat), last_id=new_id)
    return state, Posted(message.seq, new_id, message.seq)


def erase_text(state: State, chat_id: int, seq: int) -> State:
    """Erase the text of a message and its edits. The messages keep their positions."""
    chat = chat_of(state, chat_id)
    messages = []
    for message in chat.messages:
        is_its_edit = message.kind == "edit" and message.text.startswith(f"{seq} ")
        if message.seq == seq or is_its_edit:
            message = erased(message)
        messages.append(message)
    return with_chat(state, chat._replace(messages=tuple(messages)))


def erased(message: Message) -> Message:
    return message._replace(text=without_text(message.kind, message.text))


def content_of(message: Message) -> str:
    """Return what the author wrote: the text without the number of the referenced message, if any."""
    return message.text.removeprefix(without_text(message.kind, message.text))


def is_deleted(message: Message) -> bool:
    """Return whether the message's text has been erased."""
    return message.text == without_text(message.kind, message.text)


def bot_of(chat: Chat, seq: int) -> str:
    """Return the label of the bot that sent a message, or an empty string if a user sent it."""
    return dict(chat.bots).get(seq, "")


def is_own(chat: Chat, user_id: int, message: Message) -> bool:
    """Return whether the user sent the message, and not through a bot."""
    return message.author == user_id and not bot_of(chat, message.seq)


def without_text(kind: str, text: str) -> str:
    """Return the text that remains after deletion: the number of the referenced message, if any."""
    if kind not in ABOUT:
        return ""
    return text[: text.index(" ") + 1]


def visible_reply(state: State, command: Command, reply: Reply) -> Reply:
    """Return the response with its chat length (``as_of``) reduced to what the caller is allowed to know."""
    if not isinstance(command, OnChat):
        return reply
    if not isinstance(reply, Rejected | Unchanged):
        return reply

    chat = chat_of(state, command.chat_id)
    return reply._replace(as_of=known_length(chat, command.actor, reply.as_of))


def known_length(chat: Chat, user_id: int, length: int) -> int:
    """Return how much of a chat's ``length`` a user may learn, judging by the first ``length`` messages.

    A member learns the full length. A user who left, was removed or declined an invitation learns the number of the
    message that recorded this. Anyone else gets 0.
    """
    # Search backward, because a user may have joined and left several times.
    for message in reversed(chat.messages[:length]):
        has_declined = message.kind == "decline" and message.author == user_id
        if departing_user(message) == user_id or has_declined:
            return message.seq

        acts_as_member = message.author == user_id and message.kind != "text"
        is_direct_partner = message.kind == "direct" and message.text == str(user_id)
        if acts_as_member or is_direct_partner:
            return length
    return 0


def departing_user(message: Message) -> int | None:
    """Return the user whose membership this message ends, or None."""
    if message.kind not in ("leave", "remove"):
        return None
    (user_id,) = affected_members(message)
    return user_id


def affected_members(message: Message) -> tuple[int, ...]:
    """Return the users whose membership this message begins or ends."""
    if message.kind in ("create", "join", "leave"):
        return (message.author,)
    if message.kind == "direct":
        return (message.author, int(message.text))
    if message.kind == "remove":
        return (int(message.text),)
    return ()


# --- helpers ---------------------------------------------------------------------------------------------------


def notifies_everyone(username: str) -> bool:
    """Return whether a mention of the name is a broadcast. Final dots and dashes may be punctuation."""
    return username.rstrip(".-") in BROADCAST_NAMES


def user_exists(state: State, user_id: int) -> bool:
    return any(user.user_id == user_id for user in state.users)


def next_id(state: State, proposed_id: int) -> int:
    """Return the id to assign next. Ids increase in log order, even if the leader's clock is behind."""
    return max(state.last_id + 1, proposed_id)


def chat_of(state: State, chat_id: int) -> Chat:
    """Return the chat with this id, or an empty placeholder (``as_of`` 0) if there is none."""
    for chat in state.chats:
        if chat.chat_id == chat_id:
            return chat
    return Chat(0, "", (), frozenset())


def summary_for(user_id: int, chat: Chat) -> ChatSummary:
    """Return the chat's entry in a member's chat list."""
    return ChatSummary(chat.chat_id, chat.name, chat.as_of, chat.topic, other_in(chat, user_id))


def other_in(chat: Chat, user_id: int) -> int:
    """Return the other user of a direct chat (the same user in a chat with oneself), or 0 for any other chat."""
    if chat.owner:
        return 0
    return next(iter(chat.members - {user_id}), user_id)


def rank_of(chat: Chat, user_id: int) -> int:
    """Return the rank of a user's role in a chat."""
    if user_id == chat.owner:
        return OWNER_RANK
    if user_id in chat.moderators:
        return MODERATOR_RANK
    return NO_RANK


def page_of(ids: Iterable[int], page: Page | None) -> tuple[int, ...]:
    """Return, in ascending order, up to ``page.limit`` ids above ``page.after``, or all ids if ``page`` is None."""
    if page is None:
        return tuple(sorted(ids))
    following = sorted(item_id for item_id in ids if item_id > page.after)
    return tuple(following[: max(page.limit, 0)])


def reject_unknown(state: State, actor: int, chat_id: int) -> Rejected | None:
    """Return a rejection if the actor or the chat does not exist, otherwise None."""
    chat = chat_of(state, chat_id)
    if not user_exists(state, actor):
        return Rejected("unknown-user", chat.as_of)
    if chat.as_of == 0:
        return Rejected("unknown-chat", 0)
    return None


def reject_outsider(state: State, actor: int, chat_id: int) -> Rejected | None:
    """Return a rejection unless the actor exists and is a member of the chat."""
    chat = chat_of(state, chat_id)
    rejection = reject_unknown(state, actor, chat_id)
    if rejection is None and actor not in chat.members:
        return Rejected("not-a-member", chat.as_of)
    return rejection


def scope_of(command: Transaction | SendAsBot) -> tuple[int | str, ...]:
    """Return the key that identifies retries of a command: its transaction id plus its actor and chat, or username."""
    if isinstance(command, CreateUser):
        return ("user", command.username, command.txn_id)
    if isinstance(command, CreateChat | OpenDirect):
        return (NEW_CHATS, command.actor, command.txn_id)
    return (command.chat_id, command.actor, command.txn_id)


def body_of(command: Transaction) -> Transaction:
    """Return the command without the fields that may differ between retries: those that the leader sets, and
    ``private``, which earlier releases send as a second command."""
    if isinstance(command, BeginUpload):
        command = command._replace(quota_bytes=0)
    if isinstance(command, CreateChat):
        command = command._replace(private=False)
    return command._replace(proposed_id=0)


def as_of_subject(state: State, command: Transaction) -> int:
    """Return the version number (``as_of``) for a command's response: its chat's length, or else the user count."""
    if isinstance(command, CreateUser | CreateChat | OpenDirect):
        return len(state.users)
    return chat_of(state, command.chat_id).as_of


def advance_time(state: State, stamp_ms: int) -> State:
    """Advance the replicated clock for a command stamped ``stamp_ms``, and drop the stored responses that expire.

    The clock never moves back, and advances by at most ``LOG_TIME_STEP_MS``, so a leader whose clock is far ahead
    cannot expire all responses at once.
    """
    passed_ms = max(stamp_ms - state.stamp_ms, 0)
    now_ms = state.time_ms + min(passed_ms, LOG_TIME_STEP_MS)
    kept = tuple(response for response in state.responses if response.time_ms >= now_ms - RETENTION_MS)
    return state._replace(time_ms=now_ms, stamp_ms=state.stamp_ms + passed_ms, responses=kept)


def correct_clock(state: State, ahead_ms: int, skip_to_ms: int) -> State:
    """Record that the timestamps in all future ids are ``ahead_ms`` ahead of the true time.

    The latest stamp also moves forward to ``skip_to_ms``, without advancing log time.
    """
    skip_to_ms = min(skip_to_ms, ID_MAX >> TIME_SHIFT)
    stamp_ms = max(state.stamp_ms, skip_to_ms)
    ahead_ms = min(max(ahead_ms, 0), stamp_ms)  # a corrected time is never negative

    # If no id was assigned since the previous correction, that correction applies to nothing and is dropped.
    kept = tuple(correction for correction in state.corrections if correction.after_id < state.last_id)
    added = Correction(state.last_id, ahead_ms, stamp_ms)
    return state._replace(stamp_ms=stamp_ms, corrections=(*kept, added))


def id_ahead_ms(state: State, assigned_id: int) -> int:
    """Return how far the time in an id is ahead of the time at which it was assigned."""
    earlier = [correction for correction in state.corrections if correction.after_id < assigned_id]
    return earlier[-1].ahead_ms if earlier else 0
