"""Infers, for transactions on registers, which writes each read can have seen and what that says about their order.

Theory of operation
-------------------
A *version* is one transaction's write to one register. The *sources* of a read are the versions with its value that
were called before it returned, and were not certainly overwritten before its call. With unique values there is one.

A transaction of unknown outcome happened if it is the only source of a read that happened, and is left out if it is the
source of none. Otherwise it stays optional until the last of those reads returns.

The only source of a read precedes it, and no other write to the register comes between them. So a write that follows
the source also follows the read, and one that precedes the read also precedes the source. These rules are applied,
together with real-time order, until nothing new follows. A cycle refutes the history. Otherwise the search decides it.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import accumulate
from operator import attrgetter
from typing import Any, TypeAlias

from linearizability.history import OK, Operation
from linearizability.model import Model


@dataclass(eq=False, slots=True)
class Transaction:
    """An operation with what is known about it. ``number`` is its position in the order of ``end``."""

    operation: Operation
    call: int
    end: float
    is_certain: bool
    writes: dict[Hashable, Version] = field(default_factory=dict)
    sources: dict[Hashable, list[Version]] = field(default_factory=dict)
    number: int = 0


@dataclass(eq=False, slots=True)
class Version:
    """A value of the register ``key``, and the transactions that may have read it. The first has no ``writer``."""

    key: Hashable
    writer: Transaction | None
    readers: list[Transaction] = field(default_factory=list)


Predecessors: TypeAlias = tuple[int, int]
"""A set of transactions: all whose number is below a base, and a mask of the others that starts at that base."""


class _Intervals:
    """Transactions in call order, indexed by time."""

    def __init__(self, transactions: list[Transaction]) -> None:
        self._transactions = transactions
        self._calls = [each.call for each in transactions]
        self._latest_ends = list(accumulate((each.end for each in transactions), max))

    def overlapping(self, begin: float, end: float) -> list[Transaction]:
        """Return the transactions that may take effect between two instants."""
        near = self._transactions[bisect_left(self._latest_ends, begin) : bisect_right(self._calls, end)]
        return [each for each in near if each.end >= begin]


def with_sources(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> list[Transaction]:
    """Return the transactions that matter, numbered, with the sources of their reads. Requires call order."""
    transactions: list[Transaction] = []
    observed: list[Mapping[Hashable, Hashable]] = []
    by_value: dict[tuple[Hashable, Hashable], list[Transaction]] = defaultdict(list)
    for op in operations:
        tick()
        seen, written = model.accesses(op) or ({}, {})
        txn = Transaction(op, op.call, math.inf if op.ret is None else op.ret, op.outcome is OK)
        for key, value in written.items():
            txn.writes[key] = Version(key, txn)
            by_value[key, value].append(txn)
        transactions.append(txn)
        observed.append(seen)

    writers = {pair: _Intervals(group) for pair, group in by_value.items()}
    _link_sources(transactions, observed, writers, tick)
    return _numbered(_resolve_unknown(transactions))


def _link_sources(
    transactions: Sequence[Transaction],
    observed: Sequence[Mapping[Hashable, Hashable]],
    writers: Mapping[tuple[Hashable, Hashable], _Intervals],
    tick: Callable[[], None],
) -> None:
    """Give each read its possible sources: the writes of its value that were not certainly overwritten before it."""
    returns = sorted((txn for txn in transactions if txn.is_certain), key=attrgetter("end"), reverse=True)
    overwritten: dict[Hashable, float] = {}  # the latest call of a write that has returned
    initial: dict[Hashable, Version] = {}
    for txn, seen in zip(transactions, observed, strict=True):
        tick()
        while returns and returns[-1].end < txn.call:
            returned = returns.pop()
            overwritten |= {key: max(returned.call, overwritten.get(key, -math.inf)) for key in returned.writes}
        for key, value in seen.items():
            group = writers.get((key, value))
            possible = group.overlapping(overwritten.get(key, -math.inf), txn.end) if group else []
            txn.sources[key] = [other.writes[key] for other in possible if other is not txn]
            if value is None and key not in overwritten:
                txn.sources[key].append(initial.setdefault(key, Version(key, None)))


def _only_sources(reader: Transaction) -> Iterator[Version]:
    return (sources[0] for sources in reader.sources.values() if len(sources) == 1)


def _resolve_unknown(transactions: list[Transaction]) -> list[Transaction]:
    """Make each transaction of unknown outcome certain, or optional for a limited time, or leave it out."""
    certain = [txn for txn in transactions if txn.is_certain]
    for reader in certain:  # grows
        for version in _only_sources(reader):
            if (writer := version.writer) is not None and not writer.is_certain:
                writer.is_certain = True
                writer.end = max(writer.call, min(writer.end, reader.end))
                certain.append(writer)

    last_use: dict[Transaction | None, float] = {}
    for reader in sorted(transactions, key=attrgetter("end")):
        last_use |= {version.writer: reader.end for sources in reader.sources.values() for version in sources}
    last_end = max((txn.end for txn in certain), default=-math.inf)
    for txn in transactions:
        if not txn.is_certain:
            txn.end = min(txn.end, last_use.get(txn, -math.inf), last_end)
    return [txn for txn in transactions if txn.call <= txn.end]


def _numbered(transactions: list[Transaction]) -> list[Transaction]:
    """Sort the transactions by their ends, and list each version's readers in that order."""
    transactions.sort(key=attrgetter("end"))
    for number, txn in enumerate(transactions):
        txn.number = number
        for sources in txn.sources.values():
            sources[:] = [one for one in sources if one.writer is None or one.writer.call <= one.writer.end]
            for version in sources:
                version.readers.append(txn)
    return transactions


def predecessors(transactions: Sequence[Transaction], tick: Callable[[], None]) -> list[Predecessors] | None:
    """Return what must precede each of the numbered transactions, or None if they contradict each other."""
    certain = sorted((txn for txn in transactions if txn.is_certain), key=attrgetter("call"))
    writers = _writers_by_key(certain)
    edges = _real_time_edges(transactions)

    undecided: list[tuple[int, int, int]] = []  # a source, its reader, and a write that must not come between them
    for reader in certain:
        tick()
        if not all(reader.sources.values()):
            return None
        for version in _only_sources(reader):
            source = version.writer
            group = writers.get(version.key)
            near = group.overlapping(source.call if source else -math.inf, reader.end) if group else []
            others = [other.number for other in near if other is not reader and other is not source]
            if source is None:
                for other in others:
                    edges[other].append(reader.number)
            else:
                edges[reader.number].append(source.number)
                undecided += [(source.number, reader.number, other) for other in others]

    while (closure := _closure(edges, tick)) is not None:
        remaining = _apply_rules(undecided, closure, edges, tick)
        if len(remaining) == len(undecided):
            return [closure[txn.number] for txn in transactions]
        undecided = remaining
    return None


def _writers_by_key(certain: Sequence[Transaction]) -> dict[Hashable, _Intervals]:
    by_key: dict[Hashable, list[Transaction]] = defaultdict(list)
    for txn in certain:
        for key in txn.writes:
            by_key[key].append(txn)
    return {key: _Intervals(group) for key, group in by_key.items()}


def _real_time_edges(transactions: Sequence[Transaction]) -> dict[int, list[int]]:
    """Return the direct predecessors of each node in real time.

    Helper nodes keep the number of edges linear: the node ``~n`` follows the transactions up to number n.
    """
    ends = [txn.end for txn in transactions]
    edges: dict[int, list[int]] = {~n: [n, ~(n - 1)] if n else [0] for n in range(len(ends))}
    for txn in transactions:
        returned = bisect_left(ends, txn.call)
        edges[txn.number] = [~(returned - 1)] if returned else []
    return edges


def _closure(edges: Mapping[int, list[int]], tick: Callable[[], None]) -> dict[int, Predecessors] | None:
    """Return all predecessors of each node, given the direct ones. Return None if there is a cycle."""
    closure: dict[int, Predecessors] = {}
    try:
        for node in TopologicalSorter(edges).static_order():
            tick()
            base = max(0, -node)
            mask = 0
            for earlier in edges[node]:
                other_base, other_mask = closure[earlier]
                if other_base > base:
                    mask >>= other_base - base
                    base = other_base
                mask |= other_mask >> (base - other_base)
                if earlier >= base:
                    mask |= 1 << (earlier - base)
            closure[node] = base, mask
    except CycleError:
        return None
    return closure


def _apply_rules(
    undecided: list[tuple[int, int, int]],
    closure: Mapping[int, Predecessors],
    edges: Mapping[int, list[int]],
    tick: Callable[[], None],
) -> list[tuple[int, int, int]]:
    """Add an edge for each write that can be on only one side of a source and its reader. Return the other cases."""

    def precedes(first: int, second: int) -> bool:
        base, mask = closure[second]
        return first < base or bool(mask >> first - base & 1)

    remaining = []
    for source, reader, other in undecided:
        if precedes(other, source) or precedes(reader, other):
            continue
        tick()
        if precedes(source, other):
            edges[other].append(reader)
        elif precedes(other, reader):
            edges[source].append(other)
        else:
            remaining.append((source, reader, other))
    return remaining
