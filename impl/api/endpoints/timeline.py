"""Endpoints for a chat's timeline: its messages as a member sees them."""

from operator import attrgetter
from typing import Annotated

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut
from telegraft.impl.api.parameters import Caller, ChatId, ConsistencyParameter, MessageSeq, Page, Seqs, TimelinePage
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.http import problems


class TimelineEndpoints(EndpointGroup):
    @Operation("GET", "/v1/chats/{chat}/timeline", problems=(problems.NOT_A_MEMBER,), cost=costs.TIMELINE)
    async def timeline(
        self, actor: Caller, chat: ChatId, page: TimelinePage, seqs: Seqs, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.Timeline]:
        """Read messages with their edits, deletions, reactions and quotes applied; by default the newest."""
        query: commands.Query = commands.ReadTimeline(actor, chat, *page)
        if seqs is not None:
            query = commands.FindTimelineItems(actor, chat, seqs)
        reply = await self._execute(query, commands.Timeline, consistency)
        return await schemas.timeline_page(reply, self._context.environment.limits.encode_batch)

    @Operation("GET", "/v1/chats/{chat}/timeline/{seq}/reactions", problems=(problems.NOT_A_MEMBER,))
    async def reactions(
        self, actor: Caller, chat: ChatId, seq: MessageSeq, page: Page, consistency: ConsistencyParameter
    ) -> schemas.ReactionPage:
        """List the undeleted entries that gave or took back a reaction to a message, oldest first."""
        query = commands.ListReactions(actor, chat, seq, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.ReactionEntries, consistency)
        shown, cursor = cut(reply.items, page, attrgetter("seq"))
        return schemas.ReactionPage(items=tuple(map(schemas.reaction_entry, shown)), as_of=reply.as_of, next=cursor)
