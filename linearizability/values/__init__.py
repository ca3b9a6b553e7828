"""Defines equality of the values in histories, and formats them for messages.

``value_key`` defines equality for every format and model; ``as_value`` and ``as_key`` wrap it for use in states.

* Numbers are compared by value: 12 equals 12.0. NaN equals NaN. A boolean is not a number.
* Lists and tuples (JSON arrays, EDN vectors and lists) are compared element by element. Sets and maps are unordered.
* A keyword never equals a string, nor a set a list.
* Other Python objects are compared with ``==``. Named tuples must also have the same type.

``class_key`` is stricter. It is a cache key for the arguments and states of any model, and a user's model may
distinguish 1 from 1.0 or a list from a tuple.
"""

import json
import math
import re
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from numbers import Integral, Rational
from typing import Any
lazy from zlib import crc32

from linearizability.history import INITIAL, UNKNOWN, Operation, Unknown
from linearizability.values.maps import MAP_TYPES
from linearizability.values.named_tuples import same_classes
from linearizability.values.packed_sets import PackedSet

MAX_DESCRIPTION_CHARACTERS = 160
"""Longer descriptions lose their middle, since the ends of queues, logs and strings matter most."""

DESCRIPTION_END_CHARACTERS = 60
VALUE_END_CHARACTERS = 40
"""What remains at each end. A list keeps at least half of that."""

VISIBLE_CHARACTERS = VALUE_END_CHARACTERS // 2
"""A difference this close to either end of a description is easy to see in its shortened form."""

CONTEXT_CHARACTERS = 20

MAX_NUMBER_DIGITS = 24
"""A longer sequence of digits may be cut like any text."""

MAX_VALUE_CHARACTERS = 1_000
"""A longer value is shortened wherever it is shown, so much that the description of its operation is short."""


def shorten(text: str) -> str:
    """Put a description on one line, and elide its middle if it is long."""
    line = " ".join(text.split())
    return line if len(line) <= MAX_DESCRIPTION_CHARACTERS else elide(line, DESCRIPTION_END_CHARACTERS)


def head(text: str, length: int) -> str:
    """Return the first ``length`` characters, without the digits of a number that goes on."""
    first = text[:length]
    if not text[length : length + 1].isdigit():
        return first
    return re.sub(rf"(?<=\D)\d{{1,{MAX_NUMBER_DIGITS}}}\Z", "", first)


def tail(text: str, length: int) -> str:
    """Return the last ``length`` characters, without the digits of a number that began earlier."""
    return head(text[: -length - 2 : -1], length)[::-1]


def elide(text: str, kept: int) -> str:
    """Keep this many characters at each end of a text. Its length and a checksum tell it from similar ones."""
    first = head(text, kept)
    last = tail(text, kept)
    if ", " in first[kept // 2 :] and ", " in last[: kept // 2]:  # a list: cut between elements, never in a number
        first = first[: first.rindex(", ") + 1]
        last = last[last.index(", ") + 2 :]
    checksum = crc32(text.encode(errors="surrogatepass"))
    return f"{first} ... ({len(text):,} characters, crc {checksum:08x}) ... {last}"


def elided_difference(text: str, others: Iterable[str]) -> tuple[str, str] | None:
    """Quote where a description first differs from the most similar other one, if ``shorten`` may hide that place."""
    same, other = max(((_common_length(text, each), each) for each in others), default=(0, ""))
    length = min(len(text), len(other))
    if length <= MAX_DESCRIPTION_CHARACTERS or not VISIBLE_CHARACTERS < same < length - VISIBLE_CHARACTERS:
        return None
    return _around(text, same), _around(other, same)


def string_difference(text: str, others: Iterable[str]) -> tuple[str, str] | None:
    """Quote where a long string first differs from the most similar other one, unless both ends show that."""
    same, other = max(((_common_length(text, each), each) for each in others), default=(0, ""))
    is_visible = all(len(each) - same <= len(tail(each, VALUE_END_CHARACTERS)) for each in (text, other))
    if is_visible or same == min(len(text), len(other)):
        return None
    return f"... {literal(_near(text, same))} ...", f"... {literal(_near(other, same))} ..."


def _common_length(one: str, other: str) -> int:
    differences = (place for place, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(differences, min(len(one), len(other)))


def _around(text: str, place: int) -> str:
    """Quote a description near ``place``, on one line."""
    return " ".join(f"... {_near(text, place)} ...".split())


def _near(text: str, place: int) -> str:
    """Return the text near ``place``. A list is cut between its elements."""
    before = tail(text[:place], CONTEXT_CHARACTERS)
    after = head(text[place:], CONTEXT_CHARACTERS)
    if ", " in before:
        before = before.partition(", ")[2]
    if ", " in after[1:]:  # the character at ``place`` must stay
        after = after.rpartition(", ")[0]
    return before + after


def in_display_order(state: Any) -> Any:
    return sorted_for_display(state) if isinstance(state, set | frozenset) else state


def sorted_for_display[Item](values: Iterable[Item]) -> list[Item]:
    """Sort values of mixed types: numbers by size, tuples by their parts, the rest by ``repr``."""
    return sorted(
        values, key=lambda value: [*map(_sort_key, value if isinstance(value, tuple) else (value,)), _sort_key(value)]
    )


def _sort_key(value: object) -> tuple[int, object]:
    if isinstance(value, int | float) and value == value:  # not NaN, which has no place among numbers
        return 0, value
    return 1, repr(value)


def describe_request(op: Operation) -> str:
    """Describe a request as it was recorded, such as "write 71"."""
    request = op.input
    if type(request) is not tuple or len(request) != 2 or not isinstance(request[0], str):
        return literal(request)
    f, value = request
    return f if value is None else f"{f} {literal(value)}"


def is_initial(op: Operation) -> bool:
    """Return whether an operation stands for the initial value, and so is in no file."""
    return op.process is INITIAL and op.index < 0  # a client may have that name too


def reference(op: Operation, *, with_process: bool = False) -> str:
    """Return "operation N" or "operation N of process P", for use in a sentence; or "the initial value"."""
    if is_initial(op):
        return "the initial value"
    return f"operation {op.index}" + (f" of process {op.process}" if with_process else "")


def name_operation(op: Operation, describe: Callable[[Operation], str]) -> str:
    """Return "operation N of process P (description)", for use in a sentence."""
    return f"{reference(op, with_process=True)} ({shorten(describe(op))})"


MISMATCH = "mismatch"
"""The output of a compare-and-set that found another value."""


class _NilString(str):
    """An empty string with an identity of its own."""

    __slots__ = ()


NIL_STRING = _NilString()
"""The nil of Porcupine's histories. That format means the empty string by it, but the model ``map`` reads null."""


@dataclass(frozen=True, slots=True)
class Keyword:
    """The EDN keyword ``:name``, including its namespace. It never equals a string."""

    name: str

    def __repr__(self) -> str:
        return ":" + self.name


@dataclass(frozen=True, slots=True)
class Tagged:
    """A tagged element of the EDN data format, written ``#tag value``."""

    tag: str
    value: Any

    def __repr__(self) -> str:
        return f"#{self.tag} {whole_literal(self.value)}"


PLAIN = frozenset((str, int, type(None), Unknown))
"""Types whose values are their own keys. Keys of other values are tuples that start with a type, so none collide."""

NONE = (type(None), None)
"""The ``class_key`` of None, so that no key is ever None."""


def value_key(value: Any) -> Hashable:
    """Return a hashable key that is equal for two values if and only if the values are equal."""
    kind = type(value)
    key: Hashable = value
    if kind in PLAIN or kind is Keyword:
        return key
    if kind is list or kind is tuple:
        return (list, *value) if PLAIN.issuperset(map(type, value)) else (list, *map(value_key, value))
    if kind is bool:
        return (bool, value)
    if isinstance(value, MAP_TYPES):
        return (dict, frozenset([(value_key(name), value_key(field)) for name, field in value.items()]))
    if isinstance(value, float | Decimal):
        if value != value:
            return (float, "NaN")
        # 0.1M equals 0.1, although that float is not exactly a tenth.
        is_float = isinstance(value, Decimal) and value != value.to_integral() and Decimal(repr(float(value))) == value
        return float(value) if is_float else key
    if isinstance(value, set | frozenset):
        return (set, frozenset(map(value_key, value)))
    if isinstance(value, list | tuple):
        return (kind, *map(value_key, value))
    if isinstance(value, ByContent):
        return value_key(value.value)
    if kind is Tagged:
        return (Tagged, value.tag, value_key(value.value))
    try:
        hash(value)
    except TypeError:
        return (object, ByEquality(value))
    return key


def equal(one: Any, other: Any) -> bool:
    """Return whether two values have the same ``value_key``."""
    kind = type(one)
    if kind is type(other):
        if kind in PLAIN:
            return one == other  # type: ignore[no-any-return]
        if (kind is list or kind is tuple) and len(one) == len(other) == 2:  # as in a compare-and-set
            return (one[0] is other[0] or equal(one[0], other[0])) and (one[1] is other[1] or equal(one[1], other[1]))
    return value_key(one) == value_key(other)


def as_value(value: Any) -> Hashable:
    """Return a form of the value that ``==`` and ``hash`` treat correctly: a scalar or a ``Value``."""
    kind = type(value)
    if kind in PLAIN or kind is Value:
        return value  # type: ignore[no-any-return]
    key = value_key(value)
    return Value(value, key) if type(key) is tuple else key


def as_key(value: Any) -> Hashable:
    """Return a hashable form of a value for use as a partition key or log message: never None, lists as tuples."""
    if type(value) is str or type(value) is int:  # nearly all keys
        return value
    if isinstance(value, ByContent):
        value = value.value
    if type(value) in (list, tuple):
        return tuple([part if type(part) in PLAIN else as_key(part) for part in value])
    return Value(None, None) if value is None else as_value(value)


def as_integer(value: Any) -> Any:
    """Return the ``int`` that equals a number, such as 12 for 12.0. Return other values unchanged."""
    is_whole = type(value) in (float, Decimal) and math.isfinite(value) and value == int(value)
    return int(value) if is_whole else value


def literal(value: Any) -> str:
    """Format a value for messages: null, true, lists and maps as in JSON, keywords and sets as in EDN.

    A long value loses its middle.
    """
    text = whole_literal(value)
    return text if len(text) <= MAX_VALUE_CHARACTERS else elide(text, VALUE_END_CHARACTERS)


def whole_literal(value: Any, in_map: bool = False) -> str:
    part = partial(whole_literal, in_map=in_map or isinstance(value, MAP_TYPES))
    if isinstance(value, ByContent):
        return whole_literal(value.value, in_map)
    if value is None or type(value) in (bool, float):
        return json.dumps(value)
    if in_map and type(value) is str:
        return json.dumps(value, ensure_ascii=not value.isprintable())
    if type(value) in (list, tuple):
        return f"[{', '.join(map(part, value))}]"
    if isinstance(value, set | frozenset):
        return f"#{{{', '.join(map(part, sorted_for_display(value)))}}}"
    if isinstance(value, MAP_TYPES):
        return "{" + ", ".join(f"{part(name)}: {part(field)}" for name, field in value.items()) + "}"
    if isinstance(value, Decimal | Rational) and not isinstance(value, Integral):
        return str(value)
    return "unknown" if value is UNKNOWN else repr(value)


STEP_NAMES = frozenset(("r", "read", "w", "write", "append"))


def is_transaction(input: Any) -> bool:
    """Return whether a request is named "txn" or, under any name, begins with a step such as ``["r", key, null]``."""
    match input:
        case ("txn", _):
            return True
        case (_, [[str() | Keyword() as name, _, *_], *_]):
            return field_name(name).lower() in STEP_NAMES
    return False


def field_name(key: Any) -> str:
    """Return a key as a JSON field name, which must be a string."""
    if isinstance(key, Keyword):
        return key.name
    return key if isinstance(key, str) else whole_literal(as_integer(key))


def class_key(value: Any) -> Any:  # mypy takes a tuple that contains a class for unhashable
    """Return a hashable key that is equal only for values with equal types and contents at every depth."""
    kind = type(value)
    if kind in PLAIN:
        return NONE if value is None else value
    if (kind is list or kind is tuple) and len(value) == 2:  # most requests, and their values
        first, second = value
        return (
            kind,
            first if type(first) in PLAIN else class_key(first),
            second if type(second) in PLAIN else class_key(second),
        )
    if kind is tuple:
        if not PLAIN.issuperset(map(type, value)):
            for each in value:
                kind = type(each)
                if kind not in PLAIN and not (kind is tuple and PLAIN.issuperset(map(type, each))):
                    return tuple(map(class_key, value))
        return tuple(value)
    if kind is bool or kind is Keyword:
        return (kind, value)
    if isinstance(value, tuple | list):
        return (kind, *map(class_key, value))
    if isinstance(value, MAP_TYPES):
        return (kind, frozenset((class_key(k), class_key(v)) for k, v in value.items()))
    if kind is PackedSet:
        return (kind, value.encoding)
    if isinstance(value, set | frozenset):
        return (kind, frozenset(class_key(v) for v in value))
    if kind is float or isinstance(value, ByContent):
        return (kind, value)
    return _ByClasses(value)


class ByEquality:
    """Wraps an unhashable object and compares it with ``==``. Objects of one type share a hash, so many are slow."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __hash__(self) -> int:
        return hash(type(self.value))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, ByEquality) or type(self.value) is not type(other.value):
            return False
        return self.value is other.value or bool(self.value == other.value)


class _ByClasses(ByEquality):
    """Wraps any object, such as a dataclass, and also compares the classes of the named tuples in it."""

    __slots__ = ()

    def __hash__(self) -> int:
        try:
            return hash(self.value)
        except TypeError:
            return super().__hash__()

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _ByClasses):
            return False
        return self.value is other.value or (super().__eq__(other) and same_classes(self.value, other.value))


class ByContent:
    """Wraps a value that Python cannot hash or would confuse with others, and compares it by ``class_key``."""

    __slots__ = ("_hash", "_key", "value")

    def __init__(self, value: Any) -> None:
        self.value = value
        self._key = class_key(value)
        self._hash = hash(self._key)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and self._key == other._key

    def __repr__(self) -> str:
        return repr(self.value)


class Value(ByContent):
    """A value of a history that is hashed and compared by its ``value_key``."""

    __slots__ = ()

    def __init__(self, value: Any, key: Hashable) -> None:
        self.value = value
        self._key = key
        self._hash = hash(key)

    def __repr__(self) -> str:
        return whole_literal(self.value)


def scalars(value: Any) -> Iterator[Any]:
    """Yield the strings, numbers and keywords in a nested value."""
    todo = [value]
    while todo:
        value = todo.pop()
        if isinstance(value, (str, int, float, Keyword)) and type(value) is not bool:  # a union is built each time
            yield value
        elif isinstance(value, (ByContent, Tagged)):
            todo.append(value.value)
        elif isinstance(value, MAP_TYPES):
            todo.extend(value.values())
        elif isinstance(value, (list, tuple, set, frozenset)):
            todo.extend(value)
