"""Calls the callbacks that a program gives to the client."""

from collections.abc import Callable
from inspect import iscoroutine


async def notify(callback: Callable[..., object] | None, *arguments: object) -> None:
    """Call a callback, which may be an async function."""
    if callback is not None:
        result = callback(*arguments)
        if iscoroutine(result):
            await result
