"""Describes transactions, lists and the edges of a cycle. ``T12`` is the transaction whose call has the index 12."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import cache
from itertools import pairwise
from typing import Any

from linearizability.history import Operation
from linearizability.model import NO_REPLY
from linearizability.transactions.cycles import Cycle
from linearizability.transactions.levels import PROCESS, REALTIME, RW, WR, WW
from linearizability.transactions.steps import APPEND, Key, function_of, is_answered, request_of
from linearizability.values import as_key, literal, shorten
from linearizability.verdict import Dependency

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
    for function, key, value in op.output if is_answered(op) else request_of(op):
        if function_of(function) == APPEND:
            parts.append(f"append {show(value)} to {show(key)}")
        else:
            parts.append(f"read {show(key)}" + (f" -> {excerpt(value or ())}" if is_answered(op) else ""))
    return ("; ".join(parts) or "no steps") + ("" if is_answered(op) else f" ({NO_REPLY[op.outcome]})")


def explain_cycle(
    operations: Sequence[Operation], keys: Mapping[Hashable, Key], cycle: Cycle, tick: Callable[[], None]
) -> Iterator[Dependency]:
    """Yield the edges of a cycle with the evidence for each, which the graph does not store."""
    evidence = cache(lambda name: _Evidence(keys[name], operations))
    for (source, kind), (target, _) in pairwise((*cycle, cycle[0])):
        tick()
        before = operations[source]
        after = operations[target]
        if kind == PROCESS:
            sentence = f"T{before.index} came before T{after.index} in process {before.process}"
        elif kind == REALTIME:
            sentence = f"T{before.index} returned before T{after.index} was called"
        else:
            explain = {WW: _Evidence.overwrites, WR: _Evidence.observations, RW: _Evidence.misses}[kind]
            names = dict.fromkeys(as_key(name) for _, name, _ in request_of(before))
            sentence = next(text for name in names for text in explain(evidence(name), source, target))
        yield Dependency(before.index, after.index, kind, sentence + ".")


class _Evidence:
    """The steps on one key by transaction, so that a long cycle is explained in linear time.

    The public methods yield the sentences that justify an edge of one kind from ``source`` to ``target``.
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
        for reader, values, _ in key.reads if key.order is not None else ():
            self.read_lengths[reader].append(len(values))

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
