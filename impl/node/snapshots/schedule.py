"""Decides when a snapshot is due, from the growth of the log since the newest one. Has no I/O.

Each snapshot holds the whole state, so a large one is taken only once the log has grown in proportion to it. That keeps
the cost per message constant. A snapshot that is found damaged or missing is replaced immediately, since lagging
members depend on it.

A state with much ``Bulk`` goes long without a snapshot. So that a sole voter finds damage no later for that,
it *audits* its abridged state against a replay when a snapshot of that alone would be due, and then whenever the log
has doubled. It also audits a state that it could not check before it started. A state that fails an audit makes a
snapshot due, whose replay repairs it.

``snapshot_entries`` counts entries, not writes, because a starting node knows that number without decoding its log.
Under load, ``snapshot_bytes`` is reached first, and bounds the log that a rebuild replays.
"""

from collections.abc import Callable, Sequence

import trio

from telegraft.impl.node.state_machine import (
    Application,
)
from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.snapshots import Snapshot

LOG_TO_SNAPSHOT_RATIO = 2
"""The log grows to this multiple of a large snapshot before the next is taken. The state then grows geometrically
between snapshots, so all of them together cost a small multiple of the last."""

RENEWAL_RATIO = 0.25
"""From this multiple on, replaying the log takes a member longer than waiting for a new snapshot."""

SHARED_EXPORT_BYTES = 1024 * 1024
"""A snapshot of this size is taken in a peer's comparison once it is half due. The members then stay in step, and none
exports its state only for the others' snapshots."""


class SnapshotSchedule:
    """Counts the entries that a node has applied since its newest snapshot."""

    def __init__(
        self,
        config: NodeConfig,
        application: Application,
        newest: Snapshot | None,
        applied_index: int,
        bytes_between: Callable[[int, int], int],
        limits: Limits,
        *,
        needs_audit: bool = False,
    ) -> None:
        self._config = config
        self._application = application
        self._limits = limits
        self._due = trio.Event()
        self.is_lost = False
        """Whether the newest snapshot is lost, and not replaced yet."""
        self._needs_first_audit = needs_audit
        self._has_failed_audit = False
        self.counted_index = applied_index
        """The applier's own index is ahead of this one while a batch is on its thread."""

        newest_index = newest.base.index if newest is not None else 0
        self._newest_bytes = newest.size_bytes if newest is not None else 0
        self.entries_since = applied_index - newest_index
        self._bytes_since = bytes_between(newest_index + 1, applied_index)
        self._schedule_audit(0, 0)

    def wake(self) -> None:
        self._due.set()

    async def wait(self) -> None:
        """Wait until a snapshot, an audit or a postponed compaction may be due."""
        await self._due.wait()
        self._due = trio.Event()

    # --- events ------------------------------------------------------------------------------------------------------

    def applied(self, entries: Sequence[Entry]) -> None:
        """Add newly applied entries to the totals since the last snapshot, and trigger a snapshot if one is due."""
        self.counted_index = entries[-1].index
        self.entries_since += len(entries)
        self._bytes_since += sum([len(entry.payload) for entry in entries])
        if self.is_due() or self.is_audit_due():
            self.wake()

    def restored(self, base: Base) -> None:
        """Record that the snapshot at ``base`` has replaced the state, which may move the applied index back."""
        self.counted_index = base.index

    def replaced(self, newest: Snapshot) -> None:
        """Count from a new snapshot."""
        self.is_lost = False
        self._needs_first_audit = False  # each snapshot is verified
        self._has_failed_audit = False
        self._newest_bytes = newest.size_bytes
        self.entries_since = max(self.counted_index - newest.base.index, 0)
        self._bytes_since = 0
        self._schedule_audit(0, 0)

    def lost(self) -> None:
        self.is_lost = True
        self._newest_bytes = 0
        self.wake()

    def audited(self) -> None:
        self._needs_first_audit = False
        self._schedule_audit(self.entries_since, self._bytes_since)

    def audit_failed(self) -> None:
        self._has_failed_audit = True

    def _schedule_audit(self, audited_entries: int, audited_bytes: int) -> None:
        """Set when to audit next. Each audit replays the whole log, so doubling keeps the cost per entry constant."""
        self._audit_entries = audited_entries + max(audited_entries, self._config.snapshot_entries)
        self._audit_bytes = audited_bytes + max(audited_bytes, self._config.snapshot_bytes)

    # --- decisions ---------------------------------------------------------------------------------------------------

    def is_audit_due(self) -> bool:
        if self._needs_first_audit:
            return self.entries_since > 0  # a repair needs a later snapshot than the newest
        has_grown = self.entries_since >= self._audit_entries or self._bytes_since >= self._audit_bytes
        return has_grown and self._application.has_bulk

    def is_due(self, share: float = 1.0) -> bool:
        """Return whether a snapshot is due. A ``share`` below 1 lowers all thresholds to that fraction."""
        if self._has_failed_audit:
            return True
        config = self._config
        if self.entries_since < share * config.snapshot_entries and self._bytes_since < share * config.snapshot_bytes:
            return self.is_lost  # a lost snapshot is replaced however short the log is
        if self._newest_bytes <= config.snapshot_bytes:
            return True
        # A large snapshot waits until the log has grown in proportion to it.
        return self._log_bytes >= share * self._newest_bytes * LOG_TO_SNAPSHOT_RATIO

    def is_due_in_comparison(self) -> bool:
        """Return whether an export that takes place anyway should be kept as a snapshot."""
        is_large = max(self._newest_bytes, self._bytes_since) >= SHARED_EXPORT_BYTES
        return self.is_due(0.5 if is_large else 1.0)

    def is_due_before_transfer(self) -> bool:
        """Return whether a member would be better off with a new snapshot than with the log since the newest."""
        return self._log_bytes >= max(self._newest_bytes * RENEWAL_RATIO, self._limits.max_log_memory_bytes)

    @property
    def _log_bytes(self) -> int:
        """The size of the log since the newest snapshot, plus an overhead per entry for the cost of replaying it."""
        return self._bytes_since + self.entries_since * ENTRY_OVERHEAD_BYTES
