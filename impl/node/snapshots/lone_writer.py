"""Takes the snapshots that no majority confirms, and acts on what ``verifier`` finds.

A node without peers to compare with rebuilds a state that differs from a replay of its log. It raises an alarm instead
if the replay may be at fault.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import structlog
import trio

from telegraft.impl.node.alarms import DIVERGED, REBUILDING, SNAPSHOT_UNVERIFIED, Alarms
from telegraft.impl.node.comparison.suspicion import Suspicion
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.snapshots.attempts import Attempts
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.verifier import SnapshotVerifier, Written
from telegraft.impl.node.state_machine import (
    CannotReplay,
    NotVerified,
    ReplayDisputed,
    SnapshotAbandoned,
    SnapshotSource,
)
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.errors import DiskFull, SnapshotDamaged
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore

log = structlog.get_logger()


@dataclass(eq=False, repr=False, kw_only=True)
class LoneWriter:
    """Takes and audits snapshots with this node's own data."""

    driver: Driver
    applier: Applier[Any]
    snapshots: RetainedSnapshots
    attempts: Attempts
    verifier: SnapshotVerifier
    suspicion: Suspicion
    alarms: Alarms
    start_task: Callable[..., None]

    async def matches_replay(self) -> bool | None:
        """Return whether the abridged state matches the newest snapshot and the log, or None if that stays open."""
        bulk = self.verifier.application.bulk
        assert bulk is not None
        async with self.attempts.lock:
            state = await self.applier.between_batches(
                lambda machine: bulk.open_abridged(machine, 0), lambda unread: unread.close()
            )
            with closing(state), suppress(NotVerified, SnapshotAbandoned):
                if state.applied_index < self.snapshots.newest_index:
                    return True  # a restarted node has yet to reach its snapshot
                return await self.verifier.matches_replay(state, self.snapshots.newest)
        return None

    async def take(self, store: SnapshotStore, attempts: int = 1) -> Snapshot | None:
        """Take and verify a snapshot without asking the peers to confirm it, and return it.

        Return None on failure, or if an earlier comparison has cast doubt on the state. Only an export that the state
        machine abandoned is retried.
        """
        if self.suspicion.is_in_doubt or not self.attempts.has_state:
            return None
        self.snapshots.dispute = ""
        for _ in range(attempts):
            try:
                return await self._try_to_take(store)
            except ReplayDisputed as error:
                self._note_dispute(error, store)
                break
            except (DiskFull, FileNotFoundError, SnapshotDamaged, SnapshotAbandoned, NotVerified) as error:
                self.attempts.note_failure(str(error))
                if not isinstance(error, SnapshotAbandoned):
                    break
        return None

    def _note_dispute(self, error: ReplayDisputed, store: SnapshotStore) -> None:
        self.attempts.note_failure(f"{error}: {error.__cause__}" if error.__cause__ else str(error))
        self.snapshots.dispute = str(error)
        if store is self.snapshots.store:
            self.alarms.activate(SNAPSHOT_UNVERIFIED, f"it keeps its log, because {self.snapshots.dispute}")

    async def _try_to_take(self, store: SnapshotStore) -> Snapshot | None:
        """Write the current state to ``store``. If no newer snapshot is possible, return the newest instead."""
        async with self.attempts.lock:
            if REBUILDING in self.alarms:
                return None
            started_s = trio.current_time()
            try:
                written = await self._write(store, by_replay=self.verifier.can_verify)
            except CannotReplay as error:
                log.info("the log cannot be replayed, so the snapshot is taken from the state", reason=str(error))
                written = await self._write(store, by_replay=False)
            if written is None:
                return self.snapshots.newest

            snapshot = written.snapshot
            if written.state_differs:
                log.warning("the state differs from the snapshot and the log", index=snapshot.base.index)
            if store is self.snapshots.unconfirmed:
                return snapshot  # it serves one backup, and must replace neither the log nor the state
            if written.state_differs:
                problem = "its state differs from its own snapshot and log, and is being rebuilt from them"
                self.alarms.activate(REBUILDING, problem)
                self.start_task(self._rebuild_state, snapshot)  # this task may be a canceled request
            await self.attempts.keep(snapshot, started_s, is_confirmed=False)
            return self.snapshots.newest

    async def _write(self, store: SnapshotStore, *, by_replay: bool) -> Written | None:
        """Write a snapshot of the last applied entry. Return None if no newer snapshot is possible."""
        is_protected = store is self.snapshots.store or self.snapshots.unconfirmed_lock.locked()
        assert is_protected, "no cleanup removes a backup as it is written"
        needs_check = self.verifier.can_verify and not by_replay

        def capture(machine: Any) -> tuple[SnapshotSource, frozenset[object]]:
            effects = self.verifier.application.effects(machine) if by_replay else frozenset()
            return machine.open_snapshot(verify=needs_check), effects

        state, effects = await self.applier.between_batches(capture, lambda unread: unread[0].close())
        with closing(state):
            base = self.attempts.base_at(state.applied_index)
            if base is None or base.index == self.snapshots.newest_index:
                return None
            if by_replay:
                return await self.verifier.write_replayed(store, base, state, effects, self.snapshots.newest)
            return await self.verifier.write_live(store, base, state)

    async def _rebuild_state(self, snapshot: Snapshot) -> None:
        """Replace the state with a snapshot that was written from a replay, and return to service."""
        core = self.driver.core
        has_received_later = core.snapshot is not None and core.snapshot.index > snapshot.base.index
        if not has_received_later and DIVERGED not in self.alarms:  # or a peer's snapshot replaces it
            reached = core.released_index
            with self.snapshots.held(snapshot):
                await self.applier.rebuild(snapshot.base)
            # Reads must not go back in time. An empty job waits until the later entries are applied again.
            wait_until_applied = self.applier.schedule(lambda _: None, lambda _: None, reached)
            await wait_until_applied()
            log.warning(log_events.STATE_REBUILT_FROM_LOG, reason=f"it differed at entry {snapshot.base.index}")
        self.alarms.clear(REBUILDING)
