"""Searches seeds for a run that shows an event, such as an injected bug taking effect.

Any product change can alter the run of a seed. A test therefore names a known good seed, which is tried first, and
falls back to others.
"""

from collections.abc import Callable, Iterable, Iterator

MAX_SEEDS = 12
"""The number of seeds to try before failing."""


def seeds_from(known: int, count: int = MAX_SEEDS) -> Iterator[int]:
    """Yield ``count`` seeds, starting with ``known``."""
    yield known
    yield from [seed for seed in range(count) if seed != known][: count - 1]


def first_found[T](seeds: Iterable[int], look: Callable[[int], T | None]) -> T:
    """Call ``look`` on each seed and return its first result other than None. Raises ``AssertionError`` otherwise."""
    tried = []
    for seed in seeds:
        result = look(seed)
        if result is not None:
            return result
        tried.append(seed)
    raise AssertionError(f"the event did not occur with any of the seeds {tried}")
