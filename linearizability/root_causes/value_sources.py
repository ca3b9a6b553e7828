"""Finds the writes whose values the replies of a contradiction show.

A stale read contradicts the write that it missed, so a minimal core has only those two. Alone, they look like a read of
a value that nobody wrote. The write that the read saw completes the picture. It is reported as ``Result.sources``, so
that the core stays minimal.

Where a reply names a written value, the place of that value is viewed as a register, and ``last_writes_monitor`` tells
which write the reply saw. In other models, such as a counter, the source is the update that led to the state which the
read shows (``StateBefore.source``).
"""

from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice, takewhile
from operator import attrgetter
from typing import Any, TypeAlias

from linearizability.history import OK, UNKNOWN, Operation, by_call, validated
from linearizability.message import sentences
from linearizability.model import INITIAL, Model
from linearizability.models.keyed import STORES
from linearizability.models.register import register_access
from linearizability.models.register.access import Access
from linearizability.models.register.last_writes_monitor import observations
from linearizability.root_causes.failing_part import COLLECTIONS, failing_part
from linearizability.subclass_overrides import built_in_name
from linearizability.values import name_operation
from linearizability.verdict import Result

MAX_REPLIES = 4
"""A larger core gets no sources: its picture is crowded already."""

MAX_CANDIDATES = 20
"""The source of a value is chosen among this many of its latest writes."""

RECENT_OPERATIONS = 200
"""This many operations before a reply show which of those writes were overwritten."""

View: TypeAlias = Callable[[Operation], Access]
"""Tells what a partitioned operation found and wrote in one place: a register, a key or an element."""

NO_ACCESS = Access()


def name_sources(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    """Return the invalid ``result`` of the recorded ``operations`` with its sources, which the reason then names."""
    if 0 < len(result.core) <= MAX_REPLIES and result.anomaly is None:  # a model that classifies has its own reason
        with suppress(Exception):  # the verdict stands, also if the model cannot describe an operation
            return _with_sources(model, operations, result)
    return replace(result, sources=(), last_reader=None)


def _with_sources(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    rule = RULES.get(built_in_name(model))
    replies = [op for op in result.core if op.outcome is OK and op.output is not UNKNOWN]
    replies.sort(key=lambda op: op.ret or 0)
    shown = [(reply, view) for reply in replies for view in rule(model, reply)] if rule else []

    readers: dict[int, Operation] = {}  # by the index of the source
    sources: list[Operation] = []
    if shown:
        partition = result.invalid_partition or _partition(model, operations, result)
        for reply, view in shown[-MAX_REPLIES:]:
            if any(_writes([*result.core, *sources], reply, view)):
                continue
            writes = _candidates(result, partition, reply, view, is_last=reply is replies[-1])
            if source := _source(partition, writes, reply, view):
                sources.append(source)
                readers[source.index] = reply
    elif result.sources and result.offending is not None:
        sources = [result.sources[0]]
        readers[sources[0].index] = result.offending

    named = [_sentence(model, readers[source.index], source, result.core) for source in sources]
    last_reader = readers[sources[-1].index].index if sources else None
    result = result.with_reason(sentences(result.message, *named))
    return replace(result, sources=tuple(sorted(sources, key=by_call)), last_reader=last_reader)


def shows_old_value(model: Model[Any], result: Result) -> bool:
    """Return whether the last reply of the core is known to show a value that the object had earlier."""
    name = built_in_name(model)
    if name not in ("register", "cas-register", *STORES):
        return bool(result.sources) and name not in RULES

    # An append explains only the end of a value.
    certain = [op for op in (*result.sources, *result.core) if op.outcome is OK and op.input[0] != "append"]
    last = max(certain, key=lambda op: op.ret or 0, default=None)
    return last is not None and any(any(_writes(certain, last, view)) for view in _register(model, last))


def supplier_test(model: Model[Any], conflict: Sequence[Operation]) -> Callable[[Operation], bool] | None:
    """Return a test for the writes of the values that a conflict in a register needs, or None if any may help."""
    if built_in_name(model) not in ("register", "cas-register", "map") or not conflict:
        return None
    last = max(conflict, key=lambda op: op.ret or 0)
    if not any(_register(model, last)):
        return None
    needed = {register_access(op).found for op in conflict} - {UNKNOWN}
    return lambda write: any(_supplies(register_access(write), value) for value in needed)


def _partition(model: Model[Any], operations: Sequence[Operation], result: Result) -> Sequence[Operation]:
    """Return the invalid partition of a result that lacks it, such as one from ``--follow``."""
    blamed = result.core[-1].index
    parts = model.partition(validated(failing_part(model, operations, result))).values()
    return next((part for part in parts if any(op.index == blamed for op in part)), ())


def _supplies(access: Access, value: Hashable) -> bool:
    return access.wrote == value and access.found != value


def _writes(operations: Sequence[Operation], reply: Operation, view: View) -> Iterator[Operation]:
    """Yield the writes of the value of ``reply`` that were called before it returned, latest first."""
    value = view(reply).found
    for op in reversed(operations):
        if op.call <= (reply.ret or 0) and op.index != reply.index and _supplies(view(op), value):
            yield op


def _candidates(
    result: Result, partition: Sequence[Operation], reply: Operation, view: View, *, is_last: bool
) -> list[Operation]:
    """Return the writes that ``reply`` may have seen. The monitor cannot tell which uncertain ones took effect."""
    before = list(takewhile(lambda op: op.index != reply.index, result.explained_order))
    if not is_last and len(before) < len(result.explained_order):
        applied = {op.index for op in islice(_writes(before, reply, view), 1)}
        return [op for op in partition if op.index in applied]

    writes = list(islice(_writes(partition, reply, view), MAX_CANDIDATES))
    acknowledged = [op for op in writes if op.outcome is OK]
    if is_last and acknowledged:  # this reply is impossible, so no lost write explains it
        return acknowledged
    return [op for op in writes if view(op).is_certain] or writes


def _source(
    partition: Sequence[Operation], writes: Sequence[Operation], reply: Operation, view: View
) -> Operation | None:
    """Return the one of ``writes`` that ``reply`` saw."""
    value = view(reply).found
    end = bisect_right(partition, reply.ret or 0, key=attrgetter("call"))
    others = [op for op in partition[max(end - RECENT_OPERATIONS, 0) : end] if view(op).wrote != value]
    operations = {op.index: op for op in (*writes, *others, reply)}
    accesses = {index: view(op) for index, op in operations.items()}
    return next(seen.source for seen in observations([*operations.values()], accesses) if seen.reply is reply)


def _sentence(model: Model[Any], reply: Operation, source: Operation, core: Sequence[Operation]) -> str:
    name = name_operation(source, model.describe_operation)
    is_initial = source.process is INITIAL
    if RULES.get(built_in_name(model)) is not _register or source.input[0] == "append":
        return f"Operation {reply.index} saw " + ("the initial value" if is_initial else f"the effect of {name}")

    verb = "found" if reply.input[0] == "cas" else "returned"
    text = f"Operation {reply.index} {verb} " + ("the initial value" if is_initial else f"the value of {name}")
    write = _overwrite(reply, source, core)
    return text if write is None else f"{text}, which operation {write.index} had overwritten"


def _overwrite(reply: Operation, source: Operation, core: Sequence[Operation]) -> Operation | None:
    """Return a write of ``core`` that took effect after ``source`` and before ``reply``."""
    for op in core:
        access = register_access(op)
        is_write = op.outcome is OK and access.is_certain and access.wrote is not UNKNOWN
        if is_write and op.input[1:-1] == reply.input[1:-1] and source.precedes(op) and op.precedes(reply):
            return op
    return None


def overwritten_read(model: Model[Any], result: Result) -> tuple[Operation, Operation] | None:
    """Return a read and the write that it missed, if they are the whole core, and the reason adds no doubt."""
    if RULES.get(built_in_name(model)) is not _register or len(result.core) != 2 or len(result.sources) != 1:
        return None
    read = result.core[-1]
    source = result.sources[0]
    if read.input[0] not in ("read", "get") or source.input[0] == "append":
        return None

    write = _overwrite(read, source, result.core)
    if write is None or result.last_reader != read.index or result.failed_writes:
        return None
    return read, write


def _register(model: Model[Any], reply: Operation) -> Iterator[View]:
    found: Any = register_access(reply).found

    def view(op: Operation) -> Access:
        if op.input[1:-1] != reply.input[1:-1]:  # another key of ``kv-whole``
            return NO_ACCESS
        if op.input[0] == "append" and op.input[-1] and found.endswith(op.input[-1]):
            return Access(wrote=found)
        return register_access(op)

    if found is not UNKNOWN:
        yield view


def _transaction(model: Model[Any], reply: Operation) -> Iterator[View]:
    def view(key: Hashable, value: Hashable, op: Operation) -> Access:
        if op.index == reply.index:
            return Access(value)
        written = [step[2] for step in op.input[1] if step[:2] == ("w", key)]
        # A wrong reply may show a value that its writer went on to overwrite.
        return Access(wrote=value if value in written else written[-1]) if written else NO_ACCESS

    found, _ = model.accesses(reply) or ({}, {})
    for key, value in found.items():
        yield partial(view, key, value)


def _collection(model: Model[Any], reply: Operation) -> Iterator[View]:
    if reply.input[0] in ("dequeue", "pop", "peek"):
        yield partial(_element, reply, (("enqueue", reply.output), ("push", reply.output)))


def _set(model: Model[Any], reply: Operation) -> Iterator[View]:
    f, element = reply.input
    if f not in ("add", "remove", "read"):
        yield partial(_element, reply, [("add" if reply.output else "remove", element)])


def _element(reply: Operation, requests: Sequence[Any], op: Operation) -> Access:
    """View an element as a flag that ``requests`` set and ``reply`` found."""
    if op.index == reply.index:
        return Access(found=True)
    return Access(wrote=True) if op.input[:2] in requests else NO_ACCESS


RULES: dict[str, Callable[[Model[Any], Operation], Iterator[View]]] = {
    **dict.fromkeys(("register", "cas-register", *STORES), _register),
    **dict.fromkeys(COLLECTIONS, _collection),
    "multi-register": _transaction,
    "set": _set,
}
"""By model: yields a view of the place of each value that a reply names."""
