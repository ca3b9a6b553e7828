"""Provides the time in ids, which must keep advancing when the cluster's clock is set back.

*Id time* is the cluster time (``impl.node.cluster_clock``) plus a replicated amount, normally 0. Log time, and with it
all expiry, advances only while id time does. So if the log is ahead of the id time, the leader commits a
``CorrectClock`` that raises the amount, and stamps nothing else meanwhile. Messages are dated without the amount.

When the clock jumps forward, the leader lowers the amount again, as far as it can. Otherwise a clock that goes back and
forth would use up the range of ids. Id time *skips* the rest of the jump: log time does not count it, so that stored
responses and tokens do not expire early.

All times here count from the Snowflake epoch.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
import trio

from impl.chat.commands import DECLARATIONS, CorrectClock
from impl.chat.node.version_gate import VersionGate
from impl.chat.snowflake import EPOCH_MS, TIME_MAX_MS, TIME_SHIFT
from impl.chat.state_machine import writes_of
from impl.chat.store.logical_state import LOG_TIME_STEP_MS
from impl.node import reasons
from impl.node.cluster_clock import CHECK_INTERVAL_MS, MAX_SKEW_MS
from impl.node.futures import LeaderChanged
from impl.node.node import Node
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft.messages import NORMAL, Entry

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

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
    """The id time of one node. On the leader, it also corrects the replicated amount."""

    def __init__(self, node: Node[AnyMachine], versions: VersionGate, monotonic_ms: Callable[[], int]) -> None:
        self._node = node
        self._core = node.driver.core
        self._clock = node.clock
        self._versions = versions
        self._monotonic_ms = monotonic_ms
        self._needs_correction = trio.Event()  # set until the attempt has ended

        self._proposed_at_ms: int | None = None  # the monotonic time of a correction, until the log is read again
        self._term = 0  # in which the following were read from the log
        self._ahead_ms = 0  # as of the end of the log
        self._latest_ms = 0  # the latest id time in the log or in a stamp
        self._base_ms: int | None = None  # id time minus monotonic time, at the last check that found no jump
        self._checked_at_ms = -math.inf  # the cluster time of that check
        node.clock.on_check.append(self._check_while_idle)

    def applied_ms(self) -> int:
        """Return the id time according to the applied state. Any node may ask."""
        return self._clock.now_ms() - EPOCH_MS + self._node.machine.progress.correction.ahead_ms

    def stamp_ms(self) -> int:
        """Return the id time for a new entry. Raises ``NotDone`` while it is unknown or being corrected."""
        now_ms = self._clock.now_ms() - EPOCH_MS
        is_check_recent = 0 <= now_ms - self._checked_at_ms < CHECK_INTERVAL_MS
        if self._term != self._core.term or not is_check_recent:
            now_ms = self._check()

        stamp_ms = now_ms + self._ahead_ms
        if stamp_ms > LAST_MS:  # a correction must not use up the last ids
            return max(now_ms, LAST_MS)
        if stamp_ms > self._latest_ms:
            self._latest_ms = stamp_ms
        return stamp_ms

    def _check_while_idle(self) -> None:
        """Correct without waiting for a write, because the time until then would not count toward expiry."""
        if self._core.role == "leader":
            with suppress(NotDone):
                self._check(may_skip=False)  # a skip is irreversible, and the clock may return before the next write
        else:
            progress = self._node.machine.progress
            self._clock.note_logged(EPOCH_MS + progress.stamp_ms - progress.correction.ahead_ms)

    def _check(self, *, may_skip: bool = True) -> int:
        """Return the cluster time if it needs no correction. Otherwise have one made, and raise ``NotDone``."""
        self._checked_at_ms = -math.inf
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
            self._read_log(self._latest_ms)  # within a term, ids also follow the stamps that reached no log
            self._base_ms = self._latest_ms - self._proposed_at_ms
        self._proposed_at_ms = None

        logged_unix_ms = EPOCH_MS + self._latest_ms - self._ahead_ms
        self._clock.note_logged(logged_unix_ms)  # first, because it helps to decide between clocks that disagree
        return self._clock.now_ms() - EPOCH_MS

    def _read_log(self, latest_ms: int) -> None:
        """Set ``_ahead_ms`` and ``_latest_ms`` as of the end of the log. The latter is at least ``latest_ms``."""
        progress = self._node.machine.progress
        entries = unapplied_commands(self._node, progress.applied_index)
        self._term = self._core.term

        last_stamp = writes_of(entries[-1]).proposed_id if entries else 0
        greatest_id = max(last_stamp, progress.last_id)
        self._latest_ms = max(latest_ms, progress.stamp_ms, greatest_id >> TIME_SHIFT)

        self._ahead_ms = progress.correction.ahead_ms
        for entry in entries:
            if entry.payload[0] == CORRECTIONS_SINCE:  # the schema version; decoding all entries could take long
                (command,) = writes_of(entry).commands
                if isinstance(command, CorrectClock):
                    self._ahead_ms = command.ahead_ms
                    self._latest_ms = max(self._latest_ms, command.skip_to_ms)

    def _correction(self, now_ms: int) -> CorrectClock | None:
        """Return the command with which log time continues where it was, or None unless the clock has jumped."""
        # Earlier releases could log a stamp below the previous one, so the last entry may not have had the latest.
        self._latest_ms = max(self._latest_ms, self._node.machine.progress.stamp_ms)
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

        expected_ms = min(expected_ms, self._latest_ms + LOG_TIME_STEP_MS)  # log time would not count more
        fits_ids = 0 <= now_ms < LAST_MS and expected_ms < LAST_MS
        if not fits_ids or not self._versions.supports(CORRECTIONS_SINCE):
            return None

        if now_ms <= expected_ms:  # id time must run ahead of the clock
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

        # Whatever the outcome, the command is afterward in this node's log or never will be.
        await self._node.writes.write(command, trio.current_time() + CORRECTION_TIMEOUT_S)

        skipped_ms = max(command.skip_to_ms - self._latest_ms, 0)
        jump_ms = self._ahead_ms - command.ahead_ms + skipped_ms
        log.warning("the log's time was corrected to match the clock", by_s=jump_ms / 1000)
