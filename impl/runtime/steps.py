"""Splits a long loop into steps, so that it does not block the event loop."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from itertools import islice
from typing import TypeVar

from impl.runtime.event_loop import next_turn

T = TypeVar("T")


async def in_steps(items: Iterable[T], size: int) -> AsyncIterator[list[T]]:
    """Yield the items in lists of at most ``size``, and let other tasks run after each full list."""
    remaining = iter(items)
    while step := [*islice(remaining, size)]:
        yield step
        if len(step) == size:
            await next_turn()
