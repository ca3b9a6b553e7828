"""The writes that are not in the leader's log yet: they wait for room there, or are refused.

Theory of operation
-------------------
A write in the log can no longer be refused: it may be committed whatever happens, so when its time is up its outcome is
*unknown*. So a leader puts no more writes into its log than it can apply in a moment (``MAX_IN_LOG``). The others wait
here, in the order of their arrival, and those that cannot be done in time are refused, certainly not done:

- a write that arrives while the first one here has waited for ``LONG_WAIT_S``: it would have to wait as long,
- a write that has waited for ``MAX_WAIT_S``: the leader has become slower than it was.

No rate is measured or guessed. A burst waits its turn, and an overloaded leader continues at full speed with the writes
that it has accepted.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice

from impl.raft.events import Token

MAX_IN_LOG = 1024
"""Entries in the leader's log that it has not applied: a fifth of a second's work for a usual machine, and enough that
its disk, its network and the state machine are all busy."""

LONG_WAIT_S = 1.0
"""Enough for 64 clients that send 100 messages each at the same moment."""

MAX_WAIT_S = 1.5
"""A client with the project's library gives up an attempt after 2 s."""

MAX_IN_LOG_BYTES = 512 * 1024
"""The same in bytes of payload, for entries that hold many messages."""

MAX_GROUP_BYTES = 2 * 1024 * 1024
"""Payload of the writes handed to the core at once, and of the batches written as one frame: large enough that a sync
is shared by all that wait, well below what one frame of the log may hold."""


class BeforeLog:
    """The writes that wait, by token. Times in seconds of one clock.

    They are in an ``OrderedDict``: the first item of an ordinary dictionary is slow to find after many before it have
    been removed."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[Token, tuple[float, bytes]] = OrderedDict()  # since when, and the payload

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, token: Token, payload: bytes, now_s: float) -> None:
        self._waiting[token] = now_s, payload

    def withdraw(self, token: Token) -> None:
        """Without effect if the write is not here any more."""
        self._waiting.pop(token, None)

    def wait_s(self, now_s: float) -> float:
        """How long the first write has waited."""
        if not self._waiting:
            return 0.0
        since_s, _ = next(iter(self._waiting.values()))
        return now_s - since_s

    def is_full(self, now_s: float) -> bool:
        """Whether another write would have to wait for too long."""
        # Not ``wait_s``: one call less for each message.
        return bool(self._waiting) and now_s - next(iter(self._waiting.values()))[0] > LONG_WAIT_S

    def take_late(self, now_s: float) -> list[Token]:
        """Remove and return the writes that have waited for too long."""
        late = []
        while self.wait_s(now_s) > MAX_WAIT_S:
            late.append(next(iter(self._waiting)))
            del self._waiting[late[-1]]
        return late

    def take(self, room: int, room_bytes: int = MAX_GROUP_BYTES) -> tuple[tuple[Token, bytes], ...]:
        """Remove and return the next writes: as many as may be handed to the core together, and as there is room for.
        The first fits into any room."""
        if room_bytes <= 0:
            return ()
        sizes_bytes = [len(payload) for _, payload in islice(self._waiting.values(), room)]
        count = within_bytes(sizes_bytes, min(room_bytes, MAX_GROUP_BYTES))
        taken = [(token, payload) for token, (_, payload) in islice(self._waiting.items(), count)]
        for token, _ in taken:
            del self._waiting[token]
        return tuple(taken)


def within_bytes(sizes_bytes: Iterable[int], limit_bytes: int) -> int:
    """How many of the first sizes fit the limit together; at least one."""
    total = count = 0
    for size_bytes in sizes_bytes:
        total += size_bytes
        if count and total > limit_bytes:
            break
        count += 1
    return count
