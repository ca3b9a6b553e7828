"""Looking for a run in which something happens: a planted bug shows, a rare event occurs.

What happens in the run of a seed depends on everything that takes a turn in it, so any change of the product may move
an event to the run of another seed. A test therefore names the seed in whose run the event is known to occur. That one
is tried first, and usually the only one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")

MOST_SEEDS = 12
"""Seeds that are tried before the event counts as missing."""


def seeds_from(known: int, count: int = MOST_SEEDS) -> Iterator[int]:
    """The known seed, and then others."""
    yield known
    yield from [seed for seed in range(count) if seed != known][: count - 1]


def first_found(seeds: Iterable[int], look: Callable[[int], T | None]) -> T:
    """The first result of ``look`` that is not None. Raises ``AssertionError`` if there is none."""
    tried = []
    for seed in seeds:
        if (found := look(seed)) is not None:
            return found
        tried.append(seed)
    raise AssertionError(f"it does not happen with any of the seeds {tried}")
