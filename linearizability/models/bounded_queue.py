"""A queue with room for a fixed number of values, which refuses others.

Theory of operation
-------------------
Requests and replies are those of the ``queue``, and an enqueue may be answered with false: the queue was full. How many
values it holds when it is full need not be known. The first refusal tells, and so does ``("capacity", anything)``,
whose output is that number. From then on no more than that many values are accepted, and none is refused while there is
room.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import FastResult, Monitor
from linearizability.fast_paths import bounded_queue, unique_queue
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.initial_values import match_values
from linearizability.model import ModelError
from linearizability.models.collection import Collection
from linearizability.models.queue import Queue
from linearizability.online.monitors import refuted
from linearizability.online.monitors.bounded_queue import BoundedLength
from linearizability.overrides import has_own_rules
from linearizability.values import as_integer, literal


class Bounded(NamedTuple):
    """The values inside, the number that there is room for if it is known, and the greatest number so far."""

    values: tuple[Hashable, ...] = ()
    capacity: int | None = None
    most: int = 0


class BoundedQueue(Collection[Bounded]):
    name = "bounded-queue"
    puts, takes = "enqueue", "dequeue"
    is_fresh_if_empty = False  # the capacity may be known from before

    def init(self) -> Bounded:
        return Bounded()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        if isinstance(initial, dict):
            return {name: match_values(value, operations) for name, value in initial.items()}
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, dict):
            return super().beginning(initial, operations)
        capacity, values = as_integer(initial.get("capacity")), initial.get("values", [])
        if set(initial) - {"capacity", "values"} or type(capacity) is not int or capacity < 1:
            raise ModelError(
                f'a {self.name} cannot start with {literal(initial)}. Give {{"capacity": 3, "values": []}}'
            )
        return [(("capacity", None), capacity), *super().beginning(values, operations)]

    def _rewritten(self, op: Operation) -> Operation:
        if isinstance(op.input, tuple) and len(op.input) == 2 and op.input[0] == "capacity":
            if op.output is not UNKNOWN and type(as_integer(op.output)) is not int:
                raise HistoryError(
                    f"operation {op.index}: the capacity was {literal(op.output)}", advice="Give a number"
                )
            return replace(op, input=("capacity", None), output=as_integer(op.output))
        if op.output is False and op.input[0] == self.puts:
            return replace(super()._rewritten(replace(op, output=None)), input=("full", None))
        rewritten = super()._rewritten(op)
        is_open = op.output is UNKNOWN and rewritten.input[0] == self.puts  # it may have been refused
        return replace(rewritten, output=UNKNOWN) if is_open else rewritten

    def about(self, operation: Operation) -> None:
        """Each value takes up room."""

    def new_monitor(self) -> Monitor | None:
        is_plain = (self.puts, self.takes) == (Queue.puts, Queue.takes)
        return BoundedLength(Queue(), self.describe_operation) if is_plain else None

    def step(self, state: Bounded, input: Any, output: Any) -> Iterable[Bounded]:
        f, value = input
        values, capacity, most = state
        count = len(values)
        if f == "capacity":
            fits = output is UNKNOWN or (output == capacity if capacity is not None else output >= most)
            return (state if output is UNKNOWN else state._replace(capacity=output),) if fits else ()
        if f == "full" or f == self.puts:
            full = state._replace(capacity=count)
            is_full = count == capacity if capacity is not None else count >= max(most, 1)
            refused = (full,) if is_full else ()
            if f == "full":
                return refused
            room = capacity is None or count < capacity
            accepted = (Bounded((*values, value), capacity, max(most, count + 1)),) if room else ()
            return (*accepted, *refused) if output is UNKNOWN else accepted
        if not values:
            return (state,) if f == "empty" or output is UNKNOWN else ()
        if f == "empty" or (output is not UNKNOWN and output != values[0]):
            return ()
        return (state if f == "peek" else state._replace(values=values[1:]),)

    def is_expected(self, input: Any) -> bool:
        return input[0] in (self.takes, "peek")

    def leads_to(self, state: Bounded, read: Operation) -> bool:
        return read.output is UNKNOWN or read.output in state.values

    def rescues(self, other: Operation, read: Operation) -> bool:
        return bool(other.input[0] == self.puts and other.input[1] == read.output)

    def may_rescue(self, input: Any) -> bool:
        return bool(input[0] == self.puts)

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Without a refusal and a known capacity it is any queue."""
        for op in operations:
            if op.input[0] in ("full", "capacity") or (
                op.input[0] == self.puts and op.output is UNKNOWN and op.outcome is Outcome.OK
            ):
                # The guided search proves only validity: on a violation it would use up its whole budget.
                if has_own_rules(self) or refuted(self, operations, tick) is not None:
                    return None
                return bounded_queue.check(self, operations, tick, lambda size: Bounded((), size, size))
        return unique_queue.check(self, operations, tick)

    def describe_operation(self, operation: Operation) -> str:
        if operation.input[0] == "full":
            return "enqueue, refused" + (", perhaps" if operation.outcome is not Outcome.OK else "")
        if operation.input[0] == "capacity":
            return f"capacity {literal(operation.output)}"
        return super().describe_operation(operation)

    def describe_state(self, state: Bounded) -> str:
        room = f"at least {max(state.most, 1)}" if state.capacity is None else state.capacity
        return f"{literal(state.values)} with room for {room} in all"
