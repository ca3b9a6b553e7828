"""Waits until a thread can start. A limit on tasks or a lack of memory passes, as a full disk does."""

from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any

import structlog
import trio

RETRY_S = 0.1

log = structlog.get_logger()


async def pause_at_early_end(error: Exception, *, is_first: bool) -> None:
    if is_first:
        log.warning(
            "a thread cannot start; will retry",
            error=str(error),
            do="free memory, or raise the limits on tasks and open files (TasksMax= and LimitNOFILE= of systemd)",
        )
    await trio.sleep(RETRY_S)


async def run_once_started[T](
    run_on_thread: Callable[[Callable[[], T]], Awaitable[T]], function: Callable[..., T], /, *arguments: Any
) -> T:
    """Pass a call to ``run_on_thread``, and again for as long as that cannot start its thread."""
    has_begun = False

    def call() -> T:
        nonlocal has_begun
        has_begun = True
        return function(*arguments)

    failures = count()
    while True:
        try:
            return await run_on_thread(call)
        except RuntimeError as error:
            if has_begun:
                raise
            await pause_at_early_end(error, is_first=next(failures) == 0)
