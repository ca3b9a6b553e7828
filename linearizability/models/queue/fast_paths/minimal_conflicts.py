"""Minimize contradictions among a few values of a collection, some of which are never taken.

Removing a value with all its operations never invalidates a linearization, so a contradiction among a few values holds
for the whole history. It may rest on an absence: a value was put and no operation took it. The operations reported are
those that still conflict when the others on these values are weakened: puts and takes get an unknown outcome, and peeks
are dropped. Short histories are left to the general explanation, which lists every operation that the contradiction
needs.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.explanation.minimal_core import irreducible_core
from linearizability.fast_check import Contradiction
from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Limits
from linearizability.message import Text, suffixed
from linearizability.model import Model
from linearizability.models.intervals import Refutation, end, is_short
from linearizability.models.queue.fast_paths.unanswered_removals import MissedDeadline
from linearizability.models.queue.fast_paths.value_lifetimes import Lifetime, ValueHistory, Vocabulary, value_of
from linearizability.shrinking import shrink
from linearizability.values import literal, reference, shorten

MAX_PUTS_CITED = 3
"""Maximum number of puts that an explanation cites."""

IsInvalid = Callable[[list[Operation]], bool]
"""A check that returns whether operations are certainly not linearizable."""


class Conflict(NamedTuple):
    """Values whose operations have no legal order, given the operations in ``empty`` that saw an empty collection."""

    lifetimes: Sequence[Lifetime]
    empty: Sequence[Operation]
    reason: Text


def deadline_conflict(grouped: ValueHistory, late: MissedDeadline, names: Vocabulary) -> Conflict:
    """Return the conflict for a value that had to be removed before some reply, but that no removal can have taken."""
    lifetime = grouped.lifetimes[late.number]
    blocked = late.demand.operation
    reason = f"no operation can have {names.was_taken} {literal(lifetime.value)} before operation {blocked.index}"
    if blocked.input[0] == "empty":
        return Conflict([lifetime], [blocked], f"{reason} found the {names.collection} empty")
    other = next(other for other in grouped.lifetimes if blocked in other.operations())
    return Conflict([lifetime, other], [], f"{reason} returned {literal(other.value)}")


def explain(
    model: Model[Any], history: Sequence[Operation], conflict: Conflict, names: Vocabulary, is_invalid: IsInvalid
) -> Contradiction | None:
    """Return the minimized contradiction of a conflict, or None to leave it to the general explanation.

    It names no offending operation: an earlier return may be in another contradiction, which is costly to rule out.
    """
    subset, empty, reason = conflict
    found = None
    if empty:
        found = explain_false_empty(history, subset, empty[0], names, is_invalid)
    elif all(lifetime.certain_take for lifetime in subset):
        suspects = [op for lifetime in subset for op in lifetime.operations()]
        found = minimize(model, history, Refutation(suspects, reason), names)
    found = found or Contradiction(select_core(history, subset, empty, names, is_invalid), reason)
    return replace(found, offending=None) if found.operations else None


def cite_puts(found: Contradiction, history: Sequence[Operation], names: Vocabulary) -> Contradiction:
    """Append to a contradiction's reason which operations inserted its values, unless it already lists them."""
    values = {value_of(op, names) for op in found.operations if op.input[0] != "empty"}
    listed = {op.index for op in found.operations}
    unlisted_puts = (op for op in history if op.input[0] == names.puts and op.index not in listed)
    puts = [op for op in unlisted_puts if op.input[1] in values]
    arrivals = [
        f"; {shorten(literal(op.input[1]))} was {names.was_put} by {reference(op)}" for op in puts[:MAX_PUTS_CITED]
    ]
    return replace(found, words=suffixed(found.words, "".join(arrivals)))


def minimize(model: Model[Any], history: Sequence[Operation], found: Refutation, names: Vocabulary) -> Contradiction:
    """Return a minimal contradiction among the operations on the values that ``found`` involves. This uses the general
    search, which can handle operations of unknown value."""
    values = {value_of(op, names) for op in found.suspects}
    related = [op for op in history if op.input[0] != "empty" and value_of(op, names) in values]
    last = max((op for op in related if op.outcome is Outcome.OK), key=end)

    # A take without a response may account for a value; the take that really returned it must then be reported too.
    if UNKNOWN not in values:
        takes = (op for op in history if op.input[0] == names.takes and op.call <= end(last))
        lost = [op for op in takes if op.output is UNKNOWN and op.ret is None]
        related = sorted([*related, *lost[: len(values)]], key=by_call)

    core = irreducible_core(model, related, last, Limits(time.monotonic))
    return Contradiction(core.operations, found.reason, is_minimal=core.is_minimal)


def select_core(
    history: Sequence[Operation],
    subset: Iterable[Lifetime],
    empty: Sequence[Operation],
    names: Vocabulary,
    is_invalid: IsInvalid,
) -> tuple[Operation, ...]:
    """Return the operations to report for a contradiction among the values in ``subset`` and the operations in
    ``empty``, which found the collection empty. Return none for a short history, which is left to the general
    explanation."""
    if is_short(history):
        return ()

    trial = {op.index: op for op in empty}
    for lifetime in subset:
        peeks = lifetime.peeks
        if len(peeks) > 1:  # the earliest and the latest peek usually suffice
            peeks = (min(peeks, key=end), max(peeks, key=by_call))
        trial.update((op.index, op) for op in (lifetime.put, *peeks))
        if lifetime.certain_take is not None:
            trial[lifetime.certain_take.index] = lifetime.certain_take
    if not is_invalid(sorted(trial.values(), key=by_call)):
        trial.update((op.index, op) for lifetime in subset for op in lifetime.peeks)
    return _essential_operations(trial, names, is_invalid)


def _essential_operations(
    trial: dict[int, Operation], names: Vocabulary, is_invalid: IsInvalid
) -> tuple[Operation, ...]:
    """Return the operations of the invalid history ``trial`` that keep it invalid when all others are weakened."""
    order = {names.takes: 1, names.puts: 2}
    certain = [op for op in trial.values() if op.outcome is Outcome.OK]
    certain.sort(key=lambda op: (order.get(op.input[0], 0), op.index))

    weakened = {op.index: op for op in trial.values() if op.outcome is not Outcome.OK}
    for op in certain:
        if op.input[0] in order:
            ret = None if op.input[0] == names.takes else op.ret
            weakened[op.index] = replace(op, outcome=Outcome.UNKNOWN, ret=ret)

    def conflicts(held: list[Operation]) -> bool:
        operations = weakened | {op.index: op for op in held}
        return is_invalid(sorted(operations.values(), key=by_call))

    return tuple(sorted(shrink(certain, conflicts).items, key=by_call))


class _Presence(NamedTuple):
    """A value that the operations in ``by`` prove to be present from ``present_from`` to ``present_until``. ``stays``
    is true if no response reports the value as taken."""

    lifetime: Lifetime
    present_from: float
    present_until: float
    by: frozenset[Operation]
    stays: bool


def _presence(lifetime: Lifetime) -> _Presence:
    if lifetime.certain_take is None:
        return _Presence(lifetime, lifetime.present_from, lifetime.present_until, frozenset(), True)
    responses = [*lifetime.peeks, lifetime.certain_take]
    first = min(responses, key=end)
    last = max(responses, key=by_call)
    # A response with the value already proves the put, so the core can omit it.
    by = frozenset((first, last) if end(first) < end(lifetime.put) else (last,))
    return _Presence(lifetime, min(end(lifetime.put), end(first)), last.call, by, False)


def explain_false_empty(
    history: Sequence[Operation],
    lifetimes: Iterable[Lifetime],
    op: Operation,
    names: Vocabulary,
    is_invalid: IsInvalid,
) -> Contradiction | None:
    """Build the contradiction between ``op``, which found the collection empty, and the fewest values present
    throughout it, or return None."""
    inside = [_presence(lifetime) for lifetime in lifetimes]
    chain: list[_Presence] = []
    instant: float = op.call
    while instant <= end(op):
        covering = [presence for presence in inside if presence.present_from < instant < presence.present_until]
        if not covering:
            return None
        # Prefer a value that was taken: proving that one stayed depends on all other takes.
        chain.append(max(covering, key=lambda presence: (min(presence.present_until, end(op) + 1), not presence.stays)))
        instant = chain[-1].present_until
    values = ", then ".join(
        f"{literal(presence.lifetime.value)} of {reference(presence.lifetime.put)}" for presence in chain
    )
    reason = f"operation {op.index} found the {names.collection} empty, but throughout that call it held {values}"
    if any(presence.stays for presence in chain):
        reason += ", which no operation can have removed by then"
        core = select_core(history, [presence.lifetime for presence in chain], [op], names, is_invalid)
        return Contradiction(core, reason, offending=op)
    core = tuple(sorted({op}.union(*(presence.by for presence in chain)), key=by_call))
    return Contradiction(core, reason, offending=op, is_minimal=all(len(presence.by) == 1 for presence in chain))
