"""Sorts millions of items in short calls, because a thread holds the GIL for the whole of one call to ``sorted``.

The items are sorted in *runs*. Samples of the runs then divide all items into ranges of about the size of a run, and
each range is sorted by itself.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import batched
from math import isqrt

MIN_RUN_ITEMS = 4096
"""A call on this many items takes about a millisecond."""

RUN_ITEMS_PER_ROOT = 8
"""Each range visits each run. So that this takes linear time, runs grow with the square root of the item count."""


def sorted_in_pieces(items: Iterable[bytes], count: int) -> Iterator[list[bytes]]:
    """Yield lists whose concatenation is ``sorted(items)``. There are ``count`` items."""
    run_items = max(MIN_RUN_ITEMS, RUN_ITEMS_PER_ROOT * isqrt(count))
    runs = [sorted(run) for run in batched(items, run_items, strict=False)]
    if len(runs) < 2:
        yield from runs
        return

    for bound in _upper_bounds(runs, run_items):
        piece = []
        for run in runs:
            end = bisect_right(run, bound)
            piece += run[:end]
            del run[:end]  # now, because freeing all items at once would also be one long call
        yield sorted(piece)


def _upper_bounds(runs: list[list[bytes]], run_items: int) -> list[bytes]:
    """Return the last item of each range."""
    samples = [sample for run in runs for sample in run[:: run_items // len(runs)]]
    ordered = [sample for piece in sorted_in_pieces(samples, len(samples)) for sample in piece]
    return [*ordered[:: len(runs)], max(run[-1] for run in runs)]
