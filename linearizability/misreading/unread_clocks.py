"""Finds the fields that may be the times of a history without ``time``, and that contradict the order of its lines.

A field, or a pair such as ``start`` and ``end``, may be a clock if every call and every completion has a number or a
date in it, some call takes time, and it never runs backwards within a process. Its name does not matter.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from itertools import product
from operator import attrgetter
from typing import Any, NamedTuple

from linearizability.history import Operation, Order, Process
from linearizability.model import INITIAL
from linearizability.values import Tagged, literal

MAX_FIELDS = 20
"""Only this many fields of a record are tried."""


class Clock(NamedTuple):
    """The quoted names of the ``fields``, and the ``operations`` with the times in them."""

    fields: str
    operations: Sequence[Operation]


def unread_clocks(operations: Sequence[Operation], known: Collection[str]) -> Iterator[Clock]:
    """Yield each clock that is not among the ``known`` fields, and by which the events have another order."""
    first = next(op for op in operations if op.process is not INITIAL)
    if first.known_order is not Order.REAL_TIME or not _columns([_at_call(first)], known):  # as in most histories
        return

    calls = sorted([op for op in operations if op.process is not INITIAL], key=attrgetter("call"))
    ended = [op for op in calls if op.ret is not None]
    starts = _columns(list(map(_at_call, calls)), known)
    ends = _columns([op.details or {} for op in ended], known)
    lines = [op.call for op in calls] + [op.ret or 0 for op in ended]
    in_line_order = sorted(range(len(lines)), key=lines.__getitem__)

    for start, end in product(starts, ends):
        if end != start and end in starts:  # no call knows when it will end
            continue
        instants = list(map((starts[start] + ends[end]).__getitem__, in_line_order))
        if instants == sorted(instants):
            continue

        called = {op.index: instant for op, instant in zip(calls, starts[start], strict=True)}
        returned = {op.index: instant for op, instant in zip(ended, ends[end], strict=True)}
        if _is_clock(calls, called, returned):
            fields = " and ".join(map(literal, dict.fromkeys((start, end))))
            yield Clock(fields, _retimed(operations, called, returned))


def _at_call(op: Operation) -> Mapping[Any, Any]:
    return getattr(op.details, "at_call", {})


def _columns(records: Sequence[Mapping[Any, Any]], known: Collection[str]) -> dict[Any, list[Any]]:
    """Return the instants of each field in which all records have one."""
    first = records[0] if records else {}
    names = [name for name, content in first.items() if name not in known and _instant(content) is not None]
    columns = {}
    for name in names[:MAX_FIELDS]:
        contents = [record.get(name) for record in records]
        instants = contents if set(map(type, contents)) == {int} else list(map(_instant, contents))
        if None not in instants:
            columns[name] = instants
    return columns


def _instant(content: Any) -> Any:
    """Return a number, a number in a string or an ISO date as a number, and None for anything else."""
    if isinstance(content, Tagged):
        content = content.value
    if type(content) is str:
        from datetime import UTC, datetime

        with suppress(ArithmeticError):
            number = Decimal(content)
            return number if number.is_finite() else None
        with suppress(ValueError, OverflowError):
            moment = datetime.fromisoformat(content)
            return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return content if type(content) in (int, float, Decimal) and content == content else None


def _is_clock(calls: Sequence[Operation], called: Mapping[int, Any], returned: Mapping[int, Any]) -> bool:
    latest: dict[Process, Any] = {}
    for op in calls:
        start = called[op.index]
        end = returned.get(op.index, start)
        if not latest.get(op.process, start) <= start <= end:
            return False
        latest[op.process] = end

    # A field that is the same in both records of each call numbers the calls, or their clients.
    return any(called[index] < end for index, end in returned.items())


def _retimed(
    operations: Sequence[Operation], called: Mapping[int, Any], returned: Mapping[int, Any]
) -> list[Operation]:
    ranks = {instant: rank for rank, instant in enumerate(sorted({*called.values(), *returned.values()}))}
    retimed = []
    for op in operations:
        if op.index in called:
            ret = ranks[returned[op.index]] if op.index in returned else None
            op = replace(op, call=ranks[called[op.index]], ret=ret)
        retimed.append(op)
    return retimed
