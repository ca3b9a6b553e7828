"""States what the storage must do, and says in one sentence how a value differs from the promised one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from harness.chat.replay.differences import shortened
from harness.simulation.checks.stored_log import LogState
from impl.raft.messages import Base, Entry

SHOWN_ITEMS = 4
SHOWN_BYTES = 16


class BrokenPromise(Exception):
    """The message says what the storage should have done."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise BrokenPromise(problem)


def require_equal(subject: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise BrokenPromise(_difference(subject, actual, expected))


def require_within(subject: str, actual: float, least: float, most: float) -> None:
    if not least <= actual <= most:
        raise BrokenPromise(f"{subject} should be from {least:g} to {most:g}, but is {actual:g}")


def _difference(subject: str, actual: object, expected: object) -> str:
    """Describe two unequal values or, if their descriptions are alike, the first part in which they differ."""
    if _describe(actual) == _describe(expected):
        if isinstance(actual, bytes) and isinstance(expected, bytes):
            offset = next(offset for offset, byte in enumerate(actual) if byte != expected[offset])
            return f"byte {offset} of {subject} is wrong"
        actual_parts = _parts(actual)
        for name, part in _parts(expected).items():
            if actual_parts.get(name) != part:
                return _difference(f"{name} of {subject}", actual_parts.get(name), part)
    return f"{subject} should be {_describe(expected)}, but is {_describe(actual)}"


def _parts(value: Any) -> dict[str, object]:
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    elif isinstance(value, LogState):
        value = value._asdict()

    if isinstance(value, Mapping):
        return {f"the {name}": part for name, part in value.items()}
    if isinstance(value, tuple | list):
        return {f"item {number}": part for number, part in enumerate(value, 1)}
    return {}


def _describe(value: object) -> str:
    match value:
        case LogState():
            return f"one with {value}"
        case Entry() | Base():
            return f"entry {value.index} of term {value.term}"
        case bytes() if len(value) > SHOWN_BYTES:
            return f"{len(value)} bytes"
        case bytes():
            return repr(value)
        case [] | "":
            return "empty"
        case [Entry() as first, *_, Entry() as last]:
            return f"entries {first.index} to {last.index}"
        case [*items] if len(items) > SHOWN_ITEMS:
            return f"{len(items)} items"
        case [*items]:
            return f"({', '.join(map(_describe, items))})"
        case msgspec.Struct():
            return f"a value of type {type(value).__name__}"
        case type():
            return value.__name__
    return shortened(value)
