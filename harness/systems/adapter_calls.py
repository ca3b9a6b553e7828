"""Calls the functions of an adapter, async ones in trio and blocking ones in threads, and describes their errors.

A thread cannot be interrupted. It keeps running after its caller is cancelled, and client libraries crash if another
thread touches its connection meanwhile. So an abandoned thread closes the connection itself.
"""

from __future__ import annotations

import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from pathlib import Path
from threading import Lock
from typing import Any

import trio

from harness.systems.system import NotDone

_LIMITER = trio.CapacityLimiter(1000)
"""Effectively unlimited: an abandoned thread lives as long as its library blocks, and must not delay others."""

CLOSE_TIMEOUT_S = 0.5


MODULE = "telegraft_system_"
"""Prefix of the module names of adapters that are loaded from files."""


class AdapterCrashed(BaseException):
    """An adapter ran out of memory. It is not an ``Exception``, which would count as one failed call."""


async def call_adapter(
    function: Callable[..., Any], *arguments: Any, if_late: Callable[[Any], object] = lambda result: None
) -> Any:
    """Call an adapter function and return its result.

    If the caller is canceled during a blocking call, the thread later calls ``if_late`` with the result, or with None
    after an error. If ``if_late`` returns an awaitable, it runs in trio.
    """
    try:
        return await _call_adapter(function, arguments, if_late)
    except MemoryError as error:
        raise AdapterCrashed("the adapter raised MemoryError") from error


async def _call_adapter(
    function: Callable[..., Any], arguments: tuple[Any, ...], if_late: Callable[[Any], object]
) -> Any:
    if iscoroutinefunction(function):
        return await function(*arguments)
    lock, token = Lock(), trio.lowlevel.current_trio_token()
    is_over = is_late = False
    result: Any = None

    def work() -> Any:
        nonlocal is_over, result
        try:
            result = function(*arguments)
            return result
        finally:
            with lock:  # exactly one of the thread and the caller cleans up
                is_over, has_to = True, is_late
            if has_to:
                clean_up()

    def clean_up() -> None:
        with suppress(Exception):
            if isawaitable(rest := if_late(result)):
                try:
                    trio.from_thread.run(_finish, rest, trio_token=token)
                except trio.RunFinishedError:
                    if iscoroutine(rest):
                        rest.close()

    try:
        answer = await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=_LIMITER)
    except trio.Cancelled:
        with lock:
            is_late = True
            has_missed_it = is_over
        if has_missed_it:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(clean_up, abandon_on_cancel=True, limiter=_LIMITER)
        raise
    return await answer if isawaitable(answer) else answer


async def _finish(closing: Awaitable[object]) -> None:
    with trio.move_on_after(CLOSE_TIMEOUT_S):
        await closing


def describe_error(error: BaseException) -> str:
    """Format an error as ``KeyError: 'value' (my_service.py, line 41)``. The location is omitted for ``NotDone``,
    ``OSError`` and errors that did not pass through an adapter file."""
    said = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    if isinstance(error, NotDone | OSError):
        return said
    own = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if str(frame.f_globals.get("__name__")).startswith(MODULE)
    ]
    return f"{said} ({Path(own[-1][0]).name}, line {own[-1][1]})" if own else said
