"""Runs the chat's periodic jobs: erasing deleted data, advancing the replicated clock, expiry, and checkpoints."""

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Final

import structlog
import trio

from telegraft.impl.chat.commands import UPLOAD_LIFETIME_MS, DoneInPart, ExpireUploads, UseSession
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.state_machine import writes_of
from telegraft.impl.chat.store.epochs import current_epoch
from telegraft.impl.chat.store.logical_state import LOG_TIME_STEP_MS, NEVER_AN_ID
from telegraft.impl.node import reasons
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import NORMAL
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

HOUR_MS: Final = 3_600_000


MAX_IDLE_MS: Final = LOG_TIME_STEP_MS - 2 * int(DEFAULT_LIMITS.log_time_check_s * 1000)
"""Idle time after which the leader proposes an entry. Two more checks fit into the hour, in case one fails."""

PROPOSAL_TIMEOUT_S: Final = 5.0

EPOCH_RETRY_S: Final = 0.05

SCRUB_PAUSE_S: Final = 0.25
"""The time in which the state machine serves requests between two steps of scrubbing its database."""

PURGE_PAUSE_S: Final = 0.02
"""The same between two steps of purging deleted files."""

PURGE_RETRY_S: Final = 5.0

log = structlog.get_logger()


def try_commit(machine: AnyMachine) -> sqlite3.Error | None:
    """Commit the applied entries. Return any SQLite error: raising it here would stop the node."""
    try:
        machine.commit()
    except sqlite3.Error as error:
        return error
    return None


async def run_checkpoints(node: Node[AnyMachine], on_commit: Callable[[], None]) -> None:
    """Background task: after commits, call ``on_commit``, and checkpoint the database on a worker thread when due."""
    while True:
        await node.applier.wait_for_commit()
        on_commit()
        await _checkpoint_if_due(node)


async def _checkpoint_if_due(node: Node[AnyMachine]) -> None:
    if node.machine.needs_checkpoint:
        await node.run_blocking(node.machine.checkpoint)


async def advance_log_time(node: Node[AnyMachine], id_time_ms: Callable[[], int]) -> None:
    """Background task: on the leader, keep the replicated clock running in an idle cluster, and expire uploads.

    The state machine reads no real clock. Its *log time* is the sum of the intervals between entry timestamps, each
    capped at ``LOG_TIME_STEP_MS`` so that a leader with a wrong clock does little harm. Days without writes would thus
    count as one hour. So, if any session or upload exists, the leader proposes a no-op about once an hour:
    ``UseSession`` for a session that does not exist. Time without a leader still counts as one hour at most.
    """
    while True:
        await trio.sleep(node.limits.log_time_check_s)
        if node.driver.core.role != "leader":
            continue
        with suppress(NotDone, OutcomeUnknown):  # the next check is early enough
            if id_time_ms() - node.machine.stamp_ms >= MAX_IDLE_MS and await _can_anything_expire(node):
                await node.execute(UseSession(NEVER_AN_ID), trio.current_time() + PROPOSAL_TIMEOUT_S)
            await _expire_uploads(node)


async def _can_anything_expire(node: Node[AnyMachine]) -> bool:
    if node.machine.progress.file_totals.oldest_upload_ms is not None:
        return True
    return await node.applier.between_batches(lambda machine: machine.has_sessions())


async def _expire_uploads(node: Node[AnyMachine]) -> None:
    """Drop the uploads that are due. Without any, propose nothing."""
    progress = node.machine.progress
    oldest_ms = progress.file_totals.oldest_upload_ms
    is_due = oldest_ms is not None and progress.time_ms - oldest_ms >= UPLOAD_LIFETIME_MS
    while is_due:
        reply = await node.execute(ExpireUploads(), trio.current_time() + PROPOSAL_TIMEOUT_S)
        is_due = isinstance(reply, DoneInPart)


def _try_purge(machine: AnyMachine) -> bool:
    """Take a step in purging deleted files, and return whether it succeeded."""
    try:
        machine.purge_files()
    except (sqlite3.OperationalError, OSError) as error:
        log.warning("purging deleted files from the database failed; will retry", error=str(error))
        return False
    return True


async def purge_files(node: Node[AnyMachine], wakeup: Wakeup) -> None:
    """Background task: delete the chunks of deleted files in steps, after a start and after each ``wakeup``."""
    while True:
        while node.machine.needs_purge:
            has_succeeded = await node.applier.between_batches(_try_purge)
            await _checkpoint_if_due(node)
            await trio.sleep(PURGE_PAUSE_S if has_succeeded else PURGE_RETRY_S)
        await wakeup.wait()


def awaits_epoch(machine: AnyMachine) -> bool:
    """Return whether the cluster was restored and has applied no command since. See ``impl/chat/store/epochs.py``."""
    return bool(machine.progress.epochs) and not current_epoch(machine.progress.epochs)


async def begin_epoch(node: Node[AnyMachine]) -> None:
    """Propose no-ops until this node has applied its first command since the cluster was restored from a backup.

    That command's id becomes the epoch number, by which clients detect the restore. Raises ``NotDone`` on timeout.
    """
    with trio.move_on_after(PROPOSAL_TIMEOUT_S):
        while awaits_epoch(node.machine):
            with suppress(NotDone, OutcomeUnknown):
                await node.execute(UseSession(NEVER_AN_ID), trio.current_time() + PROPOSAL_TIMEOUT_S)
            await trio.sleep(EPOCH_RETRY_S)  # a follower applies the entry after the leader has replied
        return
    raise NotDone(reasons.NOT_READY, "the restored cluster has not committed its first entry yet; retry shortly")


async def announce_restore(node: Node[AnyMachine]) -> None:
    """Background task: begin a restored cluster's epoch as soon as it has a leader, so that its status shows it."""
    while awaits_epoch(node.machine):
        with suppress(NotDone):
            await begin_epoch(node)


def _try_scrub(now_ms: int, period_ms: int, machine: AnyMachine) -> bool:
    """Take a step in scrubbing the database, and return whether to stop until the next check."""
    try:
        return machine.scrub(now_ms, period_ms)
    except (sqlite3.OperationalError, OSError) as error:
        log.warning("erasing deleted data from the database failed; will retry", error=str(error))
        return True


class LogEraser:
    """Removes deleted data from the log, the snapshots, the database and safety copies within ``erase_hours``.

    A deleted text leaves the state at once, but stays in the log and the newest snapshot until enough has been written,
    which in a quiet cluster may take years. So each node checks its log hourly. Once an entry is ``age_ms`` old, the
    node ensures that a snapshot covers it and compacts the log past it. The next check starts a new segment, because
    the current one still holds the entry; that segment is removed when its last entry reaches the same age.

    An entry's age comes from its stamp, so restarts do not affect it. A stamp that is in the future, or from before a
    correction of the clock, gives no age, and its entry is erased at the next check. An idle cluster ends up with an
    empty log, and a member that was away for longer needs a snapshot.

    The database is scrubbed (``telegraft.impl.chat.store.scrubber``) every ``age_ms``. It stores the time of the last
    pass, so restarts neither delay nor repeat one.
    """

    def __init__(self, node: Node[AnyMachine], id_time_ms: Callable[[], int], on_check: Callable[[int], None]) -> None:
        """Follow the schedule of the node's ``Eraser``, which defines ``age_ms``.

        ``id_time_ms`` returns the current time on the clock that dates log entries. Each check calls ``on_check`` with
        the time before which deleted data must be erased, so that other files can be cleaned too.
        """
        self._node = node
        self._on_check = on_check
        self._id_time_ms = id_time_ms
        self._eraser = node.eraser

    async def run(self) -> None:
        """Background task: periodically erase old entries and scrub the database. Raises ``StorageError``."""
        if self._eraser.is_enabled:
            self._on_check(self._expired_ms())
            await self._eraser.run(self.erase_once, self.scrub_database)

    async def scrub_database(self) -> None:
        """Remove the remains of deleted rows from the database's files, if that is due."""
        while True:
            step = partial(_try_scrub, self._id_time_ms(), self._eraser.age_ms)
            if await self._node.applier.between_batches(step):
                return
            await trio.sleep(min(SCRUB_PAUSE_S, self._eraser.interval_s / 4))

    async def erase_once(self) -> None:
        """Start a new log segment, and remove superseded snapshots and the entries and copies older than ``age_ms``."""
        self._on_check(self._expired_ms())
        self._node.persistence.begin_file()
        await self._node.snapshots.remove_older()

        index = await self._last_expired_index()
        if index > self._node.driver.core.log.base.index:
            snapshot = await self._node.snapshotter.cover(index)
            if snapshot is not None:
                self._node.compactor.shorten_log(snapshot, index)

        await self._node.copies.erase_expired()

    def _expired_ms(self) -> int:
        """Return the leader timestamp before which deleted data must be erased now."""
        now_ms = self._id_time_ms()
        progress = self._node.machine.progress
        # An entry dated in the future, or before a clock correction, has an unknown age and counts as expired.
        if progress.stamp_ms > now_ms + self._eraser.interval_s * 1000:
            return progress.stamp_ms + 1
        return max(now_ms - self._eraser.age_ms, progress.correction.stamp_ms + 1)

    async def _last_expired_index(self) -> int:
        """Return the index of the last applied entry older than ``age_ms``; if none is, the index before the log."""
        core = self._node.driver.core
        applied = range(core.log.base.index + 1, core.released_index + 1)
        oldest_kept = self._expired_ms() << TIME_SHIFT

        # A binary search, because stamps grow with the index and reading one may need the disk.
        expired = applied.start - 1
        kept = applied.stop
        while expired + 1 < kept:
            middle = (expired + kept) // 2
            if await self._stamp(middle, applied) < oldest_kept:
                expired = middle
            else:
                kept = middle
        return expired

    async def _stamp(self, index: int, applied: range) -> int:
        """Return the time-based id that dates the log entry at ``index``, or 0 if the entry counts as expired.

        Only commands carry an id. For any other entry, use the nearest earlier command within ``applied``, or else the
        nearest later one.
        """
        earlier = range(index, applied.start - 1, -1)
        later = range(index + 1, applied.stop)
        for candidate in chain(earlier, later):
            entries = await self._node.log_reader.read(candidate, candidate)
            if not entries:
                return 0  # compacted meanwhile
            entry = entries[0]
            if entry.payload and entry.kind == NORMAL:
                return writes_of(entry).proposed_id

        # The log has no commands. If it has several segment files, the first may still hold compacted commands.
        spans_segments = self._node.persistence.statistics().log.segments > 1
        return 0 if spans_segments else self._id_time_ms() << TIME_SHIFT
