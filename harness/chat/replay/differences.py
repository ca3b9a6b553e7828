"""Describes commands, and the difference between two responses, in a few words."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

MAX_TEXT_CHARACTERS = 160
MAX_VALUE_CHARACTERS = 60

ABSENT = "absent"

_LONG_NUMBER = re.compile(r"\b[0-9]{6,}([0-9]{5})\b")
_LONG_WORD = re.compile(r"([\w$=,+-]{4})[\w$=,+-]{20,}([\w-]{4})")


def name_of(command: Any) -> str:
    """Return a command's type and, if it has them, its kind and its transaction id."""
    name = type(command).__name__
    if hasattr(command, "kind"):
        name += f"({command.kind})"
    txn_id = getattr(command, "txn_id", None)
    if isinstance(txn_id, str):
        name += f" {shortened(txn_id)}"
    return name


def shortened(value: object, limit: int = MAX_TEXT_CHARACTERS) -> str:
    """Return a value as text for a report, with ids and secrets abbreviated."""
    text = _LONG_NUMBER.sub(r"#\1", str(value))
    text = _LONG_WORD.sub(r"\1..\2", text)
    if len(text) > limit:
        return text[:limit] + "..."
    return text


def _parts(value: Any) -> dict[Any, Any]:
    """Return the items of a container by key, field name or index. Other values have none."""
    if isinstance(value, dict):
        return value
    if isinstance(value, tuple | list):
        keys = getattr(value, "_fields", range(len(value)))
        return dict(zip(keys, value, strict=True))
    return {}


def _path_to_difference(actual: Any, expected: Any) -> tuple[Any, ...]:
    """Return the keys that lead to the first part in which two values differ."""
    if type(actual) is not type(expected):
        return ()

    actual_parts = _parts(actual)
    expected_parts = _parts(expected)
    for key in (*expected_parts, *actual_parts):
        if actual_parts.get(key) != expected_parts.get(key):
            return key, *_path_to_difference(actual_parts.get(key), expected_parts.get(key))
    return ()


def _value_at(path: tuple[Any, ...], value: Any) -> str:
    """Follow the keys in ``path`` into a nested value, and return that part as short text for a report."""
    for key in path:
        value = _parts(value).get(key, ABSENT)
    if isinstance(value, frozenset):
        value = sorted(value)

    text = shortened(value, MAX_VALUE_CHARACTERS)
    if isinstance(value, dict) and len(text) > MAX_VALUE_CHARACTERS:  # it was cut off
        text += "}"
    return text


def outcome_of(answer: Any) -> str:
    """Return "success" or the name of the error in a reply or an HTTP response."""
    fields = _parts(answer)
    error = fields.get("reason") or fields.get("type")
    if not error:
        return "success"
    _, _, name = error.rpartition(":")  # a problem type has a prefix
    return f"the error {name}"


def contrast(actual: Any, expected: Any) -> tuple[str, Callable[[Any], str]]:
    """Return a description of the first difference between two unequal responses, and a formatting function.

    The function takes any response and returns, as text, the part in which these two differ.
    """
    show: Callable[[Any], str] = outcome_of
    label = ""
    if outcome_of(actual) == outcome_of(expected):
        path = _path_to_difference(actual, expected)
        show = partial(_value_at, path)
        if path:
            label = ".".join(map(str, path)) + " = "

    required = "has no such item" if show(expected) == ABSENT else f"requires {show(expected)}"
    return f"{label}{show(actual)}, but the specification {required}", show
