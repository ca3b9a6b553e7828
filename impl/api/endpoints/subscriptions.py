"""Subscription endpoints: server-sent events, WebSocket and long polling."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Annotated

import trio

from telegraft.impl.api import costs, error_mapping, schemas
from telegraft.impl.api.auth.sessions import session_id_of
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.endpoints.chats import ChatEndpoints
from telegraft.impl.api.event_stream import MEDIA_TYPE, EventStream
from telegraft.impl.api.parameters import (
    Caller,
    ChatFilter,
    ChatId,
    Disconnect,
    EventPosition,
    Position,
    SocketKey,
    Subprotocol,
    Wait,
    WantsInvitations,
    WantsPresence,
    WantsProgress,
)
from telegraft.impl.api.routing import Operation
from telegraft.impl.api.websocket import WebSocket, accept_of
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CatchUp, ListMembers, Missed, Rejected, Reply
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Ended, Gap, Subscriber
from telegraft.impl.http import problems
from telegraft.impl.http.application import Receive, Response, Scope, Send
from telegraft.impl.http.asgi import HANDOVER, StreamHandler
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.http.problems import Problem
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.event_loop import next_turn

_PROBLEMS = (problems.NOT_A_MEMBER, problems.NOT_FOUND, problems.CLUSTER_RESTORED)


class SubscriptionEndpoints(EndpointGroup):
    @Operation("GET", "/v1/events", problems=_PROBLEMS, media_type=MEDIA_TYPE, cost=costs.SUBSCRIPTION)
    async def events(
        self,
        actor: Caller,
        position: EventPosition,
        only_chat: ChatFilter,
        wants_presence: WantsPresence,
        wants_invitations: WantsInvitations,
    ) -> Response:
        """Stream new messages from one or all of the caller's chats as server-sent events."""
        subscriber = self._subscribe(
            actor, position, only_chat, skips=True, wants_presence=wants_presence, wants_invitations=wants_invitations
        )
        first = await _or_close(subscriber, subscriber.read())
        # X-Accel-Buffering stops nginx from buffering the stream
        headers = {"Content-Type": f"{MEDIA_TYPE}; charset=utf-8", "X-Accel-Buffering": "no"}
        return _Stream(subscriber, EventStream(subscriber, first, position).run, 200, headers)

    @Operation("GET", "/v1/socket", status=101, problems=(*_PROBLEMS, problems.FOREIGN_PAGE), cost=costs.SUBSCRIPTION)
    async def socket(
        self,
        actor: Caller,
        position: Position,
        only_chat: ChatFilter,
        wants_presence: WantsPresence,
        wants_invitations: WantsInvitations,
        wants_progress: WantsProgress,
        key: SocketKey,
        subprotocol: Subprotocol,
    ) -> Response:
        """Open a WebSocket for sending and receiving messages."""
        subscriber = self._subscribe(
            actor,
            position,
            only_chat,
            skips=wants_progress,
            wants_presence=wants_presence,
            wants_invitations=wants_invitations,
        )
        lacks_login = not subscriber.session_id and self._service.status().needs_sessions

        # ``ID_MAX`` means "from now". Read at once to fix that position, before the client grants its first credits.
        if position == ID_MAX:
            await _or_close(subscriber, subscriber.read())
        elif lacks_login or wants_invitations or wants_progress or self._dispatcher().is_restored:
            # Reject the caller or a lost position at once, and learn the current epoch.
            await _or_close(subscriber, subscriber.check())

        socket = WebSocket(subscriber, partial(self._send_frame, actor), reports_progress=wants_progress)
        headers = {"Upgrade": "websocket", "Sec-WebSocket-Accept": accept_of(key), **subprotocol}
        return _Stream(subscriber, socket.run, 101, headers)

    async def _send_frame(self, actor: int, frame: schemas.NewMessages) -> bytes:
        async with self._step(costs.WRITE, len(frame.messages)) as turn:
            timeout_s = self._context.request_timeout_s - turn.waited_s
            return await ChatEndpoints(self._service, self._context, turn, timeout_s).send_many(actor, frame)

    @Operation("GET", "/v1/sync", problems=_PROBLEMS, cost=costs.SUBSCRIPTION)
    async def sync(
        self, actor: Caller, position: Position, wait_s: Wait, only_chat: ChatFilter, disconnect: Disconnect
    ) -> Annotated[bytes, schemas.News]:
        """Long-poll for messages after a position, in one or all of the caller's chats."""
        subscriber = self._subscribe(actor, position, only_chat, skips=False)
        try:
            events = await _read(subscriber, subscriber.read())
            with trio.move_on_after(wait_s):
                while not events and await _wait_for_news(subscriber, disconnect):
                    await trio.lowlevel.checkpoint_if_cancelled()  # before the caller is charged for another query
                    events = await _read(subscriber, subscriber.read())

            assert not isinstance(events, Gap)
            items = [event.encoded(schemas.event) for event in events]
            return schemas.event_page(items, subscriber.position, subscriber.has_more)
        finally:
            subscriber.close()

    @Operation("PUT", "/v1/chats/{chat}/typing", problems=(problems.NOT_A_MEMBER, problems.NOT_FOUND), cost=costs.READ)
    async def type(self, actor: Caller, chat: ChatId) -> Annotated[bytes, schemas.Done]:
        """Report that the caller is typing. The indicator expires after a few seconds and is not stored."""
        dispatcher = self._dispatcher()
        await self._run(commands.ReadMessages(actor, chat, 0, 0))  # the cheapest query that rejects non-members
        dispatcher.presence.set_typing(chat, actor)
        return b"{}"

    def _dispatcher(self) -> Dispatcher:
        if self._context.subscriptions is None:
            raise Problem(problems.NOT_FOUND, "This server does not support subscriptions.")
        return self._context.subscriptions

    def _subscribe(
        self,
        actor: int,
        position: int,
        only_chat: int,
        *,
        skips: bool,
        wants_presence: bool = False,
        wants_invitations: bool = False,
    ) -> Subscriber:
        """Create a subscriber whose queries count against the user's quota. The caller must close it."""
        self._turn.release()  # the request stays open, so each of its queries is admitted separately
        subscriber = self._dispatcher().subscribe(
            actor,
            session_id=session_id_of(self._service),
            position=position,
            only_chat=only_chat,
            skips=skips,
            wants_presence=wants_presence,
            wants_invitations=wants_invitations,
        )
        subscriber.query = self._query_in_turn
        return subscriber

    async def _query_in_turn(self, query: CatchUp | ListMembers, session_id: int, is_linearizable: bool) -> Reply:
        """Run one query of a subscriber within its user's quota. Raises ``NotDone``."""
        cost = costs.catch_up_cost(self._context.environment.limits)
        try:
            async with self._step(cost, timeout_s=self._context.request_timeout_s) as turn:
                # Without this, queries that never block would escape the limit on work in flight.
                await next_turn()
                reply = await self._dispatcher().query(query, session_id, is_linearizable)
                if isinstance(reply, Missed):
                    characters = sum([len(event.message.text) for event in reply.events])
                    turn.charge(characters // costs.BYTES_PER_UNIT)
                    turn.charge(len(reply.chats) // costs.CHATS_PER_UNIT)
                    if reply.is_all:  # a refund: the last step costs only as much as a plain read
                        turn.charge(costs.READ.units - cost.units)
                    else:
                        self._context.quotas.active_users.note(turn.client)
                return reply
        except Problem:  # a stream cannot respond with 429
            raise NotDone(reasons.OVERLOADED, "the caller has exceeded the rate limit for reads") from None


async def _or_close[T](subscriber: Subscriber, first_read: Awaitable[T]) -> T:
    """Make the first read for a stream. If it fails, no stream will close the subscriber, so close it here."""
    try:
        return await _read(subscriber, first_read)
    except BaseException:
        subscriber.close()
        raise


async def _read[T](subscriber: Subscriber, read: Awaitable[T]) -> T:
    """Await a subscriber's read, and convert the end of its subscription to ``Problem`` or ``NotDone``."""
    try:
        return await read
    except Ended as end:
        if end.reason in error_mapping.REJECTIONS:
            raise error_mapping.rejection(Rejected(end.reason, 0), subscriber.only_chat) from None
        raise NotDone(end.reason, "this node is closing its streams: use another node") from None


async def _wait_for_news(subscriber: Subscriber, disconnect: Callable[[], Awaitable[object]]) -> bool:
    """Wait until the subscriber may have something to read, or its client disconnects. Return False for the latter."""
    while not subscriber.is_readable:
        with trio.CancelScope() as scope:
            subscriber.wake = scope.cancel  # news interrupts the wait, and the loop checks again
            await disconnect()
            return False
    return True


class _Stream(Response):
    """A response that sends its headers, then hands the connection to ``run``, which must close the subscriber."""

    def __init__(self, subscriber: Subscriber, run: StreamHandler, status: int, headers: Mapping[str, str]) -> None:
        super().__init__(status, headers)
        self._subscriber = subscriber
        self._run = run

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        handover = scope.get("extensions", {}).get(HANDOVER)
        try:
            if scope["method"] == "HEAD":
                self._subscriber.close()
                await super().__call__(scope, receive, send)
                return

            refusal = "This server does not support streams" if handover is None else handover.prepare()
            if refusal:
                raise NotDone(reasons.OVERLOADED, f"{refusal}: use GET /v1/sync, or try another node")
            await self.start(send)
        except BaseException:
            self._subscriber.close()  # ``run`` will not be called
            raise

        handover.run = self._run  # the server calls it once the application has returned
