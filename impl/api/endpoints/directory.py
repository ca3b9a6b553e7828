"""Endpoints that list the open chats, the users and the administrators, a page at a time."""

from typing import Any

import msgspec

from telegraft.impl.api import schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut
from telegraft.impl.api.parameters import Caller, ConsistencyParameter, IdPage, NamePage
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands


class DirectoryEndpoints(EndpointGroup):
    @Operation("GET", "/v1/directory/chats")
    async def open_chats(self, actor: Caller, page: IdPage, consistency: ConsistencyParameter) -> schemas.OpenChatPage:
        """List the chats that are open to all users."""
        query = commands.ListOpenChats(actor, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.OpenChats, consistency)
        chats, cursor = cut(reply.items, page, lambda chat: chat.chat_id)
        rows: list[dict[str, Any]] = [msgspec.structs.asdict(chat) | {"chat_id": str(chat.chat_id)} for chat in chats]
        items = (schemas.OpenChat(**row) for row in rows)
        return schemas.OpenChatPage(items=tuple(items), as_of=reply.as_of, next=str(cursor) if cursor else None)

    @Operation("GET", "/v1/directory/users")
    async def list_users(self, actor: Caller, page: NamePage, consistency: ConsistencyParameter) -> schemas.UserPage:
        """List the users, or those whose usernames begin with a prefix."""
        prefix, after, limit = page
        reply = await self._execute(commands.ListUsers(actor, prefix, after, limit + 1), commands.Users, consistency)
        items = tuple(map(schemas.user_item, reply.items[:limit]))
        cursor = items[-1].username if len(reply.items) > limit else None
        return schemas.UserPage(items=items, as_of=reply.as_of, next=cursor)

    @Operation("GET", "/v1/administrators")
    async def administrators(
        self, actor: Caller, page: IdPage, consistency: ConsistencyParameter
    ) -> schemas.MemberPage:
        """List the administrators."""
        query = commands.ListAdministrators(actor, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.Members, consistency)
        user_ids, cursor = cut(reply.user_ids, page, int)
        return schemas.MemberPage(
            items=tuple(map(str, user_ids)), as_of=reply.as_of, next=str(cursor) if cursor else None
        )
