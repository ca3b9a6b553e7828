"""Answers queries from the local state, on leaders and followers alike.

A *linearizable* read obtains a read index (through the leader, on a follower) and waits until it is applied locally
(dissertation 6.4). A *lease* read does the same, but a leader with a lease returns the index immediately. A *stale*
read uses the current local state. A read that cannot be confirmed raises ``NotDone``; its outcome is never unknown.

*Commit polling.* An idle leader announces a commit only with its next heartbeat, after 60 ms, which is too slow for
subscribers. A follower with subscribers therefore requests a read index after storing uncommitted entries; the
resulting heartbeats carry the commit index. Under load the next append arrives first, and no request is sent.
"""

import math
from contextlib import suppress
from typing import Any, Final

import msgspec
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import Alarms
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import DeadlineExceeded, Futures, Tokens
from telegraft.impl.node.service import Consistency, NotDone, detached
from telegraft.impl.raft.events import ReadReady, Reason, Refused
from telegraft.impl.runtime.event_loop import Wakeup, sleep

POLL_PAUSES_S: Final = (0.001, 0.004, 0.016)
"""Delays before each commit poll. The first may come before the commit; after the last, a heartbeat is due."""

NO_MAJORITY: Final = "a majority of the voters may be down, or cut off from this node"

REFUSAL_DETAILS: Final[dict[Reason, str]] = {
    reasons.NOT_LEADER: f"this node has no leader: an election may be in progress, or {NO_MAJORITY}",
    reasons.LOST_LEADERSHIP: f"the leader was lost: an election may be in progress, or {NO_MAJORITY}",
    reasons.READ_TIMEOUT: f"no leader was confirmed in time: {NO_MAJORITY}",
    reasons.OVERLOADED: "too many requests are waiting for the leader; retry shortly",
}
"""Why there is no read index. The messages do not mention a read, because a write reads first to check its token."""

ANY_INDEX = 0
"""The read index of a query that may be answered from any state."""


class ReadsStatistics(msgspec.Struct):
    """Counters of confirmed, refused and stale reads since process start, and the number now waiting."""

    waiting: int = 0  # waiting for a read index (gauge)
    confirmed: int = 0  # by a heartbeat round or a lease
    refused: int = 0
    stale: int = 0  # answered without a read index, from the state as it was


class Reads:
    """Answers each query on this node once the node has applied enough of the log for the requested consistency."""

    def __init__(self, driver: Driver, applier: Applier[Any], tokens: Tokens, alarms: Alarms) -> None:
        self._alarms = alarms
        self._stored = Wakeup()
        self._driver = driver
        self._applier = applier
        self._futures: Futures[int] = Futures(tokens)
        self._counters = ReadsStatistics()
        self.in_doubt = Wakeup()
        """Notified when this node may be unable to serve reads; see ``read_probe``."""

    async def query(self, query: Any, consistency: Consistency, deadline: float) -> Any:
        """Return the answer to a query at the requested consistency, or raise ``NotDone``."""
        self._alarms.check_in_service()
        if consistency == "stale":
            self._counters.stale += 1
            index = ANY_INDEX
        else:
            index = await self.read_index(deadline, lease=consistency == "lease")

        try:
            answer = await self._applier.query(query, index, deadline)
        except DeadlineExceeded:
            self.in_doubt.notify()
            problem = "this node is behind and did not catch up in time; try another node"
            raise NotDone(reasons.READ_TIMEOUT, problem) from None
        self._alarms.check_in_service()  # an alarm may have been raised while the query waited
        return answer

    async def read_index(self, deadline: float = math.inf, *, lease: bool = False, is_counted: bool = True) -> int:
        """Return the log index that must be applied before a read that starts now is answered. Raises ``NotDone`` if
        the leader cannot confirm its leadership in time. ``is_counted`` adds the outcome to the statistics."""
        future = self._futures.open(deadline)
        try:
            self._driver.read(future.token, lease=lease)
            outcome = await future.outcome()
        except trio.Cancelled:
            self._driver.withdraw(future.token)
            raise
        finally:
            future.close()

        if isinstance(outcome, int):
            self._counters.confirmed += is_counted
            return outcome
        if isinstance(outcome, DeadlineExceeded):
            self._driver.withdraw(future.token)
            self.in_doubt.notify()
            raise NotDone(reasons.READ_TIMEOUT, REFUSAL_DETAILS[reasons.READ_TIMEOUT])
        self._counters.refused += is_counted
        raise detached(outcome)

    def poll_soon(self) -> None:
        """Start polling the leader for the commit index, because subscribers wait for newly stored entries."""
        self._stored.notify()

    async def poll_commits(self) -> None:
        """Background task: after ``poll_soon``, ask the leader for its commit index until stored entries commit."""
        core = self._driver.core
        while True:
            await self._stored.wait()
            index = core.log.stable
            for pause_s in POLL_PAUSES_S:
                await sleep(pause_s)
                if core.commit_index >= index or core.role == "leader":
                    break
                with suppress(NotDone):
                    await self.read_index()  # triggers a heartbeat, which carries the commit index

    # --- effects of the core -----------------------------------------------------------------------------------------

    def ready(self, ready: ReadReady) -> None:
        self._futures.put(ready.token, ready.index)

    def refused(self, refused: Refused) -> bool:
        """Raise ``NotDone`` in the pending read that Raft refused. Return False for any other kind of request."""
        error = NotDone(refused.reason, REFUSAL_DETAILS.get(refused.reason, refused.reason))
        return self._futures.put(refused.token, error)

    def statistics(self) -> ReadsStatistics:
        return msgspec.structs.replace(self._counters, waiting=len(self._futures))
