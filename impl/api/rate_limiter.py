"""Limits on what a client may do: a number of actions at once, then a steady rate.

Each *key*, an account, an address or a user, has a token bucket of actions. Only the time at which the bucket will be
full is kept. If there are too many keys, the one that was unused for longest is forgotten.
"""

from __future__ import annotations

import math
from typing import Final

from impl.http.limits import BATCH_MAX_MESSAGES, WRITES_AT_ONCE_S
from impl.http.problems import TOO_MANY_ATTEMPTS, TOO_MANY_WRITES, Kind, Problem
from impl.runtime.event_loop import current_time

MAX_KEYS: Final = 10_000


class Attempts:
    """The actions of one kind: log-ins to an account, for example."""

    def __init__(self, at_once: int, pause_s: float, kind: Kind = TOO_MANY_ATTEMPTS) -> None:
        """``at_once``: the size of the bucket. ``pause_s``: the time after which it holds one more action; 0: there is
        no limit. ``kind`` is that of the refusal."""
        self._pause_s = pause_s
        self._depth_s = at_once * pause_s
        self._kind = kind
        self._full_at: dict[str | int, float] = {}

    def count(self, key: str | int, actions: int = 1) -> None:
        """Count actions. Raises ``Problem`` (429) if there were too many; those that are refused do not count."""
        if not self._pause_s:
            return
        now = current_time()
        before = self._full_at.pop(key, 0.0)
        if before < now:
            before = now
        full_at = before + actions * self._pause_s
        over_s = full_at - now - self._depth_s
        self._full_at[key] = before if over_s > 0 else full_at
        if len(self._full_at) > MAX_KEYS:
            del self._full_at[next(iter(self._full_at))]
        if over_s > 0:
            wait_s = math.ceil(over_s)
            raise Problem(self._kind, f"Wait {wait_s} s.", headers={"Retry-After": str(wait_s)})

    def forgive(self, key: str | int) -> None:
        """An attempt has succeeded: earlier ones no longer count."""
        self._full_at.pop(key, None)


def writes_of_users(per_s: int) -> Attempts:
    """The writes of all users at one node: ``per_s`` for each of them; 0: there is no limit. Any batch of messages can
    be sent in time, however low the rate is."""
    at_once = max(round(per_s * WRITES_AT_ONCE_S), BATCH_MAX_MESSAGES)
    return Attempts(at_once, 1 / per_s if per_s else 0.0, TOO_MANY_WRITES)
