"""Models a queue with a fixed capacity.

Operations are those of ``queue``, and an enqueue may return false because the queue is full. The capacity need not be
given: the first rejected enqueue reveals it, and so does ``("capacity", anything)``, whose output is that number.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction, FastResult, Monitor
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, Outcome, by_call
from linearizability.limits import Exhausted
from linearizability.model import outcome_suffix
from linearizability.models.guided_check import GuidedCheck
from linearizability.models.initial_value_matching import match_values, require_initial
from linearizability.models.monitoring import run_monitor
from linearizability.models.queue import DRAIN_IS_NO_STEP, Collection, Queue
from linearizability.models.queue.drains import DRAIN
from linearizability.models.queue.fast_paths import bounded_queue, unique_queue
from linearizability.models.queue.recent_values_monitor import RecentValues
from linearizability.models.totals_monitor import Effect, Totals
from linearizability.subclass_overrides import built_in
from linearizability.values import as_integer, literal, name_operation
from linearizability.values.maps import MAP_TYPES


class BoundedState(NamedTuple):
    """The values in the queue, its capacity if known, and the greatest length that it has had (``most``)."""

    values: tuple[Hashable, ...] = ()
    capacity: int | None = None
    most: int = 0


@built_in
class BoundedQueue(Collection[BoundedState]):
    name = "bounded-queue"
    puts = "enqueue"
    takes = "dequeue"
    resets_when_empty = False  # the capacity may be known from before

    def init(self) -> BoundedState:
        return BoundedState()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        if isinstance(initial, MAP_TYPES):
            return {name: match_values(value, operations) for name, value in initial.items()}
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, MAP_TYPES):
            # With an unknown reply, an enqueue could have been refused.
            return [(request, None) for request, _ in super().beginning(initial, operations)]
        capacity = as_integer(initial.get("capacity"))
        values = initial.get("values", [])
        is_valid = set(initial) <= {"capacity", "values"} and type(capacity) is int and capacity >= 1
        require_initial(is_valid, f"a {self.name}", initial, 'Give {"capacity": 3, "values": []}')
        require_initial(isinstance(values, list | tuple), f"a {self.name}", initial, 'Give "values" as a list')
        fits = type(capacity) is int and len(values) <= capacity
        require_initial(fits, f"a {self.name}", initial, "Give at most as many values as the capacity")
        return [(("capacity", None), capacity), *self.beginning(values, operations)]

    def _normalize(self, op: Operation) -> Operation:
        if isinstance(op.input, tuple) and len(op.input) == 2 and op.input[0] == "capacity":
            if op.output is not UNKNOWN and type(as_integer(op.output)) is not int:
                raise HistoryError.at(op.index, f"the capacity was {literal(op.output)}", advice="Give a number")
            return replace(op, input=("capacity", None), output=as_integer(op.output))
        if op.output is False and op.input[0] == self.puts:
            return replace(super()._normalize(replace(op, output=None)), input=("full", None))
        rewritten = super()._normalize(op)
        is_open = op.output is UNKNOWN and rewritten.input[0] == self.puts  # it may have been refused
        return replace(rewritten, output=UNKNOWN) if is_open else rewritten

    def about(self, operation: Operation) -> None:
        """Return None: values share the capacity, so no operation can be attributed to a single value."""

    def new_monitor(self) -> Monitor | None:
        is_plain = (self.puts, self.takes) == (Queue.puts, Queue.takes)
        return BoundedQueueMonitor(self.describe_operation) if is_plain else None

    def step(self, state: BoundedState, input: Any, output: Any) -> Iterable[BoundedState]:
        f, value = input
        values, capacity, most = state
        if f == DRAIN:
            raise Exhausted(DRAIN_IS_NO_STEP)
        if f == "capacity":
            if output is UNKNOWN:
                return (state,)
            fits = output >= most if capacity is None else output == capacity
            return (state._replace(capacity=output),) if fits else ()

        if f == "full" or f == self.puts:
            # While the capacity is unknown, a refusal reveals it.
            count = len(values)
            is_full = count == capacity if capacity is not None else count >= max(most, 1)
            refused = (state._replace(capacity=count),) if is_full else ()
            if f == "full":
                return refused
            room = capacity is None or count < capacity
            accepted = (BoundedState((*values, value), capacity, max(most, count + 1)),) if room else ()
            return (*accepted, *refused) if output is UNKNOWN else accepted

        if not values:
            return (state,) if f == "empty" or output is UNKNOWN else ()
        if f == "empty" or (output is not UNKNOWN and output != values[0]):
            return ()
        return (state if f == "peek" else state._replace(values=values[1:]),)

    def is_expected(self, input: Any) -> bool:
        return input[0] in (self.takes, "peek")

    def leads_to(self, state: BoundedState, read: Operation) -> bool:
        return read.output is UNKNOWN or read.output in state.values

    def rescues(self, other: Operation, read: Operation) -> bool:
        return bool(other.input[0] == self.puts and other.input[1] == read.output)

    def may_rescue(self, input: Any) -> bool:
        return bool(input[0] == self.puts)

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Decide as for a plain queue. If the capacity may matter, guess it."""
        for op in operations:
            if op.input[0] in ("full", "capacity") or (
                op.input[0] == self.puts and op.output is UNKNOWN and op.outcome is Outcome.OK
            ):
                return GuidedCheck(self, tick, bounded_queue.guides, run_monitor).decide(operations)
        return unique_queue.check(self, operations, tick)

    def describe_operation(self, operation: Operation) -> str:
        if operation.input[0] == "full":
            return "enqueue, refused" + outcome_suffix(operation)
        if operation.input[0] == "capacity":
            return f"capacity {literal(operation.output)}"
        return super().describe_operation(operation)

    def describe_state(self, state: BoundedState) -> str:
        room = f"at least {max(state.most, 1)}" if state.capacity is None else state.capacity
        return f"{literal(state.values)} with room for {room} in all"


LENGTH = "the queue length"


class BoundedQueueMonitor:
    """Monitors a bounded queue: its values as in an unbounded queue, and its length with a ``Totals`` monitor.

    The capacity exceeds the minimum length at any accepted enqueue, and is at most the maximum length at any rejected
    one.
    """

    def __init__(self, describe: Callable[[Operation], str]) -> None:
        self._describe = describe
        self._values = RecentValues(Queue())
        self._length = Totals(self._effect_of, lambda op: (LENGTH,), describe, str)
        self._min_capacity: tuple[float, Operation | None] = 0, None  # the capacity, and the operation that shows it
        self._max_capacity: tuple[float, Operation | None] = math.inf, None
        self._found: Contradiction | None = None
        self._knows_length = True  # until the first drain

    def called(self, operation: Operation) -> None:
        if operation.input[0] == DRAIN:
            self._knows_length = False
        self._length.called(operation)
        if operation.input[0] not in ("full", "capacity"):
            self._values.called(operation)

    def ended(self, operation: Operation) -> None:
        if operation.outcome is OK:
            self._learn_capacity(operation)
        self._length.ended(operation)
        if operation.outcome is Outcome.FAIL or operation.input[0] in ("full", "capacity"):
            operation = replace(operation, outcome=Outcome.FAIL)
        elif operation.input[0] == "enqueue" and operation.output is UNKNOWN:  # it may have been refused
            operation = replace(operation, output=None, outcome=Outcome.UNKNOWN)
        self._values.ended(operation)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        if not self._knows_length:
            return self._values.contradiction(tick)
        return self._values.contradiction(tick) or self._found or self._length.contradiction(tick)

    def _effect_of(self, op: Operation) -> Effect:
        f = op.input[0]
        has_reply = op.output is not UNKNOWN
        if f == "enqueue":
            return Effect([(LENGTH, 1)], has_reply, {LENGTH: (0, self._max_capacity[0] - 1)} if has_reply else {})
        if f == "dequeue":
            return Effect([(LENGTH, -1)], has_reply, {LENGTH: (1, self._max_capacity[0])} if has_reply else {})
        lengths = {"empty": (0, 0), "full": (self._min_capacity[0], self._max_capacity[0])}.get(f)
        return Effect(found={} if lengths is None else {LENGTH: lengths})

    def _learn_capacity(self, op: Operation) -> None:
        f = op.input[0]
        low, high = self._length.range_of(op, LENGTH)
        least = self._min_capacity
        most = self._max_capacity
        if f == "capacity" and op.output is not UNKNOWN:
            least = (op.output, op)
            most = (op.output, op)
        elif f == "enqueue" and op.output is not UNKNOWN:
            least = max(low, 0) + 1, op
        elif f == "full":
            most = high, op

        self._min_capacity = max(self._min_capacity, least, key=lambda bound: bound[0])
        self._max_capacity = min(self._max_capacity, most, key=lambda bound: bound[0])
        at_least, accepted = self._min_capacity
        at_most, refused = self._max_capacity
        if at_least > at_most and accepted is not None and refused is not None and self._found is None:
            text = (
                f"the queue has room for at least {at_least} by {name_operation(accepted, self._describe)}, "
                f"and for at most {at_most} by {name_operation(refused, self._describe)}"
            )
            self._found = Contradiction(tuple(sorted((accepted, refused), key=by_call)), text, is_minimal=False)
