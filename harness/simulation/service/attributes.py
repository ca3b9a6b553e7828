"""Lists the contents of arbitrary objects by path, such as ``self.leases['a']``, to name what differs between two."""

import inspect
import logging
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from enum import Enum
from random import Random
from types import FunctionType, LazyImportType, ModuleType
from typing import Any

from linearizability.python_file import resolve_lazy_imports
from linearizability.values.maps import MAP_TYPES
from telegraft.harness.simulation.service.diagnosis import abridged, is_users, without_addresses

MAX_DEPTH = 30
MAX_PATHS = 200_000

Values = dict[str, str]


class Contents:
    """A copy of everything that is reachable from some named objects."""

    def __init__(self, roots: Mapping[str, object]) -> None:
        self.values: Values = {}
        self.layout: Values = {}
        """What may differ between equal states: the types and orders of containers, and which of them are shared."""
        self.set_orders: set[str] = set()
        """The attributes, as ``changes`` names them, that stand for the order of a set in ``layout``."""
        self._paths: dict[int, str] = {}  # the first of each container, by its id
        for name, value in roots.items():
            self._add(name, value, ())

    def _add(self, path: str, value: Any, ancestors: tuple[int, ...]) -> None:
        if id(value) in ancestors or len(ancestors) > MAX_DEPTH or len(self.values) > MAX_PATHS:
            return
        if isinstance(value, set | frozenset):
            members = [_text(member) for member in value]
            self.values[path] = "{" + ", ".join(sorted(members)) + "}"
            order = f"the order of the set {path}"
            self.layout[order] = ", ".join(members)
            self.set_orders.add(_attribute_of(order))
            return

        parts = _parts(value)
        if parts is None:
            self.values[path] = _text(value)
            return

        if ancestors:
            self.layout[f"the type of {path}"] = type(value).__name__
        if isinstance(value, MAP_TYPES):
            self.layout[f"the order of {path}"] = "".join(parts)
        if not isinstance(value, tuple | frozendict):
            first = self._paths.setdefault(id(value), path)
            self.layout[path] = "a separate object" if first == path else f"the same object as {first}"

        for suffix, part in parts.items():
            self._add(path + suffix, part, (*ancestors, id(value)))
        self.values[path] = "present"  # after its parts, which say more about a difference


def _attribute_of(path: str) -> str:
    return path.partition("[")[0]


def _text(value: object) -> str:
    if isinstance(value, str | bytes):
        return repr(value)
    if type(value) is Random:
        return f"a generator in state {hash(value.getstate()[1]):x}"
    if isinstance(value, frozenset):
        return "{" + ", ".join(sorted(map(_text, value))) + "}"
    if isinstance(value, frozendict):
        return "{" + ", ".join(sorted(f"{_text(key)}: {_text(item)}" for key, item in value.items())) + "}"
    if isinstance(value, tuple):
        return "(" + ", ".join(map(_text, value)) + ")"
    return without_addresses(repr(value))


def _parts(value: Any) -> dict[str, Any] | None:
    """Return the items or attributes of a value by the suffix of their paths, or None if it has no parts."""
    if isinstance(value, MAP_TYPES):
        return {f"[{_text(key)}]": item for key, item in value.items()}
    if isinstance(value, list | tuple | deque):
        return {f"[{position}]": item for position, item in enumerate(value)}
    if isinstance(value, str | int | type | ModuleType | Enum | Random | logging.Logger) or inspect.isroutine(value):
        return None

    names = [*getattr(value, "__dict__", ())]
    for owner in type(value).__mro__:
        if is_users(owner.__module__):
            names += [name for name, slot in vars(owner).items() if inspect.ismemberdescriptor(slot)]
    return {f".{name}": getattr(value, name, None) for name in names} or None


def contents_of(machine: object) -> Contents:
    """Return the attributes of a state machine, with the defaults that it takes from its class."""
    defaults: dict[str, object] = {}
    for owner in reversed(type(machine).__mro__):
        defaults |= {f".{name}": value for name, value in _variables(owner)}
    attributes = defaults | (_parts(machine) or {})
    return Contents({f"self{suffix}": value for suffix, value in attributes.items()})


def shared_values(machine: object) -> Values:
    """Return what the instances of a state machine have in common: globals, class attributes and default arguments."""
    roots: dict[str, object] = {}
    classes = [owner for owner in type(machine).__mro__ if is_users(owner.__module__)]
    for module in dict.fromkeys(owner.__module__ for owner in classes):
        namespace = sys.modules.get(module, ModuleType(module))
        roots |= {f"the global {name}": value for name, value in _variables(namespace)}
        classes += [item for item in vars(namespace).values() if isinstance(item, type) and item.__module__ == module]

    for owner in classes:
        roots |= {f"the class attribute {owner.__name__}.{name}": value for name, value in _variables(owner)}
        for method in vars(owner).values():
            if isinstance(method, FunctionType):
                roots[f"the default argument {method.__qualname__}"] = method.__defaults__
    return Contents(roots).values


def variables_of(namespace: object) -> dict[str, Any]:
    """Return the variables of a module or a class. Lazy imports are resolved, and left out if that fails."""
    if isinstance(namespace, ModuleType):
        resolve_lazy_imports(vars(namespace))
    return {name: value for name, value in vars(namespace).items() if type(value) is not LazyImportType}


def _variables(namespace: object) -> Iterator[tuple[str, object]]:
    for name, value in variables_of(namespace).items():
        if not name.startswith("__") and not callable(value) and not hasattr(type(value), "__get__"):
            yield name, value


def changes(before: Values, after: Values, wording: str = "{path} changes from {before} to {after}") -> dict[str, str]:
    """Describe one difference for each attribute that has any, by the name of the attribute."""
    found: dict[str, str] = {}
    for path in before | after:
        if before.get(path) != after.get(path):
            old = abridged(before.get(path, "missing"))
            new = abridged(after.get(path, "missing"))
            found.setdefault(_attribute_of(path), wording.format(path=abridged(path), before=old, after=new))
    return found
