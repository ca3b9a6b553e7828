"""Minimize contradictions among a few values of a collection, some of which are never taken.

Removing a value with all its operations never invalidates a linearization, so a contradiction among a few values holds
for the whole history. It may rest on an absence: a value was put and no operation took it. The operations reported are
those that still conflict when the others on these values are weakened: puts and takes get an unknown outcome, and peeks
are dropped. Short histories are left to the general explanation, which lists every operation that the contradiction
needs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction
from linearizability.fast_paths.intervals import end
from linearizability.fast_paths.removal_deadlines import TooLate
from linearizability.fast_paths.value_lifetimes import Lifetime, ValueHistory, Verbs, value_of
from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.minimal_core import irreducible_core
from linearizability.values import literal, shorten

SHORT = 30
"""Maximum length of a history left to the general explanation, which may list all its operations."""

MAX_PUTS_CITED = 3
"""Maximum number of puts that an explanation cites."""


class NoOrder(NamedTuple):
    """Values that cannot be linearized, alone or with operations that found the collection empty."""

    lifetimes: Sequence[Lifetime]
    empty: Sequence[Operation]
    words: str


def too_late(grouped: ValueHistory, late: TooLate, name: str, verbs: Verbs) -> NoOrder:
    """Describe a value that was still present when another was returned or the collection was found empty."""
    lifetime, shown = grouped.lifetimes[late.number], late.demand.operation
    words = f"nothing can have {verbs.was_taken} {literal(lifetime.value)} before operation {shown.index}"
    if shown.input[0] == "empty":
        return NoOrder([lifetime], [shown], f"{words} found the {name} empty")
    other = next(other for other in grouped.lifetimes if shown in other.operations())
    return NoOrder([lifetime, other], [], f"{words} returned {literal(other.value)}")


def with_puts_cited(found: Contradiction, history: Sequence[Operation], verbs: Verbs) -> Contradiction:
    """Extend an explanation with the puts of its values that it omits, since their timing causes the conflict."""
    values = {value_of(op, verbs) for op in found.operations if op.input[0] != "empty"}
    drawn = {op.index for op in found.operations}
    puts = [op for op in history if op.input[0] == verbs.puts and op.input[1] in values and op.index not in drawn]
    arrivals = [
        f"; {shorten(literal(op.input[1]))} was {verbs.was_put} by operation {op.index}" for op in puts[:MAX_PUTS_CITED]
    ]
    return replace(found, words=found.words + "".join(arrivals))


def is_short(history: Sequence[Operation]) -> bool:
    """Return whether the history should be left to the general explanation."""
    return len(history) <= SHORT


def reduced(
    model: Model[Any], history: Sequence[Operation], suspects: Iterable[Operation], verbs: Verbs
) -> tuple[tuple[Operation, ...], bool]:
    """Return a conflicting core of the operations on the suspects' values, and whether it is minimal. Uses the general
    search, which can handle operations of unknown value."""
    values = {value_of(op, verbs) for op in suspects}
    related = [op for op in history if op.input[0] != "empty" and value_of(op, verbs) in values]
    last = max((op for op in related if op.outcome is Outcome.OK), key=end)
    # A take without a response may account for a value; the take that really returned it must then be reported too.
    lost = [op for op in history if op.input[0] == verbs.takes and op.output is UNKNOWN and op.call <= end(last)]
    if UNKNOWN not in values:
        related = sorted([*related, *[op for op in lost if op.ret is None][: len(values)]], key=by_call)
    core = irreducible_core(model, related, last, Limits(time.monotonic))
    return core.operations, core.is_minimal


def named(
    history: Sequence[Operation],
    few: Iterable[Lifetime],
    empty: Sequence[Operation],
    verbs: Verbs,
    is_invalid: Callable[[list[Operation]], bool],
) -> tuple[Operation, ...]:
    """Return the operations to report for a contradiction among ``few`` and ``empty``, or none if the history is short.
    ``is_invalid`` returns whether operations are certainly not linearizable."""
    if is_short(history):
        return ()
    trial = {op.index: op for op in empty}
    for lifetime in few:
        looks = lifetime.looks
        if len(looks) > 1:  # the earliest and the latest peek usually suffice
            looks = (min(looks, key=end), max(looks, key=by_call))
        trial.update((op.index, op) for op in (lifetime.put, *looks))
        if lifetime.take is not None and lifetime.take.outcome is Outcome.OK:
            trial[lifetime.take.index] = lifetime.take
    if not is_invalid(sorted(trial.values(), key=by_call)):
        trial.update((op.index, op) for lifetime in few for op in lifetime.looks)
    core = [op for op in trial.values() if op.outcome is Outcome.OK]
    order = {verbs.takes: 1, verbs.puts: 2}
    for op in sorted(core, key=lambda op: (order.get(op.input[0], 0), op.index)):
        del trial[op.index]
        if op.input[0] in order:
            trial[op.index] = replace(op, outcome=Outcome.UNKNOWN, ret=None if op.input[0] == verbs.takes else op.ret)
        if is_invalid(sorted(trial.values(), key=by_call)):
            core.remove(op)
        else:
            trial[op.index] = op
    return tuple(sorted(core, key=by_call))
