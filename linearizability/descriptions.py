"""Operations and states in sentences."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

from linearizability.history import Operation

Value = TypeVar("Value")

WORDS_MOST = 160
"""Longer descriptions of states and operations are cut in the middle: the ends of queues, logs and texts tell most."""


def shortened(words: str) -> str:
    """On one line, and without the middle if it is long."""
    words = " ".join(words.split())
    if len(words) <= WORDS_MOST:
        return words
    half = WORDS_MOST // 2
    first, last = words[:half], words[-half:]
    if ", " in first[half // 2 :] and ", " in last[: half // 2]:  # a list: part of a number would pass for another one
        first, last = first[: first.rindex(", ") + 1], last[last.index(", ") + 2 :]
    return f"{first} ... {last}"


def in_reading_order(values: Iterable[Value]) -> list[Value]:
    """Values of any kinds, sorted for people: numbers by size, tuples by their parts, the rest as it is written."""
    return sorted(
        values, key=lambda value: [*map(_place, value if isinstance(value, tuple) else (value,)), _place(value)]
    )


def _place(value: object) -> tuple[int, object]:
    if isinstance(value, int | float) and value == value:  # not NaN, which has no place among numbers
        return 0, value
    return 1, repr(value)


def named(op: Operation, describe: Callable[[Operation], str]) -> str:
    """An operation in the middle of a sentence."""
    return f"operation {op.index} of process {op.process} ({shortened(describe(op))})"
