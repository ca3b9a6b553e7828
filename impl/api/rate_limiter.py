"""A token-bucket rate limiter, keyed by account, address or user.

Each bucket is stored as the time at which it will be full. Beyond ``MAX_KEYS``, the least recently used key is evicted.
"""

import math
from typing import Final, TypeAlias

from telegraft.impl.http.problems import TOO_MANY_ATTEMPTS, Kind, Problem
from telegraft.impl.runtime.event_loop import current_time

MAX_KEYS: Final = 10_000

Key: TypeAlias = str | int


class RateLimiter:
    """A rate limiter for one kind of action, such as logins to an account."""

    def __init__(self, burst: int, refill_s: float, kind: Kind = TOO_MANY_ATTEMPTS) -> None:
        """Allow bursts of ``burst`` actions, and one more action every ``refill_s`` seconds (0 disables the limit).
        ``kind`` is the type of the ``Problem`` that is raised when the limit is exceeded."""
        self._refill_s = refill_s
        self.burst = burst
        self._kind = kind
        self._full_at: dict[Key, float] = {}

    def count(self, key: Key) -> None:
        """Take a token from the key's bucket. Raises ``Problem`` (429) if it has none."""
        if over_s := self.take(key, 1):
            raise self.problem(over_s)

    def take(self, key: Key, tokens: int, *, on_credit: bool = False) -> float:
        """Take tokens from the key's bucket. Return 0 on success, or else the seconds until it has enough.

        A failed call takes nothing. With ``on_credit`` the call always succeeds, and may leave the bucket in debt. A
        negative number of tokens is a refund.
        """
        if not self._refill_s:
            return 0.0

        now = current_time()
        full_at = self._full_at.pop(key, 0.0)  # inserting it again makes it the most recently used
        if full_at < now:
            full_at = now

        # A bucket is stored as the time at which it will be full. It holds enough tokens ``burst - tokens`` refills
        # before that time. Subtracting ``now`` first avoids a rounding error if the bucket is full.
        wait_s = full_at - now + (tokens - self.burst) * self._refill_s
        if on_credit or wait_s <= 0:
            full_at += tokens * self._refill_s
            wait_s = 0.0

        self._full_at[key] = full_at
        if len(self._full_at) > MAX_KEYS:
            del self._full_at[next(iter(self._full_at))]  # the least recently used key
        return wait_s

    def forgive_debt(self, key: Key) -> None:
        """Make the key's bucket empty if it is in debt."""
        if key in self._full_at:
            self._full_at[key] = min(self._full_at[key], current_time() + self.burst * self._refill_s)

    def problem(self, over_s: float) -> Problem:
        """Return the 429 problem for a client that must wait ``over_s`` seconds."""
        wait_s = math.ceil(over_s)
        return Problem(self._kind, f"Wait {wait_s} s.", headers={"Retry-After": str(wait_s)})

    def reset(self, key: Key) -> None:
        """Refill the key's bucket after a successful attempt."""
        self._full_at.pop(key, None)
