"""Models of the bodies of requests."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import Field

from impl.api.schemas.fields import TXN_PATTERN, Address, Body, Id, Seq
from impl.http.limits import (
    ABOUT_MAX_CHARACTERS,
    BATCH_MAX_MESSAGES,
    CHAT_NAME_MAX_CHARACTERS,
    CHAT_TOPIC_MAX_CHARACTERS,
    CREDITS_MAX,
    LABEL_MAX_CHARACTERS,
    LINE_PATTERN,
    MEMBERS_MAX,
    NAME_MAX_CHARACTERS,
    PASSWORD_MAX_CHARACTERS,
    PASSWORD_MIN_CHARACTERS,
    TEXT_MAX_CHARACTERS,
    TOKEN_LASTS_MAX_S,
    USERNAME_MAX_CHARACTERS,
    USERNAME_PATTERN,
)
from impl.http.wire import ID_MAX
from impl.runtime.node_ids import MAX_NODE_ID

Password = Annotated[str, Field(min_length=PASSWORD_MIN_CHARACTERS, max_length=PASSWORD_MAX_CHARACTERS)]
AnyPassword = Annotated[str, Field(max_length=PASSWORD_MAX_CHARACTERS)]


class NewUser(Body):
    username: str = Field(min_length=1, max_length=USERNAME_MAX_CHARACTERS, pattern=USERNAME_PATTERN)
    password: Password | None = Field(None, description="Without one the user cannot log in.")


class NewSession(Body):
    username: str = Field(max_length=USERNAME_MAX_CHARACTERS)
    password: AnyPassword
    label: str = Field("", max_length=LABEL_MAX_CHARACTERS, description="What the user may know the session by.")


class NewToken(Body):
    """For a program that acts for the caller."""

    label: str = Field(min_length=1, max_length=LABEL_MAX_CHARACTERS, description="What the user may know it by.")
    scope: Literal["read", "write"] = Field("read", description="What it allows in chats; `write` reads, too.")
    chat_id: Id | None = Field(None, description="The only chat in which it counts; by default, all of the caller.")
    lasts_s: int | None = Field(None, ge=1, le=TOKEN_LASTS_MAX_S, description="After which it ends; by default, never.")


class NewPassword(Body):
    """All other sessions of the user end."""

    old: AnyPassword = Field("", description="Empty if the user has none yet.")
    new: Password


class AnotherPassword(Body):
    """All sessions of the user end."""

    new: Password


class ClosedAccount(Body):
    """Everything that is kept of the user goes, for good. Its messages stay."""

    password: AnyPassword = Field("", description="The caller's own, once more. Empty if the user has none.")


class Claim(Body):
    claim: str = Field(max_length=200, description="What the node that founded the group has written down.")


class NewChat(Body):
    name: str = Field(min_length=1, max_length=CHAT_NAME_MAX_CHARACTERS)
    is_private: bool = Field(False, description="Only invited users may join.")


class NewName(Body):
    name: str = Field(min_length=1, max_length=CHAT_NAME_MAX_CHARACTERS)


class NewTopic(Body):
    topic: str = Field(max_length=CHAT_TOPIC_MAX_CHARACTERS, description="Empty for none.")


class NewRole(Body):
    role: Literal["moderator", "member", "owner"] = Field(
        description="There is one owner: the last hands the chat over."
    )


class NewMessage(Body):
    text: str = Field(min_length=1, max_length=TEXT_MAX_CHARACTERS)
    kind: Literal["text", "reply", "edit", "react"] = Field("text", description="All but `text` need `about`.")
    about: Seq | None = Field(None, description="The message that is replied to, edited, or reacted to.")


class MessageOfBatch(Body):
    chat_id: Id
    txn_id: str = Field(pattern=TXN_PATTERN)
    text: str = Field(min_length=1, max_length=TEXT_MAX_CHARACTERS)


class NewMessages(Body):
    """Messages to any chats of the caller; those to one chat keep their order."""

    messages: tuple[MessageOfBatch, ...] = Field(min_length=1, max_length=BATCH_MAX_MESSAGES)


class NewProfile(Body):
    """Texts without a meaning to the service: a client shows them as they are."""

    name: str = Field(
        "",
        max_length=NAME_MAX_CHARACTERS,
        pattern=LINE_PATTERN,
        description="To be shown beside the username. It need not be unique.",
    )
    about: str = Field("", max_length=ABOUT_MAX_CHARACTERS, pattern=LINE_PATTERN)


class NewMarker(Body):
    read: Seq = Field(description="The last message that the caller has read.")


class NewCommand(Body):
    command: Any = Field(description="What the program takes: any JSON.")


class NewQuery(Body):
    query: Any = Field(description="What the program takes: any JSON.")


class Credits(Body):
    credits: int = Field(ge=1, le=CREDITS_MAX, description="How many more messages the client takes.")


class MemberBody(Body):
    """One member of the group as it is to be."""

    node_id: int = Field(ge=1, le=MAX_NODE_ID)
    incarnation: Id = Field(description="Of the node's data directory, as its /v1/status says.")
    peer: Address = Field("", description="host:port at which other nodes reach it.")
    url: Address = Field("", description="Where clients reach it.")


class ClusterChange(Body):
    """The whole group as it is to be: members that are not listed leave; members that are no voters are learners."""

    expected_index: int = Field(
        ge=0, le=ID_MAX, description="The `configuration_index` of the group that this changes."
    )
    expected_term: int = Field(ge=0, le=ID_MAX, description="The `configuration_term` of the group that this changes.")
    members: tuple[MemberBody, ...] = Field(min_length=1, max_length=MEMBERS_MAX)
    voters: tuple[Annotated[int, Field(ge=1, le=MAX_NODE_ID)], ...] = Field(min_length=1, max_length=MEMBERS_MAX)
    force: bool = Field(
        False, description="Make the change even if it leaves no reachable quorum, which is refused with `no-quorum`."
    )


class LeadershipTransfer(Body):
    target: int = Field(ge=0, le=MAX_NODE_ID, description="The node id of a voter; 0: the one that is furthest.")
