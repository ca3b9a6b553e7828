"""A priority queue, and a queue that keeps no order.

Theory of operation
-------------------
Both have the requests and replies of the ``queue``. The *priority queue* gives back a value of the least priority: the
value itself, or the first element of one that is a list, as ``[priority, item]``. Priorities are all numbers or all
texts. The *unordered queue* gives back any value that it holds. Values of equal priority come in any order, too.

A state is the set of the values inside. One that is there twice stands in it with the numbers 1 and 2, and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.descriptions import in_reading_order
from linearizability.fast_check import FastResult
from linearizability.fast_paths import unique_priority_queue
from linearizability.history import UNKNOWN, HistoryError, Operation
from linearizability.models.collection import Collection
from linearizability.values import PLAIN, ByContent, literal

Counted: TypeAlias = frozenset[tuple[Hashable, int]]


class UnorderedQueue(Collection[Counted]):
    name = "unordered-queue"
    puts, takes = "enqueue", "dequeue"
    has_order = False
    """Whether ranks differ at all."""

    def init(self) -> Counted:
        return frozenset()

    def step(self, state: Counted, input: Any, output: Any) -> Iterable[Counted]:
        f, value = input
        if f == self.puts:
            return (state | {(value, _count(state, value) + 1)},)
        if f == "empty" or not state:
            return (state,) if not state and (f == "empty" or output is UNKNOWN) else ()
        if output is UNKNOWN:
            following = self._following(state)
        else:
            is_next = (output, 1) in state and (not self.has_order or output in self._following(state))
            following = {output} if is_next else set()
        if f == "peek":
            return (state,) if following else ()
        return tuple(state - {(value, _count(state, value))} for value in following)

    def _following(self, state: Counted) -> set[Hashable]:
        """The values that may come next."""
        ranks = {value: self.rank(value) for value, _ in state}
        least = min(ranks.values())
        return {value for value, rank in ranks.items() if rank == least}

    def rank(self, value: Hashable) -> Any:
        """What decides which value comes next: one of the least."""
        return 0

    def describe_state(self, state: Counted) -> str:
        return literal(sorted(in_reading_order(value for value, _ in state), key=self.rank))

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        ranked = unique_priority_queue.Ranked(f"unique-{self.name}", "queue", self.rank)
        return unique_priority_queue.check(self, ranked, operations, tick)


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
                    kinds.add(str if isinstance(rank, str) else float if type(rank) in (int, float) else type(rank))
                    if not kinds <= {str} and not kinds <= {float}:
                        raise HistoryError(
                            f"operation {op.index} enqueues {literal(op.input[1])}, whose priority cannot be compared",
                            advice="Give values, or lists that begin with the priority: all numbers, or all texts",
                        )
        return parts

    def rank(self, value: Hashable) -> Any:
        if type(value) in PLAIN:
            return value
        content = value.value if isinstance(value, ByContent) else value
        return content[0] if isinstance(content, list | tuple) and content else content


def _count(state: Counted, value: Hashable) -> int:
    """How often this value is inside."""
    count = 0
    while (value, count + 1) in state:
        count += 1
    return count
