"""The chat service as one sequential object: what every client may see, and nothing about how.

Theory of operation
-------------------
The service is a *directory* of users and a set of *chats*. A chat is an append-only log of messages with dense sequence
numbers 1, 2, 3 ... Everything that changes a chat is a message of that log: message 1 is its creation (kind
``create``), joining and leaving are messages (``join``, ``leave``), and what people write is a message (``text``). A
reply, an edit, a deletion or a reaction is a message *about* another one: its text begins with the number of that
message. Whatever is done to a user of the chat is also a message: its text is the id of the user. The state of a chat
is therefore a function of the length of its log, and that length is what every reply about the chat carries as
``as_of``, rejections included. A client finds gaps by comparing integers, and a checker knows at which instant of the
log each reply was decided.

*Roles.* A chat has one owner, at first its creator, and any number of moderators. They may remove people, take
invitations back, delete messages of others, give the chat another name or a topic, and make it private. ``Manage``
works only on users with a lower role than the actor's, and only the owner gives roles. A moderator who leaves loses the
role. The owner stays the owner, and may always come back.

*Deletions* empty the text of a message, and of its edits, from then on: in the state, and so in everything that is made
of it. A deleted message cannot be edited.

*Direct chats* are those of two people, or of one with itself. There is one for each pair, whichever of the two opens
it. Nobody joins it or leaves it, and as it has no owner, nothing can be changed in it.

``apply(state, command)`` is the whole specification. It is total: a command that cannot be carried out is answered
``Rejected(reason, as_of)`` and changes nothing but the table of answers.

*Lengths are for members.* A reply is decided, and kept, with the length of the chat, but a caller that may not read the
chat must not learn it. ``told(state, command, reply)`` is the reply as the caller gets it. It depends on nothing but
the log up to ``as_of``, so that a repeated command gets the same reply however much has happened since.

*Transactions.* Each writing command carries a transaction id chosen by the client. The first answer to it is kept,
and the same command with the same id gets that answer again without any effect: a client whose reply was lost may
retry for as long as it likes. The same id with another body is rejected (``transaction-reused``). Ids are scoped: by
actor and chat for commands on a chat, by actor for the creation of a chat, by username for the creation of a user.
Answers expire by log time, ``RETENTION_MS`` after they were given.

*Log time* counts what has passed between the stamps of successive commands, and no command moves it by more than
``LOG_TIME_STEP_MS``. Any time beyond that is never counted: the log cannot tell a long silence from a leader whose
clock is ahead, and an answer that is kept longer does no harm. So a leader whose clock is a day, or a century, ahead
shortens the retention of an answer by one step at most. Time that a stamp has shown is not counted again: only a clock
that is further ahead still can take the next step.

*Stamps.* The service's only sources of non-determinism, the clock and the generation of ids, enter as data: the
leader stamps each writing command with ``proposed_id``, a Snowflake id whose upper bits are milliseconds. The id
given out is ``max(last id + 1, proposed_id)``, so that ids grow in the order of the log whatever the clocks do.

Values are NamedTuples, tuples and frozensets: hashable, comparable, and open to symbolic execution.
"""

from __future__ import annotations

from collections.abc import Iterable

from spec.chat.types import (
    ABOUT,
    DESCRIBE,
    MANAGE,
    REASONS,
    ROLES,
    Answer,
    Chat,
    ChatCreated,
    ChatFound,
    Chats,
    ChatSummary,
    Command,
    CreateChat,
    CreateUser,
    Describe,
    FindUser,
    Invite,
    Join,
    Leave,
    ListChats,
    ListMembers,
    LookUpUsers,
    MakePrivate,
    Manage,
    Members,
    Message,
    Messages,
    OnChat,
    OpenDirect,
    Page,
    Posted,
    Query,
    ReadMessages,
    Rejected,
    Reply,
    Send,
    SendAbout,
    State,
    Unchanged,
    User,
    UserCreated,
    Users,
    Write,
    WriteOnChat,
)

__all__ = [
    "LOG_TIME_STEP_MS",
    "ABOUT",
    "Answer",
    "Chat",
    "ChatCreated",
    "ChatFound",
    "ChatSummary",
    "Chats",
    "Command",
    "CreateChat",
    "CreateUser",
    "DESCRIBE",
    "Describe",
    "FindUser",
    "Invite",
    "Join",
    "Leave",
    "ListChats",
    "ListMembers",
    "LookUpUsers",
    "MANAGE",
    "MakePrivate",
    "Manage",
    "Members",
    "Message",
    "Messages",
    "OnChat",
    "OpenDirect",
    "Page",
    "Posted",
    "Query",
    "REASONS",
    "ROLES",
    "ReadMessages",
    "Rejected",
    "Reply",
    "Send",
    "SendAbout",
    "State",
    "Unchanged",
    "User",
    "UserCreated",
    "Users",
    "Write",
    "WriteOnChat",
]

ID_MAX = 2**63 - 1
"""No user, chat or message has a greater id."""

TIME_SHIFT = 22
"""Snowflake ids: the milliseconds stand above 10 bits of group and 12 bits of sequence."""

RETENTION_MS = 24 * 60 * 60 * 1000
"""How long, in log time, the first answer to a transaction is remembered: longer than any client retries."""

LOG_TIME_STEP_MS = 60 * 60 * 1000
"""The most by which one command moves log time: far below the retention, and longer than a busy service is silent."""

NEW_CHATS = "chats"
"""The scope of transactions that create a chat: no chat id, whatever ids clients make up."""


# --- the specification -----------------------------------------------------------------------------------------


def initial() -> State:
    """No users, no chats."""
    return State()


def apply(state: State, command: Command) -> tuple[State, Reply]:
    """Carry out one command. Total and pure; a query returns the state it was given."""
    if isinstance(command, Query):
        return state, query(state, command)

    scope = scope_of(command)
    state = advance(state, command.proposed_id >> TIME_SHIFT)
    first = next((a for a in state.answers if a.scope == scope), None)
    if first is not None:
        # Tuples of different types may be equal: a join and a leave with the same fields are.
        if type(first.command) is not type(command) or first.command != body_of(command):
            return state, Rejected("transaction-reused", as_of_subject(state, command))
        return state, first.reply

    state, reply = write(state, command, max(state.last_id + 1, command.proposed_id))
    answer = Answer(scope, body_of(command), reply, state.time_ms)
    return state._replace(answers=(*state.answers, answer)), reply


def write(state: State, command: Write, new_id: int) -> tuple[State, Reply]:
    """Carry out a writing command that was not answered before."""
    if isinstance(command, CreateUser):
        if command.username in state.closed_names or any(u.username == command.username for u in state.users):
            return state, Rejected("username-taken", len(state.users))
        users = (*state.users, User(new_id, command.username))
        return state._replace(users=users, last_id=new_id), UserCreated(new_id, len(state.users) + 1)

    if isinstance(command, CreateChat):
        if not user_exists(state, command.actor):
            return state, Rejected("unknown-user", len(state.users))
        creation = Message(1, new_id, "create", command.actor, command.txn_id, command.name)
        chat = Chat(new_id, command.name, (creation,), frozenset({command.actor}), owner=command.actor)
        return state._replace(chats=(*state.chats, chat), last_id=new_id), ChatCreated(new_id, 1)

    if isinstance(command, OpenDirect):
        people = frozenset({command.actor, command.user_id})
        if not user_exists(state, command.actor):
            return state, Rejected("unknown-user", len(state.users))
        if not user_exists(state, command.user_id):
            return state, Rejected("no-such-user", len(state.users))
        for chat in state.chats:
            if chat.owner == 0 and chat.members == people:
                return state, ChatFound(chat.chat_id, len(state.users))
        creation = Message(1, new_id, "direct", command.actor, command.txn_id, command.text)
        chat = Chat(new_id, "", (creation,), people, guests=frozenset())
        return state._replace(chats=(*state.chats, chat), last_id=new_id), ChatCreated(new_id, 1)

    refusal = refuse(state, command.actor, command.chat_id)
    if refusal is not None:
        return state, refusal
    chat = chat_of(state, command.chat_id)
    is_member = command.actor in chat.members
    if is_member and chat.owner == 0 and isinstance(command, Invite | Leave):
        return state, Rejected("not-allowed", chat.as_of)

    if isinstance(command, Send):
        if not is_member:
            return state, Rejected("not-a-member", chat.as_of)
        return post(state, chat, new_id, "text", command, command.text, chat.members)
    if isinstance(command, SendAbout):
        if not is_member:
            return state, Rejected("not-a-member", chat.as_of)
        about = chat.messages[max(command.seq - 1, 0) : max(command.seq, 0)]
        if not about or about[0].kind not in ("text", "reply"):
            return state, Rejected("no-such-message", chat.as_of)
        if command.kind == "edit" and about[0].author != command.actor:
            return state, Rejected("not-the-author", chat.as_of)
        if command.kind == "edit" and is_deleted(about[0]):
            return state, Rejected("no-such-message", chat.as_of)
        if command.kind == "delete" and about[0].author != command.actor and rank_of(chat, command.actor) == 0:
            return state, Rejected("not-allowed", chat.as_of)
        after, reply = post(state, chat, new_id, command.kind, command, command.text, chat.members)
        return empty(after, chat.chat_id, command.seq) if command.kind == "delete" else after, reply
    if isinstance(command, Join):
        if is_member:
            return state, Unchanged(chat.as_of)
        if chat.guests is not None and command.actor not in chat.guests:
            return state, Rejected("not-invited", chat.as_of)
        return post(state, chat, new_id, "join", command, "", chat.members | {command.actor})
    if isinstance(command, MakePrivate | Invite | Manage | Describe) and not is_member:
        return state, Rejected("not-a-member", chat.as_of)
    if isinstance(command, Manage):
        return manage(state, chat, new_id, command)
    if isinstance(command, MakePrivate | Describe) and rank_of(chat, command.actor) == 0:
        return state, Rejected("not-allowed", chat.as_of)
    if isinstance(command, Describe):
        text = command.text
        described = chat._replace(name=text) if command.kind == "name" else chat._replace(topic=text)
        if described == chat:
            return state, Unchanged(chat.as_of)
        return post(state, described, new_id, command.kind, command, command.text, chat.members)
    if isinstance(command, MakePrivate):
        if chat.guests is not None:
            return state, Unchanged(chat.as_of)
        chat = chat._replace(guests=chat.members | {chat.owner})
        return post(state, chat, new_id, "private", command, "", chat.members)
    if isinstance(command, Invite):
        if chat.guests is not None and command.user_id <= ID_MAX:
            chat = chat._replace(guests=chat.guests | {command.user_id})
        return post(state, chat, new_id, "invite", command, command.text, chat.members)
    if not is_member:
        return state, Unchanged(chat.as_of)
    chat = chat._replace(moderators=chat.moderators - {command.actor})
    return post(state, chat, new_id, "leave", command, "", chat.members - {command.actor})


def manage(state: State, chat: Chat, new_id: int, command: Manage) -> tuple[State, Reply]:
    """Do something to a user of a chat, for one of its members."""
    kind, user = command.kind, command.user_id
    rank, is_member = rank_of(chat, command.actor), user in chat.members
    if rank <= rank_of(chat, user) or (kind in ROLES and rank < 2):
        return state, Rejected("not-allowed", chat.as_of)
    if kind in ROLES and not is_member:
        return state, Rejected("no-such-member", chat.as_of)
    is_to_change = {
        "remove": is_member,
        "uninvite": not is_member and chat.guests is not None and user in chat.guests,
        "moderator": user not in chat.moderators,
        "member": user in chat.moderators,
        "owner": True,
    }
    if not is_to_change[kind]:
        return state, Unchanged(chat.as_of)
    if kind == "owner":
        chat = chat._replace(owner=user)
    if kind in ("remove", "uninvite") and chat.guests is not None:
        chat = chat._replace(guests=chat.guests - {user})
    moderators = chat.moderators | {user} if kind == "moderator" else chat.moderators - {user}
    members = chat.members - {user} if kind == "remove" else chat.members
    return post(state, chat._replace(moderators=moderators), new_id, kind, command, command.text, members)


def post(
    state: State,
    chat: Chat,
    new_id: int,
    kind: str,
    command: WriteOnChat,
    text: str,
    members: frozenset[int],
) -> tuple[State, Reply]:
    """Append one message to a chat."""
    message = Message(chat.as_of + 1, new_id, kind, command.actor, command.txn_id, text)
    grown = chat._replace(messages=(*chat.messages, message), members=members)
    chats = tuple(grown if c.chat_id == chat.chat_id else c for c in state.chats)
    return state._replace(chats=chats, last_id=new_id), Posted(message.seq, new_id, message.seq)


def empty(state: State, chat_id: int, seq: int) -> State:
    """The state without the text of one message, and without those of its edits. All keep their places."""
    chat = chat_of(state, chat_id)
    messages = tuple(
        m._replace(text=without_text(m.kind, m.text))
        if m.seq == seq or (m.kind == "edit" and m.text.startswith(f"{seq} "))
        else m
        for m in chat.messages
    )
    emptied = chat._replace(messages=messages)
    return state._replace(chats=tuple(emptied if c.chat_id == chat_id else c for c in state.chats))


def is_deleted(message: Message) -> bool:
    """Whether nothing is left of the text."""
    return message.text == without_text(message.kind, message.text)


def without_text(kind: str, text: str) -> str:
    """What is left of the text of a deleted message: the number of the one that it is about, if there is one."""
    return text[: text.index(" ") + 1] if kind in ABOUT else ""


def told(state: State, command: Command, reply: Reply) -> Reply:
    """The reply as its caller gets it: ``as_of`` counts only messages of a chat that the caller may know of."""
    if not isinstance(command, OnChat):
        return reply
    if not isinstance(reply, Rejected | Unchanged):
        return reply
    return reply._replace(as_of=known_length(chat_of(state, command.chat_id), command.actor, reply.as_of))


def known_length(chat: Chat, user_id: int, length: int) -> int:
    """The part of a chat's ``length`` that a user may know: a member all of it, a former member the messages up to its
    leave or removal, any other user none."""
    for message in reversed(chat.messages[:length]):
        if leaver(message) == user_id:
            return message.seq
        is_own = message.author == user_id and message.kind != "text"
        if is_own or (message.kind == "direct" and message.text == str(user_id)):
            return length
    return 0


def leaver(message: Message) -> int | None:
    """The user who is no member any more because of this message."""
    return moved_by(message)[0] if message.kind in ("leave", "remove") else None


def moved_by(message: Message) -> tuple[int, ...]:
    """The users who became members of the chat, or ceased to be, by this message."""
    if message.kind in ("create", "direct", "join", "leave"):
        return (message.author, int(message.text)) if message.kind == "direct" else (message.author,)
    return (int(message.text),) if message.kind == "remove" else ()


def query(state: State, command: Query) -> Reply:
    """Answer a question; nothing changes."""
    if isinstance(command, FindUser):
        return Users(tuple(u for u in state.users if u.username == command.username), len(state.users))
    if isinstance(command, LookUpUsers | ListChats) and not user_exists(state, command.actor):
        return Rejected("unknown-user", len(state.users))
    if isinstance(command, LookUpUsers):
        return Users(tuple(sorted(u for u in state.users if u.user_id in command.user_ids)), len(state.users))
    if isinstance(command, ListChats):
        mine = {c.chat_id: summary_for(command.actor, c) for c in state.chats if command.actor in c.members}
        return Chats(tuple(mine[chat_id] for chat_id in page_of(mine, command.page)), len(state.users))

    refusal = refuse(state, command.actor, command.chat_id)
    if refusal is not None:
        return refusal
    chat = chat_of(state, command.chat_id)
    if command.actor not in chat.members:
        return Rejected("not-a-member", chat.as_of)
    if isinstance(command, ListMembers):
        return Members(page_of(chat.members, command.page), chat.as_of)
    start = max(command.after, 0)
    return Messages(chat.messages[start : start + max(command.limit, 0)], chat.as_of)


# --- functions that these use ----------------------------------------------------------------------------------


def user_exists(state: State, user_id: int) -> bool:
    return any(u.user_id == user_id for u in state.users)


def chat_of(state: State, chat_id: int) -> Chat:
    """The chat with this id, or an empty one that stands for a chat that does not exist (``as_of`` 0)."""
    for chat in state.chats:
        if chat.chat_id == chat_id:
            return chat
    return Chat(0, "", (), frozenset())


def summary_for(user_id: int, chat: Chat) -> ChatSummary:
    """The chat as one of its members sees it in a list."""
    return ChatSummary(chat.chat_id, chat.name, chat.as_of, chat.topic, other_in(chat, user_id))


def other_in(chat: Chat, user_id: int) -> int:
    """The other user of a direct chat, or the user itself if it is alone there; 0 for any other chat."""
    return 0 if chat.owner else next(iter(chat.members - {user_id}), user_id)


def rank_of(chat: Chat, user_id: int) -> int:
    """The rank of a user in a chat: the owner has 2, a moderator 1, anybody else 0."""
    return 2 if user_id == chat.owner else int(user_id in chat.moderators)


def page_of(ids: Iterable[int], page: Page | None) -> tuple[int, ...]:
    """The ids in ascending order, as far as they are on the page."""
    ordered = tuple(sorted(ids))
    return ordered if page is None else tuple(i for i in ordered if i > page.after)[: max(page.limit, 0)]


def refuse(state: State, actor: int, chat_id: int) -> Rejected | None:
    """Why a command on a chat cannot even be considered, or None."""
    chat = chat_of(state, chat_id)
    if not user_exists(state, actor):
        return Rejected("unknown-user", chat.as_of)
    if chat.as_of == 0:
        return Rejected("unknown-chat", 0)
    return None


def scope_of(command: Write) -> tuple[int | str, ...]:
    """The scope of the command's transaction id: the same id in another scope is another transaction."""
    if isinstance(command, CreateUser):
        return ("user", command.username, command.txn_id)
    if isinstance(command, CreateChat | OpenDirect):
        return (NEW_CHATS, command.actor, command.txn_id)
    return (command.chat_id, command.actor, command.txn_id)


def body_of(command: Write) -> Write:
    """The command as the client meant it: without the stamp, which differs between attempts."""
    return command._replace(proposed_id=0)


def as_of_subject(state: State, command: Write) -> int:
    """The sequence number of what the command is about: its chat, or the directory."""
    if isinstance(command, CreateUser | CreateChat | OpenDirect):
        return len(state.users)
    return chat_of(state, command.chat_id).as_of


def advance(state: State, stamp_ms: int) -> State:
    """Move log time on, by a step at most and never back, and drop the answers that it leaves too far behind."""
    passed_ms = max(stamp_ms - state.stamp_ms, 0)
    now_ms = state.time_ms + min(passed_ms, LOG_TIME_STEP_MS)
    kept = tuple(a for a in state.answers if a.time_ms >= now_ms - RETENTION_MS)
    return state._replace(time_ms=now_ms, stamp_ms=state.stamp_ms + passed_ms, answers=kept)
