"""Describes transactions, lists and the edges of a cycle. ``T12`` is the transaction whose call has the index 12."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from linearizability.history import Operation
from linearizability.model import NO_REPLY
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


def explain_edge(
    operations: Sequence[Operation], keys: Mapping[Hashable, Key], source: int, target: int, kind: str
) -> Dependency:
    """Return an edge of the graph with the evidence for it, which the graph does not store."""
    before, after = operations[source], operations[target]
    first, second = f"T{before.index}", f"T{after.index}"
    if kind == PROCESS:
        sentence = f"{first} came before {second} in process {before.process}"
    elif kind == REALTIME:
        sentence = f"{first} returned before {second} was called"
    else:
        shared = (keys[as_key(name)] for _, name, _ in request_of(before))
        sentence = next(text for key in shared for text in _EVIDENCE[kind](key, source, target, first, second))
    return Dependency(before.index, after.index, kind, sentence + ".")


def _overwrites(key: Key, source: int, target: int, first: str, second: str) -> Iterator[str]:
    if not key.order:
        return
    for one, other in pairwise(key.order):
        if (key.writers[one], key.writers[other]) == (source, target):
            yield f"{first} appended {show(one)} to key {show(key.name)}, and {second} appended {show(other)} next"
    if key.writers[key.order[-1]] == source:
        for element in _unread(key, target):
            yield (
                f"{first} appended {show(key.order[-1])} to key {show(key.name)}, which ends the longest list read, so "
                f"{second} appended {show(element)} later"
            )


def _observations(key: Key, source: int, target: int, first: str, second: str) -> Iterator[str]:
    for values, seen in _reads(key, target):
        if seen and key.writers[values[seen - 1]] == source:
            yield (
                f"{first} appended {show(values[seen - 1])} to key {show(key.name)}, and {second} saw it in "
                f"{excerpt(values, seen - 1)}"
            )


def _misses(key: Key, source: int, target: int, first: str, second: str) -> Iterator[str]:
    for values, seen in _reads(key, source):
        for element in (key.order or ())[seen : seen + 1] or _unread(key, target):
            if key.writers[element] == target:
                yield (
                    f"{first} read key {show(key.name)} as {excerpt(values)}, without the {show(element)} that "
                    f"{second} appended"
                )


_EVIDENCE = {WW: _overwrites, WR: _observations, RW: _misses}


def _reads(key: Key, transaction: int) -> Iterator[tuple[Sequence[Any], int]]:
    """Yield the lists that a transaction read from an ordered key, each with the length before its own elements."""
    for reader, values, _ in key.reads if key.order is not None else ():
        if reader == transaction:
            values = (key.order or ())[: len(values)]
            yield values, next((at for at, each in enumerate(values) if key.writers[each] == reader), len(values))


def _unread(key: Key, transaction: int) -> list[Hashable]:
    return [each for each, writer in key.writers.items() if writer == transaction and each not in (key.order or ())]
