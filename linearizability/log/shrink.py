"""Cores of violations that are about counting: the operations that suffice, whatever replies the others got.

Theory of operation
-------------------
Most contradictions about a log are two operations and need no search (``contradictions``). But a hole that cannot be
filled, an acknowledged message without a place, or a predicate that fails at all lengths may depend on any number of
operations. Then all unnecessary operations are *relaxed*: an append keeps nothing but its call, an operation that only
reads is left out. The core is the operations that cannot be relaxed. Bisection finds it as in the general search
(``linearizability.search.minimal_core``), with the check of the log at each step.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from linearizability.history import Operation, Outcome
from linearizability.log.claims import Claims
from linearizability.log.earliest_violation import forgotten
from linearizability.log.operations import is_read_only
from linearizability.log.solver import Explained, decide

MAX_OPERATIONS = 20_000
"""A longer history is not shrunk: that would repeat the check some fifty times."""


def irreducible(
    operations: Sequence[Operation], claims_of: Callable[[Sequence[Operation]], Claims | None]
) -> list[Operation] | None:
    """Operations that cannot all be true although the others are relaxed, none of which can be left out.

    ``operations`` cannot all be true. None if there are too many, or if the check cannot decide one of the steps.
    """
    if len(operations) > MAX_OPERATIONS:
        return None

    def is_broken(held: Sequence[Operation]) -> bool:
        kept = {op.index for op in held}
        trial = [op if op.index in kept else forgotten(op) for op in operations]
        claims = claims_of([op for op in trial if op.outcome is Outcome.OK or not is_read_only(op.input)])
        found = None if claims is None else decide(claims)
        if found is None:
            raise CannotTellError
        return not isinstance(found, Explained)

    # The latest returns come first: they are needed more often than earlier ones.
    pool = sorted((op for op in operations if op.outcome is Outcome.OK), key=lambda op: (-(op.ret or 0), op.index))
    core: list[Operation] = []
    try:
        while pool and not is_broken(core):
            enough_not = 0
            while len(pool) - enough_not > 1:
                middle = (enough_not + len(pool)) // 2
                if is_broken([*core, *pool[:middle]]):
                    pool = pool[:middle]
                else:
                    enough_not = middle
            core.append(pool[-1])
            pool = pool[:-1]
    except CannotTellError:
        return None
    return sorted(core, key=lambda op: (op.call, op.index))


class CannotTellError(Exception):
    """The check does not apply to a relaxed history."""
