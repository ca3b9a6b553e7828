"""Keeps named tuples of different classes apart, although ``Free(1) == Held(1)`` in Python.

``exact`` gives a value a key that includes its classes, for which it visits every part. ``same_classes`` tells whether
two equal values need such keys. It skips the parts that they share, which in two states are nearly all.

The model checker shares this module, so it imports nothing else of this package.
"""

import sys
from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import lru_cache
from gc import get_referents
from itertools import chain, compress, repeat
from operator import attrgetter, is_not
from types import SimpleNamespace
from typing import Any

SCALARS = frozenset({int, str, bool, float, bytes, type(None)})

MAX_SHORT_TUPLE = 8
"""A loop over so few parts is faster than a test of all at once."""

MAX_KEY_DEPTH = 100
MAX_KEY_PARTS = 100_000
"""A key does not list the classes of a larger value, which may have cycles, or many paths to the same parts."""

MAX_PLAIN_DEPTH = 5
MAX_PLAIN_GROWTH = 8
"""Where ``_are_plain`` gives up: the number of levels, and the width of a level relative to the first."""

_PLAIN_KINDS = SCALARS | {tuple, frozenset}

_WAYS_TO_ALL_ATTRIBUTES = ("__dict__", "__slots__", "vars")

_equal_tuples: Any = tuple.__eq__


class MarkedInt(int):
    """An integer that, like a named tuple, equals the plain value but is another state."""


def exact(value: Any) -> tuple[Hashable, Any]:
    """Return (classes, value). Two such keys are equal if the values are, with the same classes in the same places."""
    try:
        return _classes_in(value, MAX_KEY_DEPTH, repeat(True, MAX_KEY_PARTS)), value
    except _TooLarge:
        return _UnlistedClasses(value) if _has_classes(value) else None, value


class _TooLarge(Exception):
    """A value exceeds ``MAX_KEY_DEPTH`` or ``MAX_KEY_PARTS``."""


class _UnlistedClasses:
    """Stands for the classes in a large value, and compares them on demand."""

    def __init__(self, value: Any) -> None:
        self.value = value

    def __hash__(self) -> int:
        return 0  # the other half of the key is the value

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _UnlistedClasses):
            return False
        return self.value is other.value or (self.value == other.value and same_classes(self.value, other.value))


def _classes_in(value: Any, depth: int, budget: Iterator[bool]) -> Any:
    """Return where a value has which named tuples, or None if it has none."""
    kind: type = type(value)
    if kind in SCALARS:
        return None
    if not depth or not next(budget, False):
        raise _TooLarge
    depth -= 1

    if isinstance(value, tuple):
        own = None if kind is tuple else class_identity(kind)
        if SCALARS.issuperset(map(type, value)):
            return own
        inner = tuple(map(_classes_in, value, repeat(depth), repeat(budget)))
        return (own, inner) if any(inner) else own
    if kind is MarkedInt:
        return kind

    if isinstance(value, frozenset | Set):
        places = zip(map(_classes_in, value, repeat(depth), repeat(budget)), value, strict=True)
    elif _is_mapping(value):
        places = zip(map(_classes_in, value.items(), repeat(depth), repeat(budget)), value, strict=True)
    else:
        return _classes_in(_compared_parts(value), depth, budget)
    return frozenset([place for place in places if place[0]]) or None


def _has_classes(value: Any) -> bool:
    """Return whether ``==`` may meet a named tuple in a value. Each part is visited once."""
    todo = [value]
    seen = {}  # keeps the parts alive, so that no id is reused
    while todo:
        value = todo.pop()
        kind = type(value)
        if kind in SCALARS or id(value) in seen:
            continue
        if kind is MarkedInt or (kind is not tuple and isinstance(value, tuple)):
            return True

        seen[id(value)] = value
        if isinstance(value, tuple | Set):
            todo += value
        else:
            todo += value.items() if _is_mapping(value) else _compared_parts(value)
    return False


def _is_mapping(value: Any) -> bool:
    return isinstance(value, Mapping) and not is_dataclass(type(value))


def _compared_parts(value: Any) -> tuple[Any, ...]:
    """Return the parts that ``==`` may compare in a value that is neither a set nor a mapping."""
    if isinstance(value, tuple | list | deque):
        return tuple(value)
    names = _compared_fields(value.__class__)
    if names is None:
        names = attributes(value) if isinstance(value, SimpleNamespace) else compared_attributes(value)
    return tuple([getattr(value, name, None) for name in names])


@lru_cache(maxsize=1024)
def _compared_fields(kind: Any) -> list[str] | None:
    """Return the names of the compared attributes, if the class alone shows them."""
    if kind.__eq__ is object.__eq__:
        return []
    return [each.name for each in fields(kind) if each.compare] if is_dataclass(kind) else None


@lru_cache(maxsize=1024)
def _plain_fields(kind: Any) -> list[str] | None:
    """Return the compared fields of a dataclass with a generated ``__eq__``."""
    is_generated = is_dataclass(kind) and "__eq__" in vars(kind) and not _has_own_equality(kind)
    return _compared_fields(kind) if is_generated else None


def _has_own_equality(kind: Any) -> bool:
    """Return whether somebody wrote a class's ``__eq__``. That of a dataclass is generated, and has no file."""
    code = getattr(kind.__eq__, "__code__", None)
    return code is not None and not (code.co_filename == "<string>" and is_dataclass(kind))


def same_classes(one: Any, other: Any, *, is_lenient: bool = False) -> bool:
    """Return whether two equal values have the same classes of named tuples in the same places.

    With ``is_lenient``, a plain tuple matches any named tuple, and a class's own ``__eq__`` has the last word.
    """
    todo = [(one, other)]
    seen = {}  # objects may form cycles; keeps them alive, so that no id is reused
    while todo:
        one, other = todo.pop()
        kind: Any = type(one)
        if kind is not type(other):
            if _classes_differ(one, other, is_lenient):
                return False
        elif kind in SCALARS:
            continue

        pairs: Iterable[tuple[Any, Any]]
        if kind is type(other) and (kind is tuple or kind.__eq__ is _equal_tuples):
            pairs = zip(one, other)  # noqa: B905 (they are equal, and the keyword is slow)
            if len(one) > MAX_SHORT_TUPLE:
                pairs = _doubtful_pairs(one, other)
        elif kind is frozenset and type(other) is frozenset:
            pairs = _doubtful_pairs(one, other)
        elif kind is type(other) and (names := _plain_fields(one.__class__)):
            pairs = [(getattr(one, name), getattr(other, name)) for name in names]
        elif (id(one), id(other)) in seen:
            continue
        else:
            seen[id(one), id(other)] = one, other
            if is_lenient and (_has_own_equality(kind) or _has_own_equality(type(other))):
                continue
            pairs = filter(_are_equal, _paired_parts(one, other))  # its ``__eq__`` may ignore some parts

        for pair in pairs:
            if pair[0] is not pair[1]:
                todo.append(pair)
    return True


def _classes_differ(one: Any, other: Any, is_lenient: bool) -> bool:
    """Return whether two equal values of different types are different states, whatever their parts."""
    if not (isinstance(one, tuple) and isinstance(other, tuple)):
        return not is_lenient and MarkedInt in (type(one), type(other))
    kinds: list[type] = [type(one), type(other)]
    if is_lenient and any(kind is tuple or _has_own_equality(kind) for kind in kinds):
        return False
    return bool(class_identity(kinds[0]) != class_identity(kinds[1]))


def _doubtful_pairs(one: Any, other: Any) -> Iterable[tuple[Any, Any]]:
    """Pair those parts of two equal tuples or frozensets whose classes may differ, without a loop in Python."""
    if _are_plain(one) and _are_plain(other):
        return ()

    # Even equal sets have most of their shared elements in the same positions.
    is_unshared = list(map(is_not, one, other))
    left = tuple(compress(one, is_unshared))
    right = tuple(compress(other, is_unshared))
    if type(one) is frozenset and left != right:
        right = tuple(map(dict(zip(right, right, strict=True)).get, left))

    # Records of one class can differ only in their fields.
    kinds: set[Any] = {*map(type, left), *map(type, right)}
    if len(kinds) == 1:
        (kind,) = kinds
        if kind.__eq__ is _equal_tuples:
            return [(tuple(chain.from_iterable(left)), tuple(chain.from_iterable(right)))]
        if names := _plain_fields(kind):
            return [(tuple(map(field, left)), tuple(map(field, right))) for field in map(attrgetter, names)]
    return zip(left, right, strict=True)


def _are_plain(parts: Any) -> bool:
    """Return True only if all parts are scalars, or plain collections that end in scalars after a few levels.

    The garbage collector tells that much faster than a loop. To it, a scalar refers to nothing, whereas a named
    tuple refers to its class, which is part of a cycle.
    """
    if type(next(iter(parts), None)) not in _PLAIN_KINDS:
        return False

    max_width = MAX_PLAIN_GROWTH * len(parts)
    for _ in range(MAX_PLAIN_DEPTH):
        parts = get_referents(*parts)
        if not parts or len(parts) > max_width:
            break
    return not parts


def _paired_parts(one: Any, other: Any) -> Iterable[tuple[Any, Any]]:
    """Yield each part of a value with its counterpart in an equal value."""
    if isinstance(one, Set) and isinstance(other, Set):
        elements = {each: each for each in other}
        yield from ((each, elements.get(each)) for each in one)
    elif isinstance(one, Mapping) and isinstance(other, Mapping):
        items = {item[0]: item for item in other.items()}
        yield from ((item, items.get(item[0])) for item in one.items())
    else:
        yield from zip(_compared_parts(one), _compared_parts(other), strict=False)


def _are_equal(pair: tuple[Any, Any]) -> bool:
    with suppress(Exception):  # the comparison of arrays, for example, has no truth value
        return pair[0] is pair[1] or bool(pair[0] == pair[1])
    return False


@lru_cache(maxsize=1024)
def class_identity(kind: type) -> Any:
    """A function that calls ``namedtuple`` makes a new class each time. Those are told apart by name and fields."""
    members = getattr(sys.modules.get(kind.__module__), "__dict__", {}).values()
    if any(each is kind for each in members):
        return kind
    return kind.__module__, kind.__qualname__, tuple(getattr(kind, "_fields", ()))


def attributes(value: Any) -> list[str]:
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    return sorted({*getattr(value, "__dict__", ()), *slots})


def compared_attributes(value: Any) -> list[str]:
    """Return the attributes of an object that its own ``__eq__`` mentions, also through methods and properties."""
    names = _names_in_equality(value.__class__)
    if not names.isdisjoint(_WAYS_TO_ALL_ATTRIBUTES):
        return attributes(value)
    return [name for name in attributes(value) if name in names] if names else []


@lru_cache(maxsize=1024)
def _names_in_equality(kind: type) -> frozenset[str]:
    """Return the names in a class's ``__eq__``, and in the methods and properties that it may call."""
    names: set[str] = set()
    todo: list[Any] = [kind.__eq__]
    while todo:
        member = todo.pop()
        function = member.fget if isinstance(member, property) else member
        code = getattr(function, "__code__", None)
        if code is not None:
            unseen = set(code.co_names) - names
            names |= unseen
            todo += [vars(base).get(name) for base in kind.__mro__ for name in unseen]
    return frozenset(names)
