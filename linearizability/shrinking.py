"""Reduces evidence to what a claim needs. Every explanation that is minimized by trials uses this module.

``shrink`` removes ever shorter runs of items while a predicate holds, as in delta debugging. Finding k items among n
takes at most about 2k log2(n) trials, most of them small. ``least`` finds a threshold, such as the length
of the shortest invalid prefix.

Both return only what they were given or what the predicate accepted, so a result is sound even if the predicate is not
monotone. Neither reads a clock.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Generic, NamedTuple, TypeVar

from linearizability.limits import Exhausted

Item = TypeVar("Item")

FEW_ITEMS = 4
"""Up to this many items are removed one by one, which follows the caller's order of preference exactly."""


class Shrunk(NamedTuple, Generic[Item]):
    """The remaining ``items``. ``is_complete`` means that each was tried: a monotone predicate then needs them all."""

    items: list[Item]
    is_complete: bool


def shrink(items: Iterable[Item], holds: Callable[[list[Item]], bool], budget: float = math.inf) -> Shrunk[Item]:
    """Return a subsequence of ``items`` for which ``holds`` is still true. Earlier items are removed first.

    The caller vouches for all ``items`` together. The first trial has none, and the last accepted one is the result.
    ``budget`` limits the items of all trials together. A predicate with its own measure of work raises ``Exhausted``
    instead. In both cases, the result is the best so far.
    """
    kept = list(items)

    def remove_runs(length: int) -> None:
        nonlocal kept, budget
        start = 0
        while start < len(kept):
            rest = kept[:start] + kept[start + length :]
            budget -= len(rest)
            if budget < 0:
                raise Exhausted("the budget for shrinking was spent")
            if rest and holds(rest):
                kept = rest
            else:
                start += length

    try:
        if not kept or holds([]):
            return Shrunk([], is_complete=True)

        length = len(kept)
        while length > 1:
            length = 1 if len(kept) <= FEW_ITEMS else (min(length, len(kept)) + 1) // 2
            remove_runs(length)
        if len(kept) <= FEW_ITEMS:
            remove_runs(2)  # some can only go together, such as an acquire and its release
    except Exhausted:
        return Shrunk(kept, is_complete=False)
    return Shrunk(kept, is_complete=True)


def least(holds: Callable[[int], bool], too_low: int, enough: int, guesses: Iterable[int] = ()) -> int:
    """Return the least number above ``too_low`` for which ``holds`` is true. The caller vouches for ``enough``.

    The ``guesses`` are tried in turn, unless their answer is already known. Bisection does the rest.
    """
    untried = iter(guesses)
    while enough - too_low > 1:
        number = next((guess for guess in untried if too_low < guess < enough), (too_low + enough) // 2)
        if holds(number):
            enough = number
        else:
            too_low = number
    return enough
