"""Finds the writes whose values the replies of a contradiction show.

A stale read contradicts the write that it missed, so a minimal core has only those two. Alone, they look like a read of
a value that nobody wrote. The write that the read saw completes the picture. It is reported as ``Result.sources``, so
that the core stays minimal.

Where a reply names a written value, its source is found by that value. In other models, such as a counter, it is the
update that led to the state which the read shows (``StateBefore.source``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from typing import Any, TypeAlias

from linearizability.causes.failing_part import COLLECTIONS, STORES, failing_part
from linearizability.contracts.subclass_overrides import built_in_name
from linearizability.history import OK, UNKNOWN, Operation, by_call, validated
from linearizability.model import INITIAL, Model
from linearizability.models.register import is_mismatch
from linearizability.values import equal, name_operation
from linearizability.verdict import Result

MAX_REPLIES = 4
"""A larger core gets no sources: its picture is crowded already."""

MAX_CANDIDATES = 20
"""The source of a value is chosen among this many of its latest writes."""

IsSource: TypeAlias = Callable[[Operation], bool]
"""Tells whether a partitioned operation wrote a certain value."""


def name_sources(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    """Return the invalid ``result`` of the recorded ``operations`` with its sources, which the reason then names."""
    if 0 < len(result.core) <= MAX_REPLIES and result.anomaly is None:  # a model that classifies has its own reason
        with suppress(Exception):  # the verdict stands, also if the model cannot describe an operation
            return _with_sources(model, operations, result)
    return replace(result, sources=())


def _with_sources(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    rule = RULES.get(built_in_name(model))
    replies = [op for op in result.core if op.outcome is OK and op.output is not UNKNOWN]
    replies.sort(key=lambda op: op.ret or 0)
    shown = [(reply, is_source) for reply in replies for is_source in rule(model, reply)] if rule else []

    readers: dict[int, Operation] = {}  # by the index of the source
    sources: list[Operation] = []
    if shown:
        partition = result.invalid_partition or _partition(model, operations, result)
        for reply, is_source in shown[-MAX_REPLIES:]:
            if _candidates([*result.core, *sources], reply, is_source):
                continue
            if source := _source(result, partition, reply, is_source, is_last=reply is replies[-1]):
                sources.append(source)
                readers[source.index] = reply
    elif result.sources and result.offending is not None:
        sources = [result.sources[0]]
        readers[sources[0].index] = result.offending

    sentences = [_sentence(model, readers[source.index], source, result.core) for source in sources]
    return replace(result, sources=tuple(sorted(sources, key=by_call)), reason=". ".join([result.reason, *sentences]))


def shows_old_value(model: Model[Any], result: Result) -> bool:
    """Return whether the last reply of the core is known to show a value that the object had earlier."""
    name = built_in_name(model)
    if name not in ("register", "cas-register", *STORES):
        return bool(result.sources) and name not in RULES

    # An append explains only the end of a value.
    certain = [op for op in (*result.sources, *result.core) if op.outcome is OK and op.input[0] != "append"]
    last = max(certain, key=lambda op: op.ret or 0, default=None)
    return last is not None and any(_candidates(certain, last, is_source) for is_source in _register(model, last))


def supplier_test(model: Model[Any], conflict: Sequence[Operation]) -> IsSource | None:
    """Return a test for the writes of the values that a conflict in a register needs, or None if any may help."""
    if built_in_name(model) not in ("register", "cas-register", "map") or not conflict:
        return None
    last = max(conflict, key=lambda op: op.ret or 0)
    if not any(_register(model, last)):
        return None
    tests = [is_source for op in conflict for is_source in _register(model, op)]
    return lambda write: any(is_source(write) for is_source in tests)


def _partition(model: Model[Any], operations: Sequence[Operation], result: Result) -> Sequence[Operation]:
    """Return the invalid partition of a result that lacks it, such as one from ``--follow``."""
    blamed = result.core[-1].index
    parts = model.partition(validated(failing_part(model, operations, result))).values()
    return next((part for part in parts if any(op.index == blamed for op in part)), ())


def _candidates(operations: Sequence[Operation], reply: Operation, is_source: IsSource) -> list[Operation]:
    """Return the latest writes of a value that were called before ``reply`` showed it."""
    end = reply.ret or 0
    writes = []
    for op in reversed(operations):
        if op.call <= end and op.index != reply.index and is_source(op):
            writes.append(op)
            if len(writes) == MAX_CANDIDATES:
                break
    return writes


def _source(
    result: Result, partition: Sequence[Operation], reply: Operation, is_source: IsSource, *, is_last: bool
) -> Operation | None:
    """Return the likeliest source of a value, which may have been written many times."""
    overwriting: list[Operation] = []
    if not is_last:  # this reply is possible, so it saw a write that was still current
        before = list(takewhile(lambda op: op.index != reply.index, result.explained_order))
        if len(before) < len(result.explained_order):
            indices = [op.index for op in _candidates(before, reply, is_source)[:1]]
            return next((op for op in partition if op.index in indices), None)
        overwriting = [op for op in result.core if op.precedes(reply)]

    def rank(write: Operation) -> tuple[bool, bool, bool, int]:
        is_current = not any(map(write.precedes, overwriting))
        is_doubtful = write.outcome is not OK and write.input[0] == "cas"
        return not is_doubtful, is_current, write.outcome is OK, write.call

    return max(_candidates(partition, reply, is_source), key=rank, default=None)


def _sentence(model: Model[Any], reply: Operation, source: Operation, core: Sequence[Operation]) -> str:
    name = name_operation(source, model.describe_operation)
    is_initial = source.process is INITIAL
    if RULES.get(built_in_name(model)) is not _register or source.input[0] == "append":
        return f"Operation {reply.index} saw " + ("the initial value" if is_initial else f"the effect of {name}")

    verb = "found" if reply.input[0] == "cas" else "returned"
    text = f"Operation {reply.index} {verb} " + ("the initial value" if is_initial else f"the value of {name}")
    for op in core:
        is_swap = op.input[0] == "cas" and op.output is not UNKNOWN and not is_mismatch(op.output)
        is_write = op.outcome is OK and (is_swap or op.input[0] in ("write", "put", "delete"))
        if is_write and op.input[1:-1] == reply.input[1:-1] and source.precedes(op) and op.precedes(reply):
            return f"{text}, which operation {op.index} had overwritten"
    return text


def _register(model: Model[Any], reply: Operation) -> Iterator[IsSource]:
    """The inputs of ``kv-whole`` have a key between the name and the value."""
    if reply.input[0] in ("read", "get"):
        found = reply.output
    elif reply.input[0] == "cas" and not is_mismatch(reply.output):
        found = reply.input[-1][0]
    else:
        return

    def is_source(op: Operation) -> bool:
        f = op.input[0]
        value = op.input[-1]
        if f in ("write", "put"):
            matches = equal(value, found)
        elif f == "cas":
            matches = equal(value[1], found) and not equal(value[0], found) and not is_mismatch(op.output)
        elif f == "append":
            matches = bool(value) and found.endswith(value)
        else:
            matches = f == "delete" and found is None
        return matches and op.input[1:-1] == reply.input[1:-1]

    yield is_source


def _transaction(model: Model[Any], reply: Operation) -> Iterator[IsSource]:
    def writes(step: tuple[Any, ...]) -> IsSource:
        return lambda op: step in op.input[1]

    found, _ = model.accesses(reply) or ({}, {})
    for key, value in found.items():
        yield writes(("w", key, value))


def _collection(model: Model[Any], reply: Operation) -> Iterator[IsSource]:
    if reply.input[0] in ("dequeue", "pop", "peek"):
        yield lambda op: op.input[0] in ("enqueue", "push") and op.input[1] == reply.output


def _set(model: Model[Any], reply: Operation) -> Iterator[IsSource]:
    f, element = reply.input
    if f not in ("add", "remove", "read"):
        request = ("add" if reply.output else "remove", element)
        yield lambda op: op.input == request


RULES: dict[str, Callable[[Model[Any], Operation], Iterator[IsSource]]] = {
    **dict.fromkeys(("register", "cas-register", *STORES), _register),
    **dict.fromkeys(COLLECTIONS, _collection),
    "multi-register": _transaction,
    "set": _set,
}
"""By model: yields a test for the source of each value that a reply names."""
