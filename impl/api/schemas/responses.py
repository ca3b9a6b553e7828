"""Models of the bodies of answers."""

from __future__ import annotations

from typing import Any, Literal

from pydantic import BaseModel, Field

from impl.api.schemas.fields import AsOf, Body, Id, NextId, Seq
from impl.chat.commands import MessageKind
from impl.chat.rules.user_views import COUNTED


class SessionOpened(Body):
    token: str = Field(description="Send it in the header `Authorization: Bearer <token>`. It is shown only once.")
    session_id: Id
    user_id: Id


class SessionItem(Body):
    session_id: Id
    label: str
    is_this: bool = Field(description="Whether the request was made in this session.")
    idle_s: int = Field(description="Since its last use that was noted. Uses are noted once an hour.")
    scope: Literal["all", "read", "write"] = Field(description="`all`, except for the token of a program.")
    chat_id: Id | None = Field(description="The only chat in which a program's token counts; null: it counts in all.")
    ends_in_s: int | None = Field(description="When a program's token ends; null: when nobody uses it, or ends it.")


class SessionList(Body):
    items: tuple[SessionItem, ...]


class SessionPage(SessionList):
    next: NextId


class StateMachineReply(Body):
    reply: Any = Field(description="What the program has answered: any JSON.")


class CommandDigest(Body):
    index: int = Field(ge=1, description="Of the entry of the log.")
    digest: str = Field(description="Of all that the command changed, and of its reply.")
    command: str = Field(description="Its beginning.")


class StateMachineDigests(Body):
    items: tuple[CommandDigest, ...]


class StateMachineDigestPage(StateMachineDigests):
    next: int | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class Done(Body):
    """It is as was asked, whether that changed anything or not."""


class UserItem(Body):
    user_id: Id
    username: str
    name: str = Field(default="", description="What the user wants to be called; empty: it does not say.")
    about: str = Field(default="", description="What the user says of itself.")


class User(UserItem):
    as_of: AsOf


class UserList(Body):
    """The users that were found. An id or a name that no user has is left out."""

    items: tuple[UserItem, ...]
    as_of: AsOf


class Chat(Body):
    chat_id: Id
    name: str
    as_of: AsOf


class ListedChat(Chat):
    topic: str = Field(
        "", exclude_if=lambda topic: not topic, description="What the chat is about, if somebody has said it."
    )
    user_id: Id | None = Field(
        None, exclude_if=lambda user_id: user_id is None, description="Only of a direct chat: the other user."
    )


class DirectChat(Body):
    chat_id: Id
    created: bool = Field(description="Whether it is new.")
    as_of: AsOf


class OwnChat(ListedChat):
    """A chat as one of its members sees it."""

    read: int = Field(ge=0, description="The last message that the caller has read; 0: none.")
    unread: int = Field(
        ge=0,
        le=COUNTED,
        description=f"Texts and replies of others after it, among the last {COUNTED} messages of the chat.",
    )
    mentions: int = Field(
        ge=0, le=COUNTED, description=f"Those after it that mention the caller, however old; {COUNTED}: or more."
    )


class Marker(Body):
    read: Seq = Field(description="Where the marker is now: it may have been further before.")
    as_of: AsOf


class Roles(Body):
    owner: Id | None = Field(description="The owner; null in a chat of two people.")
    moderators: tuple[Id, ...]
    as_of: AsOf


class RolePage(Roles):
    next: NextId


class MembershipChanged(Body):
    """Something is so that was not so before: a message of the chat says it."""

    chat_id: Id
    changed: Literal[True] = True
    seq: Seq
    message_id: Id
    as_of: AsOf


class MembershipUnchanged(Body):
    """The wish was already true."""

    changed: Literal[False] = False
    as_of: AsOf


class Sent(Body):
    seq: Seq
    message_id: Id
    as_of: AsOf


class SentOfBatch(Sent):
    status: Literal[201]


class MessageItem(Body):
    seq: Seq
    message_id: Id
    kind: MessageKind
    author: Id
    txn_id: str
    text: str = Field(description="With `direct`, and `invite` to `owner`: the id of the user to whom it is done.")
    about: Seq | None = Field(None, description="Only with the last four kinds: the message that this one is about.")
    sent_at: str = Field(description="RFC 3339, UTC, in milliseconds.")


class MessagePage(Body):
    items: tuple[MessageItem, ...]
    as_of: AsOf
    next: Seq | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class Event(MessageItem):
    chat_id: Id


class News(Body):
    items: tuple[Event, ...]
    position: Id = Field(description="Send it as `since` to get what follows; it is good at every node.")
    more: bool = Field(description="Whether there is more already.")


class FoundPage(Body):
    """Messages out of several chats, the newest first."""

    items: tuple[Event, ...]
    as_of: AsOf
    next: Id | None = Field(
        description="Send it as `before` to go on; null at the end. A page may have fewer messages than there are, or "
        "none, and be followed by others."
    )


class MemberList(Body):
    items: tuple[Id, ...]
    as_of: AsOf


class MemberPage(MemberList):
    next: NextId


class ChatList(Body):
    items: tuple[ListedChat, ...]
    as_of: AsOf


class ChatPage(Body):
    items: tuple[OwnChat, ...]
    as_of: AsOf
    next: NextId


class Status(Body):
    """What one node knows of itself and its cluster, at one instant."""

    cluster: str
    node_id: int
    run_id: str = Field(description="Changes at every start of the process.")
    incarnation: Id = Field(description="Of the data directory: each that was ever formatted has its own.")
    membership: Literal["voter", "learner", "waiting", "removed", "superseded"] = Field(
        description="What this node is in the group; `waiting`: to be added for the first time; `superseded`: the "
        "group knows another data directory as this node."
    )
    role: str
    term: int
    leader_id: int = Field(description="0 while none is known.")
    leader_url: str = Field(description="Empty while none is known.")
    commit_index: int
    applied_index: int
    last_index: int
    configuration_index: int = Field(description="Of the log entry that made the group as it is; 0: as founded.")
    peer: str = Field(description="The address at which other nodes reach this one.")
    url: str = Field(description="The address at which clients reach this one.")
    peers: dict[int, str] = Field(description="Node id to HTTP address, this node included.")
    refuses_reads: str = Field(
        "", description="Why this node answers stale reads only (`disk-full`); empty: it answers all."
    )
    needs_sessions: bool = Field(
        False, description="Whether one has to log in; else the header `Telegraft-User` is believed."
    )
    refuses_users: str = Field(
        "",
        description="Why this node serves no users (`reachable`: others can reach it, and nobody has to log in to its "
        "group); empty: it does.",
    )
    certificate_days: int | None = Field(
        None, description="Until the first certificate of this node expires; null: it has none."
    )
    write_ms: float | None = Field(
        None,
        description="What the latest measured write has taken at this node, from its arrival until it was applied; "
        "null: this node does not lead, or has measured none for 10 s.",
    )


class MemberState(Body):
    """One member as the leader sees it."""

    node_id: int
    incarnation: Id
    peer: str
    url: str
    role: Literal["voter", "learner", "joining", "leaving"]
    match_index: int = Field(description="Of the last log entry that it is known to hold, durable; 0: unknown.")
    behind: int = Field(description="Entries of the leader's log that it is not known to hold.")


class Cluster(Body):
    """The group at one instant, as the leader sees it."""

    cluster: str
    configuration_index: int = Field(description="Of the log entry that made the group as it is; 0: as founded.")
    configuration_term: int = Field(
        description="Of the same entry; 0: so old that the leader knows no more than that it is committed."
    )
    changing: bool = Field(description="A change of the group is under way: wait until it is done.")
    leader_id: int
    term: int
    commit_index: int
    last_index: int
    members: tuple[MemberState, ...]


class ClusterChanged(Body):
    configuration_index: int = Field(description="Of the log entry that made the group as it is now; committed.")


class LeadershipTransferred(Body):
    """Another election has begun; `GET /v1/status` says who leads."""

    target: int


class Health(Body):
    status: Literal["alive", "ready"]


class FieldError(BaseModel):
    field: str
    detail: str


class ProblemDetails(BaseModel):
    """RFC 9457. `type` never changes once published; `reason` and `as_of` together are the state machine's refusal."""

    type: str
    title: str
    status: int
    detail: str
    reason: str | None = None
    as_of: int | None = None
    errors: tuple[FieldError, ...] | None = None


class SentBatch(Body):
    """One outcome for each message, in the order of the request: ``status`` is that of a request for it alone."""

    outcomes: tuple[SentOfBatch | ProblemDetails, ...]
