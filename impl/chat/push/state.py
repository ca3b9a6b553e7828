"""Reads and writes the replicated state for the push sender, at a pace that leaves the node to its clients."""

from contextlib import suppress
from itertools import islice
from typing import Final

import trio

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import MAX_RECORDED_PUSHES, Page, PlainQuery, PushSubscription, Rejected, Reply
from telegraft.impl.chat.service import ChatService
from telegraft.impl.chat.subscriptions.subscriber import Ended
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime.event_loop import next_turn

RECORD_INTERVAL_S: Final = 1.0
TIMEOUT_S: Final = 5.0

_NO_ACCESS_TO_CHAT: Final = frozenset({"not-a-member", "unknown-chat"})


class PushState:
    """The state as one leader's sender uses it. Its reads raise ``NotDone``."""

    def __init__(self, service: ChatService) -> None:
        self._service = service
        self._query_lock = trio.Lock()
        self._positions: dict[int, int] = {}  # by session id; not recorded yet
        self._has_positions = trio.Event()

    async def subscriptions(self, page: Page) -> tuple[PushSubscription, ...]:
        """Return a page of the subscriptions. The read is linearizable, so it fails on a leader that is cut off."""
        reply = await self._service.execute(commands.ListPushSubscriptions(page), timeout_s=TIMEOUT_S)
        assert isinstance(reply, commands.PushSubscriptions)
        return reply.items

    async def query(self, query: PlainQuery, session_id: int) -> Reply:
        """Run a query on this node's state, in a turn of the event loop of its own. It is no use of the session."""
        async with self._query_lock:
            await next_turn(last=True)
            in_session = commands.QueryInSession(session_id, query)
            return await self._service.execute(in_session, timeout_s=TIMEOUT_S, consistency="stale")

    async def read[Expected](self, query: PlainQuery, session_id: int, expected: type[Expected]) -> Expected | None:
        """Like ``query``, but return None if the user has lost the chat. Raises ``Ended`` if the session is over."""
        reply = await self.query(query, session_id)
        if isinstance(reply, expected):
            return reply
        assert isinstance(reply, Rejected)
        if reply.reason in _NO_ACCESS_TO_CHAT:
            return None
        raise Ended(reply.reason)

    async def drop(self, subscription: PushSubscription) -> None:
        """Delete a subscription. If that fails, the next leader gets the same response, and tries again."""
        command = commands.DropPushSubscription(subscription.session_id, subscription.endpoint)
        with suppress(NotDone, OutcomeUnknown):
            await self._service.execute(command, timeout_s=TIMEOUT_S)

    def record_soon(self, session_id: int, position: int) -> None:
        self._positions[session_id] = position
        self._has_positions.set()

    async def record_positions(self) -> None:
        """Background task: replicate new positions, in at most one entry per ``RECORD_INTERVAL_S``."""
        while True:
            await self._has_positions.wait()
            batch = dict(islice(self._positions.items(), MAX_RECORDED_PUSHES))
            with suppress(NotDone, OutcomeUnknown):
                await self._service.execute(commands.RecordPushes(tuple(batch.items())), timeout_s=TIMEOUT_S)
                for session_id, recorded in batch.items():
                    position = self._positions.pop(session_id)
                    if position > recorded:  # it waits behind the others
                        self._positions[session_id] = position

            if not self._positions:
                self._has_positions = trio.Event()
            await trio.sleep(RECORD_INTERVAL_S)
