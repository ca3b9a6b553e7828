"""The witness: one full order of the operations, made from the instants of the appends.

Theory of operation
-------------------
Every append has its position and an instant, which never decreases with the position. Every look met a certain length:
the one that it names, or the greatest that it allows and that was reached before its call. So the order is: the looks
at length 0, the append at 1, the looks at length 1, and so on; those at the same length in the order of their calls.
Along it the instants never go back, and each lies in its operation's interval, so the order respects the recorded
times.

The order is replayed before the history is called valid (``replay``).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from linearizability.history import Operation
from linearizability.log.claims import Look
from linearizability.log.solver import Explained


def order_of(explained: Explained) -> list[Operation]:
    """The operations in an order that explains all of them. Unknown ones are in it only if they happened."""
    order, earliest, looks = explained
    count = len(order)
    keys: list[int] = []
    stride = len(looks) + 1
    for number, look in enumerate(looks):
        length = look.least
        if look.most > length:
            length = _length_met(look, earliest, count)
        keys.append(length * stride + number)
    keys.sort()
    result: list[Operation] = []
    done = 0
    for key in keys:
        length, number = divmod(key, stride)
        if length > done:
            result.extend(append.op for append in order[done:length])
            done = length
        result.append(looks[number].op)
    result.extend(append.op for append in order[done:])
    return result


def _length_met(look: Look, earliest: Sequence[int], count: int) -> int:
    """The greatest length that was reached before the call, as far as the look allows."""
    reached = bisect_left(earliest, look.op.call, 1, count + 1) - 1
    return max(look.least, min(look.most, reached))
