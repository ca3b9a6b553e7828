"""Admission control: queues writes until the leader's log has room, and rejects them under overload.

A write in the log may still commit, so its timeout leaves the outcome unknown. The leader therefore appends only what
it can apply promptly (``MAX_UNAPPLIED_ENTRIES``). Other writes wait in a FIFO queue, where they can be rejected without
effect: on arrival if the oldest has waited ``LONG_WAIT_S``, or after waiting ``MAX_WAIT_S`` themselves. No rate is
estimated: bursts queue up, and an overloaded leader processes the accepted writes at full speed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice

from impl.raft.events import Token

MAX_UNAPPLIED_ENTRIES = 1024
"""Limit on unapplied entries in the leader's log: about 0.2 s of work, enough to keep disk, network and CPU busy."""

LONG_WAIT_S = 1.0
"""Enough for 64 clients that send 100 messages each at the same moment."""

MAX_WAIT_S = 1.5
"""Below the client library's timeout of 2 s per attempt."""

MAX_UNAPPLIED_BYTES = 512 * 1024
"""Limit on the payload of unapplied entries, which may each hold many messages."""

MAX_GROUP_BYTES = 2 * 1024 * 1024
"""Payload limit per proposal and per group commit: enough to share an fsync, well below the log's frame limit."""


class WriteQueue:
    """A FIFO queue of the writes that wait for room in the leader's log, keyed by request token. It uses
    ``OrderedDict`` because a ``dict`` is slow to find its first item after many removals."""

    def __init__(self) -> None:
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
        """Return whether new writes must be rejected because the oldest has waited over ``LONG_WAIT_S``."""
        # Inlines ``wait_s`` to save a call per message.
        return bool(self._waiting) and now_s - next(iter(self._waiting.values()))[0] > LONG_WAIT_S

    def take_expired(self, now_s: float) -> list[Token]:
        """Remove the writes that have waited longer than ``MAX_WAIT_S``, and return their request ids."""
        late = []
        while self.wait_s(now_s) > MAX_WAIT_S:
            late.append(self._waiting.popitem(last=False)[0])
        return late

    def take(self, room: int, room_bytes: int = MAX_GROUP_BYTES) -> tuple[tuple[Token, bytes], ...]:
        """Remove and return the oldest writes, at most ``room`` of them and ``room_bytes`` in total. If ``room_bytes``
        is positive, the first write is returned whatever its size."""
        if room_bytes <= 0:
            return ()
        sizes_bytes = [len(payload) for _, payload in islice(self._waiting.values(), room)]
        count = count_within_bytes(sizes_bytes, min(room_bytes, MAX_GROUP_BYTES))
        taken = [(token, payload) for token, (_, payload) in islice(self._waiting.items(), count)]
        for token, _ in taken:
            del self._waiting[token]
        return tuple(taken)


def count_within_bytes(sizes_bytes: Iterable[int], limit_bytes: int) -> int:
    """Return how many leading items fit into ``limit_bytes`` together. The first counts even if it is too large."""
    total = count = 0
    for size_bytes in sizes_bytes:
        total += size_bytes
        if count and total > limit_bytes:
            break
        count += 1
    return count
