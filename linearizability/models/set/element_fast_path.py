"""Fast path for one element of a set that is added at most once and removed at most once.

The element is present during at most one span. It was added by ``known``, the first return among the add and the
lookups that found it, and not removed before ``until``, the last call among them. There are two valid cases:

* The remove took effect before the add, or never. Then no lookup called after ``known`` may miss the element.
* The remove took effect after the add, so it did not return before ``until``. Its return then also counts for ``known``
  and its call for ``until``. Each lookup that misses must be called by ``known`` or return from ``until`` on.

No lookup that finds the element may return before the add is called. An unobserved add of unknown outcome is omitted,
and so is a remove of unknown outcome if that explains the responses.
"""

from collections.abc import Callable, Sequence

from linearizability.fast_check import OPERATIONS_PER_TICK, FastResult
from linearizability.history import OK, Operation
from linearizability.limits import ticking
from linearizability.models.intervals import (
    NEVER,
    Placed,
    Refutation,
    end,
    is_informative,
    run_check,
    sort_by_instant,
)
from linearizability.values import literal
from linearizability.verdict import Verdict

METHOD = "set-element"


def check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if the element is added or removed twice, or several elements are involved."""
    order = _common_order(operations) if 0 < len(operations) <= OPERATIONS_PER_TICK else None
    if order is not None and _is_linearization(order):
        return FastResult(Verdict.VALID, METHOD, order, True)
    return run_check(
        METHOD, operations, lambda some: decide(some, tick), lambda op: op.input[0] not in ("add", "remove")
    )


def _common_order(operations: Sequence[Operation]) -> list[Operation] | None:
    """Try the usual order: negative lookups, add, positive lookups, remove, negative lookups. Return it or None."""
    hits: list[Operation] = []
    misses: list[Operation] = []
    add = remove = None
    known = NEVER
    element = operations[0].input[1]
    for op in operations:
        f, value = op.input
        ret = op.ret
        if op.outcome is not OK or ret is None or value != element:
            return None
        if f == "add" and add is None:
            add = op
        elif f == "remove" and remove is None:
            remove = op
        elif f != "contains":
            return None
        elif op.output is True:
            hits.append(op)
        else:
            misses.append(op)
            continue
        if ret < known:
            known = ret

    if add is None:
        return None
    order = [add, *hits] if remove is None else [add, *hits, remove]

    # The lookups are in call order. Those called before the element was known to be present go first.
    early = 0
    for op in misses:
        if op.call <= known:
            early += 1
    misses[early:early] = order
    return misses


def _is_linearization(order: Sequence[Operation]) -> bool:
    """Return whether an order of completed operations respects real time and explains every response."""
    is_present = False
    called = -NEVER
    for op in order:
        if op.call > called:
            called = op.call
        elif op.ret is None or op.ret < called:
            return False
        f = op.input[0]
        if f != "contains":
            is_present = f == "add"
        elif op.output is not is_present:
            return False
    return True


def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refutation | None:
    """Return a linearization of one set element's operations or a contradiction; None if this check does not apply."""
    add: Operation | None = None
    remove: Operation | None = None
    hits: list[Operation] = []
    misses: list[Operation] = []
    uninformative: list[Operation] = []
    for op in ticking(operations, tick):
        f, value = op.input
        if value != operations[0].input[1]:
            return None
        if f == "read" or (f == "add" and add is not None) or (f == "remove" and remove is not None):
            return None
        if f == "add":
            add = op
        elif f == "remove":
            remove = op
        elif is_informative(op):
            (hits if op.output else misses).append(op)
        else:
            uninformative.append(op)

    return _order_element(add, remove, hits, misses, uninformative)


def _order_element(
    add: Operation | None,
    remove: Operation | None,
    hits: list[Operation],
    misses: list[Operation],
    uninformative: list[Operation],
) -> list[Operation] | Refutation | None:
    """Order an element's only addition, its only removal and its lookups, or return a contradiction."""
    if hits:
        element = hits[0].input[1]
        if add is None:
            return Refutation(hits[:1], f"{literal(element)} was found in the set but never added")
        early = min(hits, key=end)
        if end(early) < add.call:
            return Refutation([early, add], f"{literal(element)} was found in the set before it was added")
    elif add is not None and add.outcome is not OK:
        add = None

    # A removal of unknown outcome may or may not have happened.
    removals = [remove] if remove is None or remove.outcome is OK else [None, remove]
    refutation: Refutation | None = None
    for removal in removals:
        placed = _assign_instants(add, removal, hits, misses)
        if not isinstance(placed, Refutation):
            return sort_by_instant(placed, uninformative)
        refutation = placed
    return refutation


def _assign_instants(
    add: Operation | None, remove: Operation | None, hits: Sequence[Operation], misses: Sequence[Operation]
) -> list[Placed] | Refutation:
    """Choose the time at which each operation takes effect, or return a contradiction if that is impossible."""
    if add is None:
        return [(op.call, 0, 0, op) for op in ([remove, *misses] if remove is not None else misses)]

    evidence = [add, *hits]
    first = min(evidence, key=end)
    last = max(evidence, key=lambda op: op.call)
    known = end(first)
    until = float(last.call)
    late = max(misses, key=lambda op: op.call, default=None)
    if (remove is None or remove.call <= known) and (late is None or late.call <= known):
        placed: list[Placed] = [(op.call, 0, 0, op) for op in misses]
        placed += [(max(known, op.call), 1, op is not add, op) for op in evidence]
        return [*placed, (remove.call, 0, 0, remove)] if remove is not None else placed

    element = add.input[1]
    if remove is None:
        assert late is not None
        reason = f"{literal(element)} was missing after it was added, but was never removed"
        return Refutation([add, *hits[:1], first, late], reason)
    # If the outcome of the add is unknown, a lookup that found the element proves that it happened.
    suspects = [add, remove, *hits[:1], first, last, *([late] if late is not None else [])]
    if end(remove) < until:
        if late is None or late.call <= known:
            return Refutation(suspects, f"{literal(element)} was present after its removal, but was not added again")
        return Refutation(suspects, f"{literal(element)} was missing after it was added; its removal ended too early")

    known = min(known, end(remove))
    until = max(until, remove.call)
    begins = min(known, until)
    placed = [(max(begins, op.call), 1, op is not add, op) for op in evidence]
    placed.append((until, 2, 0, remove))
    for op in misses:
        if op.call <= begins:
            placed.append((op.call, 0, 0, op))
        elif end(op) >= until or known >= until:
            placed.append((max(until, op.call), 3, 0, op))
        else:
            return Refutation(
                [*suspects, op], f"{literal(element)} was reported missing while it was certainly in the set"
            )
    return placed
