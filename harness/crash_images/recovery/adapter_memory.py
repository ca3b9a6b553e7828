"""Saves what a Python adapter remembers, and takes the adapter back to that moment.

A new instance would lack what ``set_up`` and ``commands`` have kept, and a deep copy fails on a lock or a socket. So
each container gets its earlier content back, in place. That covers the attributes of the instance, of its classes and
of their modules, and the objects of the adapter's own classes. A library's objects are left alone, unless they are
mappings, parts of those, or caches of ``functools``: a connection pool must not get back a socket that it has closed.
"""

import os
import sys
from collections import deque
from collections.abc import Iterable, Iterator, MutableMapping
from contextlib import suppress
from functools import _lru_cache_wrapper as CachedFunction
from inspect import isfunction
from operator import is_
from types import FunctionType, MemberDescriptorType, ModuleType, SimpleNamespace
from typing import Any

from linearizability.python_file import resolve_lazy_imports
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.systems.system import System

CONTAINERS = (dict, list, set, deque)


class AdapterMemory:
    """The state of an adapter at the moment of the construction."""

    def __init__(self, system: System) -> None:
        classes = [kind for kind in type(system).__mro__ if issubclass(kind, System) and kind is not System]
        functions = [member for kind in classes for member in vars(kind).values() if isfunction(member)]
        self._modules = {kind.__module__ for kind in classes}
        self._mapping_modules: set[str] = set()
        self._saved: list[tuple[Any, list[Any]]] = []

        # The module of an adapter's file need not be in ``sys.modules``.
        namespaces = [one.__globals__ for one in functions if one.__globals__.get("__name__") in self._modules]
        self._folders = {_folder(namespace) for namespace in namespaces} - {None}
        left: list[Any] = [system, *classes]
        seen: set[int] = set()
        while left:
            holder = left.pop()
            if id(holder) not in seen:
                seen.add(id(holder))
                left += self._save(holder)

    def _save(self, holder: Any) -> Iterable[Any]:
        """Save an object's own content, and return the objects that it refers to."""
        if isinstance(holder, tuple | frozenset):
            return holder
        if isinstance(holder, frozendict):
            return [*holder, *holder.values()]
        if isinstance(holder, dict):
            resolve_lazy_imports(holder)  # a module that is first used later would have no saved state
        if isinstance(holder, ModuleType):
            return [vars(holder)] if self._is_own(holder.__name__) else ()
        if isfunction(holder):  # a decorator may keep its cache in a closure
            is_own = holder.__globals__.get("__name__") in self._modules or _folder(holder.__globals__) in self._folders
            return [holder.__globals__, holder.__defaults__, *_enclosed(holder)] if is_own else ()
        if isinstance(holder, (*CONTAINERS, CachedFunction)) or self._has_own_attributes(holder):
            content = _content(holder)
            self._saved.append((holder, content))
            return content
        return ()

    def _has_own_attributes(self, holder: object) -> bool:
        if isinstance(holder, SupervisedNode):  # an adapter may have a subclass
            return False
        if isinstance(holder, MutableMapping):  # a cache with an expiry also links its keys, in objects of its module
            self._mapping_modules |= {one.__module__ for one in type(holder).__mro__ if issubclass(one, MutableMapping)}
        if isinstance(holder, SimpleNamespace) or type(holder).__module__ in self._mapping_modules:
            return True
        return self._is_own((holder if isinstance(holder, type) else type(holder)).__module__)

    def _is_own(self, module: str) -> bool:
        """Return whether a module is the adapter's, or lies beside it."""
        return module in self._modules or _folder(getattr(sys.modules.get(module), "__dict__", {})) in self._folders

    def has_changed(self) -> bool:
        return not all(_is_unchanged(holder, content) for holder, content in self._saved)

    def restore(self) -> None:
        for holder, content in self._saved:
            if not _is_unchanged(holder, content):
                _put_back(holder, content)


def _folder(namespace: dict[str, Any]) -> str | None:
    file = namespace.get("__file__")
    return os.path.dirname(file) if file else None


def _enclosed(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # it has no value yet
            yield cell.cell_contents


def _content(holder: Any) -> list[Any]:
    """List the members of a container. Names and their values alternate."""
    if isinstance(holder, CachedFunction):
        return [holder.cache_info().misses]
    if isinstance(holder, list | set | deque):
        return list(holder)
    return [part for pair in _named(holder).items() for part in pair]


def _named(holder: Any) -> dict[Any, Any]:
    """Return the items of a dictionary, or the attributes of anything else, without those of Python itself."""
    if isinstance(holder, dict):
        return {key: value for key, value in list(holder.items()) if key != "__builtins__"}

    named = dict(getattr(holder, "__dict__", {}))
    for name, slot in _slots(holder).items():
        with suppress(AttributeError):  # it has no value yet
            named[name] = slot.__get__(holder)
    return {name: value for name, value in named.items() if not (name.startswith("__") and name.endswith("__"))}


def _slots(holder: Any) -> dict[str, MemberDescriptorType]:
    """The members of a built-in base class look the same, but may be read-only."""
    kinds = () if isinstance(holder, dict) else type(holder).__mro__
    members = (vars(kind) for kind in kinds if "__slots__" in vars(kind))
    return {name: slot for own in members for name, slot in own.items() if isinstance(slot, MemberDescriptorType)}


def _is_unchanged(holder: Any, content: list[Any]) -> bool:
    now = _content(holder)
    if isinstance(holder, CachedFunction):
        return now == content
    return len(now) == len(content) and all(map(is_, now, content))  # a user's ``==`` may do anything


def _put_back(holder: Any, content: list[Any]) -> None:
    if isinstance(holder, CachedFunction):
        holder.cache_clear()
    elif isinstance(holder, set):
        holder.clear()
        holder.update(content)
    elif isinstance(holder, list | deque):
        holder.clear()
        holder.extend(content)
    else:
        _put_back_named(holder, dict(zip(content[::2], content[1::2], strict=True)))


def _put_back_named(holder: Any, earlier: dict[Any, Any]) -> None:
    """Bypass the ``__setattr__`` of an instance, since even a frozen one can have a ``cached_property``."""
    now = _named(holder)
    slots = _slots(holder)
    items = holder if isinstance(holder, dict) else getattr(holder, "__dict__", {})
    changed = {name: value for name, value in earlier.items() if name not in now or now[name] is not value}
    for name in now.keys() - earlier.keys():
        if isinstance(holder, type):
            delattr(holder, name)
        elif name in slots:
            slots[name].__delete__(holder)
        else:
            items.pop(name, None)  # a thread of the adapter may have been first
    for name, value in changed.items():
        if isinstance(holder, type):
            setattr(holder, name, value)
        elif name in slots:
            slots[name].__set__(holder, value)
        else:
            items[name] = value
