"""Finds out whether this node can serve linearizable reads, by trying one whenever that is in doubt.

Knowing a leader is not enough: the leader may not hear this node, or the log may arrive too slowly. Clients' reads
alone cannot show it, because a load balancer sends none to a node that is not ready. So a probe also follows a lost
connection and a heartbeat whose answer is late. A healthy LAN causes none.
"""

from collections.abc import Callable
from contextlib import suppress

import trio

from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.requests.reads import Reads
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.limits import Limits

PROBE_DELAY_S = 1.0
"""The delay of a scheduled probe, which limits the rate of probes."""

UNREADY_ELECTION_TIMEOUTS = 2
"""A leader whose entries have reached no quorum for this long needs no probe to know that its reads are stuck too."""


class ReadProbe:
    """The outcome of this node's latest attempt to read."""

    def __init__(self, driver: Driver, reads: Reads, on_change: Callable[[], None], limits: Limits) -> None:
        self._driver = driver
        self._reads = reads
        self._limits = limits
        self._on_change = on_change
        self.has_failed = False

    @property
    def times_out(self) -> bool:
        """Whether a read at this node should be expected to time out."""
        leader = self._driver.core.leader
        return self.has_failed or (leader is not None and bool(leader.stalled_voters(UNREADY_ELECTION_TIMEOUTS)))

    def schedule(self) -> None:
        self._reads.in_doubt.notify()

    async def run(self) -> None:
        """Background task: probe, with the timeout of a client's request. A failed probe is repeated at once."""
        while True:
            if not self.has_failed:
                await self._reads.in_doubt.wait()
                await trio.sleep(PROBE_DELAY_S)
            await self._driver.leader_known.wait()
            with trio.move_on_after(self._limits.request_timeout_s) as timeout:
                index = await self._read_index()
                while self._driver.catch_up.applied_index < index:  # noqa: ASYNC110 - a query would end a batch early
                    await trio.sleep(self._limits.retry_pause_s)
            if self.has_failed != timeout.cancelled_caught:
                self.has_failed = timeout.cancelled_caught
                self._on_change()

    async def _read_index(self) -> int:
        while True:
            with suppress(NotDone):
                return await self._reads.read_index(is_counted=False)
            await trio.sleep(self._limits.retry_pause_s)
            await self._driver.leader_known.wait()
