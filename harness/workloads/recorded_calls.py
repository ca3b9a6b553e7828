"""Defines how workloads execute operations (``Caller``) and records each call in the history.

An operation is a name ``f`` and a request of plain values. It is called once, may retry internally, and ends as ok,
fail or info.
"""

import math
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple, Protocol

import trio

from telegraft.harness.params.base import Params
from telegraft.harness.params.shape import Shape
from telegraft.harness.workloads.recorder import EndType, Instant, Recorder, Value
from telegraft.impl.runtime import event_loop

PAUSE_CAP = 4.0
"""Maximum pause between operations, as a multiple of the mean. An idle client observes nothing."""

RETRY_PAUSE_S = 0.1

PINNED_WRITERS = 3
"""The writers that stay on each node, and so the operations in flight at a node that has stopped answering."""

PINNED_SHARE = 1 / 6
"""The rate of a pinned writer, relative to that of a client."""

UNKNOWN_INTERVAL_S = 0.5
"""Minimum time from a pinned writer's operation of unknown outcome to its next. Each one makes the check harder."""

PROGRESS_TIMEOUT_S = 15.0
"""Time allowed for recovery after the last fault: ten election timeouts, plus time to catch up."""

FINAL_READ_TIMEOUT_S = 60.0
"""Total for a batch of final reads. A thousand messages take well under a second on an idle cluster."""

BATCH = "batch"
"""The ``f`` of a call that carries several operations. Its request has the fields of the first, and ``f`` and
``requests``. Its completion has one ``Completion`` for each in ``parts``, unless it failed as a whole."""


def pinned_nodes(params: Params) -> range:
    """Return the nodes that have pinned writers. Those of node n belong to client n - 1; the last client has none."""
    return range(1, min(params.nodes + 1, params.clients))


def draw_pause_s(rate: float, shape: Shape, rng: random.Random) -> float:
    """Return the time from an operation that begins now to the client's next one."""
    mean_s = 1 / (rate * shape.rate_factor(trio.current_time()))
    return min(rng.expovariate(1 / mean_s), PAUSE_CAP * mean_s)


async def repeat_at_rate(
    act: Callable[[], Awaitable[bool]], rate: float, shape: Shape, rng: random.Random, is_over: Callable[[], bool]
) -> None:
    """Call ``act`` at random intervals. If it returns True, the interval is at least ``UNKNOWN_INTERVAL_S``."""
    next_at = trio.current_time() + rng.uniform(0, 1 / rate)
    while True:
        if event_loop.is_installed() and next_at <= event_loop.current_time():
            await event_loop.next_turn()  # at full rate, expired timers would take a tenth of the CPU time
        else:
            await trio.sleep_until(next_at)
        if is_over():
            return
        began_at = trio.current_time()
        next_at = began_at + draw_pause_s(rate, shape, rng)
        if await act():
            next_at = max(next_at, began_at + UNKNOWN_INTERVAL_S)


class SetUpFailed(RuntimeError):
    """The workload's setup failed, before any fault was injected."""


@dataclass(frozen=True)
class Completion:
    """The outcome of an operation. ``value`` holds the request and either the reply or the error."""

    outcome: EndType
    value: Value
    sent_s: float = field(default=math.inf, compare=False)  # ``time.monotonic`` once it had a connection, if known

    @property
    def reply(self) -> Value:
        """The service's reply if the outcome is ``ok``, and otherwise an empty dict."""
        reply: Value = self.value.get("reply", {}) if self.outcome == "ok" else {}
        return reply

    @property
    def reply_type(self) -> str:
        return str(self.reply.get("type", ""))


class TimedCall(NamedTuple):
    """A call that is not in the history yet."""

    f: str
    request: Value
    completion: Completion
    began: Instant
    ended: Instant


class Caller(Protocol):
    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        """Execute an operation through ``node``, or any node if None. Failures are returned, not raised."""
        ...


class RecordedCaller:
    """Wraps a ``Caller`` and records the invocation and the completion of each call.

    Operations of one client may overlap. Each then takes a process number of its own, congruent to ``process`` modulo
    the recorder's lanes. Up to ``stride`` callers can share a lane, if each starts at another of its first numbers.
    """

    def __init__(self, caller: Caller, recorder: Recorder, process: int, stride: int = 1) -> None:
        self._caller = caller
        self._recorder = recorder
        self._idle: list[int] = []
        self._unused = count(process, stride * recorder.lanes)

    async def call(
        self, f: str, request: Value, *, node: int | None = None, timeout_s: float, is_final: bool = False
    ) -> Completion:
        """Execute and record an operation. A canceled call stays pending, so its outcome is unknown."""
        process = self._invoke(f, request, is_final=is_final)
        if node is not None:
            self._recorder.pinned_calls[node] += 1
        try:
            completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        except BaseException:
            self._recorder.abandon(process)
            raise
        if node is not None and completion.outcome == "ok":
            self._recorder.pinned_replies[node] += 1
        return self._complete(process, completion)

    async def call_batch(
        self, f: str, requests: Sequence[Value], *, node: int | None = None, timeout_s: float
    ) -> list[Completion]:
        """Execute operations of one kind in one call of ``BATCH``, and record them as concurrent operations."""
        processes = [self._invoke(f, request) for request in requests]
        batch = {**requests[0], "f": f, "requests": requests}
        try:
            whole = await self._caller.call(BATCH, batch, node=node, timeout_s=timeout_s)
        except BaseException:
            for process in processes:
                self._recorder.abandon(process)
            raise
        parts = whole.value.get("parts") or [Completion(whole.outcome, whole.value | {"request": r}) for r in requests]
        return [self._complete(process, part) for process, part in zip(processes, parts, strict=True)]

    @contextmanager
    def tentatively(self) -> Iterator[list[TimedCall]]:
        """Yield a list for calls of ``call_unrecorded``. Those in it at the end are recorded, with their real times."""
        calls: list[TimedCall] = []
        with self._recorder.deferring():
            yield calls
            for call in calls:
                self._complete(self._invoke(call.f, call.request, at=call.began), call.completion, at=call.ended)

    async def call_unrecorded(self, f: str, request: Value, *, node: int, timeout_s: float) -> TimedCall:
        began = self._recorder.now()
        completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        ended = self._recorder.now()
        return TimedCall(f, request, deepcopy(completion), began, ended)  # an adapter may change its reply later

    def _invoke(self, f: str, request: Value, *, is_final: bool = False, at: Instant | None = None) -> int:
        process = self._idle.pop() if self._idle else next(self._unused)
        self._recorder.invoke(process, f, request, is_final=is_final, at=at)
        return process

    def _complete(self, process: int, completion: Completion, *, at: Instant | None = None) -> Completion:
        if self._recorder.complete(process, completion.outcome, completion.value, at=at) == process:
            self._idle.append(process)
        return completion
