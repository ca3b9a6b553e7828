"""Declares the commands for join links, with which a person registers and joins chats, and their limits."""

from typing import Final, TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Route, declare
from telegraft.impl.chat.commands.traits import Access, Reads, Text

MAX_JOIN_LINKS: Final = 100
"""The most unexpired join links of a cluster."""

MAX_LINK_CHATS: Final = 20
"""The most chats of one join link."""

MAX_LINK_MS: Final = 30 * 24 * 60 * 60 * 1000
"""The longest lifetime of a join link."""


@declare(8, replies.JoinLinkCreated, Route("POST /v1/join-links"), access=Access.SESSION, rules=())
class CreateJoinLink(msgspec.Struct, frozen=True, array_like=True, tag=140):
    """Create a join link to some of the calling user's chats. Administrators only."""

    actor: int
    secret: str  # a digest of the link's secret
    label: str
    chat_ids: tuple[int, ...]
    lasts_ms: int
    proposed_id: int = 0


@declare(8, replies.Done, Route("DELETE /v1/join-links/{link_id}"), access=Access.SESSION, rules=())
class RevokeJoinLink(msgspec.Struct, frozen=True, array_like=True, tag=141):
    """End a join link, if it exists. Administrators only."""

    actor: int
    link_id: int
    proposed_id: int = 0


@declare(
    8, replies.UserCreated, Route("POST /v1/users"), access=Access.ANYONE, appends={"join": Text.EMPTY}, rules=(10,)
)
class RegisterByLink(msgspec.Struct, frozen=True, array_like=True, tag=142):
    """Like ``Register``, but also while registration is closed. The new user joins the link's chats. With a
    claim in place of the link's secret, the user becomes an administrator."""

    txn_id: str
    username: str
    password: str
    secret: str  # a digest of the link's secret
    proposed_id: int = 0


@declare(8, replies.JoinLinks, Route("GET /v1/join-links"), access=Access.SESSION, reads=Reads.LOOKUP)
class ListJoinLinks(msgspec.Struct, frozen=True, array_like=True, tag=143):
    """List the unexpired join links. Administrators only."""

    actor: int


@declare(8, replies.JoinOffer, Route("POST /v1/join-offers"), access=Access.ANYONE, reads=Reads.LOOKUP)
class FindJoinLink(msgspec.Struct, frozen=True, array_like=True, tag=144):
    """Look up who issued a join link, and which chats it would join."""

    secret: str  # a digest of the link's secret


JoinLinkWrite: TypeAlias = CreateJoinLink | RevokeJoinLink | RegisterByLink
JoinLinkQuery: TypeAlias = ListJoinLinks | FindJoinLink
