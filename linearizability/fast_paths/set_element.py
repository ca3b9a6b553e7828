"""Fast path for one element of a set that is added at most once and removed at most once.

The element is present during at most one span. It was added by ``known``, the first return among the add and the
lookups that found it, and not removed before ``until``, the last call among them. There are two valid cases:

* The remove took effect before the add, or never. Then no lookup called after ``known`` may miss the element.
* The remove took effect after the add, so it did not return before ``until``. Its return then also counts for ``known``
  and its call for ``until``. Each lookup that misses must be called by ``known`` or return from ``until`` on.

No lookup that finds the element may return before the add is called. An unobserved add of unknown outcome is omitted,
and so is a remove of unknown outcome if that explains the responses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from linearizability.fast_check import OPERATIONS_PER_TICK, FastResult
from linearizability.fast_paths.intervals import (
    NEVER,
    Placed,
    Refused,
    by_instants,
    decided,
    end,
    is_informative,
)
from linearizability.history import OK, Operation
from linearizability.values import literal
from linearizability.verdict import Verdict

METHOD = "set-element"


def check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if the element is added or removed twice, or several elements are involved."""
    order = _plain_order(operations) if 0 < len(operations) <= OPERATIONS_PER_TICK else None
    if order is not None and _explains(order):
        return FastResult(Verdict.VALID, METHOD, order, True)
    return decided(METHOD, operations, lambda some: decide(some, tick), lambda op: op.input[0] not in ("add", "remove"))


def _plain_order(operations: Sequence[Operation]) -> list[Operation] | None:
    """Guess the common order (absent, add, present, remove, absent); return None if the history has another form."""
    there: list[Operation] = []
    missing: list[Operation] = []
    add = remove = None
    known, element = NEVER, operations[0].input[1]
    for op in operations:
        (f, value), ret = op.input, op.ret
        if op.outcome is not OK or ret is None or value != element:
            return None
        if f == "add" and add is None:
            add = op
        elif f == "remove" and remove is None:
            remove = op
        elif f != "contains":
            return None
        elif op.output is True:
            there.append(op)
        else:
            missing.append(op)
            continue
        if ret < known:
            known = ret
    if add is None:
        return None
    order = [add, *there] if remove is None else [add, *there, remove]
    early = 0
    for op in missing:
        early += op.call <= known
    missing[early:early] = order
    return missing


def _explains(order: Sequence[Operation]) -> bool:
    """Return whether an order of completed operations respects real time and explains every response."""
    is_there, called = False, -NEVER
    for op in order:
        if op.call > called:
            called = op.call
        elif op.ret is None or op.ret < called:
            return False
        f = op.input[0]
        if f != "contains":
            is_there = f == "add"
        elif op.output is not is_there:
            return False
    return True


def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refused | None:
    """Return a linearization or a contradiction, or None if the assumptions do not hold."""
    add: Operation | None = None
    remove: Operation | None = None
    there: list[Operation] = []
    missing: list[Operation] = []
    silent: list[Operation] = []
    for done, op in enumerate(operations):
        if done % OPERATIONS_PER_TICK == 0:
            tick()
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
            (there if op.output else missing).append(op)
        else:
            silent.append(op)
    if there:
        element = there[0].input[1]
        if add is None:
            return Refused(there[:1], f"{literal(element)} was found in the set, and nobody added it")
        early = min(there, key=end)
        if end(early) < add.call:
            return Refused([early, add], f"{literal(element)} was found in the set before it was added")
    elif add is not None and add.outcome is not OK:
        add = None
    ways = [remove] if remove is None or remove.outcome is OK else [None, remove]
    refused: Refused | None = None
    for way in ways:
        found = _placed(add, way, there, missing)
        if not isinstance(found, Refused):
            return by_instants(found, silent)
        refused = found
    return refused


def _placed(
    add: Operation | None, remove: Operation | None, there: Sequence[Operation], missing: Sequence[Operation]
) -> list[Placed] | Refused:
    """Assign an instant to each operation, or return a contradiction."""
    if add is None:
        return [(op.call, 0, 0, op) for op in ([remove, *missing] if remove is not None else missing)]
    shown = [add, *there]
    comes, goes = min(shown, key=end), max(shown, key=lambda op: op.call)
    known, until = end(comes), float(goes.call)
    late = max(missing, key=lambda op: op.call, default=None)
    if (remove is None or remove.call <= known) and (late is None or late.call <= known):
        placed: list[Placed] = [(op.call, 0, 0, op) for op in missing]
        placed += [(max(known, op.call), 1, op is not add, op) for op in shown]
        return [*placed, (remove.call, 0, 0, remove)] if remove is not None else placed
    element = add.input[1]
    if remove is None:
        assert late is not None
        words = f"{literal(element)} was missing after it had been added, and nobody removed it"
        return Refused([add, *there[:1], comes, late], words)
    # If the outcome of the add is unknown, a lookup that found the element proves that it happened.
    suspects = [add, remove, *there[:1], comes, goes, *([late] if late is not None else [])]
    if end(remove) < until:
        if late is None or late.call <= known:
            return Refused(suspects, f"{literal(element)} was there after its removal, and was not added again")
        words = (
            f"{literal(element)} was missing after it had been added, and its removal was over too early to explain it"
        )
        return Refused(suspects, words)
    known, until = min(known, end(remove)), max(until, remove.call)
    begins = min(known, until)
    placed = [(max(begins, op.call), 1, op is not add, op) for op in shown]
    placed.append((until, 2, 0, remove))
    for op in missing:
        if op.call <= begins:
            placed.append((op.call, 0, 0, op))
        elif end(op) >= until or known >= until:
            placed.append((max(until, op.call), 3, 0, op))
        else:
            return Refused([*suspects, op], f"{literal(element)} was missing although it was there all the time")
    return placed
