"""Cuts a history of a collection where the collection was certainly empty, if some value is put in twice.

Theory of operation
-------------------
The fast checks need values that are put in once. If one is repeated, the general search has to decide, and that of a
long history may take for ever. But mostly the repeated value touches a small part of the history.

Take all operations on one value together. They are *balanced* if the value was certainly taken as often as it was put
in, certainly or perhaps. Let an instant be such that each value is balanced and has all its calls by then, or has all
its returns from then on. Take any order that explains the history, and move the operations on values of the first kind
to the front. The order still explains every reply, because leaving out a value with all its operations never makes an
order wrong; it respects the recorded times; and the collection is empty in between. So the history has an order if and
only if the two parts have one each. An operation that found the collection empty, and whose interval contains the
instant, has its place between the parts.

A take whose value is not known may have taken any value from its call on. So there is no cut from such a call on.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Sequence

from linearizability.fast_paths.intervals import NEVER, end
from linearizability.history import UNKNOWN, Operation, Outcome


class Span:
    """The operations on one value: the first return, the last call, and how often it was put in but not taken."""

    __slots__ = ("called", "inside", "returned")

    def __init__(self) -> None:
        self.returned = NEVER
        self.called = -NEVER
        self.inside = 0


def repeats(operations: Sequence[Operation], puts: str) -> bool:
    """Whether a value is put in twice."""
    values = [op.input[1] for op in operations if op.input[0] == puts]
    return len(set(values)) < len(values)


def parts(operations: Sequence[Operation], puts: str, takes: str) -> list[list[Operation]]:
    """The parts of a history, one after the other. ``operations`` are in the order of their calls."""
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
        span.called = max(span.called, op.call)
        if op.outcome is Outcome.OK:
            span.returned = min(span.returned, end(op))
        if f == puts:
            span.inside += 1
        elif f == takes and op.outcome is Outcome.OK:
            span.inside -= 1
    cuts: list[float] = []
    reach = -NEVER
    for span in sorted(spans.values(), key=lambda span: span.returned):
        if (cuts[-1] if cuts else -NEVER) < reach <= span.returned and reach < open_from:
            cuts.append(reach)
        reach = max(reach, NEVER if span.inside else span.called)
    found: list[list[Operation]] = [[] for _ in range(len(cuts) + 1)]
    for op, value in zip(operations, values, strict=True):
        latest: float = op.call
        if value is not None:
            latest = NEVER if spans[value].inside else spans[value].called
        found[bisect_left(cuts, latest)].append(op)
    return [part for part in found if part]
