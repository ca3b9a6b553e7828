"""Describes lists, transactions on them and their dependencies. ``T12`` is the one whose call has the index 12."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from math import inf
from typing import Any

from linearizability.history import Operation
from linearizability.model import NO_REPLY
from linearizability.transactions.steps import APPEND, Key, function_of, is_answered, request_of
from linearizability.values import literal, shorten

MAX_WHOLE_LIST = 6
"""Longer lists are shown in part."""


def show(value: Any) -> str:
    return shorten(literal(value))


def excerpt(values: Sequence[Any], *positions: int) -> str:
    """Format a list. Of a long one, keep the first element, the last two, and those at and before ``positions``."""
    size = len(values)
    wanted = {0, *(at - back for at in (*positions, size - 1) for back in (0, 1))}
    kept = range(size) if size <= MAX_WHOLE_LIST else sorted(at for at in wanted if 0 <= at < size)
    parts = [("..., " if at > before + 1 else "") + show(values[at]) for before, at in pairwise([-1, *kept])]
    return f"[{', '.join(parts)}]"


def describe_transaction(op: Operation) -> str:
    """Describe the steps of a transaction on one line."""
    parts = []
    for function, key, *rest in op.output if is_answered(op) else request_of(op):
        value = rest[0] if rest else None
        if function_of(function) == APPEND:
            parts.append(f"append {show(value)} to {show(key)}")
        else:
            parts.append(f"read {show(key)}" + (f" -> {excerpt(value or ())}" if is_answered(op) else ""))
    return ("; ".join(parts) or "no steps") + ("" if is_answered(op) else f" ({NO_REPLY[op.outcome]})")


class Evidence:
    """The steps on one key by transaction, so that a long cycle is explained in linear time.

    ``full_lengths`` has, by writer, the length that a read needs to include all its elements. The methods that take a
    ``source`` and a ``target`` yield the sentences that justify an edge of one kind.
    """

    def __init__(self, key: Key, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.key = show(key.name)
        self.writers = key.writers
        self.order = key.order or ()
        self.positions = {element: at for at, element in enumerate(self.order)}
        self.appends: defaultdict[int, list[Hashable]] = defaultdict(list)
        self.read_lengths: defaultdict[int, list[int]] = defaultdict(list)
        for element, writer in key.writers.items():
            self.appends[writer].append(element)
        for reader, values, _, _ in key.reads if key.order is not None else ():
            self.read_lengths[reader].append(len(values))
        self.ordered_writers = [key.writers[element] for element in self.order]
        self.full_lengths = {writer: self.positions.get(element, inf) + 1 for element, writer in key.writers.items()}

    def read(self, reader: int) -> str:
        values, _ = next(self._reads(reader))
        return f"{self._name(reader)} read key {self.key} as {excerpt(values)}"

    def append(self, writer: int) -> str:
        return f"{self._name(writer)} appended {show(self.appends[writer][-1])} to key {self.key}"

    def sighting(self, reader: int, seen: int, writer: int) -> str:
        """Say that a read of the first ``seen`` elements has one of ``writer``."""
        at = self.ordered_writers.index(writer)
        start = f"{self._name(reader)} saw the {show(self.order[at])} of {self._name(writer)}"
        return f"{start} in key {self.key}, {excerpt(self.order[:seen], at)}"

    def miss(self, seen: int, writer: int) -> str:
        """Say that a read of the first ``seen`` elements lacks the last one of ``writer``."""
        start = f"read key {self.key} as {excerpt(self.order[:seen])}"
        return f"{start}, without the {show(self.appends[writer][-1])} that {self._name(writer)} appended"

    def overwrites(self, source: int, target: int) -> Iterator[str]:
        for one in filter(self.positions.__contains__, self.appends[source]):
            start = f"{self._name(source)} appended {show(one)} to key {self.key}"
            is_last = self.positions[one] == len(self.order) - 1
            for other in self._next(self.positions[one] + 1, target):
                link, when = ("which ends the longest list read, so", "later") if is_last else ("and", "next")
                yield f"{start}, {link} {self._name(target)} appended {show(other)} {when}"

    def observations(self, source: int, target: int) -> Iterator[str]:
        for values, seen in self._reads(target):
            if seen and self.writers[values[seen - 1]] == source:
                start = f"{self._name(source)} appended {show(values[seen - 1])} to key {self.key}"
                yield f"{start}, and {self._name(target)} saw it in {excerpt(values, seen - 1)}"

    def misses(self, source: int, target: int) -> Iterator[str]:
        for values, seen in self._reads(source):
            for element in self._next(seen, target):
                start = f"{self._name(source)} read key {self.key} as {excerpt(values)}"
                yield f"{start}, without the {show(element)} that {self._name(target)} appended"

    def _name(self, transaction: int) -> str:
        return f"T{self.operations[transaction].index}"

    def _reads(self, reader: int) -> Iterator[tuple[Sequence[Any], int]]:
        """Yield the lists that a transaction read, each with the length before its own elements."""
        for length in self.read_lengths[reader]:
            values = self.order[:length]
            yield values, next((at for at, each in enumerate(values) if self.writers[each] == reader), length)

    def _next(self, length: int, writer: int) -> list[Hashable]:
        """Return the elements of ``writer`` that count as next after the first ``length`` of the order."""
        if length == len(self.order):
            return [element for element in self.appends[writer] if element not in self.positions]
        return [self.order[length]] if self.writers[self.order[length]] == writer else []
