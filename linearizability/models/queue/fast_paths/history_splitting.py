"""Split a collection's history at instants where the collection was certainly empty.

The fast paths require unique values. A repeated value needs the general search, which may not finish on a long history,
but it usually affects only a small part.

A value is *balanced* if its certain takes are as many as its certain and possible puts. Split at an instant where each
value either is balanced and has had all its calls, or has all its returns still ahead. In any linearization, the
operations on values of the first kind can move to the front: removing a value with all its operations never invalidates
a response, real time is respected, and the collection is empty in between. So the history is linearizable if and only
if both parts are. An operation that found the collection empty and spans the instant goes between the parts.

A take of unknown value may have removed any value, so there are no splits from its call on.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass

from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.models.intervals import NEVER


@dataclass(slots=True)
class Span:
    """The first return and last call among one value's operations, and its insertions minus removals (``balance``)."""

    first_return: float = NEVER
    last_call: float = -NEVER
    balance: int = 0


def has_repeated_put(operations: Sequence[Operation], puts: str) -> bool:
    """Return whether any value is inserted into the collection twice."""
    values = [op.input[1] for op in operations if op.input[0] == puts]
    return len(set(values)) < len(values)


def split(operations: Sequence[Operation], puts: str, takes: str) -> list[list[Operation]]:
    """Split a history, sorted by call time, at the instants when the collection was certainly empty."""
    spans: dict[Hashable, Span] = {}
    values: list[Hashable] = []  # by operation; None if it belongs to no value
    open_from: float = NEVER
    for op in operations:
        f = op.input[0]
        value = op.input[1] if f == puts else op.output
        if f == "empty" or value is UNKNOWN:
            value = None
            if f == takes:
                open_from = min(open_from, op.call)
        values.append(value)
        if value is None:
            continue

        span = spans.setdefault(value, Span())
        span.last_call = max(span.last_call, op.call)
        if op.ret is not None:  # an uncertain call cannot take effect after its return either
            span.first_return = min(span.first_return, op.ret)
        if f == puts:
            span.balance += 1
        elif f == takes and op.outcome is Outcome.OK:
            span.balance -= 1

    cuts = _empty_instants(spans.values(), open_from)
    return _cut(operations, values, spans, cuts)


def _cut(
    operations: Sequence[Operation], values: Sequence[Hashable], spans: dict[Hashable, Span], cuts: Sequence[float]
) -> list[list[Operation]]:
    """Split the operations at ``cuts``. All operations on a value go to the part in which its span ends."""
    parts: list[list[Operation]] = [[] for _ in range(len(cuts) + 1)]
    for op, value in zip(operations, values, strict=True):
        latest: float = op.call
        if value is not None:
            latest = NEVER if spans[value].balance else spans[value].last_call
        parts[bisect_left(cuts, latest)].append(op)
    return [part for part in parts if part]


def _empty_instants(spans: Iterable[Span], open_from: float) -> list[float]:
    """Return the instants between the spans of values, before ``open_from``: the first take of an unknown value."""
    cuts: list[float] = []
    reach = -NEVER
    for span in sorted(spans, key=lambda span: span.first_return):
        last_cut = cuts[-1] if cuts else -NEVER
        if last_cut < reach <= span.first_return and reach < open_from:
            cuts.append(reach)
        reach = max(reach, NEVER if span.balance else span.last_call)
    return cuts
