"""Limits the time that work may go without progress. Work that grows with the data cannot have a fixed time limit."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from telegraft.impl.runtime.output import leaf_exceptions

POLL_S = 1.0

T = TypeVar("T")


async def run_until_stalled(
    work: Callable[[], Awaitable[T]], progress: Callable[[], Awaitable[object]], timeout_s: float
) -> T | None:
    """Return the result of ``work``, or cancel it and return None once ``progress``, which is called every ``POLL_S``,
    has returned the same value for ``timeout_s``. An exception of either propagates without a group."""
    result = None

    async def watch() -> None:
        seen = None
        while True:
            await trio.sleep(POLL_S)
            if (latest := await progress()) != seen:
                seen = latest
                scope.deadline = trio.current_time() + timeout_s

    try:
        with trio.move_on_after(timeout_s) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch)
                result = await work()
                nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        errors = [error for error in leaf_exceptions(group) if not isinstance(error, trio.Cancelled)]
        if not errors:
            raise
        raise errors[0] from errors[0].__cause__
    return result
