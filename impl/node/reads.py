"""Queries, answered by this node from its own state, whichever node leads.

Theory of operation
-------------------
The caller chooses how recent the state must be (``impl.chat.service.Consistency``):

*linearizable*: the core gives a read index, a follower's core by asking the leader, and the query waits until this node
has applied that index (dissertation 6.4). *lease*: the same, but a leader that holds a lease gives the index at once.
*stale*: the query is answered from the present state of this node, and no other node is asked.

*Stale reads of callers that are believed.* A node that is cut off does not hear that everybody has to log in from now
on, and would go on answering every request that names a user's id. So where others can reach the node, and its state
asks nobody to log in, such a query is answered from a state that is at most ``BELIEVED_S`` old: once in that time, one
of them waits for a read index. There is no such limit on the loopback, nor for queries in a session: their callers make
them linearizable, because an earlier state may not know that the session has ended.

A read that the core cannot confirm is refused and certainly not done. Queries have no effect and are never unknown.
"""

from __future__ import annotations

import math
from typing import Final

import msgspec
import trio

from impl.chat.commands import Query, QueryInSession, Reply
from impl.node.applier import Applying
from impl.node.driver import Driver
from impl.node.futures import Slots, TimeIsUp, Tokens
from impl.node.service import Consistency, NotDone
from impl.raft.events import ReadReady, Refused

BELIEVED_S: Final = 60.0
"""The longest time for which a node that is cut off believes callers by their word: longer than elections and restarts
take, and short for somebody who has just closed a group."""

AS_IT_IS = 0
"""The read index of a query that may be answered from any state."""


class ReadsStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    waiting: int  # for a read index, now
    confirmed: int  # given a read index, by a round or by a lease
    refused: int  # certainly not done
    stale: int  # answered without a read index, from the state as it was


class Reads:
    """The reads in progress on this node."""

    def __init__(self, driver: Driver, applying: Applying, tokens: Tokens, *, is_reachable: bool = False) -> None:
        """``is_reachable``: others than the programs of this machine can be clients of the node."""
        self._is_reachable = is_reachable
        self._recent = AS_IT_IS, -math.inf  # a read index, and when it was asked for
        self._driver = driver
        self._applying = applying
        self._slots: Slots[int] = Slots(tokens)
        self._confirmed = self._refused = self._stale = 0

    async def query(self, query: Query, consistency: Consistency, deadline: float) -> Reply:
        """Answer a query. Raises ``NotDone``."""
        if consistency == "stale":
            self._stale += 1
            is_believed = self._is_reachable and not isinstance(query, QueryInSession)
            index = await self._recent_index(deadline) if is_believed else AS_IT_IS
        else:
            index = await self.read_index(deadline, lease=consistency == "lease")
        try:
            return await self._applying.query(query, index, deadline)
        except TimeIsUp:
            problem = "this node has not applied in time what the read has to show: it is behind"
            raise NotDone("read-timeout", problem) from None

    async def _recent_index(self, deadline: float) -> int:
        """The index that a caller without a session has to see. Raises ``NotDone``."""
        if self._applying.machine.needs_sessions:
            return AS_IT_IS  # the state machine refuses the caller
        now = trio.current_time()
        if now - self._recent[1] > BELIEVED_S:
            try:
                self._recent = await self.read_index(deadline), now
            except NotDone as refusal:
                problem = (
                    f"nobody has to log in here, as far as this node knows, and it could not ask the others: "
                    f"{refusal.detail}"
                )
                raise NotDone(refusal.reason, problem) from None
        return self._recent[0]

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
