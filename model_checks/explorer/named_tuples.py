"""Detects that a search merges named tuples of different classes, since ``Leader(1) == Candidate(1)`` in Python.

``exact`` returns a key that includes the classes. Computing it for every successor would triple the time of a search,
and few models need it. So a search first compares plain states, while ``watching`` reports the first comparison that
finds two classes equal. Only then does it start again with exact keys.

Python has no hook for comparisons, so ``watching`` lends the classes an ``__eq__`` for the duration of a block. That
concerns only the user's classes, and of these only the ones that have as many fields as another.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

from linearizability.named_tuples import class_identity

OUR_PACKAGES = frozenset({"telegraft", "spec", "impl", "model_checks", "linearizability", "harness"})

Referee = Callable[[Any, Any], bool]
"""Given two named tuples that differ only in their class, returns the result of ``==``."""

_referee: ContextVar[Referee | None] = ContextVar("referee", default=None)
_watchers: Counter[type] = Counter()
_watchers_lock = threading.Lock()
_equal_tuples = tuple.__eq__


class ClassesMerged(BaseException):
    """Ends a search with plain states. It is no ``Exception``, so that it passes through a model's handlers."""


def refuse_to_merge(one: Any, other: Any) -> bool:
    raise ClassesMerged


def confusable_classes(specification: Any) -> set[type]:
    """Return the named tuple classes that a model may use, and that have as many fields as another of them."""
    home = specification if isinstance(specification, ModuleType) else sys.modules.get(type(specification).__module__)
    members = [*getattr(home, "__dict__", {}).values(), *getattr(specification, "__dict__", {}).values()]
    imported = {_module_name(each).partition(".")[0] for each in members}

    def may_be_used(kind: type) -> bool:
        package = kind.__module__.partition(".")[0]
        if kind.__module__ == _module_name(home):
            return True
        if package in OUR_PACKAGES or package in sys.stdlib_module_names:
            return False
        return package in imported or not _is_installed(package)

    named = [kind for kind in _subclasses(tuple) if hasattr(kind, "_fields") and may_be_used(kind)]
    return {kind for kind in _of_equal_size(named) if kind.__eq__ in (_equal_tuples, _equal)}


def _of_equal_size(classes: Collection[Any]) -> set[Any]:
    counts = Counter(len(kind._fields) for kind in classes)
    return {kind for kind in classes if counts[len(kind._fields)] > 1}


def _module_name(value: Any) -> str:
    return value.__name__ if isinstance(value, ModuleType) else str(getattr(value, "__module__", ""))


@cache
def _is_installed(package: str) -> bool:
    file = getattr(sys.modules.get(package), "__file__", None) or ""
    return not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)


def _subclasses(kind: type) -> Iterator[Any]:
    subclass: type
    for subclass in type.__subclasses__(kind):
        yield subclass
        yield from _subclasses(subclass)


@contextmanager
def watching(classes: Collection[Any], referee: Referee) -> Iterator[None]:
    """Let ``referee`` decide this thread's comparisons between equal tuples of two of these classes."""
    token = _referee.set(referee)
    try:
        with _lending_equality(classes):
            yield
    finally:
        _referee.reset(token)


@contextmanager
def watching_states(classes: set[Any], of_actions: set[Any], referee: Referee) -> Iterator[None]:
    """Like ``watching``, but spare a class whose only peers are ``of_actions``, until an action enters a state.

    A search hashes each state before it compares it, so the first hash of an action is early enough.
    """
    outside = {
        kind for kind in classes & of_actions if kind.__hash__ is tuple.__hash__ and "__hash__" not in vars(kind)
    }

    def restore_hashes() -> None:
        while outside:
            del outside.pop().__hash__

    def first_hash(action: Any) -> int:
        restore_hashes()
        stack.enter_context(_lending_equality(classes))
        return hash(action)

    with watching(_of_equal_size(classes - outside) | outside, referee), ExitStack() as stack:
        stack.callback(restore_hashes)
        for kind in outside:
            kind.__hash__ = first_hash
        yield


@contextmanager
def _lending_equality(classes: Collection[Any]) -> Iterator[None]:
    with _watchers_lock:
        for kind in classes:
            if not _watchers[kind]:
                kind.__eq__ = _equal
                kind.__ne__ = _unequal
            _watchers[kind] += 1
    try:
        yield
    finally:
        with _watchers_lock:
            for kind in classes:
                _watchers[kind] -= 1
                if not _watchers[kind]:
                    del kind.__eq__, kind.__ne__, _watchers[kind]


def _equal(one: Any, other: Any) -> Any:
    if type(one) is type(other):
        return _equal_tuples(one, other)
    result = _equal_tuples(one, other)
    if result is True and type(other) is not tuple and (referee := _referee.get()):
        return class_identity(one.__class__) == class_identity(other.__class__) or referee(one, other)
    return result


def _unequal(one: Any, other: Any) -> Any:
    result = _equal(one, other)
    return result if result is NotImplemented else not result
