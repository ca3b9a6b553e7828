"""The least clock error that would excuse a violation.

Theory of operation
-------------------
If the clocks of the recorders were off by up to e, each way, then an operation recorded as [call, ret] took place
within [call - e, ret + e]. Wider intervals are easier to explain, so there is a least e at which the history becomes
linearizable, or none. Bounds on time that contradict each other by d need e >= d / 2, and if nothing else is wrong that
is enough; otherwise the rest is found by bisection.

If the clocks cannot have been off by the least such e, they did not cause the violation.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from linearizability.history import Operation
from linearizability.log.claims import Claims
from linearizability.log.solver import Broken, Crossed, Explained, decide

MAX_BISECTED_OPERATIONS = 20_000
"""For longer histories only one clock error is tried: bisection would repeat the check some forty times."""


def widened(operations: Sequence[Operation], by: int) -> list[Operation]:
    """The operations with each interval extended by the clock error at both ends."""
    return [replace(op, call=op.call - by, ret=None if op.ret is None else op.ret + by) for op in operations]


def clock_error(
    operations: Sequence[Operation], broken: Broken, claims_of: Callable[[Sequence[Operation]], Claims | None]
) -> int | None:
    """The least error, in units of the clock, that would excuse what is ``broken``; None if none would, or if that is
    not known."""

    def is_excused(by: int) -> bool:
        claims = claims_of(widened(operations, by))
        return claims is not None and isinstance(decide(claims), Explained)

    least = 1
    if isinstance(broken, Crossed):
        least = (broken.bounds.excess() + 1) // 2
        if is_excused(least):
            return least
    if len(operations) > MAX_BISECTED_OPERATIONS:
        return None
    span = max(op.ret or op.call for op in operations) - min(op.call for op in operations)
    if not is_excused(span):
        return None
    most = span  # at most this much, and at least ``least``
    while least < most:
        middle = (least + most) // 2
        if is_excused(middle):
            most = middle
        else:
            least = middle + 1
    return most
