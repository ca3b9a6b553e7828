"""Models of request bodies."""

from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field

from telegraft.impl.api.schemas.fields import (
    CLEAN_LINE,
    CLEAN_PARAGRAPH,
    TXN_PATTERN,
    VISIBLE,
    Address,
    Body,
    Id,
    NotificationLevel,
    Seq,
)
from telegraft.impl.chat.commands import MAX_FILES, MAX_LINK_CHATS, MAX_LINK_MS
from telegraft.impl.chat.text import clean_file_name
from telegraft.impl.http import limits
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.runtime.node_ids import MAX_NODE_ID

Password = Annotated[str, Field(min_length=limits.PASSWORD_MIN_CHARACTERS, max_length=limits.PASSWORD_MAX_CHARACTERS)]
AnyPassword = Annotated[str, Field(max_length=limits.TYPED_PASSWORD_MAX_CHARACTERS)]
Label = Annotated[str, Field(max_length=limits.LABEL_MAX_CHARACTERS), CLEAN_LINE]
TokenLabel = Annotated[str, Field(min_length=1, max_length=limits.LABEL_MAX_CHARACTERS), CLEAN_LINE, VISIBLE]
ChatName = Annotated[str, Field(min_length=1, max_length=limits.CHAT_NAME_MAX_CHARACTERS), CLEAN_LINE, VISIBLE]
Topic = Annotated[str, Field(max_length=limits.CHAT_TOPIC_MAX_CHARACTERS), CLEAN_PARAGRAPH]
DisplayName = Annotated[str, Field(max_length=limits.NAME_MAX_CHARACTERS, pattern=limits.LINE_PATTERN), CLEAN_LINE]
FileName = Annotated[
    str, Field(min_length=0, max_length=limits.FILE_NAME_MAX_CHARACTERS), AfterValidator(clean_file_name)
]
About = Annotated[str, Field(max_length=limits.ABOUT_MAX_CHARACTERS, pattern=limits.LINE_PATTERN), CLEAN_LINE]


class NewUser(Body):
    username: str = Field(min_length=1, max_length=limits.USERNAME_MAX_CHARACTERS, pattern=limits.USERNAME_PATTERN)
    password: Password | None = Field(None, description="Required for the user to log in.")
    join_secret: str | None = Field(
        None,
        max_length=200,
        repr=False,
        description="The secret of a join link. The user joins its chats, and registration may be closed. With a "
        "node's claim secret instead, the user becomes an administrator.",
    )


class NewJoinLink(Body):
    chat_ids: tuple[Id, ...] = Field(
        min_length=0, max_length=MAX_LINK_CHATS, description="Chats of the caller, which each new user joins."
    )
    label: Label = Field("", description="A label for the link, which only administrators see.")
    lasts_s: int = Field(limits.JOIN_LINK_DEFAULT_S, ge=1, le=MAX_LINK_MS // 1000, description="Lifetime in seconds.")


class JoinSecret(Body):
    secret: str = Field(max_length=200, repr=False, description="What follows `#join/` in a join link.")


class NewSession(Body):
    username: str = Field(max_length=limits.USERNAME_MAX_CHARACTERS)
    password: AnyPassword
    label: Label = Field("", description="A label for the session.")


class NewToken(Body):
    """An API token for a program that acts on the caller's behalf."""

    label: TokenLabel = Field(description="A label for the token.")
    scope: Literal["read", "post", "write", "webhook", "backup"] = Field(
        "read",
        description="`post` also sends, replies, reacts and marks as read. `write` also edits, deletes and manages "
        "chats. `webhook` reads nothing, and only sends texts to `chat_id`, which it requires. `backup` only "
        "downloads backups. Only an administrator can grant it, and it ends with that role.",
    )
    chat_id: Id | None = Field(None, description="Restricts the token to one chat; by default, all chats.")
    lasts_s: int | None = Field(
        None, ge=1, le=limits.TOKEN_LIFETIME_MAX_S, description="Lifetime in seconds; default: unlimited."
    )


class NewPassword(Body):
    """A password change. It ends the user's other sessions, API tokens, and issued reset codes and join links."""

    old: AnyPassword = Field("", description="Empty if the user has none yet.")
    new: Password


class AnotherPassword(Body):
    """A password reset. It ends all of the user's sessions."""

    new: Password


class PasswordReset(Body):
    """A new password, authorized by an administrator's one-time code. It ends all of the user's sessions."""

    username: str = Field(max_length=limits.USERNAME_MAX_CHARACTERS)
    code: str = Field(max_length=200)
    password: Password


class ClosedAccount(Body):
    """Confirmation for closing an account. The account's data is permanently deleted, except for its messages."""

    password: AnyPassword = Field("", description="The caller's password; empty if none is set.")


class Claim(Body):
    claim: str = Field(max_length=200, description="The contents of a node's claim file.")


class NewChat(Body):
    name: ChatName
    private: bool = Field(False, description="Only invited users may join.")


class NewName(Body):
    name: ChatName


class NewTopic(Body):
    topic: Topic = Field(description="Empty for none.")


class NewRole(Body):
    role: Literal["moderator", "member", "owner"] = Field(
        description="A chat has one owner, so `owner` transfers ownership."
    )


class NewMessage(Body):
    text: str = Field(
        "",
        max_length=limits.TEXT_MAX_CHARACTERS,
        description="Required, unless the message has `files`: then it defaults to their names.",
    )
    kind: Literal["text", "reply", "edit", "react"] = Field("text", description="All but `text` need `about`.")
    about: Seq | None = Field(None, description="The message that is replied to, edited, or reacted to.")
    files: tuple[Id, ...] = Field(
        (),
        min_length=0,
        max_length=MAX_FILES,
        description="For a text or a reply: the ids of the caller's complete uploads.",
    )


class NewUpload(Body):
    name: FileName = Field(description="The response has it as it is stored.")
    size: int = Field(ge=0, le=ID_MAX, description="In bytes.")


class MessageOfBatch(Body):
    chat_id: Id
    txn_id: str = Field(pattern=TXN_PATTERN)
    text: str = Field(min_length=1, max_length=limits.TEXT_MAX_CHARACTERS)


class NewMessages(Body):
    """Messages for any of the caller's chats. Order is preserved within each chat."""

    messages: tuple[MessageOfBatch, ...] = Field(min_length=1, max_length=limits.BATCH_MAX_MESSAGES)


class NewProfile(Body):
    """Free-form profile text, which the service does not interpret."""

    name: DisplayName = Field("", description="The display name, which need not be unique.")
    about: About = ""


class NewMarker(Body):
    read: Seq = Field(description="The last message that the caller has read.")


class NewNotificationLevel(Body):
    notify: NotificationLevel


class NewCommand(Body):
    command: Any = Field(description="Any JSON value; passed to the state machine.")


class NewQuery(Body):
    query: Any = Field(description="Any JSON value; passed to the state machine.")


class Credits(Body):
    credits: int = Field(ge=1, le=limits.CREDITS_MAX, description="The number of additional messages to deliver.")


class MemberBody(Body):
    """One node in the requested cluster membership."""

    node_id: int = Field(ge=1, le=MAX_NODE_ID)
    incarnation: Id = Field(description="The data directory's id, from the node's /v1/status.")
    peer: Address = Field("", description="host:port at which other nodes reach it.")
    url: Address = Field("", description="The URL for clients.")


class ClusterChange(Body):
    """The complete requested cluster membership. Unlisted nodes are removed, and non-voting members are learners."""

    expected_index: int = Field(ge=0, le=ID_MAX, description="The cluster's current `configuration_index`.")
    expected_term: int = Field(ge=0, le=ID_MAX, description="The cluster's current `configuration_term`.")
    members: tuple[MemberBody, ...] = Field(min_length=1, max_length=limits.MEMBERS_MAX)
    voters: tuple[Annotated[int, Field(ge=1, le=MAX_NODE_ID)], ...] = Field(min_length=1, max_length=limits.MEMBERS_MAX)
    force: bool = Field(
        False, description="Make the change even if it leaves no reachable quorum, which is refused with `no-quorum`."
    )


class LeadershipTransfer(Body):
    target: int = Field(ge=0, le=MAX_NODE_ID, description="A voter's node id; 0 picks the most up-to-date one.")
