"""Chooses the time that the leader logs with a command.

It is the cluster's time, unless the log is ahead of that because the clocks were set back. The log's time must neither
decrease nor stand still, or nothing would expire. So it then follows the monotonic clock, a little slowly, until the
cluster's time has caught up. A leader counts only from its election, so a failover makes nothing expire early.
"""

from collections.abc import Callable

import structlog

from telegraft.impl.node.membership.cluster_clock import MAX_SKEW_MS, ClusterClock

RATE_WHILE_AHEAD = 0.9

MAX_QUIET_LEAD_MS = 3 * MAX_SKEW_MS
"""How far the log may be ahead without a warning. The tolerated skew of two leaders explains less."""

log = structlog.get_logger()


class LogTime:
    """The source of timestamps for one leader in one term."""

    def __init__(self, clock: ClusterClock, monotonic_ms: Callable[[], int], logged_ms: int) -> None:
        self._clock = clock
        self._monotonic_ms = monotonic_ms
        self._logged_ms = logged_ms
        self._observed_at_ms = monotonic_ms()
        self._has_stamped = False
        self._has_warned = False

    def observe(self, logged_ms: int) -> None:
        """Take note of the time of the last applied command."""
        if logged_ms > self._logged_ms and logged_ms > self._earliest_ms():
            self._logged_ms = logged_ms
            self._observed_at_ms = self._monotonic_ms()

    def _earliest_ms(self) -> int:
        return self._logged_ms + int((self._monotonic_ms() - self._observed_at_ms) * RATE_WHILE_AHEAD)

    def stamp_ms(self) -> int:
        """Return the time for a new command. Raises ``NotDone`` until the clocks of a majority are known."""
        if not self._has_stamped:
            self._clock.check_compared()
            self._clock.note_logged(self._logged_ms)
            self._has_stamped = True

        now_ms = self._clock.now_ms()
        lead_ms = max(self._earliest_ms() - now_ms, 0)
        if lead_ms > MAX_QUIET_LEAD_MS and not self._has_warned:
            self._has_warned = True
            log.warning(
                "the log's time is ahead of the clocks, and runs slowly until they catch up",
                ahead_s=lead_ms // 1000,
                do="check the clocks (NTP)",
            )
        elif not lead_ms:
            self._has_warned = False
        return now_ms + lead_ms
