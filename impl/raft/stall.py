"""Measure for how long a leader's entries have made no progress toward one follower.

A link keeps messages in order. So while heartbeats are answered, the entries before them have arrived, and wait only
for a disk. While a slow link holds the heartbeats up, the driver reports that bytes still arrive (``Contact``). Both
end a stall.

That does not hold after a loss. For example, a link drops all large packets, the connection times out, and a heartbeat
on the next one gets ahead of the entries. From a loss until the follower acknowledges further data, such signs
therefore only pause the count.
"""

from __future__ import annotations

PAUSE_HEARTBEATS = 2
"""The heartbeat intervals after a sign of delivery that do not count. A link that works gives the next one sooner."""


class Stall:
    """The leader's timer for one follower."""

    def __init__(self, heartbeat_ticks: int) -> None:
        self.ticks = 0
        self._pause_ticks = PAUSE_HEARTBEATS * heartbeat_ticks
        self._paused_ticks = 0  # that remain
        self._is_resending = False
        self._furthest_snapshot = (0, 0)  # index and offset

    def tick(self, count: int) -> None:
        self.ticks += max(count - self._paused_ticks, 0)
        self._paused_ticks = max(self._paused_ticks - count, 0)

    def delivered(self) -> None:
        """Record that something has reached the follower."""
        self._paused_ticks = self._pause_ticks
        if not self._is_resending:
            self.ticks = 0

    def lost(self) -> None:
        self._paused_ticks = 0
        self._is_resending = True

    def end(self) -> None:
        """Record that the follower has acknowledged further entries, or lacks none."""
        self.ticks = 0
        self._is_resending = False

    def stored_snapshot(self, index: int, offset: int) -> None:
        """Record how much of a snapshot the follower has. It reports the same amount again on each new connection."""
        if (index, offset) > self._furthest_snapshot:
            self._furthest_snapshot = (index, offset)
            self.end()
