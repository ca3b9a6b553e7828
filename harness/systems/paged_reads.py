"""Notices reads that return only one page of a set or of a bank, which looks like lost writes or lost money."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from harness.systems.read_values import recorded_calls

MIN_PAGE_SIZE = 5


def page_size_of_sets(history: Path) -> int | None:
    """Return the size at which every set has stopped growing, although they have had different numbers of adds."""
    acknowledged: Counter[str] = Counter()
    last_sizes: Counter[str] = Counter()
    largest = 0
    for kind, request, reply in recorded_calls(history):
        if kind == "ok" and request.f == "add":
            acknowledged[request.key] += 1
        elif kind == "ok" and isinstance(reply, list):
            last_sizes[request.key] = len(reply)
            largest = max(largest, len(reply))

    beyond_page = {adds for adds in acknowledged.values() if adds > largest}
    are_pages_full = all(last_sizes[key] >= min(adds, largest) for key, adds in acknowledged.items())
    return largest if largest >= MIN_PAGE_SIZE and len(beyond_page) > 1 and are_pages_full else None


def page_size_of_bank(history: Path) -> int | None:
    """For a bank in which new accounts have appeared, return their number if it is the same in every read."""
    replies = (reply for _, request, reply in recorded_calls(history) if request.f != "transfer")
    sizes = {len(reply) for reply in replies if isinstance(reply, list | dict)}
    return sizes.pop() if len(sizes) == 1 else None
