"""Calls the methods of an adapter whose errors are normal while nodes are down."""

from collections.abc import Callable
from typing import Any

from telegraft.harness.systems.adapter_calls import call_adapter, describe_error
from telegraft.harness.systems.system import Site, System
from telegraft.harness.workloads.words import words_of


async def query(method: Callable[[Any], Any], where: Site | dict[int, Site]) -> tuple[Any, Exception | None]:
    """Return (result, None) or (None, error)."""
    try:
        return await call_adapter(method, where), None
    except Exception as error:
        return None, error


def describe_call(system: System, method: str, answer: Any, error: Exception | None) -> str:
    """Return a sentence that says what a method of the system returned, or with which error it failed."""
    end = f"returned {answer!r}" if error is None else f"failed: {describe_error(error)}"
    return f"{words_of(system).of(method)} {end}"
