"""Counts the violations in an invalid history by class. The checker itself stops at the first one.

Each rule finds operations that are wrong in every order, in near-linear time. Violations that only a search can find
are not counted, so every count is a lower bound. There are rules for the built-in registers, sets and queues; another
model can implement ``CountsViolations``. The rules also classify a contradiction for which the model has no class.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from time import monotonic
from typing import Any, Protocol, TypeAlias, runtime_checkable

from linearizability.history import OK, UNKNOWN, Operation, by_call, validated
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.models.keyed import Keyed
from linearizability.models.register import register_access
from linearizability.models.register.last_writes_monitor import observations
from linearizability.models.reply_modes import WithReplies
from linearizability.report.headline import UNCLASSIFIED
from linearizability.subclass_overrides import built_in_name
from linearizability.values import as_value, describe_request, name_operation
from linearizability.verdict import AnomalyExample, Result

Violations: TypeAlias = Iterator[tuple[str, Operation]]
"""Pairs of an anomaly class and the operation that it is counted for."""

Parts: TypeAlias = Mapping[Hashable, Sequence[Operation]]
"""The result of ``Model.partition``, from a caller that has already split the history."""

SAME_LOSS = "same-loss"
"""A pseudo-class for further reads that show a lost write that is already counted."""

FINDINGS = {
    "duplicate-delivery": "returned a value more often than it was enqueued",
    "lost-update": "succeeded on a value that had been overwritten before the call",
    "lost-write": "wrote or missed a value that was acknowledged and then lost",
    "phantom": "returned a value that no operation wrote, except perhaps a failed one",
    "stale-read": "misses a write that had taken effect before the call",
}
"""By class: what the rules know about an operation that they count."""


@runtime_checkable
class CountsViolations(Protocol):
    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        """Return a lower bound on the number of violations of each class in a history."""


def count_by_class(
    model: Model[Any],
    operations: Sequence[Operation],
    result: Result,
    deadline_s: float | None = None,
    parts: Parts | None = None,
) -> dict[str, int]:
    """Count violations by class: first the class of the invalid ``result``, then the most frequent.

    At the deadline or the memory limit, return the counts so far.
    """
    if result.guarantee:
        return dict(result.anomalies)
    counts: Counter[str] = Counter()
    first = result.anomaly
    core = {op.index for op in result.core}
    with suppress(Exhausted):
        operations = Limits(monotonic, deadline_s).interruptible(validated(operations))
        if isinstance(model, CountsViolations):
            counts.update(model.count_violations(operations))
        for anomaly, op in violations(model, operations, parts):
            if anomaly == SAME_LOSS:
                anomaly = "lost-write"
            else:
                counts[anomaly] += 1
            first = first or (anomaly if op.index in core else None)
    ranked = dict(sorted(counts.items(), key=lambda item: (-item[1], item[0])))
    first = first or (UNCLASSIFIED if core else next(iter(ranked), UNCLASSIFIED))
    return {first: 1} | ranked


def examples_by_class(
    model: Model[Any], operations: Sequence[Operation], classes: Sequence[str], parts: Parts | None = None
) -> list[AnomalyExample]:
    """Return the first operation that the rules count for each of ``classes``, as an example."""
    if not classes:
        return []
    first: dict[str, Operation] = {}
    for anomaly, op in violations(model, validated(operations), parts):
        first.setdefault(anomaly, op)

    recorded = {op.index: op for op in operations}
    examples = []
    for anomaly in filter(first.__contains__, classes):
        op = first[anomaly]
        name = name_operation(recorded[op.index], describe_request)
        examples.append(AnomalyExample(anomaly, f"{name} {FINDINGS[anomaly]}", (op,)))
    return examples


def violations(model: Model[Any], operations: Sequence[Operation], parts: Parts | None = None) -> Violations:
    """Yield the violations that simple rules find without a search; none if the model has no such rules."""
    inner = model
    while isinstance(inner, Keyed | WithReplies):  # both accept no order that their model rejects
        inner = inner.model
    if rule := RULES.get(built_in_name(inner)):
        for part in (parts or model.partition(operations)).values():
            yield from rule(part)


def _is_answered(op: Operation) -> bool:
    return op.outcome is OK and op.output is not UNKNOWN


def _acknowledged_at(op: Operation) -> float:
    return op.ret if op.outcome is OK and op.ret is not None else inf


def _register(initial: str | None, operations: Sequence[Operation]) -> Violations:
    """Find reads and compare-and-sets of a value that was never written, or was overwritten before the call."""
    if any(op.input[0] == "append" for op in operations):
        return  # an append makes values that no request names
    accesses = {op.index: register_access(op) for op in operations}
    written = {initial, *(access.wrote for access in accesses.values())}
    observed = observations(operations, accesses, initial)

    stale = []
    impossible = [seen for seen in observed if not seen.is_possible]
    for op, value, source, _ in sorted(impossible, key=lambda seen: seen.reply.call):
        if value not in written:
            yield "phantom", op
        elif source is not None or value == initial:
            stale.append(("lost-update" if op.input[0] == "cas" else "stale-read", op))

    # Several replies of the initial value, with no other value from then on, are one lost write.
    seen_until = max((_acknowledged_at(seen.reply) for seen in observed if seen.value != initial), default=-inf)
    final = [op for _, op in stale if op.call > seen_until]
    if len(final) > 1:
        yield "lost-write", final[0]
        yield from ((SAME_LOSS, op) for op in final[1:])
        stale = [(anomaly, op) for anomaly, op in stale if op.call <= seen_until]
    yield from stale


def _set(operations: Sequence[Operation]) -> Violations:
    """Find adds that are missing for good, and reads and lookups that miss an element that is found again later.

    A read that shows a removed element is stale too. If it is an old snapshot, what it lacks need not be lost.
    """
    reads = [op for op in operations if op.input[0] == "read" and _is_answered(op)]
    lookups = [op for op in operations if op.input[0] not in ("add", "remove", "read") and _is_answered(op)]
    last_lookup = {op.input[1]: op for op in lookups}
    gone = _gone_since(operations)
    outdated = [op for op in reads if any(gone[element] < op.call for element in gone.keys() & op.output)]
    old = _old_snapshots(operations, outdated, gone)
    last_read = [op for op in reads if op.index not in old][-1:]
    in_old_snapshot_at = {element: op.call for op in outdated if op.index in old for element in op.output}
    kept: dict[Hashable, float] = {}
    lost: dict[Hashable, float] = {}
    for element, (since, add) in _present_since(operations).items():
        if element in gone:  # only a stale read can have shown it after its removal
            continue
        last = max(filter(None, (last_lookup.get(element), *last_read)), key=by_call, default=None)
        shown_until = max(since, in_old_snapshot_at.get(element, -inf))
        if last is None or last.call <= shown_until or _shows(last, element):
            kept[element] = since
        else:
            lost[element] = since
            yield "lost-write", add

    stale = {op.index: op for op in (*_replies_that_miss(kept, reads, lookups), *outdated)}
    yield from (("stale-read", op) for op in stale.values())
    yield from ((SAME_LOSS, op) for op in _replies_that_miss(lost, reads, lookups))


def _shows(reply: Operation, element: Hashable) -> bool:
    """Return whether a read, or a lookup of ``element``, has found it."""
    return bool(element in reply.output if reply.input[0] == "read" else reply.output)


def _gone_since(operations: Sequence[Operation]) -> dict[Hashable, float]:
    """Map each element that was certainly removed after all its adds to the instant from which it is absent."""
    added_until: dict[Hashable, float] = {}
    for op in operations:
        if op.input[0] == "add":
            added_until[op.input[1]] = max(added_until.get(op.input[1], -inf), _acknowledged_at(op))

    gone: dict[Hashable, float] = {}
    for op in operations:
        f, element = op.input
        if f == "remove" and op.outcome is OK and op.call > added_until.get(element, inf):
            gone[element] = min(gone.get(element, inf), _acknowledged_at(op))
    return gone


def _old_snapshots(
    operations: Sequence[Operation], reads: Sequence[Operation], gone: dict[Hashable, float]
) -> set[int]:
    """Of ``reads`` that show removed elements, return the indices of those that show nothing added after a removal."""
    added_from: dict[Hashable, float] = {}
    for op in operations:
        if op.input[0] == "add":
            added_from[op.input[1]] = min(added_from.get(op.input[1], inf), op.call)

    def is_old(read: Operation) -> bool:
        taken_by = min(gone[element] for element in gone.keys() & read.output)
        return all(added_from.get(element, inf) <= taken_by for element in read.output)

    return {op.index for op in reads if is_old(op)}


def _replies_that_miss(
    present: dict[Hashable, float], reads: Sequence[Operation], lookups: Sequence[Operation]
) -> Iterator[Operation]:
    """Yield the reads and lookups that miss an element, given the instant from which each is ``present``."""
    instants = sorted(present.values())
    for op in reads:
        expected = bisect_left(instants, op.call)
        shown = sum(present[element] < op.call for element in present.keys() & op.output)
        if shown < expected:
            yield op

    for op in lookups:
        if not op.output and present.get(op.input[1], inf) < op.call:
            yield op


def _present_since(operations: Sequence[Operation]) -> dict[Hashable, tuple[float, Operation]]:
    """Map each element that was certainly added and stays in the set to the instant from which it does, and its add."""
    removed_until: dict[Hashable, float] = {}
    for op in operations:
        if op.input[0] == "remove":
            removed_until[op.input[1]] = max(removed_until.get(op.input[1], -inf), _acknowledged_at(op))

    adds = {op.input[1]: op for op in operations if op.input[0] == "add"}
    present: dict[Hashable, tuple[float, Operation]] = {}
    for op in sorted((op for op in operations if op.outcome is OK), key=_acknowledged_at):
        for member in _newly_shown(op, present):
            if member in adds and op.call > removed_until.get(member, -inf):
                present.setdefault(member, (_acknowledged_at(op), op if op.input[0] == "add" else adds[member]))
    return present


def _newly_shown(op: Operation, present: dict[Hashable, Any]) -> Iterable[Hashable]:
    """Return the elements that an ok operation proves to be in the set; for a read, only those not yet ``present``."""
    f, element = op.input
    if f == "read":
        return op.output.difference(present) if _is_answered(op) else ()
    if f == "add" or (f != "remove" and op.output is True):
        return (element,)
    return ()


def _queue(operations: Sequence[Operation]) -> Violations:
    """Find values dequeued more often than enqueued, and acknowledged values missing when the queue was empty."""
    enqueued = Counter(as_value(op.input[1]) for op in operations if op.input[0] == "enqueue")
    dequeues = [op for op in operations if op.input[0] == "dequeue"]
    dequeued: Counter[Hashable] = Counter()
    for op in dequeues:
        if _is_answered(op):
            value = as_value(op.output)
            dequeued[value] += 1
            if dequeued[value] > enqueued[value]:
                yield "duplicate-delivery" if enqueued[value] else "phantom", op

    if all(map(_is_answered, dequeues)):  # one without a reply may have taken any value
        yield from _lost_values(operations, dequeued)


def _lost_values(operations: Sequence[Operation], dequeued: Counter[Hashable]) -> Violations:
    """Find values that were acknowledged before the queue was last found empty, but never dequeued."""
    empty_at = max((op.call for op in operations if op.input[0] == "empty" and _is_answered(op)), default=-inf)
    for op in operations:
        f, value = op.input
        if f == "enqueue" and _acknowledged_at(op) < empty_at and not dequeued[as_value(value)]:
            yield "lost-write", op


RULES: Mapping[str, Callable[[Sequence[Operation]], Violations]] = {
    **dict.fromkeys(("register", "cas-register", "map"), partial(_register, None)),
    "kv": partial(_register, ""),
    **dict.fromkeys(("queue", "unordered-queue"), _queue),
    "set": _set,
}
"""By ``built_in_name``, which a subclass with other rules lacks."""
