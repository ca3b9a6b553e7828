"""A queue (first in, first out) and a stack (last in, first out).

Theory of operation
-------------------
Inputs of the queue are ``("enqueue", value)``, ``("dequeue", anything)`` and ``("peek", anything)``; those of the stack
are ``push``, ``pop`` and ``peek``. Replies are those of every ``collection``. Both start empty.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import FastResult
from linearizability.fast_paths import unique_queue, unique_stack
from linearizability.history import UNKNOWN, Operation
from linearizability.models.collection import Collection

Contents: TypeAlias = tuple[Hashable, ...]


class _Sequence(Collection[Contents]):
    """The common part of queue and stack. New values are added at the end."""

    next_place: int  # of the value that is taken next

    def init(self) -> Contents:
        return ()

    def step(self, state: Contents, input: Any, output: Any) -> Iterable[Contents]:
        f, value = input
        if f == self.puts:
            return ((*state, value),)
        if f == "empty":
            return () if state else (state,)
        if not state:
            return (state,) if output is UNKNOWN else ()
        if output is not UNKNOWN and output != state[self.next_place]:
            return ()
        if f == "peek":
            return (state,)
        return (state[1:] if self.next_place == 0 else state[:-1],)


class Queue(_Sequence):
    name = "queue"
    puts, takes, next_place = "enqueue", "dequeue", 0

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_queue.check(self, operations, tick)


class Stack(_Sequence):
    name = "stack"
    puts, takes, next_place = "push", "pop", -1

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_stack.check(self, operations, tick)
