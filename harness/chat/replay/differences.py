"""Describes commands, and the difference between two responses, in a few words."""

from __future__ import annotations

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
    return f"{name} {shortened(txn_id)}" if isinstance(txn_id, str) else name


def shortened(value: object, limit: int = MAX_TEXT_CHARACTERS) -> str:
    """Return a value as text for a report, with ids and secrets abbreviated."""
    text = _LONG_WORD.sub(r"\1..\2", _LONG_NUMBER.sub(r"#\1", str(value)))
    return text if len(text) <= limit else text[:limit] + "..."


def _parts(value: Any) -> dict[Any, Any]:
    if isinstance(value, tuple | list):
        return dict(zip(getattr(value, "_fields", range(len(value))), value, strict=True))
    return value if isinstance(value, dict) else {}


def _path_to_difference(found: Any, wanted: Any) -> tuple[Any, ...]:
    ours, theirs = (_parts(found), _parts(wanted)) if type(found) is type(wanted) else ({}, {})
    for key in (*theirs, *ours):
        if ours.get(key) != theirs.get(key):
            return key, *_path_to_difference(ours.get(key), theirs.get(key))
    return ()


def _value_at(path: tuple[Any, ...], value: Any) -> str:
    for key in path:
        value = _parts(value).get(key, ABSENT)
    text = shortened(sorted(value) if isinstance(value, frozenset) else value, MAX_VALUE_CHARACTERS)
    return text + "}" if isinstance(value, dict) and text.endswith("...") else text


def outcome_of(answer: Any) -> str:
    """Return "success" or the name of the error in a reply or an HTTP response."""
    error = _parts(answer).get("reason") or _parts(answer).get("type")
    return f"the error {error.rpartition(':')[2]}" if error else "success"


def contrast(found: Any, wanted: Any) -> tuple[str, Callable[[Any], str]]:
    """Describe the first difference of two unequal values. Also return a function that shows that part of a value."""
    show: Callable[[Any], str] = outcome_of
    label = ""
    if outcome_of(found) == outcome_of(wanted):
        path = _path_to_difference(found, wanted)
        show = partial(_value_at, path)
        label = ".".join(map(str, path)) + " = " if path else ""
    required = "has no such item" if show(wanted) == ABSENT else f"requires {show(wanted)}"
    return f"{label}{show(found)}, but the specification {required}", show
