"""Reduces evidence to what a claim needs. The checker, the model checks and the harness all shrink with this module.

``shrink`` removes ever shorter chunks of items while a predicate holds, as in delta debugging. Finding k items among n
takes at most about 2k log2(n) trials, most of them small. ``without_chunks`` lists the same trials in advance, for a
caller that runs them in parallel. ``least`` finds a threshold, such as the length of the shortest invalid prefix.

``shrink`` and ``least`` return only what they were given or what the predicate accepted, so a result is sound even if
the predicate is not monotone. Neither reads a clock.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from linearizability.limits import Exhausted

FEW_ITEMS = 4
"""Up to this many items are removed one by one, which follows the caller's order of preference exactly."""


class Shrunk[Item](NamedTuple):
    """The remaining ``items``. ``is_complete`` means that each was tried: a monotone predicate then needs them all."""

    items: list[Item]
    is_complete: bool


def shrink[Item](
    items: Iterable[Item], holds: Callable[[list[Item]], bool], budget: float = math.inf, *, from_end: bool = False
) -> Shrunk[Item]:
    """Return a subsequence of ``items`` for which ``holds`` is still true.

    Earlier items are removed first, or later ones with ``from_end``. The caller vouches for all ``items`` together. The
    first trial has none, and the last accepted one is the result. ``budget`` limits the items of all trials together. A
    predicate with its own measure of work raises ``Exhausted`` instead. In both cases, the result is the best so far.
    """
    kept = list(items)
    try:
        if not kept or holds([]):
            return Shrunk([], is_complete=True)

        for length in _chunk_lengths(kept):
            for rest in _removals(kept, length, from_end=from_end):
                budget -= len(rest)
                if budget < 0:
                    return Shrunk(kept, is_complete=False)
                if rest and holds(rest):
                    kept[:] = rest
    except Exhausted:
        return Shrunk(kept, is_complete=False)
    return Shrunk(kept, is_complete=True)


def without_chunks[Item](items: Sequence[Item]) -> Iterator[tuple[Item, ...]]:
    """Yield the trials that ``shrink`` makes if it accepts none. Longer chunks go first, and among those later ones."""
    if not items:
        return

    yield ()
    kept = list(items)
    for length in sorted(_chunk_lengths(kept), reverse=True):
        trials = [tuple(rest) for rest in _removals(kept, length) if rest]
        yield from reversed(trials)


def _removals[Item](kept: list[Item], length: int, *, from_end: bool = False) -> Iterator[list[Item]]:
    """Yield ``kept`` without each chunk in turn. The caller accepts a trial by copying it into ``kept``."""
    passed = 0
    while passed < len(kept):
        count = len(kept)
        start = count - passed - length if from_end else passed
        yield kept[: max(start, 0)] + kept[start + length :]

        # After an accepted trial, the next chunk has moved into the place of the removed one.
        if len(kept) == count:
            passed += length


def _chunk_lengths[Item](kept: list[Item]) -> Iterator[int]:
    """Yield the length of the chunks in each round, which depends on how many items are left by then."""
    length = len(kept)
    while length > 1:
        length = 1 if len(kept) <= FEW_ITEMS else (min(length, len(kept)) + 1) // 2
        yield length
    if len(kept) <= FEW_ITEMS:
        yield 2  # some can only go together, such as an acquire and its release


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
