"""Finds the fields that may be the times of a history without ``time``, and that contradict the order of its lines.

A field, or a pair such as ``start`` and ``end``, may be a clock if it has dates, or numbers under a name for a time.
Most calls and most completions must have it, some call must take time, and it must never run backwards within a
process. A record that lacks it gets the widest time that the other records of its process allow.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from itertools import islice, product
from operator import attrgetter
from typing import Any, NamedTuple
lazy from datetime import UTC, datetime
lazy from email.utils import parsedate_to_datetime

from linearizability.history import Operation, Order, Process
from linearizability.model import INITIAL
from linearizability.values import Tagged, field_name, literal

TIME_NAME = re.compile(
    r"(?:time|stamp|clock)\b|\b(?:t|ts|at|when|now|date|epoch|wall|mono(?:tonic)?|elapsed|perf counter"
    r"|start(?:ed)?|begin|end(?:ed)?|[mun]s|[mun]?secs?|(?:milli|micro|nano)?seconds|(?:milli|micro|nano)s)\b"
)
"""Matches the name of a time, in lowercase and with spaces between its words."""

WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+")

MAX_FIELDS = 20
"""Only this many fields of a record are tried."""

FIRST_RECORDS = 3
"""A clock is in one of this many first records."""


class Clock(NamedTuple):
    """The quoted names of the ``fields``, and the ``operations`` with the times in them."""

    fields: str
    operations: Sequence[Operation]


def unread_clocks(operations: Sequence[Operation], known: Collection[str]) -> Iterator[Clock]:
    """Yield each clock that is not among the ``known`` fields, and by which the events have another order."""
    first = list(islice((op for op in operations if op.process is not INITIAL), FIRST_RECORDS))
    if first[0].known_order is not Order.REAL_TIME or not _names(list(map(_at_call, first)), known):  # as is usual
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
        called = {op.index: instant for op, instant in zip(calls, starts[start], strict=True)}
        returned = {op.index: instant for op, instant in zip(ended, ends[end], strict=True)}
        instants = [at for at in map((starts[start] + ends[end]).__getitem__, in_line_order) if at is not None]
        if instants == sorted(instants):
            continue

        _fill_gaps(calls, called, returned, min(instants), max(instants))
        if _is_clock(calls, called, returned):
            fields = " and ".join(map(literal, dict.fromkeys((start, end))))
            yield Clock(fields, _retimed(operations, called, returned))


def _at_call(op: Operation) -> Mapping[Any, Any]:
    return getattr(op.details, "at_call", {})


def _names(records: Sequence[Mapping[Any, Any]], known: Collection[str]) -> list[Any]:
    """Return the fields in which one of the first records has an instant."""
    fields = (field for record in records[:FIRST_RECORDS] for field in record.items())
    return list(dict.fromkeys(name for name, content in fields if name not in known and _is_time(name, content)))


def _is_time(name: Any, content: Any) -> bool:
    is_named = TIME_NAME.search(" ".join(WORD.findall(field_name(name))).lower()) is not None
    return _date(content) is not None or (is_named and _number(content) is not None)


def _columns(records: Sequence[Mapping[Any, Any]], known: Collection[str]) -> dict[Any, list[Any]]:
    """Return the instants of each field in which most records have one. The others get None."""
    columns = {}
    for name in _names(records, known)[:MAX_FIELDS]:
        contents = [record.get(name) for record in records]
        instants = contents if set(map(type, contents)) == {int} else list(map(_instant, contents))
        if 2 * instants.count(None) < len(instants):
            columns[name] = instants
    return columns


def _fill_gaps(
    calls: Sequence[Operation], called: dict[int, Any], returned: dict[int, Any], first: Any, last: Any
) -> None:
    """Let a call without a time follow its process's previous record at once, and a reply just precede the next."""
    previous: dict[Process, Any] = {}
    for op in calls:
        if called[op.index] is None:
            called[op.index] = previous.get(op.process, first)
        previous[op.process] = called[op.index] if returned.get(op.index) is None else returned[op.index]

    following: dict[Process, Any] = {}
    for op in reversed(calls):
        if op.index in returned and returned[op.index] is None:
            returned[op.index] = following.get(op.process, last)
        following[op.process] = called[op.index]


def _instant(content: Any) -> Any:
    """Return a number or a date as a number, and anything else as None."""
    number = _number(content)
    return _date(content) if number is None else number


def _number(content: Any) -> Any:
    if type(content) is str:
        with suppress(ArithmeticError):
            content = Decimal(content)
    return content if type(content) in (int, float, Decimal) and Decimal(content).is_finite() else None


def _date(content: Any) -> float | None:
    """Return an ISO or HTTP date in seconds. A number such as "20270101" is none."""
    text = content.value if isinstance(content, Tagged) else content
    if type(text) is not str or _number(text) is not None:
        return None
    for parse in (datetime.fromisoformat, parsedate_to_datetime):
        with suppress(ValueError, OverflowError):
            moment = parse(text)
            return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return None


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
