"""Finds an iterator that outlives a call of a model's function, such as ``NODES = map(Node, range(3))``.

The first call uses it up. In later calls, ``all`` over it is true, ``any`` is false, and a loop offers no action.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from io import IOBase
from itertools import islice
from types import FunctionType, MethodType
from typing import Any

from model_checks.counterexamples.notation import standard_fields_of
from model_checks.explorer.audit.loop_variables import outer_variables
from model_checks.explorer.audit.mistake import Mistake
from model_checks.explorer.audit.model_code import Namespace, model_functions
from spec.language import Property

MAX_VISITED_VALUES = 5000
MAX_ELEMENTS = 20
"""Of each collection. Those with more are tables, whose elements are alike."""

HARMLESS = (IOBase, itertools.count, itertools.cycle)
"""A model may write to a file. The others never end, and repeating a step reveals what it takes from them."""


def used_up_iterator(
    specification: Any, constants: Any, properties: Sequence[Property], namespaces: Sequence[Namespace]
) -> Mistake | None:
    own_modules = {id(namespace) for namespace in namespaces}
    shared = {f"`{name}`": function for name, function in model_functions(specification).items()}
    shared["the model"] = {"constants": constants}
    in_steps = {reader: name for reader, value in shared.items() if (name := _iterator_in(value, own_modules))}
    in_properties = {each.name: name for each in properties if (name := _iterator_in(tuple(each), own_modules))}

    readers = [*((repr(reader), name) for reader, name in in_properties.items()), *in_steps.items()]
    if not readers:
        return None
    reader, name = readers[0]
    reason = f"{reader} reads the iterator `{name}`, which its first call uses up; make it a tuple"
    affected = frozenset(each.name for each in properties if in_steps or each.name in in_properties)
    return Mistake(reason, may_violate=affected)


def _iterator_in(start: Any, own_modules: set[int]) -> str | None:
    """Return the name of an iterator that a value leads to, nearest first."""
    pending = [("", start)]
    visited: dict[int, Any] = {}  # keeps the values alive, so that no id is reused
    for name, value in islice(pending, MAX_VISITED_VALUES):  # grows while it is read
        if issubclass(type(value), Iterator) and not issubclass(type(value), HARMLESS):
            return name
        if id(value) not in visited:
            visited[id(value)] = value
            pending += _inner_values(name, value, own_modules)
    return None


def _inner_values(name: str, value: Any, own_modules: set[int]) -> list[tuple[str, Any]]:
    kind = type(value)
    if kind is FunctionType:
        return _used_by(value, is_own=id(value.__globals__) in own_modules)
    if kind is MethodType:
        return [(name, value.__func__), *getattr(value.__self__, "__dict__", {}).items()]
    if kind is partial:
        return [(name, value.func), *(("args", each) for each in value.args), *value.keywords.items()]
    if kind is dict:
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
