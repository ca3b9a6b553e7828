"""Functions of adapters: those that wait for trio run here, those that block run in threads.

A thread cannot be interrupted. When nobody waits for its result any more, it goes on, and its connection must not be
touched by anybody else until it ends: client libraries crash over that. So the thread itself then cleans up.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from threading import Lock
from typing import Any

import trio

_LIMITER = trio.CapacityLimiter(1000)
"""None waits for another one: an abandoned thread lasts as long as its library waits."""

CLOSE_TIMEOUT_S = 0.5


class AdapterCrashed(BaseException):
    """An adapter ran out of memory. Not an ``Exception``: those only mean that one call has failed."""


async def answer_of(
    function: Callable[..., Any], *arguments: Any, if_late: Callable[[Any], object] = lambda result: None
) -> Any:
    """The result of an adapter's function.

    If the caller is cancelled while a thread is at work, the thread calls ``if_late`` with its result at its end, or
    with None after an error. ``if_late`` may return an awaitable, which then runs in trio."""
    try:
        return await _answer_of(function, arguments, if_late)
    except MemoryError as error:
        raise AdapterCrashed("the adapter raised MemoryError") from error


async def _answer_of(function: Callable[..., Any], arguments: tuple[Any, ...], if_late: Callable[[Any], object]) -> Any:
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
            with lock:  # so that just one of the two cleans up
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
