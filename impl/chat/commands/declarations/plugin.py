"""Declares the commands for the plug-in state machine."""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Route, declare
from telegraft.impl.chat.commands.traits import Access, Reads


@declare(
    2,
    replies.CustomReply | replies.CustomError,
    Route("POST /v1/state-machine/commands"),
    access=Access.SESSION,
    tokens=True,
)
class CustomCommand(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """A command for the plug-in state machine."""

    actor: int  # 0: the request names no user
    txn_id: str
    command: str  # JSON
    proposed_id: int = 0


@declare(
    2,
    replies.CustomReply | replies.CustomError,
    Route("POST /v1/state-machine/queries?consistency={consistency}"),
    access=Access.SESSION,
    tokens=True,
    reads=Reads.BOUNDED,
)
class CustomQuery(msgspec.Struct, frozen=True, array_like=True, tag=71):
    """A read-only query for the plug-in state machine."""

    actor: int
    query: str


@declare(
    2,
    replies.CustomDigests,
    Route("GET /v1/state-machine/digests"),
    access=Access.ANYONE,  # a node asks without a session to verify a replay; the route admits only administrators
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListCustomDigests(msgspec.Struct, frozen=True, array_like=True, tag=72):
    """List this node's digests of the effects of recent plug-in commands, for comparison with other nodes."""


CustomQueries: TypeAlias = CustomQuery | ListCustomDigests
