"""Limits the time that work may go without progress. Work that grows with the data cannot have a fixed time limit."""

from collections.abc import Awaitable, Callable

import trio

from telegraft.impl.runtime.output import leaf_exceptions

POLL_S = 1.0


async def run_until_stalled[T](
    work: Callable[[], Awaitable[T]], progress: Callable[[], Awaitable[object]], timeout_s: float
) -> T | None:
    """Return the result of ``work``, or cancel it and return None once ``progress``, which is called every ``POLL_S``,
    has returned the same value for ``timeout_s``. An exception of either propagates without a group.

    A pause of the process between two calls counts as ``POLL_S``, because the work could not advance in it either."""
    result = None

    async def watch() -> None:
        seen = None
        left_s = timeout_s
        while left_s > 0:
            pause_s = min(POLL_S, left_s)
            await trio.sleep(pause_s)
            left_s -= pause_s

            asked_s = trio.current_time()
            latest = seen
            with trio.move_on_after(max(left_s, POLL_S)):
                latest = await progress()
            left_s -= trio.current_time() - asked_s
            if latest != seen:
                seen = latest
                left_s = timeout_s
        nursery.cancel_scope.cancel()

    try:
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
