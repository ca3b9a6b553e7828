"""Contradictions between a few values of a collection, of which some stay inside.

Theory of operation
-------------------
Leaving out a value with all its operations never makes an order wrong. So if the operations on a few values have no
order by themselves, the history has none. Such a contradiction may rest on what is *not* there: a value came in, and no
operation took it. The operations to name are then those that are still a contradiction if less is claimed of all others
on these values: that a value was put in or taken *perhaps*, and nothing of what was seen without being taken.

In a short history it is better to name all operations that the contradiction needs, whatever the others did: that is
left to the general explanation.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction
from linearizability.fast_paths.intervals import end
from linearizability.fast_paths.removal_deadlines import TooLate
from linearizability.fast_paths.value_lifetimes import Gathered, Passage, Verbs, value_of
from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.minimal_core import irreducible_core
from linearizability.values import literal, shorten

SHORT = 30
"""The most operations of a history that is explained by the general means: their number is that of the operations to be
read, at worst."""

ARRIVALS_NAMED = 3
"""The most values of which a sentence tells where they were put in."""


class NoOrder(NamedTuple):
    """Values that have no order by themselves, or with operations that found the collection empty."""

    passages: Sequence[Passage]
    empty: Sequence[Operation]
    words: str


def too_late(gathered: Gathered, late: TooLate, name: str, verbs: Verbs) -> NoOrder:
    """A value was still there when another one was next, or when the collection was empty."""
    passage, shown = gathered.passages[late.number], late.demand.operation
    words = f"nothing can have {verbs.was_taken} {literal(passage.value)} before operation {shown.index}"
    if shown.input[0] == "empty":
        return NoOrder([passage], [shown], f"{words} found the {name} empty")
    other = next(other for other in gathered.passages if shown in other.operations())
    return NoOrder([passage, other], [], f"{words} returned {literal(other.value)}")


def with_arrivals(found: Contradiction, history: Sequence[Operation], verbs: Verbs) -> Contradiction:
    """The same, and its sentence tells where each value was put in if that operation is not among those named: an order
    is wrong only by when the values came."""
    values = {value_of(op, verbs) for op in found.operations if op.input[0] != "empty"}
    drawn = {op.index for op in found.operations}
    puts = [op for op in history if op.input[0] == verbs.puts and op.input[1] in values and op.index not in drawn]
    arrivals = [
        f"; {shorten(literal(op.input[1]))} was {verbs.was_put} by operation {op.index}" for op in puts[:ARRIVALS_NAMED]
    ]
    return replace(found, words=found.words + "".join(arrivals))


def is_short(history: Sequence[Operation]) -> bool:
    """Whether the general explanation is the better one."""
    return len(history) <= SHORT


def reduced(
    model: Model[Any], history: Sequence[Operation], suspects: Iterable[Operation], verbs: Verbs
) -> tuple[tuple[Operation, ...], bool]:
    """The operations that contradict each other, of all on the values of the ``suspects``, and whether each is needed.
    The general search finds them, because it can handle an operation of unknown value."""
    values = {value_of(op, verbs) for op in suspects}
    related = [op for op in history if op.input[0] != "empty" and value_of(op, verbs) in values]
    last = max((op for op in related if op.outcome is Outcome.OK), key=end)
    # Takes without an answer may excuse a value: then the take that really got it has to be named, too.
    lost = [op for op in history if op.input[0] == verbs.takes and op.output is UNKNOWN and op.call <= end(last)]
    if UNKNOWN not in values:
        related = sorted([*related, *[op for op in lost if op.ret is None][: len(values)]], key=by_call)
    core = irreducible_core(model, related, last, Limits(time.monotonic))
    return core.operations, core.is_minimal


def named(
    history: Sequence[Operation],
    few: Iterable[Passage],
    empty: Sequence[Operation],
    verbs: Verbs,
    is_invalid: Callable[[list[Operation]], bool],
) -> tuple[Operation, ...]:
    """The operations to name, of those on a ``few`` values that contradict each other, or some that found the
    collection empty; none if the history is short. ``is_invalid`` tells whether operations are certain to have no
    order."""
    if is_short(history):
        return ()
    trial = {op.index: op for op in empty}
    for passage in few:
        looks = passage.looks
        if len(looks) > 1:  # mostly it is enough to know from when to when the value was seen
            looks = (min(looks, key=end), max(looks, key=by_call))
        trial.update((op.index, op) for op in (passage.put, *looks))
        if passage.take is not None and passage.take.outcome is Outcome.OK:
            trial[passage.take.index] = passage.take
    if not is_invalid(sorted(trial.values(), key=by_call)):
        trial.update((op.index, op) for passage in few for op in passage.looks)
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
