"""A token-bucket rate limiter, keyed by account, address or user.

Each bucket is stored as the time at which it will be full. Beyond ``MAX_KEYS``, the least recently used key is evicted.
"""

from __future__ import annotations

import math
from typing import Final

from impl.http.limits import BATCH_MAX_MESSAGES, WRITE_BURST_S
from impl.http.problems import TOO_MANY_ATTEMPTS, TOO_MANY_WRITES, Kind, Problem
from impl.runtime.event_loop import current_time

MAX_KEYS: Final = 10_000


class RateLimiter:
    """A rate limiter for one kind of action, such as logins to an account."""

    def __init__(self, burst: int, refill_s: float, kind: Kind = TOO_MANY_ATTEMPTS) -> None:
        """Allow bursts of ``burst`` actions, and one more action every ``refill_s`` seconds (0 disables the limit).
        ``kind`` is the type of the ``Problem`` that is raised when the limit is exceeded."""
        self._refill_s = refill_s
        self._depth_s = burst * refill_s
        self._kind = kind
        self._full_at: dict[str | int, float] = {}

    def count(self, key: str | int, actions: int = 1) -> None:
        """Take one token per action from the key's bucket. If it has too few, take none and raise ``Problem`` (429)."""
        if not self._refill_s:
            return
        now = current_time()
        before = self._full_at.pop(key, 0.0)
        if before < now:
            before = now
        full_at = before + actions * self._refill_s
        over_s = full_at - now - self._depth_s
        self._full_at[key] = before if over_s > 0 else full_at
        if len(self._full_at) > MAX_KEYS:
            del self._full_at[next(iter(self._full_at))]
        if over_s > 0:
            wait_s = math.ceil(over_s)
            raise Problem(self._kind, f"Wait {wait_s} s.", headers={"Retry-After": str(wait_s)})

    def reset(self, key: str | int) -> None:
        """Refill the key's bucket after a successful attempt."""
        self._full_at.pop(key, None)


def user_write_limiter(per_s: int) -> RateLimiter:
    """Return a limiter of ``per_s`` writes per second per user (0: unlimited) that allows a full batch as a burst."""
    burst = max(round(per_s * WRITE_BURST_S), BATCH_MAX_MESSAGES)
    return RateLimiter(burst, 1 / per_s if per_s else 0.0, TOO_MANY_WRITES)
