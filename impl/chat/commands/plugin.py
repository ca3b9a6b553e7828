"""The commands, queries and replies of the custom state machine. ``impl.chat.commands`` has all these names, too."""

from __future__ import annotations

from typing import TypeAlias

import msgspec


class CustomCommand(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """A command for the custom state machine."""

    actor: int  # 0: the request names no user
    txn_id: str
    command: str  # JSON
    proposed_id: int = 0


class CustomQuery(msgspec.Struct, frozen=True, array_like=True, tag=71):
    """A query for the custom state machine, which changes nothing."""

    actor: int
    query: str


class ListCustomDigests(msgspec.Struct, frozen=True, array_like=True, tag=72):
    """Digests of the effects that the last custom commands had at the node that is asked."""


CustomQueries: TypeAlias = CustomQuery | ListCustomDigests


class CustomReply(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """The reply of the custom state machine."""

    value: str  # JSON


class CustomError(msgspec.Struct, frozen=True, array_like=True, tag=71):
    """The custom state machine refused, and nothing was changed."""

    error: str


class CustomDigest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    log_index: int
    digest: str  # of all that the command changed, and of its reply; in hex
    command: str  # its beginning


class CustomDigests(msgspec.Struct, frozen=True, array_like=True, tag=72):
    items: tuple[CustomDigest, ...]  # ascending by index


CUSTOM_REASONS = ("no-state-machine",)
