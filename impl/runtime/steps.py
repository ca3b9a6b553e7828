"""Splits a long loop into steps, so that it does not block the event loop."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterable, Iterator
from io import BytesIO
from itertools import islice
from typing import Final, TypeVar

from impl.runtime.event_loop import give_way, next_turn

STEP_BYTES: Final = 256 * 1024
"""The part of a large response that is encoded, hashed or sent per step: about 1 ms."""

JOINED_ITEMS: Final = 16
"""The items that are encoded between two checks of a step's size. With the longest texts, they take 400 KB."""

T = TypeVar("T")


async def in_steps(items: Iterable[T], size: int) -> AsyncIterator[list[T]]:
    """Yield the items in lists of at most ``size``, and let other tasks run after each full list."""
    remaining = iter(items)
    while step := [*islice(remaining, size)]:
        yield step
        if len(step) == size:
            await next_turn()


async def join_in_steps(before: bytes, items: Iterator[bytes], after: bytes, step_items: float = math.inf) -> bytes:
    """Join non-empty items with commas, between ``before`` and ``after``. ``items`` should encode them on demand.

    Other tasks run after about ``step_items`` items or ``STEP_BYTES``.
    """
    joined = BytesIO()  # unlike a final ``join``, it copies the whole at no point
    joined.write(before)
    group_items = int(min(JOINED_ITEMS, step_items))
    separator = b""
    done_items = 0
    done_bytes = 0

    while group := b",".join(islice(items, group_items)):
        joined.write(separator)
        separator = b","
        done_bytes += joined.write(group)
        done_items += group_items
        if done_items >= step_items or done_bytes >= STEP_BYTES:
            await give_way()
            done_items = 0
            done_bytes = 0

    joined.write(after)
    return joined.getvalue()
