"""Models of response bodies."""

from typing import Any, Literal

from pydantic import BaseModel, Field

from telegraft.impl.api.schemas.fields import AsOf, Body, Id, Line, NextId, NotificationLevel, Paragraph, Seq
from telegraft.impl.chat.commands import MessageKind
from telegraft.impl.chat.rules.timeline import MAX_OWN_SPELLINGS, MAX_REACTIONS, QUOTE_CHARACTERS
from telegraft.impl.chat.store.derived_tables.reactions import MAX_USERS
from telegraft.impl.chat.store.unread import UNREAD_WINDOW
from telegraft.impl.node.service import ComparisonResult


class SessionOpened(Body):
    token: str = Field(description="Send it in the header `Authorization: Bearer <token>`. It is shown only once.")
    session_id: Id
    user_id: Id


class SessionItem(Body):
    session_id: Id
    label: Line
    is_this: bool = Field(description="Whether the request was made in this session.")
    idle_s: int = Field(description="Seconds since the last recorded use. Use is recorded once an hour.")
    scope: Literal["all", "read", "post", "write", "webhook", "backup"] = Field(
        description="`all`, except for API tokens."
    )
    chat_id: Id | None = Field(description="The chat to which an API token is restricted; null if unrestricted.")
    ends_in_s: int | None = Field(description="Seconds until an API token expires; null if it has no fixed lifetime.")


class SessionList(Body):
    items: tuple[SessionItem, ...]


class SessionPage(SessionList):
    next: NextId


class ResetCode(Body):
    code: str = Field(description="Give it to the user. It works once, and is shown only once.")
    expires_at: str = Field(description="RFC 3339, UTC, in milliseconds.")


class Registration(Body):
    open: bool = Field(description="Whether anyone may register. Administrators can always create users.")


class JoinLinkCreated(Body):
    link_id: Id
    secret: str = Field(repr=False, description="Anyone with it can register. It is shown only once.")
    path: str = Field(repr=False, description="Append it to the web UI's origin to get the link.")
    expires_at: str = Field(description="RFC 3339, UTC, in milliseconds.")


class JoinLink(Body):
    link_id: Id
    issuer: Id
    label: Line
    chat_ids: tuple[Id, ...]
    expires_at: str = Field(description="RFC 3339, UTC, in milliseconds.")
    uses: int = Field(ge=0, description="The number of users who have registered with it.")


class JoinLinkList(Body):
    items: tuple[JoinLink, ...]


class LinkedChat(Body):
    chat_id: Id
    name: Line


class JoinOffer(Body):
    invited_by: str = Field(description="The username of the link's issuer; empty for a claim secret.")
    chats: tuple[LinkedChat, ...] = Field(description="The chats that a new user would join now.")


class StateMachineReply(Body):
    reply: Any = Field(description="The state machine's reply: any JSON value.")


class CommandDigest(Body):
    index: int = Field(ge=1, description="The index of the log entry.")
    digest: str = Field(description="A digest of the command's changes and reply.")
    command: str = Field(description="The start of the command.")


class StateMachineDigests(Body):
    items: tuple[CommandDigest, ...]


class StateMachineDigestPage(StateMachineDigests):
    next: int | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class Done(Body):
    """The request succeeded, whether or not it changed anything."""


class UserItem(Body):
    user_id: Id
    username: str
    name: Line = Field(default="", description="The display name; empty if not set.")
    about: Line = Field(default="", description="The user's self-description.")
    is_administrator: bool = Field(
        default=False, exclude_if=lambda role: not role, description="If false, present only in `/v1/users/me`."
    )


class User(UserItem):
    as_of: AsOf


class Caller(User):
    is_administrator: bool = False


class UserList(Body):
    """The matching users. Unknown ids and names are omitted."""

    items: tuple[UserItem, ...]
    as_of: AsOf


class UserPage(Body):
    """Users in the order of their usernames."""

    items: tuple[UserItem, ...]
    as_of: AsOf
    next: str | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class OpenChat(Body):
    chat_id: Id
    name: Line
    topic: Paragraph = Field(description="Empty if not set.")
    is_member: bool = Field(description="Whether the caller has joined the chat.")


class OpenChatPage(Body):
    items: tuple[OpenChat, ...]
    as_of: AsOf
    next: NextId


class Chat(Body):
    chat_id: Id
    name: Line
    as_of: AsOf


class ListedChat(Chat):
    topic: Paragraph = Field("", exclude_if=lambda topic: not topic, description="The chat's topic, if set.")
    user_id: Id | None = Field(
        None, exclude_if=lambda user_id: user_id is None, description="The other user, in a direct chat."
    )


class DirectChat(Body):
    chat_id: Id
    created: bool = Field(description="Whether this request created the chat.")
    as_of: AsOf


class Activity(Body):
    """An item of a chat's timeline. Sort by `message_id`, as a number, to order chats by activity."""

    seq: Seq
    message_id: Id
    sent_at: str = Field(description="RFC 3339, UTC, in milliseconds.")
    id_ahead_ms: int = Field(0, exclude_if=lambda ahead_ms: not ahead_ms, description="As in a message.")


class OwnChat(ListedChat):
    """A chat as one of its members sees it."""

    read: int = Field(ge=0, description="The last message that the caller has read; 0: none.")
    unread: int = Field(
        ge=0,
        le=UNREAD_WINDOW,
        description=f"Unread texts and replies by others and by bots, except deleted ones; capped at {UNREAD_WINDOW}.",
    )
    mentions: int = Field(
        ge=0, le=UNREAD_WINDOW, description=f"Unread mentions of the caller, of any age; capped at {UNREAD_WINDOW}."
    )
    private: bool = Field(description="Whether joining needs an invitation; also true for a direct chat.")
    muted: bool = Field(description="Whether the caller wants no notifications from this chat.")
    last_activity: Activity | None = Field(
        None,
        exclude_if=lambda activity: activity is None,
        description="The newest item.",
    )
    notify: NotificationLevel
    notifications: int = Field(
        ge=0, le=UNREAD_WINDOW, description=f"Unread messages that notify the caller; capped at {UNREAD_WINDOW}."
    )
    last_notification: Activity | None = Field(description="The newest of them; null if there is none.")
    first_addressed: int = Field(
        0,
        exclude_if=lambda seq: not seq,
        description="The `seq` of the oldest, in a group chat at the level `addressed`, unless the count is capped.",
    )


class Marker(Body):
    read: Seq = Field(description="The marker's position, which may be beyond the requested one.")
    as_of: AsOf


class Roles(Body):
    owner: Id | None = Field(description="The owner; null in a direct chat.")
    moderators: tuple[Id, ...]
    as_of: AsOf


class RolePage(Roles):
    next: NextId


class Invitation(Body):
    chat_id: Id
    name: Line
    private: bool
    invited_by: Id
    notification: Activity | None = Field(None, description="The message that invited the caller.")


class InvitationPage(Body):
    items: tuple[Invitation, ...]
    as_of: AsOf
    next: NextId


class MembershipChanged(Body):
    """The request changed the chat, and the message `seq` in that chat records the change."""

    chat_id: Id
    changed: Literal[True] = True
    seq: Seq
    message_id: Id
    as_of: AsOf


class MembershipUnchanged(Body):
    """The chat was already in the requested state."""

    changed: Literal[False] = False
    as_of: AsOf


class Sent(Body):
    seq: Seq
    message_id: Id
    as_of: AsOf


class SentOfBatch(Sent):
    status: Literal[201]


class AttachedFile(Body):
    file_id: Id
    name: str
    size: int = Field(ge=0, description="In bytes.")


class Upload(AttachedFile):
    chunk_bytes: int = Field(description="The size of every chunk but the last.")
    as_of: AsOf


class SentUpload(Upload):
    """A file, and the message in which it was posted."""

    seq: Seq
    message_id: Id


class Granted(Body):
    """The request succeeded, and added no message to the chat."""

    as_of: AsOf


class FileUsage(Body):
    files: int = Field(ge=0, description="The number of stored files and unsent uploads.")
    used_bytes: int = Field(ge=0, description="Their total size.")
    quota_bytes: int = Field(ge=0, description="The configured limit on that total; 0 if files are turned off.")
    max_file_bytes: int = Field(ge=0, description="The limit on one file.")
    effective_quota_bytes: int = Field(ge=0, description="The limit in effect: less than `quota_bytes` on a low disk.")


class StoredFile(Body):
    file_id: Id
    chat_id: Id
    author: Id
    seq: int = Field(ge=0, description="The message that has the file; 0 for an unsent upload.")
    size: int = Field(ge=0, description="In bytes.")
    created_at: str = Field(description="When the upload began. RFC 3339, UTC, in milliseconds.")
    id_ahead_ms: int = Field(0, exclude_if=lambda ahead_ms: not ahead_ms, description="As in a message.")


class StoredFilePage(Body):
    items: tuple[StoredFile, ...]
    next: NextId


class MessageItem(Body):
    seq: Seq
    message_id: Id
    kind: MessageKind
    author: Id
    txn_id: str
    text: str = Field(description="For `direct`, and the kinds from `invite` to `unban`: the affected user's id.")
    about: Seq | None = Field(None, description="The `seq` that a reply, edit, deletion or reaction refers to.")
    sent_at: str = Field(description="RFC 3339, UTC, in milliseconds.")
    id_ahead_ms: int | None = Field(None, description="How far the time in `message_id` is after `sent_at`, if at all.")
    files: tuple[AttachedFile, ...] = Field(
        (), exclude_if=lambda files: not files, description="Absent if the message has none."
    )
    bot: str | None = Field(
        None,
        exclude_if=lambda bot: not bot,
        description="The label of the webhook that posted it, whose creator is the `author`; otherwise absent.",
    )


class MessagePage(Body):
    items: tuple[MessageItem, ...]
    as_of: AsOf
    next: Seq | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class Quote(Body):
    """The message to which a reply refers."""

    seq: Seq
    author: Id
    text: str = Field(description=f"The first {QUOTE_CHARACTERS} characters, as last edited.")
    deleted: bool
    bot: str | None = Field(None, exclude_if=lambda bot: not bot, description="As in a message.")


class Reaction(Body):
    text: str
    count: int = Field(ge=1, description="The number of users who give it, in any spelling.")
    users: tuple[Id, ...] = Field(description=f"At most {MAX_USERS} of them, ascending.")
    own: tuple[str, ...] = Field(
        description=f"The spellings that the caller gives, at most {MAX_OWN_SPELLINGS}. Send each to take it back."
    )


class TimelineItem(MessageItem):
    """A message of any kind but `edit`, `delete` and `react`, with those applied."""

    edited: bool
    deleted: bool = Field(description="If true, it has no text, files, edit mark, quote or reactions.")
    quote: Quote | None
    reactions: tuple[Reaction, ...] = Field(description=f"The oldest {MAX_REACTIONS}.")
    more_reactions: bool


class Timeline(Body):
    items: tuple[TimelineItem, ...] = Field(description="The oldest first.")
    as_of: AsOf
    position: Id = Field(description="Subscribe with it as `since` to receive the entries after `as_of`.")
    previous: Seq | None = Field(description="Send it as `before` to get older items; null on the first page.")
    next: Seq | None = Field(description="Send it as `after` to get newer items; null on the last page.")


class ReactionEntry(Body):
    seq: Seq
    author: Id
    text: str = Field(description="The reaction, spelled as in the timeline.")
    active: bool = Field(description="Whether the author gives the reaction now, in this entry's spelling.")


class ReactionPage(Body):
    items: tuple[ReactionEntry, ...]
    as_of: AsOf
    next: Seq | None = Field(description="Send it as `after` to get the following page; null on the last page.")


class Event(MessageItem):
    chat_id: Id


class News(Body):
    items: tuple[Event, ...]
    position: Id = Field(description="Send it as `since` to continue; valid on every node.")
    more: bool = Field(description="Whether more messages are available now.")


class FoundPage(Body):
    """Messages from several chats, newest first."""

    items: tuple[Event, ...]
    as_of: AsOf
    next: Id | None = Field(
        description="Send it as `before` to get the next page; null at the end. A short or empty page may "
        "still be followed by others."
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


class SafetyCopy(Body):
    """Files that a repair or an operator has set aside in a data directory. They may hold deleted data."""

    name: str = Field(description="The path in the data directory.")
    cause: str = Field(description="`log-repair`, `snapshot-repair`, `state-repair`, `operator` or `earlier-release`.")
    size_bytes: int
    expires: bool = Field(description="Whether the node will erase it. If not, it stays until an operator removes it.")


class Comparison(Body):
    """The last comparison of a node's state with those of its peers."""

    result: ComparisonResult = Field(
        description="`confirmed`: a majority has the same state. `diverged`: a majority has another. `disputed`: "
        "states differ without a majority. `alone`: the node is the only voter. `unconfirmed`: too few took part."
    )
    index: int = Field(description="The log entry after which the states were compared.")
    age_ms: int


class StatesCompared(Body):
    """The result of a comparison of the members' states."""

    verdict: Literal["equal", "different", "unknown"] = Field(
        description="`unknown`: no difference was found, but some member's state was not confirmed."
    )
    index: int = Field(description="The log entry after which the states were compared.")
    members: dict[int, ComparisonResult] = Field(description="Node id to result, as in a node's status.")


class Status(Body):
    """A node's current status and view of the cluster."""

    cluster: str
    node_id: int
    run_id: str = Field(description="Changes at every start of the process.")
    incarnation: Id = Field(description="The unique id that the data directory got when it was formatted or repaired.")
    membership: Literal["voter", "learner", "waiting", "removed", "superseded"] = Field(
        description="The node's membership state. `waiting`: not yet added. `superseded`: the cluster knows "
        "another data directory under this node id."
    )
    role: str
    term: int
    leader_id: int = Field(description="0 if no leader is known.")
    leader_url: str = Field(description="Empty if no leader is known.")
    commit_index: int
    applied_index: int
    last_index: int
    configuration_index: int = Field(description="The log index of the current configuration; 0 for the initial one.")
    peer: str = Field(description="The address at which other nodes reach this one.")
    url: str = Field(description="The address at which clients reach this one.")
    peers: dict[int, str] = Field(description="Node id to HTTP address, this node included.")
    refuses_reads: str = Field(
        "",
        description="Why the node serves only stale reads (`disk-full`, `catching-up`, `read-timeout`), or none "
        "(the name of an alarm); otherwise empty.",
    )
    needs_sessions: bool = Field(
        False, description="Whether login is required. If not, the `Telegraft-User` header is trusted."
    )
    certificate_days: int | None = Field(
        None, description="Days until the node's earliest certificate expiry; null without certificates."
    )
    write_ms: float | None = Field(
        None,
        description="The latency of the last sampled write, from arrival until applied; null if the node is "
        "not the leader or has no sample from the last 10 s.",
    )
    snapshot_progress_bytes: int = Field(
        0, description="The bytes of snapshots written, received, verified and imported since the process started."
    )
    version: str = Field("", description="The node's version of Telegraft; empty if unknown.")
    epoch: str = Field("0", description="Changes whenever the cluster is restored from a backup; 0 if it never was.")
    alarms: dict[str, str] = Field({}, description="The node's active alarms: what happened and what to do, by name.")
    comparison: Comparison | None = Field(None, description="Null if there was none since the node started.")
    safety_copies: tuple[SafetyCopy, ...] = Field((), description="What is set aside in the node's data directory.")


class MemberState(Body):
    """The role, health and replication progress of one cluster member, as the leader sees them."""

    node_id: int
    incarnation: Id
    peer: str
    url: str
    role: Literal["voter", "learner", "joining", "leaving"]
    awaits_vote: bool = Field(False, description="Whether it is a learner only until its repair has ended.")
    match_index: int = Field(description="The last log index known to be durable on the member; 0 if unknown.")
    behind: int = Field(
        description="The entries that the member lacks, plus those that it has not applied while it is catching up. "
        "At least 1 while it is unreachable."
    )
    state: Literal["healthy", "lagging", "alarm", "out-of-service", "disk-full", "unreachable"] = Field(
        description="`lagging`: catching up, or more than a second behind. `alarm`, `out-of-service`: see `alarms`."
    )
    reachable: bool | None = Field(description="Whether the member answers the leader's heartbeats.")
    last_contact_ms: int | None = Field(
        description="The time since the member last answered; null if it has not answered this leader."
    )
    applied_index: int | None = Field(description="The applied index that it last reported; null if unknown.")
    version: str | None = Field(description="The version of Telegraft that it last reported; null if unknown.")
    alarms: dict[str, str] = Field({}, description="The alarms that it last reported, as in its status.")
    comparison: Comparison | None = Field(None, description="The last comparison that it reported; null if unknown.")
    safety_copies: tuple[SafetyCopy, ...] = Field((), description="The safety copies that it last reported.")


class Cluster(Body):
    """The cluster's current state, as seen by the leader."""

    cluster: str
    configuration_index: int = Field(description="The log index of the current configuration; 0 for the initial one.")
    configuration_term: int = Field(
        description="The term of that entry; 0 if it is committed and too old for the leader to know its term."
    )
    changing: bool = Field(description="Whether a membership change is in progress.")
    leader_id: int
    term: int
    commit_index: int
    last_index: int
    members: tuple[MemberState, ...]


class ClusterHealth(Cluster):
    """The cluster's current state with an overall verdict."""

    status: Literal["healthy", "degraded", "unavailable"] = Field(
        description="`healthy`: every member is. `degraded`: some member is not, or a membership change is in "
        "progress. `unavailable`: no majority of the voters is in service and can store writes."
    )


class ClusterChanged(Body):
    configuration_index: int = Field(description="The log index of the new, committed configuration.")


class LeadershipTransferred(Body):
    """An election has started; `GET /v1/status` reports the new leader."""

    target: int


class Health(Body):
    status: Literal["alive", "ready"]


class FieldError(BaseModel):
    field: str
    detail: str


class ProblemDetails(BaseModel):
    """An error response (RFC 9457). `type` is a stable identifier of the kind of error. `reason` and `as_of` give
    details if the state machine rejected the request."""

    type: str
    title: str
    status: int
    detail: str
    reason: str | None = None
    as_of: int | None = None
    errors: tuple[FieldError, ...] | None = None
    limit_bytes: int | None = None


class SentBatch(Body):
    """One outcome per message, in request order. `status` is what the message would have received on its own."""

    outcomes: tuple[SentOfBatch | ProblemDetails, ...]
