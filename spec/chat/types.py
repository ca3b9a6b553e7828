"""State, commands, queries and responses of the chat service. ``telegraft.spec.chat.chats`` gives their meaning."""

from typing import NamedTuple, TypeAlias

# --- contents of a chat ----------------------------------------------------------------------------------------


class Message(NamedTuple):
    """One entry of a chat's log. ``seq`` counts from 1 without gaps; ``message_id`` is unique and grows with it."""

    seq: int
    message_id: int
    kind: str  # "create", "direct", "join", "leave", "private", "invite", "decline", "text", ABOUT, MANAGE or DESCRIBE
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
    guests: frozenset[int] | None = None  # the users who were admitted to a private chat; None: it is open
    owner: int = 0  # 0: it is a direct chat
    moderators: frozenset[int] = frozenset()  # members
    topic: str = ""
    banned: frozenset[int] = frozenset()
    invitations: frozenset[tuple[int, int]] = frozenset()  # the pending ones, as (user, invited by)
    replaced: frozenset[tuple[int, int]] = frozenset()  # what the pending ones replaced, in the same form
    bots: tuple[tuple[int, str], ...] = ()  # the messages of bots, as (seq, label), ascending
    departed: frozenset[int] = frozenset()  # the users whose last own act in the chat was to leave it

    @property
    def invited(self) -> frozenset[int]:
        """The users who have a pending invitation."""
        return frozenset(user_id for user_id, _ in self.invitations)

    @property
    def as_of(self) -> int:
        """The length of the log: the sequence number of the last message."""
        return len(self.messages)


class StoredResponse(NamedTuple):
    """A command and its response, stored so that a retry with the same transaction id gets the same response."""

    scope: tuple[int | str, ...]
    command: Transaction
    reply: Reply | UploadBegun
    time_ms: int  # log time at which it was given


class Correction(NamedTuple):
    """The ids above ``after_id`` hold a time that is ``ahead_ms`` after the true one, up to the next correction."""

    after_id: int
    ahead_ms: int
    stamp_ms: int  # the latest time in any stamp when it was made


class State(NamedTuple):
    users: tuple[User, ...] = ()
    chats: tuple[Chat, ...] = ()
    responses: tuple[StoredResponse, ...] = ()  # in the order of time_ms
    last_id: int = 0  # the greatest id assigned
    time_ms: int = 0  # log time
    stamp_ms: int = 0  # the latest time in any stamp
    closed_names: frozenset[str] = frozenset()  # names of closed accounts, which are never reused
    corrections: tuple[Correction, ...] = ()  # ascending by after_id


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
    private: bool = False


class OpenDirect(NamedTuple):
    """Find or create the direct chat between the actor and a user."""

    actor: int
    txn_id: str
    user_id: int
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message that this command appends: the other user's id."""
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
    """Let only the owner and invited users join a chat. Only its owner and moderators may do so."""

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
        """The text of the message that this command appends: the invited user's id."""
        return str(self.user_id)


class Decline(NamedTuple):
    """Decline one's pending invitation to a chat."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


ROLES = ("moderator", "member", "owner")
"""Kinds of ``Manage`` that assign a role. Only the owner may use them; "owner" transfers the chat."""

MANAGE = ("remove", "uninvite", *ROLES, "ban", "unban")
"""Kinds of messages that record an action on a user of the chat."""


class Manage(NamedTuple):
    """Remove a member, revoke an unused invitation, assign a role, or ban or unban a user. A removed member needs a new
    invitation to rejoin a private chat."""

    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of MANAGE
    user_id: int
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text of the message that this command appends: the affected user's id."""
        return str(self.user_id)


DESCRIBE = ("name", "topic")
"""Kinds of messages that set the chat's name or topic to their text."""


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


class SendAsBot(NamedTuple):
    """Send a text under the label of the session's webhook token. See ``telegraft.spec.chat.bots``."""

    actor: int
    chat_id: int
    txn_id: str
    text: str
    proposed_id: int = 0


ABOUT = ("reply", "edit", "delete", "react")
"""Kinds of messages that refer to another message. Only its author may edit it, or delete it without a role."""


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
        """The text of this reply, edit, deletion or reaction: the target message's number, then the content."""
        return f"{self.seq} {self.remark}"


class BeginUpload(NamedTuple):
    """Announce a file, whose chunks follow. See ``telegraft.spec.chat.files``."""

    actor: int
    chat_id: int
    txn_id: str
    name: str
    size: int  # in bytes
    quota_bytes: int = 0  # of the cluster; the leader sets it, like the stamp
    proposed_id: int = 0


class SendFiles(NamedTuple):
    """Send a text or reply with the actor's uploads. See ``telegraft.spec.chat.files``."""

    actor: int
    chat_id: int
    txn_id: str
    text: str
    file_ids: tuple[int, ...]
    about: int = 0  # of a reply: the number of the message to which it refers
    proposed_id: int = 0


class ReadMessages(NamedTuple):
    """Query for at most ``limit`` messages of a chat with ``seq > after``, oldest first."""

    actor: int
    chat_id: int
    after: int
    limit: int


class Page(NamedTuple):
    """A page of a list sorted by id: at most ``limit`` items with ids above ``after``.

    The next page starts after the last id of this one, so an item that stays in the list appears on exactly one page,
    whatever is added or removed meanwhile.
    """

    after: int
    limit: int


class ListMembers(NamedTuple):
    actor: int
    chat_id: int
    page: Page | None = None  # None: all of them


class ListChats(NamedTuple):
    """Query for the chats of which the actor is a member."""

    actor: int
    page: Page | None = None


class LookUpUsers(NamedTuple):
    """Query for the users with these ids."""

    actor: int
    user_ids: tuple[int, ...]


class FindUser(NamedTuple):
    """Query for the user with this name. It needs no actor, so that a client can recover its own lost user id."""

    username: str


WriteOnChat: TypeAlias = Join | Leave | MakePrivate | Invite | Decline | Manage | Describe | Send | SendAbout
Write: TypeAlias = CreateUser | CreateChat | OpenDirect | WriteOnChat
OnChat: TypeAlias = WriteOnChat | ReadMessages | ListMembers
Query: TypeAlias = ReadMessages | ListMembers | ListChats | LookUpUsers | FindUser
Command: TypeAlias = Write | Query

Transaction: TypeAlias = Write | BeginUpload | SendFiles
"""The commands whose response is stored for retries."""

DENIED_TO_TOKENS = (CreateUser,)
"""The commands of this module that no API token may send."""


# --- replies ---------------------------------------------------------------------------------------------------


class UserCreated(NamedTuple):
    user_id: int
    as_of: int  # of the directory: users so far


class ChatCreated(NamedTuple):
    chat_id: int
    as_of: int  # 1: the creation is the chat's first message; 2 if the chat was created private


class ChatFound(NamedTuple):
    """Response to ``OpenDirect`` if the direct chat already existed."""

    chat_id: int
    as_of: int  # of the directory


class Posted(NamedTuple):
    """Response to a command that appended a message to a chat, such as a send, join or leave."""

    seq: int
    message_id: int
    as_of: int  # always seq


class UploadBegun(NamedTuple):
    file_id: int
    as_of: int


class Unchanged(NamedTuple):
    """Response to a command whose effect already holds, such as a join by a member."""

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
    """The users that were found. Unknown ids and names are omitted."""

    items: tuple[User, ...]  # ascending by user id
    as_of: int  # of the directory


class Rejected(NamedTuple):
    """Final rejection: the command had no effect and never will under this transaction id."""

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
    "banned",
)

Reply: TypeAlias = (
    UserCreated | ChatCreated | ChatFound | Posted | Unchanged | Messages | Members | Chats | Users | Rejected
)
