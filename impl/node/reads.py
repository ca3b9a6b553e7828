"""Queries, answered by this node from its own state, whichever node leads.

Theory of operation
-------------------
The caller chooses how recent the state must be (``impl.node.service.Consistency``):

*linearizable*: the core gives a read index, a follower's core by asking the leader, and the query waits until this node
has applied that index (dissertation 6.4). *lease*: the same, but a leader that holds a lease gives the index at once.
*stale*: the query is answered from the present state of this node, and no other node is asked.

*Commit polling.* A leader announces a commit with its next append or heartbeat, which takes 60 ms if nobody else
writes. That is too slow for a follower with subscribers. Such a follower requests a read index whenever it has stored
entries that it does not know to be committed, and the resulting heartbeats carry the leader's commit index. Under load
the next append arrives first, and no request is sent.

A read that the core cannot confirm is refused and certainly not done. Queries have no effect and are never unknown.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

import msgspec
import trio

from impl.node.applier import Applying
from impl.node.driver import Driver
from impl.node.futures import Slots, TimeIsUp, Tokens
from impl.node.service import Consistency, NotDone
from impl.raft.events import ReadReady, Refused
from impl.runtime.event_loop import Wakeup

POLL_PAUSES_S: Final = (0.001, 0.004, 0.016)
"""Delays before each commit poll. The first may come before the commit; after the last, a heartbeat is due."""

AS_IT_IS = 0
"""The read index of a query that may be answered from any state."""

StaleIndex: TypeAlias = Callable[[float], Awaitable[int]]
"""Given a deadline, return the lowest applied index at which a stale read may be answered."""


class ReadsStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    waiting: int  # for a read index, now
    confirmed: int  # given a read index, by a round or by a lease
    refused: int  # certainly not done
    stale: int  # answered without a read index, from the state as it was


class Reads:
    """The reads in progress on this node."""

    def __init__(self, driver: Driver, applying: Applying[Any], tokens: Tokens) -> None:
        self._stored = Wakeup()
        self._driver = driver
        self._applying = applying
        self._slots: Slots[int] = Slots(tokens)
        self._confirmed = self._refused = self._stale = 0

    async def query(
        self, query: Any, consistency: Consistency, deadline: float, stale_index: StaleIndex | None = None
    ) -> Any:
        """Answer a query. ``stale_index`` bounds the staleness of a stale read. Raises ``NotDone``."""
        if consistency == "stale":
            self._stale += 1
            index = AS_IT_IS if stale_index is None else await stale_index(deadline)
        else:
            index = await self.read_index(deadline, lease=consistency == "lease")
        try:
            return await self._applying.query(query, index, deadline)
        except TimeIsUp:
            problem = "this node has not applied in time what the read has to show: it is behind"
            raise NotDone("read-timeout", problem) from None

    async def read_index(self, deadline: float = math.inf, *, lease: bool = False) -> int:
        """An index such that a state which has applied it is recent enough for a read that begins now.

        Raises ``NotDone`` where that cannot be confirmed.
        """
        with self._slots.open(deadline) as slot:
            self._driver.read(slot.token, lease=lease)
            try:
                return await slot.wait()
            except TimeIsUp:
                problem = "the read could not be confirmed in time: this node may be cut off"
                raise NotDone("read-timeout", problem) from None

    def poll_soon(self) -> None:
        """Start commit polling: this follower has stored entries that subscribers wait for."""
        self._stored.notify()

    async def poll_commits(self) -> None:
        """Background task: after ``poll_soon``, request read indexes until the stored entries are committed."""
        core = self._driver.core
        while True:
            await self._stored.wait()
            index = core.log.stable
            for pause_s in POLL_PAUSES_S:
                await trio.sleep(pause_s)
                if core.commit_index >= index or core.role == "leader":
                    break
                with suppress(NotDone):
                    await self.read_index()

    # --- results of the core -----------------------------------------------------------------------------------------

    def ready(self, ready: ReadReady) -> None:
        self._confirmed += self._slots.put(ready.token, ready.index)

    def refused(self, refused: Refused) -> bool:
        """Take a refusal. Returns whether it was of a read."""
        mine = self._slots.put(refused.token, NotDone(refused.reason, f"the read was refused: {refused.reason}"))
        self._refused += mine
        return mine

    def statistics(self) -> ReadsStatistics:
        return ReadsStatistics(
            waiting=len(self._slots), confirmed=self._confirmed, refused=self._refused, stale=self._stale
        )
