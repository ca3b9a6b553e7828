"""Admission control: queues writes until the leader's log has room, and rejects them under overload.

A write in the log may still commit, so its timeout leaves the outcome unknown. The leader therefore appends only what
it can apply promptly (``max_unapplied_entries``). Other writes wait in a FIFO queue, where they can be rejected without
effect: on arrival if the oldest has waited ``long_wait_s``, or after waiting ``max_wait_s`` themselves. No rate is
estimated: bursts queue up, and an overloaded leader processes the accepted writes at full speed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice

from impl.raft.events import Token
from impl.runtime.limits import DEFAULT_LIMITS, Limits


class WriteQueue:
    """A FIFO queue of the writes that wait for room in the leader's log, keyed by request token. It uses
    ``OrderedDict`` because a ``dict`` is slow to find its first item after many removals."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self._waiting: OrderedDict[Token, tuple[float, bytes]] = OrderedDict()  # arrival time, payload

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, token: Token, payload: bytes, now_s: float) -> None:
        self._waiting[token] = now_s, payload

    def withdraw(self, token: Token) -> None:
        """Remove a write if it is still queued."""
        self._waiting.pop(token, None)

    def wait_s(self, now_s: float) -> float:
        """Return how long the oldest write has waited."""
        if not self._waiting:
            return 0.0
        since_s, _ = next(iter(self._waiting.values()))
        return now_s - since_s

    def is_full(self, now_s: float) -> bool:
        """Return whether new writes must be rejected because the oldest has waited over ``long_wait_s``."""
        # Inlines ``wait_s`` to save a call per message.
        if not self._waiting:
            return False
        since_s, _ = next(iter(self._waiting.values()))
        return now_s - since_s > self._limits.long_wait_s

    def take_expired(self, now_s: float) -> list[Token]:
        """Remove the writes that have waited longer than ``max_wait_s``, and return their request ids."""
        expired = []
        while self.wait_s(now_s) > self._limits.max_wait_s:
            token, _ = self._waiting.popitem(last=False)
            expired.append(token)
        return expired

    def take(self, room: int, room_bytes: int = DEFAULT_LIMITS.max_group_bytes) -> tuple[tuple[Token, bytes], ...]:
        """Remove the oldest writes from the queue, and return them as (token, payload) pairs.

        At most ``room`` writes and ``room_bytes`` bytes are taken. If there is any room, the first write is taken
        whatever its size, so that a large write cannot block the queue.
        """
        if room_bytes <= 0:
            return ()

        sizes_bytes = [len(payload) for _, payload in islice(self._waiting.values(), room)]
        count = count_within_bytes(sizes_bytes, min(room_bytes, self._limits.max_group_bytes))

        taken = [(token, payload) for token, (_, payload) in islice(self._waiting.items(), count)]
        for token, _ in taken:
            del self._waiting[token]
        return tuple(taken)


def count_within_bytes(sizes_bytes: Iterable[int], limit_bytes: int) -> int:
    """Return how many leading items fit into ``limit_bytes`` together. The first counts even if it is too large."""
    total = 0
    count = 0
    for size_bytes in sizes_bytes:
        total += size_bytes
        if count and total > limit_bytes:
            break
        count += 1
    return count
