"""Endpoints for join links. ``POST /v1/users`` registers a user with one.

A link's secret travels only in bodies and in the fragment of a URL, neither of which a proxy logs. The replicated state
sees only its digest.
"""

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import Caller, ClientAddress, LinkId
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of, new_secret
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.http import problems
from telegraft.impl.http.header_formats import ID_MAX, JOIN_FRAGMENT


class JoinLinkEndpoints(EndpointGroup):
    @Operation(
        "POST",
        "/v1/join-links",
        status=201,
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.NOT_A_MEMBER, problems.NOT_ALLOWED, problems.TOO_MANY_LINKS),
    )
    async def create_join_link(self, actor: Caller, body: schemas.NewJoinLink) -> schemas.JoinLinkCreated:
        """Create a link with which people register and join chats, also while registration is closed.

        Administrators only.
        """
        chat_ids = tuple(map(int, body.chat_ids))
        if max(chat_ids, default=0) > ID_MAX:
            raise problems.invalid([(f"chat_ids.{chat_ids.index(max(chat_ids))}", "too large for a chat id")])

        secret = new_secret(self._context.environment.entropy)
        command = commands.CreateJoinLink(actor, digest_of(secret), body.label, chat_ids, body.lasts_s * 1000)
        created = await self._execute(command, commands.JoinLinkCreated)
        expires_at = schemas.timestamp(EPOCH_MS + created.ends_ms)
        return schemas.JoinLinkCreated(
            link_id=str(created.link_id), secret=secret, path=f"/{JOIN_FRAGMENT}{secret}", expires_at=expires_at
        )

    @Operation("GET", "/v1/join-links", problems=(problems.NOT_AN_ADMINISTRATOR,), cost=costs.LIST)
    async def join_links(self, actor: Caller) -> schemas.JoinLinkList:
        """List the join links that are valid, without their secrets. Administrators only."""
        reply = await self._execute(commands.ListJoinLinks(actor), commands.JoinLinks)
        return schemas.JoinLinkList(items=tuple(map(schemas.join_link, reply.items)))

    @Operation("DELETE", "/v1/join-links/{link}", problems=(problems.NOT_AN_ADMINISTRATOR,), cost=costs.REVOCATION)
    async def revoke_join_link(self, actor: Caller, link_id: LinkId) -> schemas.Done:
        """Revoke a join link. The accounts that it created remain. Administrators only."""
        return await self._done(commands.RevokeJoinLink(actor, link_id))

    @Operation(
        "POST",
        "/v1/join-offers",
        problems=(problems.INVALID_JOIN_LINK, problems.TOO_MANY_ATTEMPTS),
        is_public=True,
        cost=costs.LIST,
    )
    async def join_offer(self, address: ClientAddress, body: schemas.JoinSecret) -> schemas.JoinOffer:
        """Get who issued a join link, and the chats that it leads to. This changes nothing."""
        # The attempt is counted in advance, which limits concurrent guesses too. It is refunded for a valid link,
        # because colleagues may share an address.
        attempts = self._context.address_logins
        attempts.count(address)
        offer = await self._execute(commands.FindJoinLink(digest_of(body.secret)), commands.JoinOffer)
        attempts.take(address, -1, on_credit=True)

        chats = tuple(schemas.LinkedChat(chat_id=str(chat.chat_id), name=chat.name) for chat in offer.chats)
        return schemas.JoinOffer(invited_by=offer.invited_by, chats=chats)
