"""Formats the values and actions of specifications as text, and parses them back.

The notation is like Python's ``repr``, as in ``Entry(term=2, value=a)`` or ``Role.LEADER``, with these differences:

- Set members are sorted, so the text is the same in every process. So are the keys of a ``frozendict``: ``{a: 1}``.
- Identifier-like strings are unquoted. Control and direction characters are always quoted and escaped.
- An ``mtype`` field that repeats the class name is omitted.
- Actions have no field names, as in ``BecomeLeader(2)``.

The text also identifies a value: path files store digests of state texts, and action texts. Parsing never evaluates
code; only the value classes in the specification's ``Vocabulary`` can be constructed.
"""

import ast
import copy
import dataclasses
import difflib
import hashlib
import keyword
import re
import sys
from collections import UserString
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence, Set
from enum import Enum
from functools import lru_cache
from math import isfinite
from operator import attrgetter
from types import ModuleType
from typing import Any

from linearizability.values.maps import MAP_TYPES
from linearizability.values.named_tuples import SCALARS, attributes, compared_attributes
from telegraft.model_checks.explorer.snapshot import member_text, snapshot

TEXT_MAX_CHARACTERS = 100_000
"""Longer than any action, and short enough for Python's parser."""

ACTION_MAX_CHARACTERS = 4000
"""Actions on messages that contain a log have a few hundred characters."""

NUMBER_MAX_BITS = 1024
"""Far above any number in a specification, and far below Python's limit for printing integers."""

QUOTED_MAX_CHARACTERS = 80
"""The longest text that is quoted in an error message."""

DEPTH_MAX = 60
"""Maximum bracket nesting: deeper than any value, and below the parser's own limit."""

DIGEST_CHARACTERS = 16
"""64 bits: two states of a path collide once in 10^15 files of 100 steps."""

TAG = "mtype"
"""The field that holds a record's class name, so that records of different classes are never equal."""

ARGUMENTS = "arguments"
"""The action field that holds a tuple of all parameters without a field of their own."""

ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+>")

_KEYWORDS = frozenset(keyword.kwlist)


class NotationError(Exception):
    """A text cannot be parsed as a value or action."""


def fields_of(value: Any) -> Mapping[str, Any] | None:
    """Return the fields of a record in order, or None for other values.

    A record is a named tuple, a dataclass, or an instance of attrs, pydantic or msgspec.
    """
    if (fields := standard_fields_of(value)) is not None:
        return fields
    names = _library_field_names(value.__class__)
    return None if names is None else {name: getattr(value, name, None) for name in names}


def standard_fields_of(value: Any) -> Mapping[str, Any] | None:
    """Return the fields of a named tuple or dataclass. Files and JSON treat constants of other classes as one value."""
    names = getattr(type(value), "_fields", None)
    if isinstance(value, tuple) and names is not None:
        return dict(zip(names, value, strict=True))
    names = _dataclass_field_names(value.__class__)
    return None if names is None else {name: getattr(value, name) for name in names}


def field_names(kind: Any) -> Collection[str] | None:
    """Return the names that ``fields_of`` gives for the instances of a class."""
    if (names := _dataclass_field_names(kind)) is not None:
        return names
    return getattr(kind, "_fields", None) if issubclass(kind, tuple) else _library_field_names(kind)


@lru_cache(maxsize=1024)
def _dataclass_field_names(kind: type) -> Collection[str] | None:
    return tuple(field.name for field in dataclasses.fields(kind)) if dataclasses.is_dataclass(kind) else None


@lru_cache(maxsize=1024)
def _library_field_names(kind: type) -> Collection[str] | None:
    if (declared := getattr(kind, "__attrs_attrs__", None)) is not None:
        return [each.name for each in declared]
    names: Collection[str] | None = getattr(kind, "__struct_fields__", getattr(kind, "model_fields", None))
    return names


def object_fields(value: Any) -> Mapping[str, Any] | None:
    """Return the attributes that an object of another class compares, unless it has a ``str``, as numbers do."""
    kind: Any = type(value)
    if kind.__eq__ is object.__eq__ or kind.__str__ is not object.__str__ or isinstance(value, Collection):
        return None
    names = compared_attributes(value) or [name for name in attributes(value) if not name.startswith("_")]
    return {name: getattr(value, name, None) for name in names} or None


def non_default_fields(value: Any) -> Mapping[str, Any] | None:
    """Return the fields that differ from their defaults, or None if the value is not a record."""
    fields = fields_of(value)
    if fields is None:
        return None
    defaults = defaults_of(type(value))
    return {name: held for name, held in fields.items() if name not in defaults or defaults[name] != held}


def written_fields(value: Any) -> Mapping[str, Any] | None:
    """Return a record's fields, except the unset ones among those that its module lists in ``OMITTED_IF_DEFAULT``.

    A specification can thus gain a field without changing the digests in saved paths.
    """
    fields = fields_of(value)
    optional = getattr(sys.modules.get(type(value).__module__), "OMITTED_IF_DEFAULT", None)
    if fields is None or optional is None:
        return fields
    defaults = defaults_of(type(value))
    return {name: held for name, held in fields.items() if name not in optional or defaults[name] != held}


def defaults_of(kind: type) -> Mapping[str, Any]:
    """Return the default values of a record class's fields."""
    defaults: Mapping[str, Any] | None = getattr(kind, "_field_defaults", None)
    if defaults is None and dataclasses.is_dataclass(kind):
        defaults = {f.name: f.default for f in dataclasses.fields(kind) if f.default is not dataclasses.MISSING}
    return defaults or {}


def brief_text(value: Any) -> str:
    """Format a value without the fields that have their defaults. The text parses back to the same value."""
    return text_of(value, non_default_fields)


def _object_text(value: Any) -> str:
    """Use ``repr``, unless it would show an address, or an order that depends on the hash seed."""
    if type(value) in SCALARS or isinstance(value, range | UserString):
        return repr(value)
    if isinstance(value, Enum):
        return member_text(value)

    if isinstance(value, Hashable) and isinstance(value, Mapping):
        return _map_text(value, text_of)
    if isinstance(value, Hashable) and isinstance(value, Set):
        return text_of(frozenset(value))
    if isinstance(value, Hashable) and isinstance(value, Sequence):
        return f"[{', '.join(map(text_of, value))}]"
    if not ADDRESS.search(text := repr(value)):
        return text
    if fields := object_fields(value):
        return f"{type(value).__name__}({', '.join(f'{name}={text_of(inner)}' for name, inner in fields.items())})"
    return snapshot(value)


def text_of(
    value: Any,
    select_fields: Callable[[Any], Mapping[str, Any] | None] = written_fields,
    other: Callable[[Any], str] = _object_text,
    class_name: Callable[[type], str] = attrgetter("__name__"),
) -> str:
    """Format a specification value as ``repr``-like text that is the same in every process and can be parsed back."""
    if isinstance(value, Enum):
        return class_name(type(value)).removesuffix(type(value).__name__) + other(value)
    if isinstance(value, str):
        return str(value) if _is_word(value) else repr(str(value))
    fields = select_fields(value)
    if fields is not None:
        kind = type(value).__name__
        shown = ((name, inner) for name, inner in fields.items() if (name, inner) != (TAG, kind))
        texts = [f"{name}={text_of(inner, select_fields, other, class_name)}" for name, inner in shown]
        return f"{class_name(type(value))}({', '.join(texts)})"
    if isinstance(value, tuple):
        texts = [text_of(inner, select_fields, other, class_name) for inner in value]
        return f"({texts[0]},)" if len(value) == 1 else f"({', '.join(texts)})"
    if isinstance(value, frozenset | set):
        return f"{{{', '.join(sorted(text_of(inner, select_fields, other, class_name) for inner in value))}}}"
    if isinstance(value, frozendict):
        return _map_text(value, lambda inner: text_of(inner, select_fields, other, class_name))
    return other(value)


def _map_text(value: Mapping[Any, Any], text: Callable[[Any], str]) -> str:
    return f"{{{', '.join(sorted(f'{text(key)}: {text(value[key])}' for key in value))}}}"


def _is_word(text: str) -> bool:
    return text.isascii() and text.isidentifier() and text not in _KEYWORDS


def digest_of(*texts: str) -> str:
    """Return a hexadecimal digest of the texts, each prefixed with its length."""
    hashed = hashlib.sha256()
    for text in texts:
        data = text.encode("utf-8", "surrogatepass")
        hashed.update(len(data).to_bytes(8, "big"))
        hashed.update(data)
    return hashed.hexdigest()[:DIGEST_CHARACTERS]


# --- actions ---------------------------------------------------------------------------------------------------------


def action_name(action: Any) -> str:
    """Return an action's ``name`` attribute, or else its first element or its class name."""
    kind = type(action)
    if kind is str:
        return action  # type: ignore[no-any-return]
    name = action[0] if kind is tuple and action else getattr(action, "name", None)
    if isinstance(name, str):
        return name

    if isinstance(action, str):
        return action
    if isinstance(action, tuple) and action and not hasattr(kind, "_fields"):
        name = action[0]
    if isinstance(name, str):
        return name
    return name.name if isinstance(name, Enum) and name.name else kind.__name__


def action_parameters(action: Any) -> dict[str, Any]:
    """Return an action's parameters by name; unnamed ones are keyed by position, starting at 1.

    If all actions share one class (it has a ``name`` field), fields with default values are not parameters.
    """
    fields = fields_of(action)
    if fields is None:
        return {str(position): value for position, value in enumerate(_plain_parameters(action), 1)}
    held = _positional_field(fields)
    defaults = defaults_of(type(action)) if "name" in fields else {}
    found: dict[str, Any] = {}
    for name, value in fields.items():
        if name == held:
            found.update({str(position): inner for position, inner in enumerate(value, len(found) + 1)})
        elif name != "name" and (name not in defaults or defaults[name] != value):
            found[name] = value
    return found


def _plain_parameters(action: Any) -> tuple[Any, ...]:
    """Return the parameters of an action that is not a record. A bare value, such as 3, is its own parameter."""
    if isinstance(action, tuple) and action and isinstance(action[0], str | Enum):
        return action[1:]
    return (action,) if type(action) in (int, bool, float, bytes, tuple, frozenset, *MAP_TYPES) else ()


def _positional_field(fields: Mapping[str, Any]) -> str | None:
    """Return the name of the action's field that holds its positional parameters as a tuple, or None."""
    others = [name for name in fields if name != "name"]
    if "name" not in fields:
        return None
    for field in others:
        value = fields[field]
        if (field == ARGUMENTS or len(others) == 1) and isinstance(value, tuple) and fields_of(value) is None:
            return field
    return None


def action_text(action: Any, *, elided: Any = None, text: Callable[[Any], str] = text_of) -> str:
    """Format an action as ``BecomeLeader(2)``, or as its name alone. The ``elided`` parameter is shown as ``...``."""
    parameters = action_parameters(action).values()
    values = ["..." if elided is not None and value is elided else text(value) for value in parameters]
    name = action_name(action)
    name = name if _is_word(name) else repr(name)
    return f"{name}({', '.join(values)})" if values else name


# --- parsing ---


class Vocabulary:
    """Parses values and actions of one specification, using its value classes and example actions.

    The classes come from the specification's module, the modules of its package that define them, and values seen.
    """

    def __init__(self, specification: Any, actions: Iterable[Any] = (), names: Iterable[str] = ()) -> None:
        """Create a parser from example ``actions`` and the action ``names`` that the specification declares."""
        self._names = frozenset(names)
        self._classes: dict[str, type] = {}
        self._actions: dict[str, Any] = {}
        module = specification if isinstance(specification, ModuleType) else sys.modules[type(specification).__module__]
        found = _classes_in(module)
        siblings = {kind.__module__ for kind in found if _package(kind.__module__) == _package(module.__name__)}
        for kind in [*found, *(kind for name in sorted(siblings) for kind in _classes_in(sys.modules[name]))]:
            self._classes.setdefault(kind.__name__, kind)
        for action in actions:
            self._actions.setdefault(action_name(action), action)
            self.learn_classes(action)

    def learn_classes(self, value: Any) -> None:
        """Register the record classes that occur in a value, so that the parser can construct them."""
        fields = fields_of(value)
        if fields is not None:
            self._classes.setdefault(type(value).__name__, type(value))
            value = tuple(fields.values())
        elif isinstance(value, MAP_TYPES):
            value = tuple(value.items())
        if isinstance(value, tuple | frozenset):
            for inner in value:
                self.learn_classes(inner)

    def action_names(self) -> list[str]:
        return sorted(self._names.union(self._actions))

    def value(self, text: str, example: Any = None) -> Any:
        """Return the specification value that ``text`` denotes. Raises ``NotationError`` if the text is invalid.

        ``{}`` is a map where the ``example`` has one, and otherwise a set.
        """
        return _with_empty_maps(self._read(_parse(text), text), example)

    def call(self, text: str) -> tuple[str, tuple[Any, ...], dict[str, Any]]:
        """Return the name, positional arguments and named arguments in an action's text. Raises ``NotationError``."""
        name, arguments = _parse_call(text)
        positional = tuple(self._read(node, text) for parameter, node in arguments if parameter is None)
        named = {parameter: self._read(node, text) for parameter, node in arguments if parameter is not None}
        return name, positional, named

    def action(self, text: str) -> Any:
        """Parse an action, enabled or not. Raises ``NotationError`` for an unknown name or wrong parameters."""
        if len(text) > ACTION_MAX_CHARACTERS:
            raise NotationError(f"an action has at most {ACTION_MAX_CHARACTERS:,} characters")
        name, arguments = _parse_call(text)
        example = self._actions.get(name)
        if example is None:
            if name in self._names:
                return self._build_without_example(name, arguments, text)
            raise NotationError(f"no action is named {_truncate(name)}: {suggestion(name, self.action_names())}")
        parameters = list(action_parameters(example))
        values: dict[str, Any] = {}
        for position, (keyword_name, node) in enumerate(arguments):
            parameter = keyword_name or (parameters[position] if position < len(parameters) else None)
            if parameter is None or parameter not in parameters or parameter in values:
                raise NotationError(usage_of(example))
            values[parameter] = _with_empty_maps(self._read(node, text), action_parameters(example)[parameter])
        if len(values) != len(parameters):
            raise NotationError(usage_of(example))
        built = with_parameters(example, [values[parameter] for parameter in parameters])
        for parameter in parameters:
            if parameter not in action_parameters(built):
                raise NotationError(f"{usage_of(example)}; {text_of(values[parameter])} stands for none")
        return built

    def _shared_action_class(self, name: str) -> Any:
        """Return the one class of all known actions that have a field for their name."""
        shared = {type(example) for example in self._actions.values() if "name" in (fields_of(example) or {})}
        if len(shared) != 1:
            raise NotationError(f"{name} was enabled nowhere near this path, so it is not known how it is written")
        return shared.pop()

    def _build_without_example(self, name: str, arguments: list[tuple[str | None, ast.expr]], text: str) -> Any:
        """Build an action when no example with its name is known, using the class that all known actions share."""
        action_class = self._shared_action_class(name)
        fields = fields_of(next(iter(self._actions.values()))) or {}
        known = [field for field in fields if field != "name"]

        named = {parameter: self._read(node, text) for parameter, node in arguments if parameter is not None}
        positional = [self._read(node, text) for parameter, node in arguments if parameter is None]
        held = _positional_field(fields)
        if positional and held is None:
            raise NotationError(
                f"{name} was enabled nowhere near this path: write its parameters by name, {', '.join(known)}, "
                f"as in {name}({known[0] if known else 'parameter'}=1)"
            )

        try:
            assigned = _assign_to_fields(action_class, known, held, positional) if positional and held else {}
            return action_class(name=name, **assigned, **named)
        except TypeError as error:
            raise NotationError(f"{name}: {error}") from error

    def _read(self, node: ast.expr, text: str) -> Any:
        match node:
            case ast.Constant(value=None | bool() | str() | bytes() as value):
                return value
            case ast.Constant(value=int() | float() as number):
                return _check_size(number)
            case ast.Name(id=name):
                return name
            case ast.UnaryOp(op=ast.USub(), operand=ast.Constant(value=int() | float() as number)) if not isinstance(
                number, bool
            ):
                return -_check_size(number)

            case ast.Tuple(elts=elements) | ast.List(elts=elements):
                return tuple(self._read(element, text) for element in elements)
            case ast.Set(elts=elements):
                try:
                    return frozenset(self._read(element, text) for element in elements)
                except TypeError as error:
                    raise NotationError(f"{_source(node, text)} is not a set of plain values") from error
            case ast.Dict(keys=[]):
                return frozenset()
            case ast.Dict(keys=keys, values=values) if all(keys):
                pairs = zip(filter(None, keys), values, strict=True)
                try:
                    return frozendict((self._read(key, text), self._read(inner, text)) for key, inner in pairs)
                except TypeError as error:
                    raise NotationError(f"{_source(node, text)} has a key that is not a plain value") from error
            case ast.Call(func=ast.Name(id="frozendict"), args=[] | [ast.Dict()] as given, keywords=named) if all(
                each.arg for each in named
            ):
                items = frozendict(*(self._read(each, text) for each in given))
                return items | {each.arg: self._read(each.value, text) for each in named}

            case ast.Attribute(value=ast.Name(id=name), attr=member):
                found = self._classes.get(name)
                if found is not None and issubclass(found, Enum) and member in found.__members__:
                    return found[member]
                raise NotationError(f"{_truncate(f'{name}.{member}')} is not a known value")
            case ast.Call(func=ast.Name(id=name), args=positional, keywords=named) if all(k.arg for k in named):
                return self._construct(name, positional, named, text)
        raise NotationError(f"{_source(node, text)} in {_truncate(text)!r} is not a plain value")

    def _construct(self, name: str, positional: list[ast.expr], named: list[ast.keyword], text: str) -> Any:
        found = self._classes.get(name)
        if found is None or issubclass(found, Enum):
            raise NotationError(f"nothing is named {_truncate(name)} here: {suggestion(name, self._classes)}")
        given = {str(inner.arg): self._read(inner.value, text) for inner in named}
        fields = getattr(found, "_fields", ())
        if TAG in fields[len(positional) :]:
            given.setdefault(TAG, name)
        try:
            return found(*(self._read(inner, text) for inner in positional), **given)
        except (TypeError, ValueError) as error:
            raise NotationError(f"{name}: {str(error).partition(' ')[2] or error}") from error


def _with_empty_maps(value: Any, example: Any) -> Any:
    """Return a parsed value with an empty map for each empty set in whose place the example has a map."""
    if isinstance(example, MAP_TYPES) and value == frozenset():
        return frozendict()
    if isinstance(example, MAP_TYPES) and isinstance(value, MAP_TYPES):
        first = next(iter(example.values()), None)
        return frozendict({key: _with_empty_maps(inner, example.get(key, first)) for key, inner in value.items()})
    if type(value) is not type(example):
        return value
    if type(value) is tuple and len(value) == len(example):
        return tuple(map(_with_empty_maps, value, example))

    fields = standard_fields_of(value) or {}
    read = {name: _with_empty_maps(inner, getattr(example, name)) for name, inner in fields.items()}
    changed = {name: inner for name, inner in read.items() if inner != fields[name]}
    return copy.replace(value, **changed) if changed else value


def _classes_in(module: ModuleType) -> list[type]:
    """Return the named tuples, dataclasses and enums that a module defines or imports."""
    classes = [value for value in vars(module).values() if isinstance(value, type)]
    return [kind for kind in classes if _is_plain_class(kind)]


def _is_plain_class(kind: type) -> bool:
    return hasattr(kind, "_fields") or dataclasses.is_dataclass(kind) or issubclass(kind, Enum)


def _package(module: str) -> str:
    return module.removeprefix("telegraft.").partition(".")[0]


def _parse_call(text: str) -> tuple[str, list[tuple[str | None, ast.expr]]]:
    """Split ``Name(1, field=2)`` into its name and arguments. Raises ``NotationError``."""
    node = _parse(text)
    match node:
        case ast.Name(id=name) | ast.Constant(value=str() as name):
            return name, []
        case ast.Call(func=ast.Name(id=name) | ast.Constant(value=str() as name), args=args, keywords=named) if all(
            keyword_.arg for keyword_ in named
        ):
            return name, [*((None, arg) for arg in args), *((keyword_.arg, keyword_.value) for keyword_ in named)]
    raise NotationError(
        f"{_truncate(text)!r} is not an action: write its name and its parameters, as in BecomeLeader(2)"
    )


def _parse(text: str) -> ast.expr:
    depth = deepest = 0
    for character in text:
        depth += (character in "([{") - (character in ")]}")
        deepest = max(deepest, depth)
    if len(text) > TEXT_MAX_CHARACTERS or deepest > DEPTH_MAX:
        raise NotationError(
            f"the text is too long or too deep to be read: at most {TEXT_MAX_CHARACTERS:,} characters and "
            f"{DEPTH_MAX} nested brackets"
        )
    try:
        return ast.parse(text.strip(), mode="eval").body
    except SyntaxError, ValueError, MemoryError, RecursionError:
        raise NotationError(f"{_truncate(text)!r} cannot be read: write values as traces show them") from None


def _check_size(number: float) -> float:
    """Return the number, or raise ``NotationError`` if it is too large."""
    if isinstance(number, int):
        if number.bit_length() > NUMBER_MAX_BITS:
            raise NotationError(f"a number of {number.bit_length():,} bits is too large: at most {NUMBER_MAX_BITS:,}")
    elif not isfinite(number):
        raise NotationError("a number is too large")
    return number


def _source(node: ast.expr, text: str) -> str:
    """Return an AST node's source text, truncated. It is cut from ``text``, as unparsing fails on deep nesting."""
    return _truncate(ast.get_source_segment(text.strip(), node) or text)


def _truncate(text: str) -> str:
    return text if len(text) <= QUOTED_MAX_CHARACTERS else text[: QUOTED_MAX_CHARACTERS - 3] + "..."


def with_parameters(example: Any, values: list[Any]) -> Any:
    """Return a copy of the example action with other parameter values."""
    fields = fields_of(example)
    if fields is None:
        if _plain_parameters(example) == (example,):
            return values[0]
        return type(example)((example[0], *values)) if isinstance(example, tuple) else example
    given = dict(zip(action_parameters(example), values, strict=True))
    changed = {name: value for name, value in given.items() if name in fields}
    held = _positional_field(fields)
    if held is not None:
        changed[held] = tuple(value for name, value in given.items() if name not in fields)
    try:
        return type(example)(**{**fields, **changed})
    except (TypeError, ValueError) as error:
        raise NotationError(f"{action_name(example)}: {error}") from error


def _assign_to_fields(kind: type, fields: list[str], held: str, positional: list[Any]) -> dict[str, Any]:
    """Assign each positional value to the next field of matching type; the rest go into the field named ``held``."""
    defaults = getattr(kind, "_field_defaults", {})
    rest = list(positional)
    given: dict[str, Any] = {}
    for field in fields:
        if field != held and rest and isinstance(rest[0], type(defaults.get(field))):
            given[field] = rest.pop(0)
    return {**given, held: tuple(rest)}


def suggestion(word: str, known: Iterable[str]) -> str:
    """Return an error message hint, "did you mean ...?", or a list of all known words if none resembles ``word``."""
    words = sorted(known)
    close = difflib.get_close_matches(word, words, n=3, cutoff=0.5)
    lowered = [known_word for known_word in words if known_word.lower() == word.lower() and known_word not in close]
    if lowered or close:
        return f"did you mean {' or '.join([*lowered, *close])}?"
    return f"there are {', '.join(words) or 'none'}"


def usage_of(example: Any) -> str:
    """Describe the parameters that the example action takes."""
    parameters = list(action_parameters(example))
    if not parameters:
        count = "no parameters"
    else:
        count = f"{len(parameters)} parameter{'s' if len(parameters) > 1 else ''}"
        if not any(parameter.isdecimal() for parameter in parameters):
            count += f" ({', '.join(parameters)})"
    return f"{action_name(example)} takes {count}, as in {action_text(example)}"
