"""The check of one log: from operations to a verdict.

Theory of operation
-------------------
``operations`` extracts the claims of the operations, ``decision`` decides whether all of them can be true, ``witness``
gives the order, ``replay`` verifies it, and ``contradictions`` explains why there is none.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from linearizability.fast_check import FastResult
from linearizability.history import Operation
from linearizability.limits import Exhausted, collector_paused
from linearizability.log.contradictions import contradiction
from linearizability.log.operations import claims_of
from linearizability.log.replay import objection
from linearizability.log.solver import Explained, decide
from linearizability.log.witness import order_of
from linearizability.verdict import Verdict

METHOD = "log"


class Unreplayable(Exception):
    """The replay refutes an order that the check found: the check has a mistake. Never seen so far."""


def check_log(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """The verdict on the operations of one log, in the order of their calls; None if this check does not apply."""
    with collector_paused():
        return _check(operations, tick)


def _check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    claims = claims_of(operations, tick)
    found = None if claims is None else decide(claims)
    if claims is None or found is None:
        return None
    if not isinstance(found, Explained):
        try:
            why = contradiction(operations, claims, found, lambda ops: claims_of(ops, tick))
        except Exhausted:  # the verdict stands without its reason
            why = None
        return FastResult(Verdict.INVALID, METHOD, contradiction=why)
    tick()
    order = order_of(found)
    fault = objection(operations, order, tick)
    if fault is not None:
        raise Unreplayable(fault)
    return FastResult(Verdict.VALID, METHOD, order, is_replayed=True)
