"""Reads the entries that the Raft core has evicted from memory back from the write-ahead log.

The log reaches back to the newest snapshot, and so grows with the state, but only ``max_log_memory_bytes`` of it are in
memory. A lagging member and a state machine that replays the log get older entries from here, one extent at a time.
"""

from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.events import Loaded
from telegraft.impl.raft.messages import Entry, NodeId
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.wal import Wal


class LogReader:
    """Gives access to the whole log of one node, in memory or on disk."""

    def __init__(self, wal: Wal, driver: Driver, run_blocking: RunBlocking) -> None:
        self.wal = wal
        self._driver = driver
        self._run_blocking = run_blocking
        self._log = driver.core.log
        self._waiting_peers: dict[NodeId, None] = {}  # the members that wait for entries, in order
        self._wake = Wakeup()

    async def read(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return consecutive log entries from index ``first`` up to at most ``last``, from memory or from disk.

        The result may stop short of ``last``, and is empty if ``first`` has been compacted. Raises ``StorageError``.
        """
        if first > self._log.evicted:
            return self._log.slice(first, last)

        if first <= self._log.base.index:
            return ()

        # The entries are only on disk, and the log may be compacted while they are read.
        try:
            entries = await self._run_blocking(self.wal.read, first, min(last, self._log.evicted))
        except StorageFailed:
            should_be_on_disk = self._log.base.index < first <= self._log.evicted
            if should_be_on_disk:
                raise
            return ()

        if first <= self._log.base.index:  # compacted meanwhile
            return ()
        return entries

    def bytes_between(self, first: int, last: int) -> int:
        """Return the size of the entries from ``first`` to ``last`` that the log holds; of evicted ones, rounded up."""
        log = self._log
        on_disk = self.wal.bytes_between(max(first, log.base.index + 1), min(last, log.evicted))
        return on_disk + log.bytes_between(first, last)

    def load(self, peer: NodeId) -> None:
        """Queue the Raft core's request for the entries that a member needs next."""
        self._waiting_peers[peer] = None
        self._wake.notify()

    async def run(self) -> None:
        """Background task: read the entries that members need, and pass them to the core. Raises ``StorageError``."""
        while True:
            await self._wake.wait()
            while self._waiting_peers:
                await self._load_for(next(iter(self._waiting_peers)))

    async def _load_for(self, peer: NodeId) -> None:
        """Read the entries that ``peer`` needs next from disk, and pass them to the Raft core."""
        progress = self._driver.core.progress.get(peer)
        entries: tuple[Entry, ...] = ()
        if progress is not None:  # otherwise the member is gone, or this node no longer leads
            entries = await self.read(progress.next, self._log.evicted)

        del self._waiting_peers[peer]  # only now, so that a repeated request does not read the same entries again
        if entries:
            self._driver.take(Loaded(peer, entries))
