"""The earliest return that no order explains.

Theory of operation
-------------------
Linearizability is prefix-closed: a history that can be explained up to a return can be explained up to every earlier
one. So bisection finds the first return that no order explains, with one whole check for each step. A guess, from the
fault of the whole history, is nearly always right and saves most steps: two checks instead of twenty.

The prefix of a history up to a return holds the operations that had been called by then; those that had not returned
have an unknown outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.log.claims import Claims
from linearizability.log.evidence import suspect
from linearizability.log.solver import Broken, Explained, decide


class Prefix(NamedTuple):
    """A history up to the return of ``offending``, which is the first that no order explains, and why."""

    offending: Operation
    operations: list[Operation]
    claims: Claims
    broken: Broken


def forgotten(op: Operation) -> Operation:
    """The operation with nothing claimed but its call."""
    return replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)


def up_to(operations: Sequence[Operation], last: Operation) -> list[Operation]:
    """The prefix up to the return of ``last``. Returns at the same instant count in the order of ``operations``."""
    end = last.ret
    assert end is not None
    place = next(n for n, op in enumerate(operations) if op.index == last.index)
    kept: list[Operation] = []
    for number, op in enumerate(operations):
        if op.call > end:
            break
        is_later = op.ret is not None and (op.ret > end or (op.ret == end and number > place))
        kept.append(forgotten(op) if is_later else op)
    return kept


def first_broken(
    operations: Sequence[Operation],
    claims: Claims,
    broken: Broken,
    claims_of: Callable[[Sequence[Operation]], Claims | None],
) -> Prefix | None:
    """The shortest prefix that cannot be explained; None if the check cannot tell about one of the prefixes.

    ``broken`` is why the whole history, with these ``claims``, cannot; ``claims_of`` gives the claims of a history.
    """
    places = {op.index: n for n, op in enumerate(operations)}
    returns = [op for op in operations if op.ret is not None and op.outcome is Outcome.OK]
    returns.sort(key=lambda op: (op.ret or 0, places[op.index]))
    known: dict[int, Prefix | None] = {}

    def is_broken(number: int) -> bool:
        prefix = up_to(operations, returns[number])
        claimed = claims_of(prefix)
        found = None if claimed is None else decide(claimed)
        if claimed is None or found is None:
            raise _CannotTellError
        known[number] = None if isinstance(found, Explained) else Prefix(returns[number], prefix, claimed, found)
        return known[number] is not None

    least, most = 0, len(returns) - 1  # the number sought lies between, both included
    guess = {op.index: n for n, op in enumerate(returns)}.get(suspect(claims, broken).index, most)
    try:
        for number in (guess, guess - 1):
            if least <= number <= most and number not in known:
                if is_broken(number):
                    most = number
                else:
                    least = number + 1
        while least < most:
            middle = (least + most) // 2
            if is_broken(middle):
                most = middle
            else:
                least = middle + 1
        if most not in known:
            is_broken(most)
    except _CannotTellError:
        return None
    return known[most]


class _CannotTellError(Exception):
    """The check does not apply to a prefix."""
