"""The notation in which values of specifications are written, and read back.

Theory of operation
-------------------
One text for each value, and one value for each text: ``Entry(term=2, value=a)``, ``(1, 2)``, ``{1, 3}``,
``Role.LEADER``. It is what Python would print, with four differences: members of sets are in the order of their texts,
so that the text is the same in every process; strings that are words stand without quotation marks, because they are
read aloud; a field ``mtype`` that holds the name of the class, which stands in front already, is left out; and an
action has no field names, as in ``BecomeLeader(2)``, because papers write it so. Whatever could hide or reorder text
(controls, direction marks, line ends) stands in quotation marks, escaped.

``text_of`` is also the identity of a value: files name states by the digest of their texts, and actions by the texts
themselves. ``brief_of`` is for readers: it leaves out what a record holds by default, as features that a model does not
have, and is read back as the same value.

Reading is parsing, never evaluation: the text is taken apart by Python's own parser, and the only names that can be
called are the classes of values in the ``Vocabulary`` of the specification at hand.
"""

from __future__ import annotations

import ast
import dataclasses
import difflib
import hashlib
import keyword
import sys
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from math import isfinite
from types import ModuleType
from typing import Any

TEXT_MAX_CHARACTERS = 100_000
"""The longest text that is read: longer than any action, short enough for Python's parser."""

ACTION_MAX_CHARACTERS = 4000
"""The longest action that is read. Actions on messages that hold a log have some hundred characters."""

NUMBER_MAX_BITS = 1024
"""The largest number that is read: far beyond all that specifications count, far below what Python refuses to print."""

QUOTED_MAX_CHARACTERS = 80
"""The longest text that is quoted in an error message."""

DEPTH_MAX = 60
"""The deepest nesting of brackets that is read: deeper than any value, below the parser's own bound."""

DIGEST_CHARACTERS = 16
"""64 bits: two states of one path have the same digest by chance once in 10^15 files of 100 steps."""

TAG = "mtype"
"""The field with the name of a record's class, so that records of different classes are never equal."""

ARGUMENTS = "arguments"
"""The field of an action that holds, in a tuple, all its parameters that have no field of their own."""

_WORDS_OF_PYTHON = frozenset(keyword.kwlist)


class NotationError(Exception):
    """A text is no value; the message says where and what to do."""


def fields_of(value: Any) -> Mapping[str, Any] | None:
    """The fields of a NamedTuple or a frozen dataclass, in their order; None for other values."""
    names = getattr(type(value), "_fields", None)
    if isinstance(value, tuple) and names is not None:
        return dict(zip(names, value, strict=True))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return None


def told_fields_of(value: Any) -> Mapping[str, Any] | None:
    """The fields that are not at their defaults."""
    fields = fields_of(value)
    if fields is None:
        return None
    defaults = _defaults_of(type(value))
    return {name: held for name, held in fields.items() if name not in defaults or defaults[name] != held}


def _defaults_of(kind: type) -> Mapping[str, Any]:
    """The defaults of the fields of a class."""
    defaults: Mapping[str, Any] | None = getattr(kind, "_field_defaults", None)
    if defaults is None:
        defaults = {f.name: f.default for f in dataclasses.fields(kind) if f.default is not dataclasses.MISSING}
    return defaults


def brief_of(value: Any) -> str:
    """The text of a value, without the fields of records that are at their defaults."""
    return text_of(value, told_fields_of)


def text_of(value: Any, fields_told: Callable[[Any], Mapping[str, Any] | None] = fields_of) -> str:
    """The text of a value."""
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, str):
        return str(value) if _is_word(value) else repr(str(value))
    fields = fields_told(value)
    if fields is not None:
        kind = type(value).__name__
        told = (
            f"{name}={text_of(inner, fields_told)}" for name, inner in fields.items() if (name, inner) != (TAG, kind)
        )
        return f"{kind}({', '.join(told)})"
    if isinstance(value, tuple):
        texts = [text_of(inner, fields_told) for inner in value]
        return f"({texts[0]},)" if len(value) == 1 else f"({', '.join(texts)})"
    if isinstance(value, frozenset | set):
        return f"{{{', '.join(sorted(text_of(inner, fields_told) for inner in value))}}}"
    return repr(value)


def _is_word(text: str) -> bool:
    return text.isascii() and text.isidentifier() and text not in _WORDS_OF_PYTHON


def digest_of(*texts: str) -> str:
    """A digest of texts, in hexadecimal. It includes their lengths, so that texts do not run into each other."""
    hashed = hashlib.sha256()
    for text in texts:
        data = text.encode("utf-8", "surrogatepass")
        hashed.update(len(data).to_bytes(8, "big"))
        hashed.update(data)
    return hashed.hexdigest()[:DIGEST_CHARACTERS]


# --- actions ---------------------------------------------------------------------------------------------------------


def action_name(action: Any) -> str:
    """The name of an action: its field or attribute ``name``, or its first element, or the name of its class."""
    name = getattr(action, "name", None)
    if isinstance(name, str):
        return name
    if isinstance(action, str):
        return action
    if isinstance(action, tuple) and fields_of(action) is None and action and isinstance(action[0], str):
        return action[0]
    return type(action).__name__


def action_parameters(action: Any) -> dict[str, Any]:
    """The parameters of an action: name -> value. Parameters without names are named by their positions, which count
    from 1.

    If one class serves for all actions (it has a field ``name``), the parameters that an action does not have are at
    their defaults, and are left out here.
    """
    fields = fields_of(action)
    if fields is None:
        values = action[1:] if isinstance(action, tuple) and action and isinstance(action[0], str) else ()
        return {str(position): value for position, value in enumerate(values, 1)}
    held = _held_in(fields)
    found: dict[str, Any] = {}
    for name, value in fields.items():
        if name == held:
            found.update({str(position): inner for position, inner in enumerate(value, len(found) + 1)})
        elif name != "name" and not _is_left_out(action, name, value):
            found[name] = value
    return found


def _held_in(fields: Mapping[str, Any]) -> str | None:
    """The field of an action whose value, a tuple, is a row of parameters: ``arguments``, or the only one there is."""
    others = [name for name in fields if name != "name"]
    if "name" not in fields:
        return None
    for field in others:
        value = fields[field]
        if (field == ARGUMENTS or len(others) == 1) and isinstance(value, tuple) and fields_of(value) is None:
            return field
    return None


def _is_left_out(action: Any, field: str, value: Any) -> bool:
    """Whether a parameter of a class for many actions is at its default: this action does not have it."""
    defaults = _defaults_of(type(action))
    return "name" in (fields_of(action) or {}) and field in defaults and bool(defaults[field] == value)


def action_text(action: Any, *, elided: Any = None) -> str:
    """``BecomeLeader(2)``; an action without parameters is its name alone. ``elided`` is a parameter to be left out, as
    in ``HandleRequestVote(2, ...)``, where its value is shown elsewhere."""
    parameters = action_parameters(action).values()
    values = ["..." if elided is not None and value is elided else text_of(value) for value in parameters]
    name = action_name(action)
    name = name if _is_word(name) else repr(name)
    return f"{name}({', '.join(values)})" if values else name


# --- reading ---------------------------------------------------------------------------------------------------------


class Vocabulary:
    """The classes of the values of one specification, and examples of its actions.

    The classes are those in the specification's module, those in the modules of the same package from which these come,
    and those of values that were met.
    """

    def __init__(self, specification: Any, actions: Iterable[Any] = (), names: Iterable[str] = ()) -> None:
        """``actions`` are examples, ``names`` those of all actions, as far as the specification tells them."""
        self._names = frozenset(names)
        self._classes: dict[str, type] = {}
        self._actions: dict[str, Any] = {}
        home = specification if isinstance(specification, ModuleType) else sys.modules[type(specification).__module__]
        found = _classes_in(home)
        beside = {kind.__module__ for kind in found if _package(kind.__module__) == _package(home.__name__)}
        for kind in [*found, *(kind for name in sorted(beside) for kind in _classes_in(sys.modules[name]))]:
            self._classes.setdefault(kind.__name__, kind)
        for action in actions:
            self.learn(action)

    def learn(self, action: Any) -> None:
        """Learn from an example how an action is built, and which classes of values it holds."""
        self._actions.setdefault(action_name(action), action)
        self.meet(action)

    def meet(self, value: Any) -> None:
        """Learn the classes of a value, and of all that it holds."""
        fields = fields_of(value)
        if fields is not None:
            self._classes.setdefault(type(value).__name__, type(value))
        for inner in fields.values() if fields is not None else value if isinstance(value, tuple | frozenset) else ():
            self.meet(inner)

    def action_names(self) -> list[str]:
        return sorted(self._names.union(self._actions))

    def examples(self) -> list[Any]:
        return [self._actions[name] for name in sorted(self._actions)]

    def value(self, text: str) -> Any:
        """The value of a text. Raises ``NotationError``."""
        return self._read(_parsed(text), text)

    def action(self, text: str) -> Any:
        """The action of a text, whether or not it is enabled anywhere. Raises ``NotationError``.

        Its name must be known here, and the number of its parameters must be right.
        """
        if len(text) > ACTION_MAX_CHARACTERS:
            raise NotationError(f"an action has at most {ACTION_MAX_CHARACTERS:,} characters")
        name, arguments = call_parts(text)
        example = self._actions.get(name)
        if example is None:
            if name in self._names:
                return self._unmet(name, arguments, text)
            raise NotationError(f"no action is named {_short(name)}: {nearest(name, self.action_names())}")
        parameters = list(action_parameters(example))
        values: dict[str, Any] = {}
        for position, (keyword_name, node) in enumerate(arguments):
            parameter = keyword_name or (parameters[position] if position < len(parameters) else None)
            if parameter is None or parameter not in parameters or parameter in values:
                raise NotationError(_takes(example))
            values[parameter] = self._read(node, text)
        if len(values) != len(parameters):
            raise NotationError(_takes(example))
        built = _rebuilt(example, [values[parameter] for parameter in parameters])
        for parameter in parameters:
            if parameter not in action_parameters(built):
                raise NotationError(f"{_takes(example)}; {text_of(values[parameter])} stands for none")
        return built

    def _unmet(self, name: str, arguments: list[tuple[str | None, ast.expr]], text: str) -> Any:
        """Build an action of which there is no example, from the class that all actions share."""
        shared = {type(example) for example in self._actions.values() if "name" in (fields_of(example) or {})}
        if len(shared) != 1:
            raise NotationError(f"{name} was enabled nowhere near this path, so it is not known how it is written")
        (found,) = shared
        fields = fields_of(next(iter(self._actions.values()))) or {}
        known = [field for field in fields if field != "name"]
        given = {parameter: self._read(node, text) for parameter, node in arguments if parameter is not None}
        row = [self._read(node, text) for parameter, node in arguments if parameter is None]
        held = _held_in(fields)
        if row and held is None:
            raise NotationError(
                f"{name} was enabled nowhere near this path: write its parameters by name, {', '.join(known)}, "
                f"as in {name}({known[0] if known else 'parameter'}=1)"
            )
        try:
            return found(name=name, **(_in_fields(found, known, held, row) if row and held else {}), **given)
        except TypeError as error:
            raise NotationError(f"{name}: {error}") from error

    def _read(self, node: ast.expr, text: str) -> Any:
        match node:
            case ast.Constant(value=None | bool() | str() | bytes() as value):
                return value
            case ast.Constant(value=int() | float() as number):
                return _moderate(number)
            case ast.Name(id=name):
                return name
            case ast.UnaryOp(op=ast.USub(), operand=ast.Constant(value=int() | float() as number)) if not isinstance(
                number, bool
            ):
                return -_moderate(number)
            case ast.Tuple(elts=elements) | ast.List(elts=elements):
                return tuple(self._read(element, text) for element in elements)
            case ast.Set(elts=elements):
                try:
                    return frozenset(self._read(element, text) for element in elements)
                except TypeError as error:
                    raise NotationError(f"{_source(node, text)} is no set of plain values") from error
            case ast.Dict(keys=[]):
                return frozenset()
            case ast.Attribute(value=ast.Name(id=name), attr=member):
                found = self._classes.get(name)
                if found is not None and issubclass(found, Enum) and member in found.__members__:
                    return found[member]
                raise NotationError(f"{_short(f'{name}.{member}')} is no value here")
            case ast.Call(func=ast.Name(id=name), args=positional, keywords=named) if all(k.arg for k in named):
                return self._built(name, positional, named, text)
        raise NotationError(f"{_source(node, text)} in {_short(text)!r} is no plain value")

    def _built(self, name: str, positional: list[ast.expr], named: list[ast.keyword], text: str) -> Any:
        found = self._classes.get(name)
        if found is None or issubclass(found, Enum):
            raise NotationError(f"nothing is named {_short(name)} here: {nearest(name, self._classes)}")
        given = {str(inner.arg): self._read(inner.value, text) for inner in named}
        fields = getattr(found, "_fields", ())
        if TAG in fields[len(positional) :]:
            given.setdefault(TAG, name)
        try:
            return found(*(self._read(inner, text) for inner in positional), **given)
        except (TypeError, ValueError) as error:
            raise NotationError(f"{name}: {str(error).partition(' ')[2] or error}") from error


def _classes_in(module: ModuleType) -> list[type]:
    """The classes of values in a module, defined there or imported."""
    return [
        value
        for value in vars(module).values()
        if isinstance(value, type)
        and (hasattr(value, "_fields") or dataclasses.is_dataclass(value) or issubclass(value, Enum))
    ]


def _package(module: str) -> str:
    return module.removeprefix("telegraft.").partition(".")[0]


def call_parts(text: str) -> tuple[str, list[tuple[str | None, ast.expr]]]:
    """``Name(1, field=2)`` as the name and its arguments. Raises ``NotationError``."""
    node = _parsed(text)
    match node:
        case ast.Name(id=name) | ast.Constant(value=str() as name):
            return name, []
        case ast.Call(func=ast.Name(id=name) | ast.Constant(value=str() as name), args=args, keywords=named) if all(
            keyword_.arg for keyword_ in named
        ):
            return name, [*((None, arg) for arg in args), *((keyword_.arg, keyword_.value) for keyword_ in named)]
    raise NotationError(f"{_short(text)!r} is no action: write its name and its parameters, as in BecomeLeader(2)")


def _parsed(text: str) -> ast.expr:
    depth = deepest = 0
    for character in text:
        depth += (character in "([{") - (character in ")]}")
        deepest = max(deepest, depth)
    if len(text) > TEXT_MAX_CHARACTERS or deepest > DEPTH_MAX:
        raise NotationError(
            f"the text is too long or too deep to be read: at most {TEXT_MAX_CHARACTERS:,} characters and "
            f"{DEPTH_MAX} brackets inside each other"
        )
    try:
        return ast.parse(text.strip(), mode="eval").body
    except (SyntaxError, ValueError, MemoryError, RecursionError):
        raise NotationError(f"{_short(text)!r} cannot be read: write values as stories show them") from None


def _moderate(number: float) -> float:
    """The number, if it is small enough to be counted with and printed."""
    if isinstance(number, int):
        if number.bit_length() > NUMBER_MAX_BITS:
            raise NotationError(f"a number of {number.bit_length():,} bits is too large: at most {NUMBER_MAX_BITS:,}")
    elif not isfinite(number):
        raise NotationError("a number is too large")
    return number


def _source(node: ast.expr, text: str) -> str:
    """The part of a text from which a node was read. It is cut out of the text, so its depth does not matter."""
    return _short(ast.get_source_segment(text.strip(), node) or text)


def _short(text: str) -> str:
    return text if len(text) <= QUOTED_MAX_CHARACTERS else text[: QUOTED_MAX_CHARACTERS - 3] + "..."


def _rebuilt(example: Any, values: list[Any]) -> Any:
    """An action like the example, with other values of its parameters."""
    fields = fields_of(example)
    if fields is None:
        return example if isinstance(example, str) else type(example)((example[0], *values))
    given = dict(zip(action_parameters(example), values, strict=True))
    changed = {name: value for name, value in given.items() if name in fields}
    held = _held_in(fields)
    if held is not None:
        changed[held] = tuple(value for name, value in given.items() if name not in fields)
    try:
        return type(example)(**{**fields, **changed})
    except (TypeError, ValueError) as error:
        raise NotationError(f"{action_name(example)}: {error}") from error


def _in_fields(kind: type, fields: list[str], held: str, row: list[Any]) -> dict[str, Any]:
    """Values without names in the fields of an action: each in the next field that it fits, the rest in ``held``."""
    defaults = getattr(kind, "_field_defaults", {})
    rest = list(row)
    given: dict[str, Any] = {}
    for field in fields:
        if field != held and rest and isinstance(rest[0], type(defaults.get(field))):
            given[field] = rest.pop(0)
    return {**given, held: tuple(rest)}


def nearest(word: str, known: Iterable[str]) -> str:
    """The known words that look like this one, as the end of an error message."""
    words = sorted(known)
    close = difflib.get_close_matches(word, words, n=3, cutoff=0.5)
    lowered = [known_word for known_word in words if known_word.lower() == word.lower() and known_word not in close]
    if lowered or close:
        return f"did you mean {' or '.join([*lowered, *close])}?"
    return f"there are {', '.join(words) or 'none'}"


def _takes(example: Any) -> str:
    """How the action of the example is written."""
    parameters = list(action_parameters(example))
    if not parameters:
        count = "no parameters"
    else:
        count = f"{len(parameters)} parameter{'s' if len(parameters) > 1 else ''}"
        if not any(parameter.isdecimal() for parameter in parameters):
            count += f" ({', '.join(parameters)})"
    return f"{action_name(example)} takes {count}, as in {action_text(example)}"
