"""Detects that a search merges named tuples of different classes, since ``Leader(1) == Candidate(1)`` in Python.

``exact`` returns a key that includes the classes. Computing it for every successor would triple the time of a search,
and few models need it. So a search first compares plain states, while ``watching`` reports the first comparison that
finds two classes equal. Only then does it start again with exact keys.

Python has no hook for comparisons, so ``watching`` lends the classes an ``__eq__`` for the duration of a block. That
concerns only the user's classes, and of these only the ones that have as many fields as another.
"""

import inspect
import os
import re
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import cache, lru_cache
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, cast

from linearizability.values.named_tuples import class_identity

OUR_PACKAGES = ("telegraft", "linearizability")

STANDARD_LIBRARY = Path(threading.__file__).parent

IMPORT = re.compile(r"\bfrom +([\w.]+) +import\b|\bimport +([\w., ]+)")


Referee = Callable[[Any, Any], bool]
"""Given two named tuples that differ only in their class, returns the result of ``==``."""

_referee: ContextVar[Referee | None] = ContextVar("referee", default=None)
_watchers: Counter[type] = Counter()
_replaced: dict[type, dict[str, Any]] = {}  # by watched class, its own methods or None
_watchers_lock = threading.Lock()
_equal_tuples = tuple.__eq__


class ClassesMerged(BaseException):
    """Ends a search with plain states. It is no ``Exception``, so that it passes through a model's handlers."""


def refuse_to_merge(one: Any, other: Any) -> bool:
    raise ClassesMerged


def unwatched[T](callback: Callable[[T], None]) -> Callable[[T], None]:
    """Return a callback whose comparisons no referee sees, since they are none of the model's."""

    def call(argument: T) -> None:
        with watching((), None):
            callback(argument)

    return call


def confusable_classes(specification: Any, constants: Any) -> set[type]:
    """Return the named tuple classes that a model may use, and that have as many fields as another of them.

    Watching is slow, so a class of an installed package counts only if the model leads to that package.
    """
    home = specification if isinstance(specification, ModuleType) else sys.modules.get(type(specification).__module__)
    members = [*getattr(home, "__dict__", {}).values(), *getattr(specification, "__dict__", {}).values()]
    imported = _packages_behind(home, [*members, constants])

    @cache  # a package may have hundreds of classes
    def may_be_reached(package: str) -> bool:
        return _is_foreign(package) and (package in imported or not _is_installed(package))

    @cache
    def may_be_used(module: str) -> bool:
        return module == getattr(home, "__name__", None) or may_be_reached(module.partition(".")[0])

    named = [kind for kind in _subclasses(tuple) if hasattr(kind, "_fields") and may_be_used(kind.__module__)]
    return {kind for kind in _of_equal_size(named) if kind.__eq__ in (_equal_tuples, _equal)}


def _of_equal_size(classes: Collection[Any]) -> set[Any]:
    counts = Counter(len(kind._fields) for kind in classes)
    return {kind for kind in classes if counts[len(kind._fields)] > 1}


def _packages_behind(home: Any, members: Iterable[Any]) -> set[str]:
    """Return the packages that a module imports or that these values come from, and all that those import in turn."""
    pending = {*_imports_of(home), *map(_package_of, members)}
    if not any(package in sys.modules and _is_foreign(package) for package in pending):
        return set()

    modules = defaultdict(list)
    for name, module in sys.modules.copy().items():
        modules[name.partition(".")[0]].append(module)

    found: set[str] = set()
    while pending:
        package = pending.pop()
        if package in modules and package not in found and _is_foreign(package):
            found.add(package)
            pending.update(*map(_imports_of, modules[package]))
    return found


def _imports_of(module: Any) -> set[str]:
    """Only its source shows the imports within functions, and where a table of classes comes from."""
    file = _globals_of(module).get("__file__")
    if not isinstance(file, str) or not file.endswith(".py"):
        return set()
    try:
        return _imports_in(file, os.stat(file).st_mtime_ns)
    except OSError:
        return set()


@lru_cache(maxsize=4096)
def _imports_in(file: str, modified_ns: int) -> set[str]:
    lines = Path(file).read_text("utf-8-sig", "replace").splitlines()
    statements = IMPORT.findall("\n".join(line for line in lines if "import " in line))
    lists = (source_package or names for source_package, names in statements)
    return {re.split(r"[. ]", name.strip())[0] for names in lists for name in names.split(",")}


def _globals_of(module: Any) -> dict[str, Any]:
    """Any ordinary access would load a module that was imported lazily."""
    try:
        return cast("dict[str, Any]", object.__getattribute__(module, "__dict__"))
    except AttributeError:
        return {}


def _package_of(value: Any) -> str:
    """It runs no code of the value. Any attribute of a proxy may raise."""
    kind = type(value)
    if issubclass(kind, ModuleType):
        name = _globals_of(value).get("__name__")
    else:
        name = value.__module__ if kind is FunctionType else inspect.getattr_static(value, "__module__", "")
    return str(name).partition(".")[0]


def _location(package: str) -> str | None:
    names = _globals_of(sys.modules.get(package))
    file = names.get("__file__") or next(iter(names.get("__path__") or ()), None)
    return str(file) if file else None


def _is_foreign(package: str) -> bool:
    """Return whether a package belongs neither to us nor to the standard library, whatever its name."""
    if package in OUR_PACKAGES:
        return False
    if package in sys.stdlib_module_names:
        file = _location(package)
        return file is not None and not _is_in_standard_library(file)
    return True


@cache
def _is_in_standard_library(file: str) -> bool:
    return Path(file).is_relative_to(STANDARD_LIBRARY)


def is_users_package(package: str) -> bool:
    """Return whether a package has files, and belongs neither to us, nor to the standard library, nor is installed."""
    return _location(package) is not None and _is_foreign(package) and not _is_installed(package)


def _is_installed(package: str) -> bool:
    file = _location(package)
    return file is not None and not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)


def _subclasses(kind: type) -> Iterable[Any]:
    found: list[type] = type.__subclasses__(kind)
    for subclass in found:  # grows while it is read
        found += type.__subclasses__(subclass)
    return found


@contextmanager
def watching(classes: Collection[Any], referee: Referee | None) -> Iterator[None]:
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
                _lend(kind)
            _watchers[kind] += 1
    try:
        yield
    finally:
        with _watchers_lock:
            for kind in classes:
                _watchers[kind] -= 1
                if not _watchers[kind]:
                    del _watchers[kind]
                    _restore(kind)


def _lend(kind: Any) -> None:
    methods = {"__eq__": _equal}
    if kind.__ne__ in (tuple.__ne__, _unequal):  # a class's own stays in force
        methods["__ne__"] = _unequal
    _replaced[kind] = {name: vars(kind).get(name) for name in methods}
    for name, method in methods.items():
        setattr(kind, name, method)


def _restore(kind: Any) -> None:
    for name, own in _replaced.pop(kind).items():
        if own is None:
            delattr(kind, name)
        else:
            setattr(kind, name, own)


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
