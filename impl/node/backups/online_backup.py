"""Serves a snapshot of a running node as a backup.

If no majority confirms the state, the backup is verified with the node's own data. It is then kept apart from the
node's snapshots, and only while it is read.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.comparison.rounds import Comparisons
from telegraft.impl.node.comparison.suspicion import Suspicion
from telegraft.impl.node.disk.fatal_errors import FatalErrors
from telegraft.impl.node.service import BackupReader, BackupView, NotDone
from telegraft.impl.node.snapshots.attempts import Attempts
from telegraft.impl.node.snapshots.lone_writer import LoneWriter
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.taker import Snapshotter
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.stall import run_until_stalled
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.snapshots import Snapshot

BACKUP_ATTEMPTS = 8
"""How many abandoned snapshots fail a backup. The chat's state machine tolerates twice as many concurrent writes after
each, so only a nearly full disk exhausts them."""


@dataclass(eq=False, repr=False, kw_only=True)
class OnlineBackups:
    """Finds or takes the snapshot for a backup."""

    config: NodeConfig
    snapshots: RetainedSnapshots
    snapshotter: Snapshotter
    attempts: Attempts
    alone: LoneWriter
    comparisons: Comparisons
    suspicion: Suspicion
    fatal_errors: FatalErrors
    run_blocking: RunBlocking

    @asynccontextmanager
    async def open(self, *, fresh: bool, timeout_s: float) -> AsyncIterator[BackupReader]:
        """Open a snapshot for reading as a backup; see ``telegraft.impl.node.service.ClusterService``."""

        async def progress() -> object:
            return self.snapshotter.progress_bytes, self.snapshotter.captures.progress()

        async def prepare() -> Snapshot | None:
            failed_before = self.attempts.failed
            snapshot = await self.verified(fresh=fresh)
            if snapshot is None and self.comparisons.needs_peers and self.attempts.failed == failed_before:
                # No majority confirms the state now, which is when an operator needs a backup most.
                await stack.enter_async_context(self.snapshots.unconfirmed_lock)
                stack.push_async_callback(self._remove_unconfirmed)
                with suppress(NotDone), self.fatal_errors.stopping_node():
                    return await self.alone.take(self.snapshots.unconfirmed, BACKUP_ATTEMPTS)
            return snapshot

        async with AsyncExitStack() as stack:
            snapshot = await run_until_stalled(prepare, progress, timeout_s)
            if snapshot is None or not self.snapshots.may_send(snapshot.base):
                raise NotDone(reasons.NO_SNAPSHOT, self._why_no_backup(timeout_s))
            is_confirmed = self.snapshots.is_confirmed(snapshot)
            view = BackupView(self.config.cluster, snapshot.base.index, snapshot.size_bytes, is_confirmed)
            with self.snapshots.held(snapshot):
                yield BackupReader(view, partial(self.snapshots.read, snapshot))

    async def verified(self, *, fresh: bool) -> Snapshot | None:
        """Return the newest snapshot; take a new one if ``fresh`` is set or there is no intact one. None on failure."""
        snapshot = self.snapshots.newest
        if fresh or snapshot is None:
            snapshot = await self._take_for_backup()
        if snapshot is not None and not await self.snapshots.is_intact(snapshot):
            snapshot = await self._take_for_backup()  # the previous one is damaged or missing
        return snapshot

    async def _take_for_backup(self) -> Snapshot | None:
        """Take a snapshot for a backup, or return None."""
        with suppress(NotDone), self.fatal_errors.stopping_node():
            return await self.snapshotter.take(BACKUP_ATTEMPTS)
        return None

    async def _remove_unconfirmed(self) -> None:
        with trio.CancelScope(shield=True), suppress(NotDone, DiskFull), self.fatal_errors.stopping_node():
            await self.run_blocking(self.snapshots.unconfirmed.clear)

    def _why_no_backup(self, timeout_s: float) -> str:
        """Return the error message for a backup request that found no usable snapshot."""
        if self.suspicion.is_in_doubt:
            return (
                f"the state of node {self.config.node_id} differs from that of its peers: ask another node, or stop "
                "this one and back up its snapshot and log with --config, or with backup_directory() if it is embedded"
            )
        if self.snapshots.dispute:
            return (
                f"node {self.config.node_id} cannot verify a snapshot, because {self.snapshots.dispute}. See 'A "
                "snapshot that cannot be verified' in `telegraft manual operations/alarms`"
            )
        return (
            f"node {self.config.node_id} could not take a snapshot in time: it failed, or made no progress for "
            f"{timeout_s:g} s. See the node's log, or ask another node"
        )
