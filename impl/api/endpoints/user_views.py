"""Endpoints for per-user views: read markers, notification levels, roles, mentions, profile and search.

None takes a transaction id. A read marker never moves backward, so repeated or delayed requests are harmless.
"""

from typing import Annotated

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut, one_more
from telegraft.impl.api.parameters import Caller, ChatId, ConsistencyParameter, ListPage, NewestFirst, SearchTerms
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.service import search
from telegraft.impl.http import problems
from telegraft.impl.runtime.steps import join_in_steps


class UserViewEndpoints(EndpointGroup):
    @Operation(
        "PUT", "/v1/chats/{chat}/marker", problems=(problems.NOT_A_MEMBER, problems.NO_SUCH_MESSAGE), cost=costs.MESSAGE
    )
    async def move_marker(
        self, actor: Caller, chat: ChatId, body: schemas.NewMarker
    ) -> Annotated[bytes, schemas.Marker]:
        """Mark a chat as read up to a message. The marker never moves backward."""
        reply = await self._execute(commands.MoveMarker(actor, chat, body.read), commands.MarkerMoved)
        return schemas.marker(reply)

    @Operation("GET", "/v1/chats/{chat}", problems=(problems.NOT_A_MEMBER,))
    async def chat(
        self, actor: Caller, chat: ChatId, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.OwnChat]:
        """Get one of the caller's chats, with unread counts."""
        return schemas.own_chat(await self._execute(commands.FindOwnChat(actor, chat), commands.OwnChat, consistency))

    @Operation("PUT", "/v1/chats/{chat}/notifications", problems=(problems.NOT_A_MEMBER,))
    async def set_notifications(self, actor: Caller, chat: ChatId, body: schemas.NewNotificationLevel) -> schemas.Done:
        """Choose which of a chat's messages notify the caller."""
        return await self._done(commands.SetNotificationLevel(actor, chat, body.notify))

    @Operation("PUT", "/v1/chats/{chat}/muted", problems=(problems.NOT_A_MEMBER,))
    async def mute(self, actor: Caller, chat: ChatId) -> schemas.Done:
        """Mute a chat, so that the caller's clients show no notifications for it."""
        return await self._done(commands.SetMuted(actor, chat, True))

    @Operation("DELETE", "/v1/chats/{chat}/muted", problems=(problems.NOT_A_MEMBER,))
    async def unmute(self, actor: Caller, chat: ChatId) -> schemas.Done:
        """Unmute a chat."""
        return await self._done(commands.SetMuted(actor, chat, False))

    @Operation("GET", "/v1/chats/{chat}/roles", problems=(problems.NOT_A_MEMBER,))
    async def roles(
        self, actor: Caller, chat: ChatId, page: ListPage, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.Roles, schemas.RolePage]:
        """Get a chat's owner and moderators."""
        reply = await self._execute(commands.ListRoles(actor, chat, one_more(page)), commands.Roles, consistency)
        moderators, cursor = cut(reply.moderators, page, int)
        opening = b'{"owner":%b,"moderators":[' % schemas.optional_id(reply.owner)
        paging = b"" if page is None else b',"next":%b' % schemas.optional_id(cursor)
        ending = b'],"as_of":%d%b}' % (reply.as_of, paging)
        step_items = self._context.environment.limits.encode_batch
        return await join_in_steps(opening, map(schemas.listed_id, moderators), ending, step_items)

    @Operation("PUT", "/v1/users/me/profile")
    async def set_profile(self, actor: Caller, body: schemas.NewProfile) -> schemas.Done:
        """Set the caller's display name and description."""
        return await self._done(commands.SetProfile(actor, body.name, body.about))

    @Operation("GET", "/v1/users/me/mentions")
    async def mentions(
        self, actor: Caller, page: NewestFirst, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.FoundPage]:
        """List the messages of other users and of bots that mention the caller by name, in the caller's chats."""
        reply = await self._execute(commands.ListMentions(actor, *page), commands.FoundMessages, consistency)
        return await schemas.found_page(reply)

    @Operation("GET", "/v1/search", problems=(problems.NOT_DONE,), cost=costs.SEARCH)
    async def search(self, actor: Caller, words: SearchTerms, page: NewestFirst) -> Annotated[bytes, schemas.FoundPage]:
        """Search the caller's chats for messages whose latest text and file names contain all the given words."""
        await self._run(commands.MaySearch(actor))
        question = SearchQuery(actor, words, *page)
        return await schemas.found_page(await search(self._service, question, timeout_s=self._request_timeout_s))
