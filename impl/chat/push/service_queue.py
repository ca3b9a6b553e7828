"""Schedules the recipients of one push service. Each service has its own queue, so a slow one delays no other."""

import math
from collections.abc import Awaitable, Callable
from heapq import heappop, heappush
from itertools import count
from typing import Final

import trio

from telegraft.impl.chat.push.client import REQUESTS_PER_SERVICE
from telegraft.impl.chat.push.recipient import Recipient

REQUESTS_PER_USER: Final = 2
"""One user's share of a service's requests. Users choose their endpoints, which may all hang."""


class ServiceQueue:
    """Calls ``step`` for each recipient that is due, for ``REQUESTS_PER_SERVICE`` at a time."""

    def __init__(self, step: Callable[[Recipient], Awaitable[None]]) -> None:
        self._step = step
        self._heap: list[tuple[float, int, Recipient]] = []
        self._arrivals = count()  # breaks ties
        self._scheduled: set[Recipient] = set()  # in the heap or in ``_due``
        self._due: dict[int, list[Recipient]] = {}  # by user; the first ``REQUESTS_PER_USER`` may take a step
        self._slots = trio.Semaphore(REQUESTS_PER_SERVICE)
        self._sleep = trio.CancelScope()

    def schedule(self, recipient: Recipient) -> None:
        """Queue a recipient if it has work and is not queued yet."""
        if recipient in self._scheduled:
            return
        due_at = recipient.due_at
        if due_at < math.inf:
            self._scheduled.add(recipient)
            self._enqueue(recipient, due_at)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await self._slots.acquire()
                with trio.move_on_at(self._first_due_at()) as self._sleep:
                    await trio.sleep_forever()
                _, _, recipient = heappop(self._heap)
                if self._admit(recipient):
                    nursery.start_soon(self._serve, recipient)
                else:
                    self._slots.release()

    def _enqueue(self, recipient: Recipient, due_at: float) -> None:
        heappush(self._heap, (due_at, next(self._arrivals), recipient))
        self._sleep.deadline = self._first_due_at()

    def _admit(self, recipient: Recipient) -> bool:
        """Return whether a due recipient is within its user's share. If not, it waits for ``_make_room``."""
        due = self._due.setdefault(recipient.subscription.user_id, [])
        if recipient not in due:
            due.append(recipient)
        return recipient in due[:REQUESTS_PER_USER]

    def _make_room(self, finished: Recipient) -> None:
        """Pass a recipient's part of its user's share to the one that has waited longest."""
        user_id = finished.subscription.user_id
        due = self._due[user_id]
        due.remove(finished)
        if len(due) >= REQUESTS_PER_USER:
            self._enqueue(due[REQUESTS_PER_USER - 1], trio.current_time())
        elif not due:
            del self._due[user_id]

    def _first_due_at(self) -> float:
        return self._heap[0][0] if self._heap else math.inf

    async def _serve(self, recipient: Recipient) -> None:
        if not recipient.is_closed:
            await self._step(recipient)
        self._slots.release()
        self._make_room(recipient)
        self._scheduled.remove(recipient)
        self.schedule(recipient)
