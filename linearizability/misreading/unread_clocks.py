"""Finds the fields that may be the times of a history without ``time``, and that contradict the order of its lines.

A field, or a pair such as ``start`` and ``end``, may be a clock if every call and every completion has a number or a
date in it, some call takes time, and it never runs backwards within a process. Its name does not matter.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from itertools import pairwise, product
from typing import Any, NamedTuple

from linearizability.history import Details, Operation, Order, Process, by_call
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
    if not all(_has_untimed_fields(op) or op.process is INITIAL for op in operations):
        return
    calls = sorted((op for op in operations if op.process is not INITIAL), key=by_call)
    ended = [op for op in calls if op.ret is not None]
    if not ended:
        return

    starts = _columns([_details(op).at_call for op in calls], known)
    ends = _columns([_details(op) for op in ended], known)
    for start, end in product(starts, ends):
        called = {op.index: instant for op, instant in zip(calls, starts[start], strict=True)}
        returned = {op.index: instant for op, instant in zip(ended, ends[end], strict=True)}
        if _is_clock(calls, called, returned) and _contradicts_lines(calls, called, returned):
            fields = " and ".join(map(literal, dict.fromkeys((start, end))))
            yield Clock(fields, _retimed(operations, called, returned))


def _has_untimed_fields(op: Operation) -> bool:
    return isinstance(op.details, Details) and bool(op.details.at_call) and op.known_order is Order.REAL_TIME


def _details(op: Operation) -> Details:
    assert isinstance(op.details, Details)
    return op.details


def _columns(records: Sequence[Mapping[Any, Any]], known: Collection[str]) -> dict[Any, list[Any]]:
    """Return the instants of each field in which all records have one."""
    names = [name for name, content in records[0].items() if name not in known and _instant(content) is not None]
    columns = {name: [_instant(record.get(name)) for record in records] for name in names[:MAX_FIELDS]}
    return {name: instants for name, instants in columns.items() if None not in instants}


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


def _contradicts_lines(calls: Sequence[Operation], called: Mapping[int, Any], returned: Mapping[int, Any]) -> bool:
    events = [(op.call, called[op.index]) for op in calls]
    events += [(op.ret, returned[op.index]) for op in calls if op.ret is not None]
    return any(later < earlier for (_, earlier), (_, later) in pairwise(sorted(events)))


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
