"""Measure for how long a leader has made no progress with one follower.

A link keeps messages in order. So while heartbeats are answered, the entries before them have arrived, and wait only
for a disk. While a slow link holds the heartbeats up, the driver reports that bytes still arrive (``Contact``). Both
*signs of delivery* end a stall.

That does not hold right after a loss. For example, a link drops all large packets, the connection times out, and a few
heartbeats on the next one get ahead of the entries. The signs count again once they have gone on for a while.
"""

OVERTAKING_ELECTION_TIMEOUTS = 2
"""How long the signs after a loss prove nothing. The leader sends the entries again within two round trips."""


class Stall:
    """The leader's timer for one follower."""

    def __init__(self, election_ticks: int) -> None:
        self.ticks = 0
        self._overtaking_ticks = OVERTAKING_ELECTION_TIMEOUTS * election_ticks
        self._is_resending = False
        self._first_sign_ticks: int | None = None  # the value of ``ticks`` at the first sign after the latest loss
        self._furthest_snapshot = (0, 0)  # index and offset

    def delivered(self) -> None:
        """Record a sign of delivery."""
        if not self._is_resending:
            self.ticks = 0
        elif self._first_sign_ticks is None:
            self._first_sign_ticks = self.ticks
        elif self.ticks - self._first_sign_ticks >= self._overtaking_ticks:
            self.end()

    def lost(self) -> None:
        self._is_resending = True
        self._first_sign_ticks = None

    def end(self) -> None:
        """Record that the follower has acknowledged further entries, or all that there are."""
        self.ticks = 0
        self._is_resending = False

    def stored_snapshot(self, index: int, offset: int) -> None:
        """Record how much of a snapshot the follower has. It reports the same amount again on each new connection."""
        if (index, offset) > self._furthest_snapshot:
            self._furthest_snapshot = (index, offset)
            self.end()
