"""Compares logged values with those of a model, and writes a model's values as a program would.

JSON has no sets, enums or records, so the model's value decides how a logged one is read.
"""

from __future__ import annotations

from base64 import b64encode
from collections import UserString
from collections.abc import Collection, Mapping, Sequence, Set
from enum import Enum, Flag
from math import isfinite
from typing import Any

from model_checks.counterexamples.notation import fields_of, object_fields, text_of

ANY = "_"
"""Stands for a value that the program does not know."""


def folded(name: str) -> str:
    """Return a name without the conventions of a language, so that ``workerID`` is ``worker_id``."""
    return name.replace("_", "").replace("-", "").casefold()


def resolve(name: str, known: Collection[str]) -> str | None:
    """Return the one known name that a logged name stands for, or None."""
    if name in known:
        return name
    similar = [each for each in known if folded(each) == folded(name)]
    return similar[0] if len(similar) == 1 else None


def matches(logged: Any, value: Any) -> bool:
    """Return whether ``logged``, which is from JSON or from the text of an action, denotes a value of the model."""
    if logged == ANY:
        return True
    if isinstance(value, Enum):
        return _member(logged, type(value)) is value or (type(logged) is int and logged == value.value)
    if value is None:
        return logged in (None, "null")
    if isinstance(value, bool):
        return logged is value or logged == str(value).lower()
    if isinstance(value, int | float):
        return not isinstance(logged, bool) and logged in (value, str(value))  # the keys of objects are strings
    if isinstance(value, bytes):
        return logged in (value, b64encode(value).decode())
    if (fields := fields_of(value)) is not None:
        return _matches_record(logged, value, fields)
    if isinstance(value, str | UserString):
        return bool(logged == value)
    if isinstance(value, Sequence | Set | Mapping):
        return _matches_collection(logged, value)
    if isinstance(logged, dict) and (fields := object_fields(value)):
        return matches_fields(logged, fields)
    return bool(logged == value) or logged == as_logged(value)


def as_logged(value: Any) -> Any:
    """Return the JSON value that ``matches`` a value of the model, and is the same in every process."""
    if isinstance(value, Enum):
        return value.value if isinstance(value, Flag) else value.name
    if isinstance(value, UserString) or (isinstance(value, float) and not isfinite(value)):
        return str(value)
    if value is None or isinstance(value, int | float | str):
        return value
    if isinstance(value, bytes):
        return b64encode(value).decode()

    fields = fields_of(value)
    if fields is not None or (fields := object_fields(value)):
        return {name: as_logged(inner) for name, inner in fields.items()}
    if isinstance(value, Sequence):
        return list(map(as_logged, value))
    if isinstance(value, Mapping) and all(type(key) is str for key in value):
        return {key: as_logged(value[key]) for key in sorted(value)}
    if isinstance(value, Set | Mapping):
        return list(map(as_logged, sorted(value.items() if isinstance(value, Mapping) else value, key=text_of)))
    kind: Any = type(value)
    return text_of(value) if kind.__str__ is object.__str__ else str(value)


def matches_fields(logged: Mapping[str, Any], fields: Mapping[str, Any]) -> bool:
    """Return whether each logged field exists and has its value."""
    for key, inner in logged.items():
        name = resolve(key, fields)
        if name is None or not matches(inner, fields[name]):
            return False
    return True


def _member(logged: Any, kind: type[Enum]) -> Enum | None:
    for member in kind:
        if logged is member or matches(logged, member.value):
            return member
    if not isinstance(logged, str):
        return None
    name = resolve(logged.removeprefix(f"{kind.__name__}."), kind.__members__)
    return None if name is None else kind[name]


def _matches_record(logged: Any, record: Any, fields: Mapping[str, Any]) -> bool:
    if isinstance(logged, dict):
        return matches_fields(logged, fields)
    if (written := fields_of(logged)) is not None:
        return type(logged) is type(record) and matches_fields(written, fields)
    return _matches_in_order(logged, list(fields.values()))


def _matches_collection(logged: Any, value: Collection[Any]) -> bool:
    if logged is None:  # an empty slice or map of Go
        return not value

    elements = list(value.items() if isinstance(value, Mapping) else value)
    if isinstance(logged, dict):
        if elements and all(isinstance(each, tuple) and len(each) == 2 for each in elements):
            return _matches_in_any_order(list(logged.items()), elements)
        members = _set_members(logged)
        return members is not None and _matches_in_any_order(members, elements)
    if isinstance(value, Sequence):
        return _matches_in_order(logged, elements)
    return isinstance(logged, list | tuple | frozenset) and _matches_in_any_order(list(logged), elements)


def _set_members(logged: dict[str, Any]) -> list[str] | None:
    """Return the members of a set that is written as Go's ``map[T]bool`` or ``map[T]struct{}``, or None."""
    if not all(isinstance(mark, bool) or mark == {} for mark in logged.values()):
        return None
    return [key for key, mark in logged.items() if mark is not False]


def _matches_in_order(logged: Any, values: Sequence[Any]) -> bool:
    return isinstance(logged, list | tuple) and len(logged) == len(values) and all(map(matches, logged, values))


def _matches_in_any_order(logged: Sequence[Any], values: Sequence[Any]) -> bool:
    if len(logged) != len(values):
        return False
    if all(type(each) in (int, str) for each in (*logged, *values)):
        is_equal = len(set(values)) == len(values) and set(logged) == set(values)
        if is_equal:
            return True

    # A partial record can fit several values, so this is a bipartite matching, by augmenting paths.
    partners: dict[int, Any] = {}

    def place(element: Any, tried: set[int]) -> bool:
        for at in sorted(range(len(values)), key=partners.__contains__):
            if at in tried or not matches(element, values[at]):
                continue
            tried.add(at)
            if at not in partners or place(partners[at], tried):
                partners[at] = element
                return True
        return False

    return all(place(element, set()) for element in logged)


def converted(logged: Any, example: Any) -> Any:
    """Return a logged value in the types of an example, as far as they fit. Only explanations depend on this guess."""
    if matches(logged, example):
        return example
    if isinstance(example, Enum):
        member = _member(logged, type(example))
        return logged if member is None else member
    if type(example) is int and isinstance(logged, str) and logged.removeprefix("-").isdecimal():
        return int(logged)
    if isinstance(example, bool) and logged in ("true", "false"):
        return logged == "true"

    if (fields := fields_of(example)) is not None and isinstance(logged, dict | list):
        pairs = logged.items() if isinstance(logged, dict) else zip(fields, logged, strict=False)
        given = {resolve(key, fields): inner for key, inner in pairs}
        return type(example)(**{name: converted(given.get(name, ANY), inner) for name, inner in fields.items()})

    if isinstance(example, frozenset) and isinstance(logged, dict):
        logged = _set_members(logged) or list(logged.items())
    if type(logged) not in (list, tuple):
        return logged
    if isinstance(example, tuple) and len(example) == len(logged):
        return tuple(map(converted, logged, example))
    sample = next(iter(example), None) if isinstance(example, tuple | frozenset) else None
    elements = (converted(each, sample) for each in logged)
    return frozenset(elements) if isinstance(example, frozenset) else tuple(elements)
