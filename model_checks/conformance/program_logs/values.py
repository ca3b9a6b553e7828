"""Compares logged values with those of a model, and writes a model's values as a program would.

JSON has no sets, enums or records, so the model's value decides how a logged one is read. A logged value may also
name its class, and then fits no other.
"""

from base64 import b64encode
from collections import UserString
from collections.abc import Collection, Mapping, Sequence, Set
from enum import Enum, Flag
from functools import lru_cache
from itertools import repeat
from math import isfinite
from typing import Any, NamedTuple

from linearizability.values.maps import MAP_TYPES
from telegraft.model_checks.explorer.notation import fields_of, object_fields, text_of

ANY = "_"
"""Stands for a value that the program does not know."""

CLASS = "@class"
"""The key that names the class of a record. It is no identifier, so hardly any record has such a field."""


class Unnamed(NamedTuple):
    """A record or an enum's member of the model, which a logged value has matched, though it may fit another."""

    kind: type
    fields: frozenset[str] | None = None  # those that were logged; None for an array
    member: Any = None  # as it was logged
    name: str | None = None  # of a record's class, as it was logged; other classes may have it too


def class_names(kind: type) -> tuple[str, ...]:
    """Return the names by which a log may refer to a class, from the shortest to the most exact."""
    scoped = kind.__qualname__.replace("<locals>.", "")
    return kind.__name__, scoped, f"{kind.__module__}.{scoped}"


def distinct_text(value: Any, logged: Any = None) -> str:
    """Format a value so that ``Commit.Done()`` differs from ``Abort.Done()``, and from a class in ``logged``."""
    written = repr(logged)

    def class_name(kind: type) -> str:
        _, scoped, full = class_names(kind)
        return full if f".{scoped}" in written else scoped

    return text_of(value, class_name=class_name)


def class_key(fields: Collection[str]) -> str:
    """Return the key for the class of a record. If a field has that name, the key gets another ``@``."""
    key = CLASS
    while key in fields:
        key = f"@{key}"
    return key


def names_other_class(logged: Mapping[str, Any], kind: type, fields: Collection[str]) -> bool:
    name = logged.get(class_key(fields), ANY)
    return name != ANY and name not in class_names(kind)


def record_fields(value: Any) -> Mapping[str, Any] | None:
    """Return the fields of a value that is logged as an object, unless it is a mapping."""
    if isinstance(value, Enum):
        return None
    fields = fields_of(value)
    return object_fields(value) if fields is None else fields


@lru_cache(maxsize=4096)
def folded(name: str) -> str:
    """Return a name without the conventions of a language, so that ``workerID`` is ``worker_id``."""
    return name.replace("_", "").replace("-", "").casefold()


def resolve(name: str, known: Collection[str]) -> str | None:
    """Return the one known name that a logged name stands for, or None."""
    if name in known:
        return name
    similar = [each for each in known if folded(each) == folded(name)]
    return similar[0] if len(similar) == 1 else None


def matches(logged: Any, value: Any, unnamed: list[Unnamed] | None = None) -> bool:
    """Return whether ``logged``, which is from JSON or from the text of an action, denotes a value of the model.

    The parts that match without naming their class are added to ``unnamed``.
    """
    if logged == ANY:
        return True
    if isinstance(value, Enum):
        return _matches_member(logged, value, unnamed)
    if value is None:
        return logged in (None, "null")
    if isinstance(value, bool):
        return logged is value or logged == str(value).lower()
    if isinstance(value, int | float):
        return not isinstance(logged, bool) and logged in (value, str(value))  # the keys of objects are strings
    if isinstance(value, bytes):
        return logged in (value, b64encode(value).decode())
    if (fields := fields_of(value)) is not None:
        return _matches_record(logged, value, fields, unnamed)
    if isinstance(value, str | UserString):
        return bool(logged == value)
    if isinstance(value, Sequence | Set | Mapping):
        return _matches_collection(logged, value, unnamed)
    if isinstance(logged, MAP_TYPES) and (fields := object_fields(value)):
        return _matches_record(logged, value, fields, unnamed)
    return bool(logged == value) or logged == as_logged(value)


def as_logged(value: Any, names: Mapping[type, str] = frozendict()) -> Any:
    """Return the JSON value that ``matches`` a value of the model, and is the same in every process.

    Only the classes in ``names`` are named.
    """
    kind: Any = type(value)
    if isinstance(value, Flag):
        return value.value
    if isinstance(value, Enum):
        return f"{names[kind]}.{value.name}" if kind in names else value.name
    if isinstance(value, UserString) or (isinstance(value, float) and not isfinite(value)):
        return str(value)
    if value is None or isinstance(value, int | float | str):
        return value
    if isinstance(value, bytes):
        return b64encode(value).decode()

    if (fields := record_fields(value)) is not None:
        named = {class_key(fields): names[kind]} if kind in names else {}
        return named | {name: as_logged(inner, names) for name, inner in fields.items()}
    if isinstance(value, Sequence):
        return [as_logged(inner, names) for inner in value]
    if isinstance(value, Mapping) and all(type(key) is str for key in value):
        return {key: as_logged(value[key], names) for key in sorted(value)}
    if isinstance(value, Set | Mapping):
        elements = value.items() if isinstance(value, Mapping) else value
        ordered = sorted(((text_of(inner), as_logged(inner, names)) for inner in elements), key=_order)
        return [logged for _, logged in ordered]
    return text_of(value) if kind.__str__ is object.__str__ else str(value)


def _order(element: tuple[str, Any]) -> tuple[str, str]:
    """``Worker.Done()`` and ``Leader.Done()`` have the same text, so their logged form breaks the tie."""
    text, logged = element
    return text, str(logged)


def matches_fields(logged: Mapping[str, Any], fields: Mapping[str, Any], unnamed: list[Unnamed] | None = None) -> bool:
    """Return whether each logged field exists and has its value."""
    for key, inner in logged.items():
        name = resolve(key, fields) if isinstance(key, str) else None  # the text of an action may have any map
        if name is None or not matches(inner, fields[name], unnamed):
            return False
    return True


def _matches_member(logged: Any, value: Enum, unnamed: list[Unnamed] | None) -> bool:
    if _member(logged, type(value)) is not value and not (type(logged) is int and logged == value.value):
        return False
    if unnamed is not None and type(logged) in (int, str):
        unnamed.append(Unnamed(type(value), member=logged))
    return True


def _member(logged: Any, kind: type[Enum]) -> Enum | None:
    for member in kind:
        if logged is member or matches(logged, member.value):
            return member
    if not isinstance(logged, str):
        return None
    prefix = next((f"{name}." for name in class_names(kind) if logged.startswith(f"{name}.")), "")
    name = resolve(logged.removeprefix(prefix), kind.__members__)
    return None if name is None else kind[name]


def _matches_record(logged: Any, record: Any, fields: Mapping[str, Any], unnamed: list[Unnamed] | None) -> bool:
    if isinstance(logged, MAP_TYPES):
        return _matches_object(logged, type(record), fields, unnamed)
    if (written := fields_of(logged)) is not None:  # the text of an action has only the short name of a class
        return _matches_object({**written, class_key(fields): type(logged).__name__}, type(record), fields, unnamed)

    if not _matches_in_order(logged, list(fields.values()), unnamed):
        return False
    if unnamed is not None:
        unnamed.append(Unnamed(type(record)))
    return True


def _matches_object(
    logged: Mapping[str, Any], kind: type, fields: Mapping[str, Any], unnamed: list[Unnamed] | None
) -> bool:
    key = class_key(fields)
    given = {name: inner for name, inner in logged.items() if name != key}
    if names_other_class(logged, kind, fields) or not matches_fields(given, fields, unnamed):
        return False
    if unnamed is not None and logged.get(key) != ANY:
        unnamed.append(Unnamed(kind, frozenset(resolve(name, fields) or name for name in given), name=logged.get(key)))
    return True


def _matches_collection(logged: Any, value: Collection[Any], unnamed: list[Unnamed] | None) -> bool:
    if logged is None:  # an empty slice or map of Go
        return not value

    elements = list(value.items() if isinstance(value, Mapping) else value)
    if isinstance(logged, MAP_TYPES):
        has_pairs = bool(elements) and all(isinstance(each, tuple) and len(each) == 2 for each in elements)
        if has_pairs or isinstance(value, Mapping):
            return _matches_in_any_order(list(logged.items()), elements, unnamed)
        members = _set_members(logged)
        return members is not None and _matches_in_any_order(members, elements, unnamed)
    if isinstance(value, Sequence):
        return _matches_in_order(logged, elements, unnamed)
    return isinstance(logged, list | tuple | frozenset) and _matches_in_any_order(list(logged), elements, unnamed)


def _set_members(logged: Mapping[str, Any]) -> list[str] | None:
    """Return the members of a set that is written as Go's ``map[T]bool`` or ``map[T]struct{}``, or None."""
    if not all(isinstance(mark, bool) or mark == {} for mark in logged.values()):
        return None
    return [key for key, mark in logged.items() if mark is not False]


def _matches_in_order(logged: Any, values: Sequence[Any], unnamed: list[Unnamed] | None) -> bool:
    if not isinstance(logged, list | tuple) or len(logged) != len(values):
        return False
    return all(map(matches, logged, values, repeat(unnamed)))


def _matches_in_any_order(logged: Sequence[Any], values: Sequence[Any], unnamed: list[Unnamed] | None) -> bool:
    if len(logged) != len(values):
        return False
    if all(type(each) in (int, str) for each in (*logged, *values)):
        is_equal = len(set(values)) == len(values) and set(logged) == set(values)
        if is_equal:
            return True

    # A partial record can fit several values, so this is a bipartite matching, by augmenting paths.
    partners: dict[int, Any] = {}
    unnamed_at: dict[int, list[Unnamed]] = {}

    def place(element: Any, tried: set[int]) -> bool:
        for at in sorted(range(len(values)), key=partners.__contains__):
            found: list[Unnamed] = []
            if at in tried or not matches(element, values[at], found):
                continue
            tried.add(at)
            if at not in partners or place(partners[at], tried):
                partners[at] = element
                unnamed_at[at] = found
                return True
        return False

    if not all(place(element, set()) for element in logged):
        return False
    if unnamed is not None:
        unnamed.extend(each for found in unnamed_at.values() for each in found)
    return True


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

    if (fields := fields_of(example)) is not None and isinstance(logged, (*MAP_TYPES, list)):
        pairs = logged.items() if isinstance(logged, MAP_TYPES) else zip(fields, logged, strict=False)
        given = {resolve(str(key), fields): inner for key, inner in pairs}
        return type(example)(**{name: converted(given.get(name, ANY), inner) for name, inner in fields.items()})

    if isinstance(example, MAP_TYPES) and isinstance(logged, MAP_TYPES):
        item = next(iter(example.items()), None)
        return frozendict(converted(each, item) for each in logged.items())
    if isinstance(example, frozenset) and isinstance(logged, MAP_TYPES):
        logged = _set_members(logged) or list(logged.items())
    if type(logged) not in (list, tuple):
        return logged
    if isinstance(example, tuple) and len(example) == len(logged):
        return tuple(map(converted, logged, example))
    sample = next(iter(example), None) if isinstance(example, tuple | frozenset) else None
    elements = (converted(each, sample) for each in logged)
    return frozenset(elements) if isinstance(example, frozenset) else tuple(elements)
