"""Limits how much a client does at once. The rest waits in first-in, first-out queues.

A slot passes directly to the next caller, so joining or leaving a queue takes constant time and wakes one caller at
most. There is no background task.
"""

import math
import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Self
from weakref import ref

from telegraft.impl.client.scheduling import Latch, Scheduler


class Window:
    """A number of slots that falls to its minimum after a timeout, and grows again while responses are prompt."""

    def __init__(self, minimum: int, maximum: int) -> None:
        self._minimum = minimum
        self._maximum = maximum
        self._slots: float = maximum

    def __int__(self) -> int:
        return int(self._slots)

    def record_timeout(self) -> None:
        self._slots = self._minimum

    def record_response(self, taken_s: float, timeout_s: float) -> None:
        # The window grows by half in a round trip, so the next responses still arrive within the timeout.
        if taken_s <= timeout_s / 2:
            self._slots = min(self._slots + 0.5, self._maximum)


class Queue:
    """The holders of a limited number of slots, and those who wait for one."""

    def __init__(self, slots: int | Window) -> None:
        self._slots = slots
        self._holders: set[ref[Ticket]] = set()  # weak, so that Ctrl-C during ``remove`` loses no slot for good
        self._continuing: OrderedDict[Ticket, Latch] = OrderedDict()
        self._starting: OrderedDict[Ticket, Latch] = OrderedDict()
        self.progressed_at = -math.inf
        """When a holder last made progress, if the holders report that."""
        self.paused_until = -math.inf
        """When the rate limit that a holder has met ends, if the holders report that."""

    def add(self, ticket: Ticket, scheduler: Scheduler, *, is_continuing: bool) -> Latch | None:
        """Give the ticket a slot, or return a latch that is set when it gets one."""
        self._admit()
        if len(self._holders) < int(self._slots):
            self._holders.add(ref(ticket, self._holders.discard))
            return None
        latch = scheduler.new_latch()
        waiting = self._continuing if is_continuing else self._starting
        waiting[ticket] = latch
        return latch

    def remove(self, ticket: Ticket) -> None:
        self._continuing.pop(ticket, None)
        self._starting.pop(ticket, None)
        self._holders.discard(ref(ticket))
        self._admit()

    def holds(self, ticket: Ticket) -> bool:
        return ref(ticket) in self._holders

    def is_idle(self) -> bool:
        return not self._holders

    def _admit(self) -> None:
        while (waiting := self._continuing or self._starting) and len(self._holders) < int(self._slots):
            ticket, latch = waiting.popitem(last=False)
            self._holders.add(ref(ticket, self._holders.discard))
            latch.set()


class Queues:
    """A client's queues in one process, by key. Each exists only while it is in use."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._queues: dict[Hashable, Queue] = {}
        self._lock = threading.RLock()  # never held while waiting; reentrant for signal handlers
        self._is_changing = False

    def ticket(self, key: Hashable, slots: int | Window, *, is_continuing: bool = False) -> Ticket:
        """Return a ticket for one of ``slots`` slots. With ``is_continuing`` it is for work that has already had its
        turn, such as a retry, and precedes the tickets for new work."""
        key = key, self._scheduler.event_loop()  # tasks of different event loops cannot wait for each other
        return Ticket(self, key, slots, is_continuing)

    def join(self, ticket: Ticket) -> tuple[Queue, Latch | None]:
        with self._lock:
            if self._is_changing:  # a signal handler cannot wait while its thread holds the lock
                return Queue(ticket.slots), None
            try:
                self._is_changing = True
                queue = self._queues.get(ticket.key) or Queue(ticket.slots)
                self._queues[ticket.key] = queue
                return queue, queue.add(ticket, self._scheduler, is_continuing=ticket.is_continuing)
            finally:
                self._is_changing = False

    def leave(self, ticket: Ticket) -> None:
        with self._lock:
            if self._is_changing:
                return
            try:
                self._is_changing = True
                if queue := self._queues.get(ticket.key):
                    queue.remove(ticket)
                    if queue.is_idle():
                        del self._queues[ticket.key]
            finally:
                self._is_changing = False


class Ticket:
    """A place in a queue, and later a slot, for the duration of a ``with`` block."""

    def __init__(self, queues: Queues, key: Hashable, slots: int | Window, is_continuing: bool) -> None:
        self._queues = queues
        self.key = key
        self.slots = slots
        self.is_continuing = is_continuing

    def __enter__(self) -> Self:
        self.queue, self._latch = self._queues.join(self)
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._queues.leave(self)

    @property
    def was_queued(self) -> bool:
        return self._latch is not None

    async def wait_until(self, deadline: float) -> bool:
        """Wait for a slot, and return whether the ticket has one. If not, it keeps its place."""
        if self._latch is None:
            return True
        await self._latch.wait_until(deadline)
        return self.queue.holds(self)
