"""The vocabulary of the chat service: the contents of a chat, the commands and queries of clients, and the replies.

``spec.chat`` says what each command means, and has all these names, too.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

# --- contents of a chat ----------------------------------------------------------------------------------------


class Message(NamedTuple):
    """One entry of a chat's log. ``seq`` is dense from 1; ``message_id`` is unique, and grows with seq."""

    seq: int
    message_id: int
    kind: str  # "create", "direct", "join", "leave", "private", "invite", "text", or one of ABOUT, MANAGE and DESCRIBE
    author: int  # user id
    txn_id: str
    text: str  # a name in "create", a user's id in "direct", "invite" and MANAGE; see ``SendAbout`` for those of ABOUT


class User(NamedTuple):
    user_id: int
    username: str


class Chat(NamedTuple):
    chat_id: int
    name: str
    messages: tuple[Message, ...]
    members: frozenset[int]  # user ids
    guests: frozenset[int] | None = None  # of a private chat: the users who may join; None: everybody may
    owner: int = 0  # 0: it is a direct chat
    moderators: frozenset[int] = frozenset()  # members
    topic: str = ""

    @property
    def as_of(self) -> int:
        """The length of the log: the sequence number of the last message."""
        return len(self.messages)


class Answer(NamedTuple):
    """The first answer to a transaction, and the command it answered, for as long as it is remembered."""

    scope: tuple[int | str, ...]
    command: Write
    reply: Reply
    time_ms: int  # log time at which it was given


class State(NamedTuple):
    users: tuple[User, ...] = ()
    chats: tuple[Chat, ...] = ()
    answers: tuple[Answer, ...] = ()  # in the order of time_ms
    last_id: int = 0  # the greatest id given out
    time_ms: int = 0  # log time
    stamp_ms: int = 0  # the greatest time that a stamp has shown
    closed_names: frozenset[str] = frozenset()  # of closed accounts: nobody gets them again


# --- commands and queries of clients ---------------------------------------------------------------------------


class CreateUser(NamedTuple):
    txn_id: str
    username: str
    proposed_id: int = 0


class CreateChat(NamedTuple):
    actor: int
    txn_id: str
    name: str
    proposed_id: int = 0


class OpenDirect(NamedTuple):
    """Find the direct chat of the actor and a user; make it if there is none."""

    actor: int
    txn_id: str
    user_id: int
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message in the log."""
        return str(self.user_id)


class Join(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class Leave(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class MakePrivate(NamedTuple):
    """Let only invited users join from now on; present members may leave and rejoin. For owner and moderators."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class Invite(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    user_id: int
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message in the log."""
        return str(self.user_id)


ROLES = ("moderator", "member", "owner")
"""Kinds of ``Manage`` that give a member this role: the owner gives them, and the last one hands the chat over."""

MANAGE = ("remove", "uninvite", *ROLES)
"""Kinds of messages about what was done to a user of the chat."""


class Manage(NamedTuple):
    """Remove a member, who needs a new invitation to come back into a private chat; take back an unused invitation;
    give a role."""

    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of MANAGE
    user_id: int
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message in the log."""
        return str(self.user_id)


DESCRIBE = ("name", "topic")
"""Kinds of messages that give the chat another name or topic, which is their text."""


class Describe(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of DESCRIBE
    text: str
    proposed_id: int = 0


class Send(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    text: str
    proposed_id: int = 0


ABOUT = ("reply", "edit", "delete", "react")
"""Kinds of messages about another one. Only the author of that one may edit it, or delete it without a role."""


class SendAbout(NamedTuple):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of ABOUT
    seq: int  # of the message that it is about
    remark: str  # the reply, the new text, nothing, or the reaction
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message in the log."""
        return f"{self.seq} {self.remark}"


class ReadMessages(NamedTuple):
    """The messages with ``seq > after``, the oldest first, at most ``limit`` of them."""

    actor: int
    chat_id: int
    after: int
    limit: int


class Page(NamedTuple):
    """A piece of a list in the order of its ids: those above ``after``, at most ``limit`` of them.

    The next page begins above the last id of this one. So an element that is in the list all the time is on exactly one
    page, whatever is added or removed meanwhile.
    """

    after: int
    limit: int


class ListMembers(NamedTuple):
    actor: int
    chat_id: int
    page: Page | None = None  # None: all of them


class ListChats(NamedTuple):
    """The chats of which the actor is a member."""

    actor: int
    page: Page | None = None


class LookUpUsers(NamedTuple):
    """The users with these ids: who is who in a chat."""

    actor: int
    user_ids: tuple[int, ...]


class FindUser(NamedTuple):
    """The user with this name. It has no actor: a client that has lost its user's id has only the name."""

    username: str


WriteOnChat: TypeAlias = Join | Leave | MakePrivate | Invite | Manage | Describe | Send | SendAbout
Write: TypeAlias = CreateUser | CreateChat | OpenDirect | WriteOnChat
OnChat: TypeAlias = WriteOnChat | ReadMessages | ListMembers
Query: TypeAlias = ReadMessages | ListMembers | ListChats | LookUpUsers | FindUser
Command: TypeAlias = Write | Query


# --- replies ---------------------------------------------------------------------------------------------------


class UserCreated(NamedTuple):
    user_id: int
    as_of: int  # of the directory: users so far


class ChatCreated(NamedTuple):
    chat_id: int
    as_of: int  # always 1: the creation is the chat's first message


class ChatFound(NamedTuple):
    """The direct chat was there already."""

    chat_id: int
    as_of: int  # of the directory


class Posted(NamedTuple):
    """A message was appended: the reply to send, and to a join or leave that changed something."""

    seq: int
    message_id: int
    as_of: int  # always seq


class Unchanged(NamedTuple):
    """The answer to a command that asks for something that is so already: to a join by a member, for example."""

    as_of: int


class Messages(NamedTuple):
    items: tuple[Message, ...]
    as_of: int


class Members(NamedTuple):
    user_ids: tuple[int, ...]  # ascending
    as_of: int


class ChatSummary(NamedTuple):
    chat_id: int
    name: str
    as_of: int  # of that chat
    topic: str = ""
    user_id: int = 0  # of a direct chat: the other user


class Chats(NamedTuple):
    items: tuple[ChatSummary, ...]  # ascending by chat id
    as_of: int  # of the directory


class Users(NamedTuple):
    """The users that were looked up. An id or a name that no user has is left out."""

    items: tuple[User, ...]  # ascending by user id
    as_of: int  # of the directory


class Rejected(NamedTuple):
    """Refused, for good: the command had no effect and, under this transaction id, never will."""

    reason: str  # one of REASONS
    as_of: int


REASONS = (
    "unknown-user",
    "unknown-chat",
    "username-taken",
    "not-a-member",
    "transaction-reused",
    "no-such-message",
    "not-the-author",
    "not-invited",
    "not-allowed",
    "no-such-member",
    "no-such-user",
)

Reply: TypeAlias = (
    UserCreated | ChatCreated | ChatFound | Posted | Unchanged | Messages | Members | Chats | Users | Rejected
)
