"""One-shot futures for the outcomes of requests, found by the token of the request.

Theory of operation
-------------------
A request that waits for the core, for the log or for another node opens a slot, and sends the slot's token along. The
part that learns the outcome puts it into the slot, which wakes the request's task; the first outcome counts, later ones
are dropped. A slot is closed with its request, so there are as many as there are requests in progress, and a late
outcome finds none.

*Deadlines.* A cancel scope for each request would cost more than all else that the request does here. One task watches
the deadlines of all slots instead: a timeout is an outcome like any other (``TimeIsUp``), and the part that owns the
slot decides what it means.
"""

from __future__ import annotations

import heapq
import math
from typing import Any, Self, TypeVar

import trio

from impl.raft.events import Token
from impl.runtime.event_loop import Waiter, current_time

MIN_WATCHED = 1024
"""Deadlines that are kept before those of ended requests are removed. At most half of them, or this number, belong to
ended requests."""

T = TypeVar("T")


class Overtaken(Exception):
    """The leader lost its leadership, or the link to it broke, before it answered: the request may have been carried
    out."""


class TimeIsUp(Exception):
    """No outcome has arrived by the deadline of the request."""


CLOSED = TimeIsUp("the request has ended")
"""The outcome in a slot whose request has ended, in place of an answer that nobody needs any more."""


class Slot(Waiter[T | Exception]):
    """The future of one request: its ``outcome`` is a value or an exception. Leaving its context closes it."""

    __slots__ = ("_open", "token")

    def __init__(self, token: Token, open_slots: dict[Token, Slot[T]]) -> None:
        self.task = self.value = None  # as ``Waiter`` does, in one call less for each request
        self.token = token
        self._open = open_slots

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_open(self) -> bool:
        """Whether no outcome has arrived yet."""
        return self.value is None

    def close(self) -> None:
        """The request has ended, whether or not it has an outcome."""
        del self._open[self.token]
        self.value = CLOSED

    def put(self, outcome: T | Exception) -> None:
        """Set the outcome, an exception to be raised or a value to be returned. The first one counts."""
        if self.value is None:
            self.wake(outcome)

    async def wait(self) -> T:
        """Wait for the outcome, and return it, or raise it if it is an exception."""
        outcome = await self.outcome()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


class Deadlines:
    """The deadlines of open slots, and the task that ends the requests whose time is up."""

    def __init__(self) -> None:
        self._watched: list[tuple[float, Token, Slot[Any]]] = []  # a heap; with slots that have an outcome by now
        self._look_for_ended_at = MIN_WATCHED
        self._sleep = trio.CancelScope()  # until the first deadline
        self._first = math.inf

    def watch(self, slot: Slot[Any], deadline: float) -> None:
        """Put ``TimeIsUp`` into the slot at this time, unless it has an outcome by then. At once if it has passed: the
        machine may have paused since the request arrived."""
        if deadline <= current_time():
            slot.put(TimeIsUp())
            return
        if len(self._watched) >= self._look_for_ended_at:
            self._watched = [watched for watched in self._watched if watched[2].value is None]
            heapq.heapify(self._watched)
            self._look_for_ended_at = 2 * len(self._watched) + MIN_WATCHED
        heapq.heappush(self._watched, (deadline, slot.token, slot))
        if deadline < self._first:
            self._first = self._sleep.deadline = deadline

    async def run(self) -> None:
        """End the requests whose time is up, for ever."""
        while True:
            now = trio.current_time()
            while self._watched and (self._watched[0][0] <= now or not self._watched[0][2].is_open):
                heapq.heappop(self._watched)[2].put(TimeIsUp())
            self._first = self._watched[0][0] if self._watched else math.inf
            with trio.CancelScope(deadline=self._first) as self._sleep:
                await trio.sleep_forever()


class Tokens:
    """Numbers for all that this process asks of its core and of other nodes; no two requests share one."""

    def __init__(self) -> None:
        self.deadlines = Deadlines()
        self.last: Token = 0
        """The last number that was given out."""


class Slots(dict[Token, Slot[T]]):
    """The open slots of one kind of request, by token."""

    def __init__(self, tokens: Tokens) -> None:
        super().__init__()
        self._tokens = tokens

    def open(self, deadline: float = math.inf) -> Slot[T]:
        """A new slot, to be closed with its request: use it as a context manager. Its outcome is ``TimeIsUp`` if there
        is no other by the deadline."""
        self._tokens.last = token = self._tokens.last + 1
        slot = self[token] = Slot(token, self)
        if deadline < math.inf:
            self._tokens.deadlines.watch(slot, deadline)
        return slot

    def put(self, token: Token, outcome: T | Exception) -> bool:
        """Set an outcome. False if no request with this token waits."""
        slot = self.get(token)
        if slot is not None and slot.value is None:
            slot.wake(outcome)
        return slot is not None
