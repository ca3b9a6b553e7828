"""The operations on the caller's own view: read markers, roles, mentions, its profile, search.

A read marker never goes back, so a repeated or late request does no harm: none of these operations has a transaction
id.
"""

from __future__ import annotations

from typing import Annotated

from impl.api import error_mapping, schemas
from impl.api.pagination import cut, one_more
from impl.api.parameters import Caller, ChatId, HowRecent, NewestFirst, PageOfList, Words, Writer
from impl.api.rate_limiter import Attempts
from impl.api.routing import operation
from impl.chat import commands
from impl.chat.search_index import Question
from impl.chat.service import ChatService, search
from impl.http import problems
from impl.node.service import Consistency


class PersonalEndpoints:
    """The operations, bound to one chat service."""

    def __init__(self, service: ChatService, *, request_timeout_s: float, writes: Attempts) -> None:
        """``writes`` are those of the node's users."""
        self._service = service
        self._writes = writes
        self._request_timeout_s = request_timeout_s

    @operation("PUT", "/v1/chats/{chat}/marker", problems=(problems.NOT_A_MEMBER, problems.NO_SUCH_MESSAGE))
    async def move_marker(self, actor: Writer, chat: ChatId, body: schemas.NewMarker) -> schemas.Marker:
        """Say that the caller has read a chat up to a message. The marker never goes back."""
        self._writes.count(actor)
        reply = await self._execute(commands.MoveMarker(actor, chat, body.read))
        assert isinstance(reply, commands.MarkerMoved)
        return schemas.Marker(read=reply.read, as_of=reply.as_of)

    @operation("GET", "/v1/chats/{chat}", problems=(problems.NOT_A_MEMBER,))
    async def chat(self, actor: Caller, chat: ChatId, consistency: HowRecent) -> schemas.OwnChat:
        """Say what a page of the caller's chats says of one of them."""
        await self._execute(commands.ListRoles(actor, chat), consistency)  # refused for a chat that is not the caller's
        reply = await self._execute(commands.ListOwnChats(actor, commands.Page(chat - 1, 1)), consistency)
        assert isinstance(reply, commands.OwnChats)
        found = next((item for item in reply.items if item.chat_id == chat), None)
        if found is None:  # it was the caller's a moment ago
            raise problems.unknown_chat(str(chat))
        return schemas.own_chat(found)

    @operation("GET", "/v1/chats/{chat}/roles", problems=(problems.NOT_A_MEMBER,))
    async def roles(
        self, actor: Caller, chat: ChatId, page: PageOfList, consistency: HowRecent
    ) -> schemas.Roles | schemas.RolePage:
        """Say who owns a chat, and who are its moderators, or a page of them."""
        reply = await self._execute(commands.ListRoles(actor, chat, one_more(page)), consistency)
        assert isinstance(reply, commands.Roles)
        owner = str(reply.owner) if reply.owner else None
        moderators, following = cut(reply.moderators, page, int)
        found = schemas.Roles(owner=owner, moderators=tuple(map(str, moderators)), as_of=reply.as_of)
        if page is None:
            return found
        return schemas.RolePage(**dict(found), next=str(following) if following else None)

    @operation("PUT", "/v1/users/me/profile")
    async def set_profile(self, actor: Writer, body: schemas.NewProfile) -> schemas.Done:
        """Say who the caller is: what it wants to be called, and a line about itself."""
        self._writes.count(actor)
        await self._execute(commands.SetProfile(actor, body.name, body.about))
        return schemas.Done()

    @operation("GET", "/v1/users/me/mentions")
    async def mentions(
        self, actor: Caller, page: NewestFirst, consistency: HowRecent
    ) -> Annotated[bytes, schemas.FoundPage]:
        """List the messages of others that mention the caller, in chats of which the caller is a member."""
        reply = await self._execute(commands.ListMentions(actor, *page), consistency)
        assert isinstance(reply, commands.FoundMessages)
        return schemas.found_page(reply)

    @operation("GET", "/v1/search", problems=(problems.NOT_DONE,))
    async def search(self, actor: Caller, words: Words, page: NewestFirst) -> Annotated[bytes, schemas.FoundPage]:
        """Find texts and replies in the caller's chats by their words: those that have all of them, as last edited."""
        await self._execute(commands.MaySearch(actor))
        question = Question(actor, words, *page)
        return schemas.found_page(await search(self._service, question, timeout_s=self._request_timeout_s))

    async def _execute(self, command: commands.Command, consistency: Consistency = "linearizable") -> commands.Reply:
        """The reply. Raises ``Problem`` for a rejection."""
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        return error_mapping.accepted(command, reply)
