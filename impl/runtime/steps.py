"""Splits a long loop into steps, so that it does not block the event loop."""

import math
from collections.abc import AsyncIterator, Iterable, Iterator
from io import BytesIO
from itertools import islice
from typing import Final

import trio

from telegraft.impl.runtime.byte_limit import STEP_BYTES
from telegraft.impl.runtime.event_loop import current_time, give_way, is_installed, next_turn

JOINED_ITEMS: Final = 16
"""The items that are encoded between two checks of a step's size. With the longest texts, they take 400 KB."""

PAUSE_PER_DELAY: Final = 4
"""The pause after a log entry of bulk work, as a multiple of the time by which that entry was delayed."""

MIN_DELAY_S: Final = 0.003
"""Shorter delays also occur in an idle cluster."""

MAX_ENTRY_PAUSE_S: Final = 0.1
"""The longest such pause, so that the work advances under any load."""


async def in_steps[T](items: Iterable[T], size: int) -> AsyncIterator[list[T]]:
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
    began_s = math.inf  # most lists take one step, and need no clock

    while group := b",".join(islice(items, group_items)):
        joined.write(separator)
        separator = b","
        done_bytes += joined.write(group)
        done_items += group_items
        if done_items >= step_items or done_bytes >= STEP_BYTES:
            began_s = min(began_s, current_time())
            await give_way(began_s)
            done_items = 0
            done_bytes = 0

    joined.write(after)
    return joined.getvalue()


class EntryPacer:
    """Slows down a request that writes a series of log entries, while the cluster is congested.

    Each entry loads every node, and ``give_way`` sees only this one. But congestion anywhere makes an entry take longer
    than the fastest of the series, whereas a slow disk or network delays all of them alike.
    """

    def __init__(self) -> None:
        self._fastest_s = math.inf

    async def pause(self, entry_s: float) -> None:
        """Wait before the next entry, given how long the last one took."""
        self._fastest_s = min(self._fastest_s, entry_s)
        delay_s = entry_s - self._fastest_s
        if delay_s > MIN_DELAY_S and is_installed():  # simulated delays do not come from load
            await trio.sleep(min(PAUSE_PER_DELAY * delay_s, MAX_ENTRY_PAUSE_S))
        else:
            await give_way()
