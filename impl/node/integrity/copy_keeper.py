"""Reports a running node's safety copies, and decides when each is erased.

A copy is erased once it has the erasure age and its replacement is verified.
``telegraft.impl.storage.repair.safety_copies`` stores them.

*The age* counts from the first check at which the node has a leader and no alarm. A process measures it on the
monotonic clock, and stores a date on the cluster's clock for its successor. A date in the future is replaced. A wrong
clock can thus change how long an operator may inspect a copy, but never whether it is safe to erase.

*The verification* comes just before the erasure, and is never stored. That a node has no alarm proves little: alarms do
not survive a restart, and some are raised only by a comparison or a snapshot. So a majority must confirm the state,
and the node reads its snapshot back. That takes no disk space. A sole voter has to take a verified snapshot first.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import structlog
import trio

from telegraft.impl.node.alarms import Alarms
from telegraft.impl.node.comparison.rounds import Comparisons
from telegraft.impl.node.comparison.tally import TRUSTED
from telegraft.impl.node.disk.eraser import Eraser
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.service import SafetyCopy
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.taker import Snapshotter
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft import Core
from telegraft.impl.raft.messages import NOBODY
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.storage.disk import Disk, RealDisk
from telegraft.impl.storage.errors import DiskFull, StorageFailed
from telegraft.impl.storage.repair.safety_copies import StoredCopy, erase_copy, list_copies, set_date

CHECK_PERIOD_S = 1.0
"""How often a node asks whether it has made a repair. That takes no disk call."""

LIST_PERIOD_S = 10.0
"""How often a node that has copies lists them again, because an operator may have removed some."""

log = structlog.get_logger()


class _Found(NamedTuple):
    disk: Disk
    directory: Path
    copy: StoredCopy

    @property
    def folder(self) -> Path:
        return self.directory / self.copy.name


@dataclass(eq=False, repr=False, kw_only=True)
class CopyKeeper:
    """The safety copies of one node. While there are none, it uses no task and no thread."""

    data_dir: Path
    environment: Environment
    eraser: Eraser
    core: Core
    alarms: Alarms
    comparisons: Comparisons
    applier: Applier[Any]
    snapshots: RetainedSnapshots
    snapshotter: Snapshotter
    now_ms: Callable[[], int]
    run_blocking: RunBlocking
    start_task: Callable[..., None]

    def __post_init__(self) -> None:
        self._places = [(self.environment.disk, self.data_dir)]
        database_dir = self.environment.database_dir
        if database_dir is not None and database_dir != self.data_dir:
            self._places.append((RealDisk(), database_dir))

        self._lock = trio.Lock()  # held while the copies are listed or erased
        self._began_ms: dict[str, int] = {}  # when each copy's age began, on the monotonic clock
        self._listed_repairs: int | None = self._count_repairs()  # None after a failure
        self._next_check_s = 0.0
        self._next_list_s = 0.0
        self._found: list[_Found] = []
        try:
            self._found = self._find()
        except StorageFailed:
            self._listed_repairs = None

    # --- reporting ---------------------------------------------------------------------------------------------------

    def report(self) -> tuple[SafetyCopy, ...]:
        """Return the copies as they were last listed."""
        return tuple(reported(found.copy, erases=self.eraser.is_enabled) for found in self._found)

    def check(self) -> None:
        """List the copies again if they may have changed. Called on Raft ticks."""
        now_s = current_time()
        if now_s < self._next_check_s:
            return
        self._next_check_s = now_s + CHECK_PERIOD_S

        is_due = bool(self._found) and now_s >= self._next_list_s
        if (is_due or self._may_have_new_copy) and not self._lock.locked():
            self._next_list_s = now_s + LIST_PERIOD_S
            self.start_task(self._try_to_list)

    @property
    def _may_have_new_copy(self) -> bool:
        return self._count_repairs() != self._listed_repairs

    def _count_repairs(self) -> int:
        """Return how many snapshots and states the running node has set aside."""
        return self.snapshots.store.statistics().set_aside + self.applier.statistics().rebuilds

    async def _try_to_list(self) -> None:
        async with self._lock:
            with suppress(StorageFailed):  # the next erasure logs it
                await self._list()

    async def _list(self) -> None:
        repairs = self._count_repairs()
        self._found = await self.run_blocking(self._find)

        # A new copy may take the name of one that is gone. It has no date yet.
        dated = {found.copy.name for found in self._found if found.copy.since_ms is not None}
        if repairs != self._listed_repairs:
            self._began_ms = {name: began_ms for name, began_ms in self._began_ms.items() if name in dated}
        self._listed_repairs = repairs

    def _find(self) -> list[_Found]:
        return [_Found(disk, folder, copy) for disk, folder in self._places for copy in list_copies(disk, folder)]

    # --- erasing -----------------------------------------------------------------------------------------------------

    async def erase_expired(self) -> None:
        """Erase the copies that have the erasure age, if their replacement passes a new verification."""
        has_work = self._may_have_new_copy or any(found.copy.may_expire for found in self._found)
        if not has_work or not self._may_erase:
            return

        async with self._lock:
            expired = []
            with _retrying_later():
                await self._list()
                expired = [found for found in self._found if found.copy.may_expire and await self._is_old(found)]
            if not expired or not await self._is_replacement_verified():
                return

            for found in expired:
                if not self._may_erase or self._may_have_new_copy:
                    break
                with _retrying_later():
                    await self.run_blocking(erase_copy, found.disk, found.directory, found.folder)
                    log.info("erased a safety copy", copy=found.copy.name, bytes=found.copy.size_bytes)
            with _retrying_later():
                await self._list()

    @property
    def _may_erase(self) -> bool:
        return self.eraser.is_enabled and self.core.leader_id != NOBODY and not self.alarms.details()

    async def _is_old(self, found: _Found) -> bool:
        """Return whether a copy has the erasure age. Date it first, if necessary."""
        copy = found.copy
        now_ms = self.now_ms()
        monotonic_ms = self.environment.monotonic_ms()
        stored_age_ms = 0 if copy.since_ms is None else now_ms - copy.since_ms
        is_first_check = copy.name not in self._began_ms
        if is_first_check:
            self._began_ms[copy.name] = monotonic_ms - max(stored_age_ms, 0)
        age_ms = monotonic_ms - self._began_ms[copy.name]

        if copy.since_ms is None or (is_first_check and stored_age_ms < 0):
            with suppress(DiskFull):
                await self.run_blocking(set_date, found.disk, found.folder, now_ms - age_ms)
        return age_ms >= self.eraser.age_ms

    async def _is_replacement_verified(self) -> bool:
        part = await self.comparisons.compare(is_full=True)
        if part is None or part.result not in TRUSTED:
            return False
        if not self._may_erase:
            return False  # a snapshot would end some alarms, and replace the entries that an operator needs then
        index = part.round.index if part.result == "alone" else self.core.log.base.index
        return index == 0 or await self._has_intact_snapshot(index)

    async def _has_intact_snapshot(self, index: int) -> bool:
        """Take a snapshot that includes a log index, unless there is one, and return whether its checksums hold."""
        snapshot = await self.snapshotter.cover(index)
        return snapshot is not None and await self.snapshots.is_intact(snapshot)


def reported(copy: StoredCopy, *, erases: bool) -> SafetyCopy:
    return SafetyCopy(copy.name, copy.cause, copy.size_bytes, expires=copy.may_expire and erases)


@contextmanager
def _retrying_later() -> Iterator[None]:
    """Log a failure. The node does not depend on its copies, and an operator may be moving them."""
    try:
        yield
    except StorageFailed as error:
        log.warning("erasing safety copies failed; will retry", error=str(error))
