"""Takes a node out of service while its disk hangs or its files are gone, and withholds its acknowledgments meanwhile.

*Hangs.* A call on the log's or the state machine's thread hangs once ``HANG_CHECKS`` consecutive checks have seen it
without progress. Checks are counted instead of seconds, so a pause of the process counts as one. While the log is idle,
the watchdog syncs the lock file now and then, on a thread of its own.

*Missing files.* An open file stays writable after it is deleted, moved or replaced, but the next process would not find
what is written to it. So a log write counts as durable only if its segment still has its name afterwards. That lookup
runs on the event loop: the disk has just responded, and the log's thread would have to wait for the GIL once more. The
other files are looked up at each check. A lookup that fails, as with EIO, leaves the same doubt, so it raises the same
alarm, which then names the error.

The node keeps running, because its open files may be the only copy of the data
(``telegraft.impl.node.backups.rescue``).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import trio

from telegraft.impl.node.alarms import DISK_HUNG, FILES_MISSING, STATE_MACHINE_HUNG, Alarms
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.state_machine import Application
from telegraft.impl.node.threads.worker_thread import Worker
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.disk import find_file
from telegraft.impl.storage.errors import (
    SnapshotMissing,
    SnapshotUnreachable,
    StorageFailed,
    disk_operation,
    is_out_of_space,
)
from telegraft.impl.storage.identity import IDENTITY_FILE, LOCK_FILE
from telegraft.impl.storage.peer_pins import PINS_FILE
from telegraft.impl.storage.repair.integrity_file import INTEGRITY_FILE
from telegraft.impl.storage.snapshots import Snapshot
from telegraft.impl.storage.wal import Wal

HANG_CHECKS = 15
"""At one check per second, this is longer than any request waits, and than a plug-in may be silent."""

CHECKS_PER_PROBE = 3
"""How many checks pass without a log write before the watchdog syncs a file itself."""


def check_interval_s(config: NodeConfig, limits: Limits) -> float:
    """Return the time between checks. An election timeout of several seconds says that long delays are expected."""
    return limits.disk_check_s * max(config.election_ticks * config.tick_ms / 1000, 1)


class Missing(NamedTuple):
    """A file that was not found. With an ``error``, its lookup failed, and it may still be there."""

    name: str
    error: str = ""
    snapshot: Snapshot | None = None  # if it is the file of this one

    @classmethod
    def from_error(cls, error: OSError, snapshot: Snapshot | None = None) -> Missing:
        return cls(Path(error.filename or "").name, error.strerror or str(error), snapshot)

    def describe(self) -> str:
        if self.error:
            return f"looking up {self.name or 'a file'} in the data directory failed: {self.error}"
        return f"the data directory, or its file {self.name}, was deleted, moved or replaced"


class WatchedWorker(Worker):
    """A worker that knows for how many checks its current call has been running."""

    def __init__(self, worker: Worker, on_recovery: Callable[[], None]) -> None:
        self._worker = worker
        self._on_recovery = on_recovery
        self.is_busy = False
        self.is_excused = False
        """Whether the current call may take any time. The call itself may set it."""
        self.checks = 0
        self.before_result: Callable[[], Awaitable[None]] | None = None

    @property
    def hangs(self) -> bool:
        return self.checks > HANG_CHECKS

    def count_check(self) -> None:
        if self.is_busy and not self.is_excused:
            self.checks += 1

    def begin(self, function: Callable[..., object], /, *arguments: Any) -> None:
        self.is_busy = True
        self.is_excused = False
        self._worker.begin(function, *arguments)

    async def result(self) -> Any:
        """Return the result of the current call, after awaiting the ``before_result`` hook if there is one."""
        try:
            result = await self._worker.result()
        except Exception:  # but not a cancellation, after which the call may still run
            self._ended()
            raise
        self._ended()
        if self.before_result is not None:
            await self.before_result()
        return result

    def _ended(self) -> None:
        self.is_busy = False
        if self.checks:
            self.checks = 0
            self._on_recovery()

    def close(self) -> None:
        self._worker.close()


class DiskWatchdog:
    """Watches one data directory. The node must use ``log_thread`` and ``state_thread`` in place of its workers."""

    def __init__(
        self,
        environment: Environment,
        config: NodeConfig,
        wal: Wal,
        alarms: Alarms,
        *,
        log_thread: Worker,
        state_thread: Worker,
        application: Application,
    ) -> None:
        self._disk = environment.disk
        self._interval_s = check_interval_s(config, environment.limits)
        self._directory = config.data_dir
        self._wal = wal
        self._alarms = alarms
        self._missing_state_file = application.missing_file

        self.log_thread = WatchedWorker(log_thread, self._update_alarms)
        self.log_thread.before_result = self._confirm_write
        self.state_thread = WatchedWorker(state_thread, self._update_alarms)
        self._thread = WatchedWorker(environment.worker("disk watchdog", 0.0), self._update_alarms)
        self._watched = [self.log_thread, self._thread]
        if application.storage_errors:  # a state in memory waits for no disk, however long it computes
            self._watched.append(self.state_thread)

        self._missing: Missing | None = None
        self._is_healthy = True
        self._is_closed = False
        self._updated = trio.Event()
        self._idle_checks = 0
        self._due_s = 0.0
        self._removed_segments = 0
        self._created_files: set[str] = set()  # of the files that a node creates only when it needs them
        self._confirmed_segment = wal.path

        self._lock_path = config.data_dir / LOCK_FILE
        with disk_operation("open", self._lock_path):
            self._lock_content = self._disk.read_file(self._lock_path) or b"\n"
            self._lock_file = self._disk.open_file(self._lock_path)  # now, because descriptors can run out later

    def close(self) -> None:
        if not self._is_closed and not self._thread.is_busy:  # a running call may still use the file
            with suppress(OSError):  # nothing depends on its content
                self._lock_file.close()
        self._is_closed = True
        self._thread.close()

    def check_invariants(self) -> None:
        for worker in self._watched:
            if worker.checks:
                assert worker.is_busy, "checks count against a running call only"
                assert not (worker.hangs and self._is_healthy), "a hang withholds acknowledgments"
        if self._is_healthy:
            assert not self._missing, "a missing file withholds acknowledgments"
        else:
            assert self._alarms.blocking is not None, "a node that withholds acknowledgments is out of service"

    # --- hangs -------------------------------------------------------------------------------------------------------

    def check_if_due(self, snapshot: Snapshot | None) -> None:
        """Once per interval, look for hanging disk calls and start a check for missing files.

        ``snapshot`` is the node's newest snapshot, whose file is checked too.
        """
        now_s = current_time()
        if now_s < self._due_s:
            return
        # After a pause, the missed checks must not follow each other at once.
        self._due_s = max(self._due_s + self._interval_s, now_s + self._interval_s / 2)

        if self.log_thread.checks:
            self._credit_removed_segments()
        for worker in self._watched:
            worker.count_check()
            if worker.hangs:
                self._update_alarms()

        if not self._thread.is_busy:
            self._idle_checks += 1
            should_probe = self._idle_checks % CHECKS_PER_PROBE == 0
            self._thread.begin(self._inspect, snapshot, should_probe)

    def _credit_removed_segments(self) -> None:
        """Count a removed segment as progress: one call may remove many, with a sync for each."""
        removed = self._wal.statistics().removed_segments
        if removed != self._removed_segments:
            self._removed_segments = removed
            self.log_thread.checks = 0

    def _inspect(self, snapshot: Snapshot | None, should_probe: bool) -> Missing | None:
        """Look for a missing file, the snapshot's last. If ``should_probe``, test the disk with a write. Blocks."""
        try:
            if name := self._find_missing():
                return Missing(name)
        except OSError as error:
            return Missing.from_error(error)
        if should_probe:
            self._probe()

        try:
            if snapshot is not None and not self._exists(snapshot.path):
                return Missing(snapshot.path.name, snapshot=snapshot)
        except OSError as error:
            return Missing.from_error(error, snapshot)
        return None

    def _probe(self) -> None:
        """Rewrite the lock file and sync it. Raises ``StorageFailed``."""
        try:
            self._lock_file.write(0, self._lock_content)
            self._lock_file.sync()
        except OSError as error:
            if not is_out_of_space(error):  # a full disk has responded
                raise StorageFailed("write", self._lock_path, error) from error

    # --- missing files -----------------------------------------------------------------------------------------------

    async def run(self, on_snapshot_lost: Callable[[Base, SnapshotMissing], None]) -> None:
        """Background task: act on the results of inspections. Raises ``StorageFailed``."""
        previous: Missing | None = None
        while True:
            missing: Missing | None = await self._thread.result()
            # One lookup can race with the node's own replacement of a file.
            is_confirmed = missing is not None and previous is not None and missing.name == previous.name
            previous = missing

            if missing is not None and missing.snapshot is not None:
                self._missing = None  # a lost snapshot does not stop service, because the node can take another
                if is_confirmed:
                    path = missing.snapshot.path
                    loss = SnapshotUnreachable(path, missing.error) if missing.error else SnapshotMissing(path)
                    on_snapshot_lost(missing.snapshot.base, loss)
            elif is_confirmed or missing is None:
                self._missing = missing

            if self._missing or not self._is_healthy:
                self._update_alarms()

    def _find_missing(self) -> str:
        """Return the name of a file that was deleted, moved or replaced, or "". Raises ``OSError``."""
        if not self._wal.is_in_place():
            return self._wal.path.name
        if not self._has_lock():
            return LOCK_FILE
        for name in (IDENTITY_FILE, *self._wal.needed_segments()):
            if not self._exists(self._directory / name):
                return name

        for name in (PINS_FILE, INTEGRITY_FILE):
            if self._exists(self._directory / name):
                self._created_files.add(name)
            elif name in self._created_files:
                return name
        return self._missing_state_file()

    def _exists(self, path: Path) -> bool:
        return find_file(self._disk, path) is not None

    def _has_lock(self) -> bool:
        return find_file(self._disk, self._lock_path) == self._lock_file.file_id

    async def _confirm_write(self) -> None:
        """Wait until a finished log write may be acknowledged: no call hangs, and the files are still in place."""
        self._idle_checks = 0
        wal = self._wal
        while True:
            while not self._is_healthy:
                await self._updated.wait()
            try:
                # A new segment looks in place even if the whole directory was replaced, so check the lock file as well.
                if wal.is_in_place() and (wal.path is self._confirmed_segment or self._has_lock()):
                    self._confirmed_segment = wal.path
                    return
                self._missing = Missing(wal.path.name)
            except OSError as error:
                self._missing = Missing.from_error(error)
            self._update_alarms()

    # --- alarms ------------------------------------------------------------------------------------------------------

    def _update_alarms(self) -> None:
        """Activate or clear the alarms for hangs and missing files, and wake a log write that waits for recovery."""
        limit_s = HANG_CHECKS * self._interval_s
        details = {}
        if self.log_thread.hangs or self._thread.hangs:
            details[DISK_HUNG] = f"the disk has not responded for {limit_s:g} s"
        if self.state_thread.hangs:
            details[STATE_MACHINE_HUNG] = f"the state machine has not responded for {limit_s:g} s"
        if self._missing:
            details[FILES_MISSING] = self._missing.describe()

        for kind in (FILES_MISSING, DISK_HUNG, STATE_MACHINE_HUNG):
            if kind in details:
                self._alarms.activate(kind, details[kind])
            else:
                self._alarms.clear(kind)
        self._is_healthy = not details
        self._updated.set()
        self._updated = trio.Event()
