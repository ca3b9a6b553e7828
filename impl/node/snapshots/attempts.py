"""Lets one attempt to write a snapshot run at a time, and records its outcome.

The state is captured between two batches, in about a millisecond, and another thread writes it while entries continue
to be applied. A snapshot that does not fit on the disk is dropped and retried later.
"""

from dataclasses import dataclass

import structlog
import trio

from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.schedule import SnapshotSchedule
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore

log = structlog.get_logger()


@dataclass(eq=False, repr=False, kw_only=True)
class Attempts:
    """What all writers of snapshots share."""

    driver: Driver
    schedule: SnapshotSchedule
    snapshots: RetainedSnapshots
    run_blocking: RunBlocking

    def __post_init__(self) -> None:
        self.lock = trio.Lock()
        self.taken = 0
        self.failed = 0
        self.last_seconds = 0.0

    @property
    def has_state(self) -> bool:
        """Whether the log continues the state. If not, the node is waiting for a peer's snapshot."""
        return self.schedule.counted_index >= self.driver.core.log.base.index

    def base_at(self, index: int) -> Base | None:
        """Return the metadata (``Base``) for a new snapshot at log index ``index``. Return None if an existing snapshot
        is later, or if this node has not joined a cluster yet."""
        core = self.driver.core
        if index < max(self.snapshots.newest_index, 1) or index < core.log.base.index:
            return None
        base = core.base_at(index)
        return base if base.configuration.voters else None

    async def keep(self, snapshot: Snapshot, started_s: float, *, is_confirmed: bool) -> None:
        """Make a finished snapshot the newest one, compact the log, and remove the older snapshots."""
        assert self.lock.locked(), "one snapshot is taken at a time"
        self.taken += 1
        seconds = trio.current_time() - started_s
        self.last_seconds = seconds

        self.snapshots.adopt(snapshot, is_confirmed=is_confirmed, may_postpone=True)
        await self.snapshots.remove_older()
        index = snapshot.base.index
        log.info("snapshot taken", index=index, bytes=snapshot.size_bytes, seconds=seconds, confirmed=is_confirmed)

    def note_failure(self, problem: str) -> None:
        self.failed += 1
        log.warning("snapshot failed; will retry", error=problem)

    async def copy_from(self, other: SnapshotStore, base: Base) -> Snapshot:
        """Copy the snapshot at ``base`` from ``other`` into this node's store, and return it. Raises ``DiskFull``."""
        async with self.lock:
            # The lock keeps this node from writing a snapshot with the same file name at the same time.
            return await self.run_blocking(self.snapshots.store.copy_from, other, base)
