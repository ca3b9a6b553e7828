"""Finds an iterator that outlives a call of a model's function, such as ``NODES = map(Node, range(3))``.

The first call uses it up. In later calls, ``all`` over it is true, ``any`` is false, and a loop offers no action.
"""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from io import IOBase
from itertools import islice
from types import CodeType, FunctionType, MemberDescriptorType, MethodType, ModuleType
from typing import Any

from linearizability.values.maps import MAP_TYPES
from telegraft.model_checks.explorer.audit.loop_variables import outer_variables
from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.model_code import Namespace, model_functions
from telegraft.model_checks.explorer.notation import standard_fields_of
from telegraft.spec.language import Property

MAX_VISITED_VALUES = 5000
MAX_ELEMENTS = 20
"""Of each collection. Those with more are tables, whose elements are alike."""

IMPLICIT_ATTRIBUTES = ("__call__", "__contains__", "__getitem__", "__iter__", "__wrapped__")

HARMLESS = (IOBase, itertools.count, itertools.cycle)
"""A model may write to a file. The others never end, and repeating a step reveals what it takes from them."""


def used_up_iterator(
    specification: Any, constants: Any, properties: Sequence[Property], namespaces: Sequence[Namespace]
) -> Mistake | None:
    functions = {f"`{name}`": function for name, function in model_functions(specification).items()}
    attributes: set[str] = set()

    def iterator_in(code: Any) -> str | None:
        walk = _Walk(namespaces)
        name = walk.iterator_in(code)
        attributes.update(walk.attributes)
        return name

    in_steps = {reader: name for reader, function in functions.items() if (name := iterator_in(function))}
    in_properties = {each.name: name for each in properties if (name := iterator_in(tuple(each)))}
    if name := _Walk(namespaces, attributes).iterator_in({"constants": constants}):
        in_steps["the model"] = name

    readers = [*((repr(reader), name) for reader, name in in_properties.items()), *in_steps.items()]
    if not readers:
        return None
    reader, name = readers[0]
    reason = f"{reader} reads the iterator `{name}`, which its first call uses up; make it a tuple"
    affected = frozenset(each.name for each in properties if in_steps or each.name in in_properties)
    return Mistake(reason, may_violate=affected)


class _Walk:
    """Visits what a value leads to. It follows an attribute only if the code on its way names it."""

    def __init__(self, namespaces: Sequence[Namespace], attributes: Iterable[str] = IMPLICIT_ATTRIBUTES) -> None:
        self.attributes = set(attributes)
        self._own_modules = {id(namespace) for namespace in namespaces}
        self._own_names = {namespace.get("__name__") for namespace in namespaces}
        self._unnamed: dict[str, list[Any]] = {}  # the values of the other attributes

    def iterator_in(self, start: Any) -> str | None:
        """Return the name of an iterator that a value leads to, nearest first."""
        pending = [("", start)]
        visited: dict[int, Any] = {}  # keeps the values alive, so that no id is reused
        for name, value in islice(pending, MAX_VISITED_VALUES):  # grows while it is read
            if issubclass(type(value), Iterator) and not issubclass(type(value), HARMLESS):
                return name
            if id(value) not in visited:
                visited[id(value)] = value
                pending += _inner_values(name, value, self._own_modules)
                pending += self._named_attributes(value)
        return None

    def _named_attributes(self, value: Any) -> list[tuple[str, Any]]:
        """Return the named attributes of a value, or those of earlier values that this function is first to name."""
        if type(value) is FunctionType:
            names = _names_in(value.__code__)
            self.attributes.update(names)
        else:
            names = []
            for name, inner in self._attributes_of(value):
                self._unnamed.setdefault(name, []).append(inner)
                names.append(name)
        return [(name, inner) for name in names if name in self.attributes for inner in self._unnamed.pop(name, ())]

    def _attributes_of(self, value: Any) -> Iterator[tuple[str, Any]]:
        """Yield the attributes of an object, or of the user's module or class, without running any of its code."""
        if type(value) is ModuleType:
            yield from vars(value).items() if id(vars(value)) in self._own_modules else ()
            return

        is_class = issubclass(type(value), type)
        if not is_class:
            with suppress(AttributeError):
                yield from object.__getattribute__(value, "__dict__").items()
        own_classes = [
            kind for kind in (value if is_class else type(value)).__mro__ if kind.__module__ in self._own_names
        ]
        for name, member in (item for kind in own_classes for item in vars(kind).items()):
            is_slot = type(member) is MemberDescriptorType and not is_class
            with suppress(AttributeError):  # an empty slot
                yield name, member.__get__(value) if is_slot else member


def _names_in(code: CodeType) -> list[str]:
    inner = [name for each in code.co_consts if type(each) is CodeType for name in _names_in(each)]
    return [*code.co_names, *inner]


def _inner_values(name: str, value: Any, own_modules: set[int]) -> list[tuple[str, Any]]:
    kind = type(value)
    if kind is FunctionType:
        return _used_by(value, is_own=id(value.__globals__) in own_modules)
    if kind is MethodType:
        return [(name, value.__func__), *getattr(value.__self__, "__dict__", {}).items(), (name, value.__self__)]
    if kind in (staticmethod, classmethod):
        return [(name, value.__func__)]
    if kind is property:
        return [(name, value.fget)]
    if kind is partial:
        return [(name, value.func), *(("args", each) for each in value.args), *value.keywords.items()]
    if kind in MAP_TYPES:
        return [(name or key, inner) for key, inner in islice(value.items(), MAX_ELEMENTS)]
    if kind in (tuple, list):
        return [(name, inner) for inner in value[:MAX_ELEMENTS]]
    is_record = hasattr(kind, "_fields") or hasattr(kind, "__dataclass_fields__")
    return list((standard_fields_of(value) or {}).items()) if is_record else []


def _used_by(function: FunctionType, *, is_own: bool) -> list[tuple[str, Any]]:
    """A library's function counts only as a wrapper, so its global variables are left alone."""
    code = function.__code__
    variables = [(name, held) for name, held in outer_variables(function).items() if is_own or name in code.co_freevars]
    parameters = reversed(code.co_varnames[: code.co_argcount])
    defaults = zip(parameters, reversed(function.__defaults__ or ()), strict=False)
    return [*variables, *defaults, *(function.__kwdefaults__ or {}).items()]
