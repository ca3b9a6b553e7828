"""Admission control: queues writes until the leader's log has room, and rejects them under overload.

A write in the log may still commit, so its timeout leaves the outcome unknown. The leader therefore appends only what
it can apply promptly (``max_unapplied_entries``). Other writes wait in a FIFO queue, where they can be rejected without
effect: on arrival if the oldest has waited ``long_wait_s``, or after waiting ``max_wait_s`` themselves. No rate is
estimated: bursts queue up, and an overloaded leader processes the accepted writes at full speed.

Neighbors in the queue leave it as a *group* that shares one log entry. No write waits for a group to fill.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any

from telegraft.impl.raft.events import Token
from telegraft.impl.runtime.event_loop import Waiter
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


class PendingWrite(Waiter[Any]):
    """One attempt of a write on the leader. Its ``value`` is its outcome: a response or an exception."""

    __slots__ = ("_on_timeout", "arrival_s", "batch_size", "command", "respond", "shared_bytes", "token")

    def __init__(
        self,
        token: Token,
        command: Any,
        batch_size: int,
        shared_bytes: int,
        arrival_s: float,
        on_timeout: Callable[[PendingWrite], None],
    ) -> None:
        # Inlines ``Waiter.__init__`` to save a call.
        self.task = None
        self.value = None
        self.token = token
        self.command = command  # None once it has left the queue, so that it can be freed
        self.batch_size = batch_size  # the client writes in a batch, whose response is a tuple; 0 for other commands
        self.shared_bytes = shared_bytes  # see ``Application.shared_bytes``
        self.arrival_s = arrival_s
        self.respond: Callable[[Any], None] | None = None  # receives the outcome if no task waits for it
        self._on_timeout = on_timeout

    def expire(self) -> None:
        self._on_timeout(self)


class WriteQueue(OrderedDict[Token, PendingWrite]):
    """A FIFO queue of the writes that wait for room in the leader's log, keyed by request token. It is an
    ``OrderedDict`` because a ``dict`` is slow to find its first item after many removals."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        super().__init__()
        self._limits = limits

    def remove(self, writes: Iterable[PendingWrite]) -> None:
        for write in writes:
            del self[write.token]
            write.command = None

    def wait_s(self, now_s: float) -> float:
        """Return how long the oldest write has waited."""
        for oldest in self.values():
            return now_s - oldest.arrival_s
        return 0.0

    def expired(self, now_s: float) -> list[Token]:
        """Return the tokens of the writes that have waited longer than ``max_wait_s``."""
        expired = []
        for write in self.values():
            if now_s - write.arrival_s <= self._limits.max_wait_s:
                break
            expired.append(write.token)
        return expired

    def next_group(self, room: int, room_bytes: int) -> list[PendingWrite]:
        """Return the oldest write and those behind it that can share its entry, without removing them.

        The group has at most ``room`` writes and ``room_bytes`` bytes, and is no more than the applier's work for one
        turn. The oldest write is returned whatever its size, so that a large write cannot block the queue.
        """
        left = self._limits.max_apply_entries
        left_bytes = min(room_bytes, self._limits.max_apply_bytes)
        group: list[PendingWrite] = []
        for write in islice(self.values(), room):
            left -= write.batch_size or 1
            left_bytes -= write.shared_bytes
            if left < 0 or left_bytes < 0 or not write.shared_bytes:
                return group or [write]
            group.append(write)
        return group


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
