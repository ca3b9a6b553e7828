"""Lets one user's concurrent sends to one node share a batch request.

Only *attempts* are shared. Each call keeps its own retry loop, deadline and transaction id, and gets the outcome of its
own message. There is no background task: the first call of a batch makes the request for all. If that call is
cancelled or times out, the others have lost one attempt, with an unknown outcome, and retry.

A send leaves at once if no other is in flight. Otherwise it waits for the previous request, for ``MAX_WAIT_S`` at most,
and the sends that arrive meanwhile join it. If a node refuses a whole batch, because one message is invalid, the rate
limit is near or its release has no batches, each message is sent by itself.
"""

import threading
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from telegraft.impl.chat.commands import Rejected
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.attempts.outcomes import Attempt, AttemptOutcome
from telegraft.impl.client.http.connections import MAX_SLOW_CALLS
from telegraft.impl.client.requests import Request
from telegraft.impl.client.scheduling import Latch, Scheduler
from telegraft.impl.client.timeouts import AttemptTimer, CallTimer
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES, RETRY_AFTER_S

MAX_WAIT_S = 0.02
"""The longest wait for the previous request, which may be stuck: several round trips on a busy node."""

MIN_TIMEOUT_S = 5 * MAX_WAIT_S
"""A send with less time is made alone: it cannot afford to wait, and would cut short the attempts of others."""

MESSAGE_OVERHEAD_BYTES = 32
"""A message takes at most this much more in a batch than in the path and the body of its own request."""


class Result(NamedTuple):
    attempt: Attempt
    leader: str | None = None  # the URL of the leader that the node reported
    url: str | None = None  # where the request went, if that is known


Departure: TypeAlias = Callable[[], tuple[Sequence[Request], AttemptTimer]]
"""Starts an attempt, and returns its requests and its timer."""

Exchange: TypeAlias = Callable[[Departure], Awaitable[Result]]
"""Waits for its turn, and then makes one HTTP request for the sends that its argument returns."""

QUEUE_TIMEOUT = Result(
    Attempt(
        AttemptOutcome.NOT_DONE,
        "timeout",
        "the call timed out behind this client's other calls: raise timeout_s, or make fewer calls at once",
    )
)

_INTERRUPTED = Result(Attempt(AttemptOutcome.UNKNOWN, "timeout", "no response to a request shared with others"))


def alone(request: Request, timer: CallTimer) -> Departure:
    return lambda: ([request], timer.start_attempt(len(request.body or b"")))


@dataclass(eq=False)
class _Member:
    """One send of a batch."""

    request: Request
    result: Result | None = None  # None: the batch has had no effect for it
    is_waiting: bool = True


@dataclass(eq=False)
class _Batch:
    """The sends that share one request."""

    done: Latch
    thread: int | None  # the one that makes the request, in a blocking client
    members: list[_Member] = field(default_factory=list)
    size_bytes: int = 0
    is_open: bool = True
    timer: AttemptTimer | None = None  # once it has left
    is_done: bool = False

    def join(self, member: _Member) -> bool:
        """Add a send, unless the batch is full or has left. Return whether it was added."""
        size_bytes = len(member.request.path) + len(member.request.body or b"") + MESSAGE_OVERHEAD_BYTES
        is_full = len(self.members) == BATCH_MAX_MESSAGES or self.size_bytes + size_bytes > BATCH_MAX_BYTES
        if self.members and (is_full or not self.is_open):
            return False
        self.members.append(member)
        self.size_bytes += size_bytes
        return True

    def deadline_for(self, call: CallTimer) -> float:
        """Return until when a call waits for this batch, as far as is known now."""
        if self.timer is None or not self.timer.is_progressing():
            return call.deadline
        return min(max(call.deadline, self.timer.deadline), call.limit)


class SendCoalescer:
    """Groups the attempts of concurrent sends, from tasks or threads, into batches."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._latest: dict[Hashable, _Batch] = {}  # until it is done
        self._lock = threading.RLock()  # never held while waiting; reentrant for signal handlers

    async def attempt(self, key: Hashable, request: Request, timer: CallTimer, exchange: Exchange) -> Result:
        """Make one attempt of a send, together with others that have the same ``key``: the node and the caller."""
        if timer.deadline - self._scheduler.now() < MIN_TIMEOUT_S:
            return await exchange(alone(request, timer))

        key = key, self._scheduler.event_loop()  # tasks of different event loops cannot wait for each other
        member = _Member(request)
        thread = self._scheduler.blocked_thread()
        with self._lock:
            previous = self._latest.get(key)
            if previous is not None and thread is not None and previous.thread == thread:
                previous = None  # a signal handler cannot wait for the call that it has interrupted
            if previous is not None and previous.join(member):
                batch = previous
            else:
                batch = _Batch(self._scheduler.new_latch(), thread)
                batch.join(member)
                self._latest[key] = batch

        if batch is previous:
            await self._wait(batch, member, timer)
        else:
            try:
                await self._send(batch, previous, timer, exchange)
            finally:
                self._finish(key, batch)
        if member.result is not None:
            return member.result
        if self._scheduler.now() >= timer.deadline:
            return QUEUE_TIMEOUT
        return await exchange(alone(request, timer))

    async def _wait(self, batch: _Batch, member: _Member, timer: CallTimer) -> None:
        """Wait while another call makes the request."""
        try:
            deadline = timer.deadline
            await batch.done.wait_until(deadline)
            while not batch.is_done and deadline < batch.deadline_for(timer):
                deadline = batch.deadline_for(timer)
                await batch.done.wait_until(deadline)
            batch.is_open = False  # in case Ctrl-C kept that call from finishing the batch
        finally:
            with self._lock:
                member.is_waiting = False

    async def _send(self, batch: _Batch, previous: _Batch | None, timer: CallTimer, exchange: Exchange) -> None:
        """Make one request for the sends that are still waiting, and set the result of each."""
        if previous is not None:
            await previous.done.wait_until(self._scheduler.now() + MAX_WAIT_S)
        await self._scheduler.checkpoint()  # lets the tasks that are ready join

        members: list[_Member] = []

        def depart() -> tuple[list[Request], AttemptTimer]:
            with self._lock:
                batch.is_open = False
                members.extend(member for member in batch.members if member.is_waiting)
                for member in members:
                    member.result = _INTERRUPTED
            batch.timer = timer.start_attempt(batch.size_bytes)
            return [member.request for member in members], batch.timer

        result = await exchange(depart)
        # A result without a request, such as a timeout in the queue, concerns only this call.
        _set_results(members or batch.members[:1], result)

    def _finish(self, key: Hashable, batch: _Batch) -> None:
        with self._lock:
            batch.is_open = False
            batch.is_done = True
            batch.done.set()
            if self._latest.get(key) is batch:
                self._latest.pop(key, None)


def _set_results(members: Sequence[_Member], result: Result) -> None:
    attempt = result.attempt
    # Under a rate limit, single sends get through sooner than a batch. But many take longer than the shortest wait.
    should_split = attempt.wait_s > RETRY_AFTER_S or (attempt.wait_s and len(members) <= MAX_SLOW_CALLS)
    is_refused = attempt.outcome is AttemptOutcome.INVALID or should_split or isinstance(attempt.value, Rejected)
    for position, member in enumerate(members):
        if len(members) > 1 and is_refused:
            member.result = None
        elif len(members) > 1 and attempt.outcome is AttemptOutcome.REPLY:
            own = outcomes.of_response(member.request, *attempt.value[position])
            member.result = Result(own, result.leader, result.url)
        else:
            member.result = result
