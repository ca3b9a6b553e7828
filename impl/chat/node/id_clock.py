"""Provides the time in ids, which must keep advancing when the cluster's clock is set back.

*Id time* is the cluster time (``telegraft.impl.node.membership.cluster_clock``) plus a replicated offset, normally 0.
Log time, and with it all expiry, advances only while id time does. So if the log is ahead of the id time, the leader
commits a ``CorrectClock`` that raises the offset, and stamps nothing else meanwhile. Messages are dated without the
offset.

When the clock jumps forward, the leader lowers the offset again, as far as it can. Otherwise a clock that goes back and
forth would use up the range of ids. Id time *skips* the rest of the jump: log time does not count it, so that stored
responses and tokens do not expire early.

The offset uses up the range of ids: ids that are ahead reach its end that much sooner, and dates and expiry then stand
still.

All times here count from the Snowflake epoch.

The offset is committed once, because a second timestamp in every entry would slow each write. Join links expire by the
timestamps themselves instead of by log time, so that downtime counts.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog
import trio

from telegraft.impl.chat.commands import DECLARATIONS, CorrectClock
from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_MAX_MS, TIME_SHIFT
from telegraft.impl.chat.state_machine import writes_of
from telegraft.impl.chat.store.logical_state import LOG_TIME_STEP_MS
from telegraft.impl.node import reasons
from telegraft.impl.node.membership.cluster_clock import CHECK_INTERVAL_MS, MAX_SKEW_MS
from telegraft.impl.node.node import Node
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import NORMAL, Entry
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

CORRECTIONS_SINCE: Final = DECLARATIONS[CorrectClock].since

TOLERANCE_MS: Final = 3 * MAX_SKEW_MS
"""A smaller jump is not corrected. Two leaders whose clocks both agree with the cluster's differ by less."""

LAST_MS: Final = TIME_MAX_MS - 24 * 60 * 60 * 1000
"""No correction takes id time past this, so that the ids of the last day remain for writes."""

CORRECTION_TIMEOUT_S: Final = 5.0

log = structlog.get_logger()


def unapplied_commands(node: Node[AnyMachine], applied_index: int) -> list[Entry]:
    """Return the entries with commands after ``applied_index``. Raises ``NotDone`` unless they are all in memory."""
    raft_log = node.driver.core.log
    if applied_index < raft_log.evicted:
        raise NotDone(reasons.NOT_READY, "the leader is still loading a snapshot or replaying its log; retry shortly")
    entries = raft_log.slice(applied_index + 1, raft_log.last_index)
    return [entry for entry in entries if entry.payload and entry.kind == NORMAL]


class IdClock:
    """Provides the timestamps for ids: the cluster time plus a replicated offset, which the leader corrects."""

    def __init__(self, node: Node[AnyMachine], monotonic_ms: Callable[[], int]) -> None:
        self._node = node
        self._core = node.driver.core
        self._clock = node.clock
        self._monotonic_ms = monotonic_ms
        self._needs_correction = trio.Event()  # stays set until ``run`` has attempted the correction

        self._proposed_at_ms: int | None = None  # the monotonic time of a correction, until the log is read again
        self._term = 0  # the term in which the next two fields were read from the log
        self._ahead_ms = 0  # the offset of id time from cluster time, as of the end of the log
        self._latest_ms = 0  # the latest id time in the log or in a stamp
        self._base_ms: int | None = None  # id time minus monotonic time, at the last check that found no jump
        self._checked_at_ms = -math.inf  # the cluster time of that check
        node.clock.on_check.append(self._check_while_idle)

    def applied_ms(self) -> int:
        """Return the current time for ids, using the offset in the applied state. This works on followers too."""
        return self._clock.now_ms() - EPOCH_MS + self._node.machine.progress.correction.ahead_ms

    def stamp_ms(self) -> int:
        """Return the timestamp for the ids of a new log entry: the cluster time plus the replicated offset.

        Raises ``NotDone`` while the time is unknown or a clock jump is being corrected.
        """
        now_ms = self._clock.now_ms() - EPOCH_MS
        is_check_recent = 0 <= now_ms - self._checked_at_ms < CHECK_INTERVAL_MS
        if self._term != self._core.term or not is_check_recent:
            now_ms = self._check()

        stamp_ms = now_ms + self._ahead_ms
        if stamp_ms > LAST_MS:  # the offset alone must not push ids to the end of their range
            return max(now_ms, LAST_MS)
        if stamp_ms > self._latest_ms:
            self._latest_ms = stamp_ms
        return stamp_ms

    def _check_while_idle(self) -> None:
        """On the leader, check for a clock jump. On other nodes, tell the cluster clock the latest time in the log.

        This runs periodically. If a jump were corrected only at the next write, the time until then would not count
        toward the expiry of sessions.
        """
        if self._core.role == "leader":
            with suppress(NotDone):
                # Skipping forward cannot be undone, and the clock may jump back before the next write.
                self._check(may_skip=False)
        else:
            progress = self._node.machine.progress
            self._clock.note_logged(EPOCH_MS + progress.stamp_ms - progress.correction.ahead_ms)

    def _check(self, *, may_skip: bool = True) -> int:
        """Return the cluster time if the clock has not jumped. Otherwise request a correction and raise ``NotDone``.

        Without ``may_skip``, a correction that would skip the time in ids forward is not requested.
        """
        self._checked_at_ms = -math.inf  # if this check fails, the next write must check again
        if not self._needs_correction.is_set():
            now_ms = self._leader_now_ms()
            correction = self._correction(now_ms)
            if correction is None:
                self._checked_at_ms = now_ms
                self._base_ms = max(now_ms + self._ahead_ms, self._latest_ms) - self._monotonic_ms()
                return now_ms
            if may_skip or not correction.skip_to_ms:
                self._needs_correction.set()
        raise NotDone(reasons.NOT_READY, "the leader is correcting the cluster's time; retry shortly")

    def _leader_now_ms(self) -> int:
        """Return the cluster time, after rereading the log if it may hold a new correction. Raises ``NotDone``."""
        if self._term != self._core.term:  # other leaders may have written to the log
            self._clock.check_compared()
            self._read_log(latest_ms=0)
            self._base_ms = None
        elif self._proposed_at_ms is not None:  # this leader has proposed a correction, which may have failed
            self._read_log(self._latest_ms)  # keeps this term's timestamps, even those never logged
            self._base_ms = self._latest_ms - self._proposed_at_ms
        self._proposed_at_ms = None

        logged_unix_ms = EPOCH_MS + self._latest_ms - self._ahead_ms
        # Report the log's time before reading the clock, which uses it to choose between nodes' clocks that disagree.
        self._clock.note_logged(logged_unix_ms)
        return self._clock.now_ms() - EPOCH_MS

    def _read_log(self, latest_ms: int) -> None:
        """Load the clock offset and the latest timestamp from the applied state and the entries not yet applied.

        ``latest_ms`` is a lower bound for that timestamp.
        """
        progress = self._node.machine.progress
        entries = unapplied_commands(self._node, progress.applied_index)
        self._term = self._core.term

        last_stamp = writes_of(entries[-1]).proposed_id if entries else 0
        greatest_id = max(last_stamp, progress.last_id)
        self._latest_ms = max(latest_ms, progress.stamp_ms, greatest_id >> TIME_SHIFT)

        self._ahead_ms = progress.correction.ahead_ms
        for entry in entries:
            # The first byte is the schema version. Filtering by it avoids decoding every entry, which could take long.
            if entry.payload[0] == CORRECTIONS_SINCE:
                (command,) = writes_of(entry).commands
                if isinstance(command, CorrectClock):
                    self._ahead_ms = command.ahead_ms
                    self._latest_ms = max(self._latest_ms, command.skip_to_ms)

    def _correction(self, now_ms: int) -> CorrectClock | None:
        """Return the command that compensates for a jump of the clock, or None if none is needed or possible.

        ``now_ms`` is the cluster time. The command adjusts the offset that ids add to it, so that the jump neither
        delays nor hastens the expiry of sessions and stored responses.
        """
        # Earlier releases could log a stamp below the previous one, so the last entry may not have had the latest.
        self._latest_ms = max(self._latest_ms, self._node.machine.progress.stamp_ms)

        # Estimate the time that ids would have now without a jump.
        if self._base_ms is None:  # a new leader cannot tell a short jump from idle time
            expected_ms = self._latest_ms
            max_gain_ms = LOG_TIME_STEP_MS - TOLERANCE_MS
        else:
            expected_ms = max(self._base_ms + self._monotonic_ms(), self._latest_ms)
            max_gain_ms = TOLERANCE_MS

        id_time_ms = now_ms + self._ahead_ms
        has_jumped_back = id_time_ms < self._latest_ms - TOLERANCE_MS
        has_jumped_forward = id_time_ms > expected_ms + max_gain_ms
        if not has_jumped_back and not has_jumped_forward:
            return None

        # The state machine counts at most ``LOG_TIME_STEP_MS`` between two entries.
        expected_ms = min(expected_ms, self._latest_ms + LOG_TIME_STEP_MS)
        is_in_id_range = 0 <= now_ms < LAST_MS and expected_ms < LAST_MS
        if not is_in_id_range:
            return None

        if now_ms <= expected_ms:  # the clock is behind the ids, so the offset makes up the difference
            return CorrectClock(expected_ms - now_ms, proposed_id=expected_ms << TIME_SHIFT)
        if self._base_ms is not None:  # this leader saw the clock jump forward
            return CorrectClock(0, skip_to_ms=now_ms, proposed_id=expected_ms << TIME_SHIFT)
        if self._ahead_ms:  # the clock has caught up with the ids
            return CorrectClock(0, proposed_id=now_ms << TIME_SHIFT)
        return None

    async def run(self) -> None:
        """Background task: commit each correction that a check asks for. After a failure, the next check asks again."""
        while True:
            await self._needs_correction.wait()
            with suppress(NotDone, OutcomeUnknown, LeaderChanged):
                await self._correct()
            self._needs_correction = trio.Event()

    async def _correct(self) -> None:
        """Make one attempt to commit a correction, if this node still leads and one is still needed."""
        command = self._correction(self._leader_now_ms())
        if command is None or self._core.role != "leader":
            return
        self._latest_ms = command.proposed_id >> TIME_SHIFT
        self._proposed_at_ms = self._monotonic_ms()

        # When this call ends, even with an error, the command is either in this node's log or never will be. So the
        # next check can learn the offset by rereading the log.
        await self._node.writes.write(command, trio.current_time() + CORRECTION_TIMEOUT_S)

        skipped_ms = max(command.skip_to_ms - self._latest_ms, 0)
        jump_ms = self._ahead_ms - command.ahead_ms + skipped_ms
        log.warning("the log's time was corrected to match the clock", by_s=jump_ms / 1000)
