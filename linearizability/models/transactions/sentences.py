"""Describes lists and the dependencies that they show. ``T12`` is the transaction whose call has the index 12."""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from linearizability.history import Operation
from linearizability.models.transactions.dependency_graph.inference import Example
from linearizability.models.transactions.levels import RW, WR, WW
from linearizability.models.transactions.steps import Key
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


class Evidence:
    """The steps on one key by transaction, so that a long cycle is explained in linear time.

    The graph links only neighbors in a list, but a list orders any two of its elements, so an ``edge`` here may
    skip those in between.
    """

    def __init__(self, key: Key, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.name = key.name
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
        self.ordered_writers = key.ordered_writers
        self.longest_reader = max(self.read_lengths, key=lambda reader: max(self.read_lengths[reader]), default=-1)

    def read(self, reader: int) -> Example:
        values = self.order[: self.read_lengths[reader][0]]
        sentence = f"{self._name(reader)} read key {self.key} as {excerpt(values)}"
        return Example((reader,), sentence, {self.name: values[-1:]})

    def append(self, writer: int) -> Example:
        element = self.appends[writer][-1]
        return Example((writer,), self._appended(element), {self.name: (element,)})

    def sighting(self, reader: int, seen: int, writer: int) -> str:
        """Say that a read of the first ``seen`` elements has one of ``writer``."""
        at = self.ordered_writers.index(writer)
        start = f"{self._name(reader)} saw the {show(self.order[at])} of {self._name(writer)}"
        return f"{start} in key {self.key}, {excerpt(self.order[:seen], at)}"

    def miss(self, seen: int, writer: int) -> str:
        """Say that a read of the first ``seen`` elements lacks the last one of ``writer``."""
        start = f"read key {self.key} as {excerpt(self.order[:seen])}"
        return f"{start}, without the {show(self.appends[writer][-1])} that {self._name(writer)} appended"

    def edge(self, kind: str, source: int, target: int, among: Collection[int]) -> Example | None:
        """Return the evidence that this key gives for a dependency, if any."""
        if kind == WW:
            return self._overwrite(source, target, among)
        if kind == WR:
            return self._observation(source, target)
        return self._omission(source, target) if kind == RW else None

    def commit(self, writer: int, among: Collection[int]) -> Example | None:
        """Return a read with an element of ``writer``, if there is one."""
        at = self._first_position(writer)
        if at == len(self.order):
            return None
        reader, length = self._read_of(at, among)
        return Example((writer, reader), self.sighting(reader, length, writer), {self.name: (self.order[at],)})

    def _overwrite(self, source: int, target: int, among: Collection[int]) -> Example | None:
        at = self._first_position(source)
        for other in self._elements_from(at + 1, target):
            reader, length = self._read_of(at, among)
            values = excerpt(self.order[:length], at, self._position(other))
            sentence = f"{self._appended(self.order[at])}, and {self._name(target)} appended {show(other)} later: "
            sentence += f"{self._name(reader)} read {values}"
            if self._position(other) >= length:
                sentence += f", still without the {show(other)}"
            return Example((source, target, reader), sentence, {self.name: (self.order[at], other)})
        return None

    def _observation(self, source: int, target: int) -> Example | None:
        at = self._first_position(source)
        for length in self.read_lengths[target]:
            if at < length:
                values = excerpt(self.order[:length], at)
                sentence = f"{self._appended(self.order[at])}, and {self._name(target)} saw it in {values}"
                return Example((source, target), sentence, {self.name: (self.order[at],)})
        return None

    def _omission(self, source: int, target: int) -> Example | None:
        # What follows the reader's own append depends on it by ww, which is the stronger claim.
        own = self._first_position(source)
        for length in self.read_lengths[source]:
            for element in self._elements_from(length, target):
                if self._position(element) <= own:
                    sentence = f"{self._name(source)} read key {self.key} as {excerpt(self.order[:length])}, "
                    sentence += f"without the {show(element)} that {self._name(target)} appended"
                    return Example((source, target), sentence, {self.name: (element,)})
        return None

    def _read_of(self, at: int, among: Collection[int]) -> tuple[int, int]:
        """Return the reader and the length of a read that includes a position, preferably ``among`` these readers."""
        reads = ((reader, length) for reader in among for length in self.read_lengths[reader] if length > at)
        return max(reads, key=lambda read: read[1], default=(self.longest_reader, len(self.order)))

    def _position(self, element: Hashable) -> int:
        """Return an element's position. Those that nobody read share the one after the order."""
        return self.positions.get(element, len(self.order))

    def _first_position(self, writer: int) -> int:
        return min(map(self._position, self.appends[writer]), default=len(self.order))

    def _elements_from(self, at: int, writer: int) -> Iterator[Hashable]:
        return (element for element in self.appends[writer] if self._position(element) >= at)

    def _appended(self, element: Hashable) -> str:
        return f"{self._name(self.writers[element])} appended {show(element)} to key {self.key}"

    def _name(self, transaction: int) -> str:
        return f"T{self.operations[transaction].index}"
