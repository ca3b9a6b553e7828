"""Models ``queue``, ``stack``, ``priority-queue`` and ``unordered-queue``. All start empty.

Inputs are ``("enqueue", value)``, ``("dequeue", anything)`` and ``("peek", anything)``; the stack uses ``push`` and
``pop``. Values are any JSON except null, which is the output when the collection is empty. ``partition`` rewrites such
an operation to the read-only input ``("empty", None)``. ``("drain", anything)`` removes values until the collection is
empty, and returns them in that order (see ``drains``).

The priority queue returns any value of the lowest priority, which is the value itself or the first element of a list
``[priority, item]``. Priorities are all numbers or all strings. The unordered queue returns any value that it holds.

A queue's history is checked by ``fast_paths.unique_queue``, and the other collections have their checks beside it.
These need unique values. If a value repeats, the history is split where the collection was certainly empty
(``fast_paths.history_splitting``), so that only the parts with repeats go to ``linearizability.search``. While that is
slow, ``recent_values_monitor`` looks for a violation. ``bounded_queue`` models a queue with a capacity.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, rewrite
from linearizability.limits import Exhausted
from linearizability.message import sentences
from linearizability.model import WHOLE, Model, TrustedPartitions, outcome_suffix
from linearizability.models.initial_value_matching import match_values, require_initial
from linearizability.models.operation_parsing import parse_request, require_acknowledgment
from linearizability.models.queue import drains
from linearizability.models.queue.drains import DRAIN
from linearizability.models.queue.fast_paths import history_splitting, unique_priority_queue, unique_queue, unique_stack
from linearizability.models.queue.recent_values_monitor import RecentValues
from linearizability.subclass_overrides import built_in, overrides_rules
from linearizability.values import PLAIN, ByContent, as_value, literal, shorten, sorted_for_display

EMPTY = "empty"
"""With its index, the value that an operation is ``about`` if it found the collection empty."""

DRAIN_IS_NO_STEP = sentences(
    "a drain is not atomic, so only the fast check can judge it", "Allow fast checks, or record each removal by itself"
)


@built_in
class Collection[State: Hashable](Model[State]):
    """The base class of queue and stack models. ``puts`` and ``takes`` name their insert and remove operations."""

    puts: str
    takes: str
    resets_when_empty = True
    """Whether an empty collection is in its initial state."""
    has_order = True
    """Whether it matters which value is removed next."""

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, list | tuple)
        require_initial(is_valid, f"a {self.name}", initial, "Give the list of its values, the oldest first")
        return [((self.puts, value), UNKNOWN) for value in initial]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        rewritten = [self._normalize(op) for op in operations]
        has_drain = _has_drain(rewritten)
        if has_drain and not any(op.outcome is OK for op in rewritten):
            return {WHOLE: [op for op in rewritten if op.input[0] != DRAIN]}  # no fast check runs, and none is needed

        parts: Sequence[Sequence[Operation]] = ()
        if (
            self.resets_when_empty
            and not has_drain
            and not overrides_rules(self)
            and history_splitting.has_repeated_put(rewritten, self.puts)
        ):
            parts = history_splitting.split(rewritten, self.puts, self.takes)
        if len(parts) < 2:
            return TrustedPartitions({WHOLE: rewritten})
        return {f"the calls from operation {part[0].index} on": part for part in parts}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation] | None:
        projected = self._normalize(operation)
        return None if projected.input[0] == DRAIN else {WHOLE: projected}

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        if _has_drain(operations):
            return drains.check(self, operations, tick)
        return self.check_unique_values(operations, tick)

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Implement ``fast_check`` for a history without drains."""
        return None

    def removal_key(self, put: Operation) -> Any:
        """Return a sort key that is lower for the values that are likely to be removed first."""
        return put.call

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        f, value = operation.input
        if f == DRAIN:
            return None
        if f == self.puts:
            return as_value(value), 1
        if operation.output is None:
            return (EMPTY, operation.index), 0
        if operation.output is UNKNOWN:
            return UNKNOWN, 1  # always kept: it may have taken any value that is still inside
        return as_value(operation.output), -1 if f == self.takes else 0

    def new_monitor(self) -> Monitor | None:
        return RecentValues(self)

    def _normalize(self, op: Operation) -> Operation:
        f, value = parse_request(op.input, (self.puts, self.takes, "peek", DRAIN), op.index)
        if f == DRAIN:
            return self._normalize_drain(op)
        element, other = (value, op.output) if f == self.puts else (op.output, value)
        if other is None and type(element) in (int, str):
            return op
        output = None
        if f == self.puts:
            if value is None:
                raise HistoryError.at(
                    op.index, f"{f} has no value", advice="Null is reserved as the reply of an empty collection"
                )
            require_acknowledgment(op, value)
            value = as_value(value)
        else:
            value = None
            output = as_value(op.output)
            if output is None:
                f = "empty"
        return rewrite(op, (f, value), output)

    def _normalize_drain(self, op: Operation) -> Operation:
        if overrides_rules(self):
            advice = f"Record each {self.takes} by itself"
            raise HistoryError.at(op.index, "a model with rules of its own cannot drain", advice=advice)
        if op.output is UNKNOWN or op.outcome is not OK:
            return rewrite(op, (DRAIN, None), UNKNOWN)

        values = () if op.output is None else op.output
        if isinstance(values, set | frozenset) and not self.has_order:
            values = sorted_for_display(values)
        if not isinstance(values, list | tuple) or any(value is None for value in values):
            raise HistoryError.at(
                op.index,
                f"drain returned {shorten(literal(op.output))}",
                advice="Record the list of the values that it removed, in that order and without null",
            )
        if not values:
            return rewrite(op, ("empty", None), None)
        return rewrite(op, (DRAIN, None), tuple(map(as_value, values)))

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] not in (self.puts, "capacity")

    def is_read_only(self, input: Any) -> bool:
        return input[0] in ("empty", "peek")

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        suffix = outcome_suffix(operation)
        if f == self.puts:
            return f"{f} {literal(value)}{suffix}"
        if f == "empty":
            return "found it empty"
        if operation.output is UNKNOWN:
            return f"{f}, reply unknown{suffix}"
        return f"{f} {literal(operation.output)}{suffix}"


Contents: TypeAlias = tuple[Hashable, ...]


@built_in
class _Sequence(Collection[Contents]):
    """The base class of queue and stack. New values go to the end of the state."""

    next_index: int  # the index of the value that is removed next

    def init(self) -> Contents:
        return ()

    def step(self, state: Contents, input: Any, output: Any) -> Iterable[Contents]:
        f, value = input
        if f == self.puts:
            return ((*state, value),)
        if f == DRAIN:
            raise Exhausted(DRAIN_IS_NO_STEP)
        if f == "empty":
            return () if state else (state,)
        if not state:
            return (state,) if output is UNKNOWN else ()
        if output is not UNKNOWN and output != state[self.next_index]:
            return ()
        if f == "peek":
            return (state,)
        return (state[1:] if self.next_index == 0 else state[:-1],)


@built_in
class Queue(_Sequence):
    name = "queue"
    puts = "enqueue"
    takes = "dequeue"
    next_index = 0

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_queue.check(self, operations, tick)


@built_in
class Stack(_Sequence):
    name = "stack"
    puts = "push"
    takes = "pop"
    next_index = -1

    def removal_key(self, put: Operation) -> Any:
        return -(put.call if put.ret is None else put.ret)

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_stack.check(self, operations, tick)


Multiset: TypeAlias = frozenset[tuple[Hashable, int]]


@built_in
class UnorderedQueue(Collection[Multiset]):
    name = "unordered-queue"
    puts = "enqueue"
    takes = "dequeue"
    has_order = False

    def init(self) -> Multiset:
        return frozenset()

    def step(self, state: Multiset, input: Any, output: Any) -> Iterable[Multiset]:
        f, value = input
        if f == self.puts:
            return (state | {(value, _count(state, value) + 1)},)
        if f == DRAIN:
            raise Exhausted(DRAIN_IS_NO_STEP)
        if f == "empty" or not state:
            return (state,) if not state and (f == "empty" or output is UNKNOWN) else ()
        if output is UNKNOWN:
            candidates = self._next_values(state)
        else:
            is_next = (output, 1) in state and (not self.has_order or output in self._next_values(state))
            candidates = {output} if is_next else set()
        if f == "peek":
            return (state,) if candidates else ()
        return tuple(state - {(value, _count(state, value))} for value in candidates)

    def _next_values(self, state: Multiset) -> set[Hashable]:
        """Return the values that may be removed next."""
        ranks = {value: self.rank(value) for value, _ in state}
        least = min(ranks.values())
        return {value for value, rank in ranks.items() if rank == least}

    def rank(self, value: Hashable) -> Any:
        """Return the priority of a value; the lowest is removed first."""
        return 0

    def describe_state(self, state: Multiset) -> str:
        return literal(sorted(sorted_for_display(value for value, _ in state), key=self.rank))

    def removal_key(self, put: Operation) -> Any:
        return self.rank(put.input[1])

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_priority_queue.check(self, self.rank, operations, tick)


@built_in
class PriorityQueue(UnorderedQueue):
    name = "priority-queue"
    has_order = True

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts = super().partition(operations)
        kinds: set[type] = set()
        for part in parts.values():
            for op in part:
                if op.input[0] == self.puts:
                    rank = self.rank(op.input[1])
                    if isinstance(rank, str):
                        kinds.add(str)
                    elif type(rank) is int:
                        kinds.add(float)  # integers and floats compare with each other
                    else:
                        kinds.add(type(rank))
                    if not kinds <= {str} and not kinds <= {float}:
                        raise HistoryError.by(
                            op.index,
                            f"enqueues {literal(op.input[1])}, whose priority cannot be compared",
                            advice="Give values, or lists that begin with the priority: all numbers, or all strings",
                        )
        return parts

    def rank(self, value: Hashable) -> Any:
        if type(value) in PLAIN:
            return value
        content = value.value if isinstance(value, ByContent) else value
        return content[0] if isinstance(content, list | tuple) and content else content


def _has_drain(operations: Iterable[Operation]) -> bool:
    return any(op.input[0] == DRAIN for op in operations)


def _count(state: Multiset, value: Hashable) -> int:
    """Count the copies of a value. A state holds the pairs (value, 1), (value, 2) and so on."""
    count = 0
    while (value, count + 1) in state:
        count += 1
    return count
