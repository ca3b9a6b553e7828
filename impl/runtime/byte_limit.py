"""Bounds a step of work by the size of its items. A count is not enough: one text can be as long as a thousand."""

from collections.abc import Callable, Iterable
from typing import Final

STEP_BYTES: Final = 256 * 1024
"""The data that the event loop reads, encodes, hashes or sends for one client per step: about 1 ms."""


def take_bytes[T](
    items: Iterable[T], size_of: Callable[[T], int], limit_bytes: int = STEP_BYTES
) -> tuple[list[T], bool]:
    """Take items until their sizes reach the limit. Return them, and whether it was reached.

    The item that reaches the limit is included, so every step advances. An iterator keeps the items that follow it.
    """
    taken = []
    for item in items:
        taken.append(item)
        limit_bytes -= size_of(item)
        if limit_bytes <= 0:
            return taken, True
    return taken, False
