"""One-shot futures for request outcomes, keyed by request token.

A request opens a ``Future`` and passes its token along. The first outcome put into the future wakes the request; later
ones are dropped. A cancel scope per request would be too costly, so one task watches all deadlines and delivers a
timeout as an ordinary outcome (``DeadlineExceeded``), which the future's owner interprets.
"""

import heapq
import math
from typing import Protocol, Self

import trio

from telegraft.impl.raft.events import Token
from telegraft.impl.runtime.event_loop import Waiter, current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


class LeaderChanged(Exception):
    """The leader stepped down or was disconnected before it responded. The request may have been executed."""


class DeadlineExceeded(Exception):
    """No outcome has arrived by the deadline of the request."""


CLOSED = DeadlineExceeded("the request has ended")
"""The outcome of a closed future. Replaces the response so that it can be freed."""


class Future[T](Waiter[T | Exception]):
    """The future of one request: its ``outcome`` is a value or an exception. Leaving its context closes it."""

    __slots__ = ("_open", "token")

    def __init__(self, token: Token, open_futures: dict[Token, Future[T]]) -> None:
        # Inlines ``Waiter.__init__`` to save a call.
        self.task = None
        self.value = None
        self.token = token
        self._open = open_futures

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_open(self) -> bool:
        """Whether no outcome has arrived yet."""
        return self.value is None

    def close(self) -> None:
        """Unregister the future, with or without an outcome."""
        del self._open[self.token]
        self.value = CLOSED

    def put(self, outcome: T | Exception) -> None:
        """Set the outcome, a value to return or an exception to raise, unless the future already has one."""
        if self.value is None:
            self.wake(outcome)

    def expire(self) -> None:
        self.wake(DeadlineExceeded())

    async def wait(self) -> T:
        """Wait for the outcome, and return it, or raise it if it is an exception."""
        outcome = await self.outcome()
        if isinstance(outcome, Exception):
            try:
                raise outcome
            finally:
                del outcome  # its traceback refers to this frame
        return outcome


class Expiring(Protocol):
    """What ``Deadlines`` needs of a future."""

    token: Token

    @property
    def value(self) -> object:
        """The outcome; None while there is none."""
        ...

    def expire(self) -> None:
        """Give the request the outcome of a timeout."""
        ...


class Deadlines:
    """Times out open futures at their deadlines."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._watched: list[tuple[float, Token, Expiring]] = []  # a heap; includes completed futures
        self._prune_at = self._limits.min_watched_deadlines
        self._sleep = trio.CancelScope()  # until the first deadline
        self._earliest_deadline = math.inf

    def watch(self, future: Expiring, deadline: float, now_s: float) -> None:
        """Make an open ``future`` expire at the deadline, unless it has an outcome by then."""
        if deadline <= now_s:  # for example, after the process was paused
            future.expire()
            return

        if len(self._watched) >= self._prune_at:
            self._prune()
        heapq.heappush(self._watched, (deadline, future.token, future))
        if deadline < self._earliest_deadline:
            self._earliest_deadline = deadline
            self._sleep.deadline = deadline

    def _prune(self) -> None:
        """Drop the completed futures from the heap."""
        self._watched = [(deadline, token, future) for deadline, token, future in self._watched if future.value is None]
        heapq.heapify(self._watched)
        # Letting the heap double before the next pruning keeps the amortized cost per request constant.
        self._prune_at = 2 * len(self._watched) + self._limits.min_watched_deadlines

    def _expire(self, now_s: float) -> float:
        """Time out the futures that are due, and return the deadline of the next open one."""
        while self._watched:
            deadline, _, future = self._watched[0]
            is_open = future.value is None
            if is_open and deadline > now_s:
                return deadline
            heapq.heappop(self._watched)
            if is_open:
                future.expire()
        return math.inf

    def check_invariants(self) -> None:
        if self._watched:
            assert self._earliest_deadline <= self._watched[0][0], "the task wakes for the first deadline"
            assert len(self._watched) - 1 <= self._prune_at, "ended requests are pruned"

    async def run(self) -> None:
        """Background task: time out expired requests."""
        while True:
            self._earliest_deadline = self._expire(trio.current_time())
            # ``watch`` shortens this sleep when it is given an earlier deadline.
            with trio.CancelScope(deadline=self._earliest_deadline) as self._sleep:
                await trio.sleep_forever()


class Tokens:
    """The source of this process's unique request ids (tokens), and the ``Deadlines`` that all futures share."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self.deadlines = Deadlines(limits)
        self.last: Token = 0


class Futures[T](dict[Token, Future[T]]):
    """The futures of all pending requests of one kind, keyed by request id (token)."""

    def __init__(self, tokens: Tokens) -> None:
        super().__init__()
        self._tokens = tokens

    def open(self, deadline: float = math.inf) -> Future[T]:
        """Return a new future, for use as a context manager. It receives ``DeadlineExceeded`` at the deadline."""
        token = self._tokens.last + 1
        self._tokens.last = token
        future = Future(token, self)
        self[token] = future
        if deadline < math.inf:
            self._tokens.deadlines.watch(future, deadline, current_time())
        return future

    def put(self, token: Token, outcome: T | Exception) -> bool:
        """Set the result or exception of the request with id ``token``. Return False if no such request is pending."""
        future = self.get(token)
        if future is None:
            return False
        if future.value is None:
            future.wake(outcome)
        return True
