"""Decides how much of the log a snapshot replaces, and when the Raft core learns of it.

The last ``keep_entries`` stay, and so do the entries that a slightly lagging member needs. Otherwise that member could
need one snapshot after another.

If a snapshot is taken during a transfer, as for a backup, its compaction is *postponed*: the receiver still needs the
older snapshot and the log after it.
"""

from bisect import bisect_left
from dataclasses import dataclass

from telegraft.impl.node.disk.log_reader import LogReader
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.raft.events import Compact
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.snapshots import Snapshot


@dataclass(eq=False, repr=False, kw_only=True)
class Compactor:
    """Asks the Raft core to discard log entries."""

    config: NodeConfig
    driver: Driver
    log_reader: LogReader
    transfers: TransferProgress
    is_postponed: bool = False

    def compact(self, base: Base) -> None:
        self.is_postponed = False
        self.driver.post(Compact(base, self._compaction_limit(self._last_discardable(base.index))))

    def shorten_log(self, snapshot: Snapshot, index: int) -> None:
        """Discard the log up to ``index``, which ``snapshot`` must cover, regardless of the ``keep_entries`` option."""
        assert index <= snapshot.base.index, "only entries that a snapshot covers are discarded"
        self.driver.post(Compact(snapshot.base, self._compaction_limit(index)))

    def kept_for_transfers(self) -> set[int]:
        """Return the indexes of the older snapshots that must stay until a postponed compaction."""
        if not self.is_postponed:
            return set()
        offered = self.driver.core.snapshot
        return self.transfers.partly_sent() | {offered.index if offered else 0}

    def _last_discardable(self, last: int) -> int:
        """Return where to cut the log, so that the rest up to ``last`` fits ``keep_entries`` and ``snapshot_bytes``."""

        def fits(index: int) -> bool:
            return self.log_reader.bytes_between(index + 1, last) <= self.config.snapshot_bytes

        lowest = max(last - self.config.keep_entries, 0)
        return bisect_left(range(last), True, lo=lowest, key=fits)  # the first index that fits

    def _compaction_limit(self, end: int) -> int:
        """Return the highest index up to ``end`` that can be compacted. Entries are kept for lagging members, but no
        more than would trigger a snapshot."""
        limit = end
        for progress in self.driver.core.progress.values():
            if not progress.replicating or end - progress.match > self.config.snapshot_entries:
                continue
            if self.log_reader.bytes_between(progress.match + 1, end) <= self.config.snapshot_bytes:
                limit = min(limit, progress.match)
        return limit
