"""Finds the code of a model, which may be spread over several of the user's modules."""

from __future__ import annotations

import inspect
import linecache
import sys
from contextlib import suppress
from types import FunctionType, LazyImportType, ModuleType
from typing import Any

from telegraft.model_checks.explorer.callbacks import FUNCTIONS
from telegraft.model_checks.explorer.derived_functions import GROUP_FUNCTIONS, is_derived
from telegraft.model_checks.explorer.named_tuples import is_users_package

Namespace = dict[str, Any]
"""The global variables of a module."""


def model_functions(specification: Any) -> dict[str, Any]:
    """Return the functions that the user has written for the checker to call, by name."""
    found = {name: getattr(specification, name, None) for name in (*FUNCTIONS, *GROUP_FUNCTIONS, "permute")}
    return {name: function for name, function in found.items() if callable(function) and not is_derived(function)}


def defining_namespaces(specification: Any) -> list[Namespace]:
    """Return the modules of a model's functions."""
    functions = map(inspect.unwrap, model_functions(specification).values())
    found = [function.__globals__ for function in functions if hasattr(function, "__globals__")]
    return [*found, vars(specification)] if isinstance(specification, ModuleType) else found


def model_namespaces(specification: Any) -> list[Namespace]:
    """Return the modules of a model's functions, and the user's modules that those import from, at any depth.

    Their lazy imports are resolved on the way.
    """
    pending = defining_namespaces(specification)
    found: dict[int, Namespace] = {}
    for namespace in pending:  # grows while it is read
        if id(namespace) not in found:
            found[id(namespace)] = namespace
            _resolve_lazy_imports(namespace)
            origins = {_module_name(value) for value in list(namespace.values())} - {namespace.get("__name__")}
            names = sorted(name for name in origins if name in sys.modules and is_users_package(name.partition(".")[0]))
            pending += [vars(sys.modules[name]) for name in names]
    return list(found.values())


def _resolve_lazy_imports(namespace: Namespace) -> None:
    """An import that fails stays lazy. The model may never use it, and otherwise gets the exception then."""
    for name, value in list(namespace.items()):
        if type(value) is LazyImportType:
            with suppress(Exception, SystemExit):
                namespace[name] = value.resolve()

    # ``lazy import package.module`` binds only the package, which loads the module at its first use.
    package = sys.modules.get(namespace.get("__name__", ""))
    prefix = f"{namespace.get('__name__')}."
    for name in sorted(sys.lazy_modules) if "__path__" in namespace else ():
        if name.startswith(prefix):
            with suppress(Exception, SystemExit):
                getattr(package, name.removeprefix(prefix).partition(".")[0])


def source_of(namespace: Namespace, file: str | None = None) -> str:
    """Return the present text of a module, or of another ``file`` that ran in it. It is "" if there is none."""
    file = file or namespace.get("__file__")
    if not isinstance(file, str) or file.endswith((".so", ".pyd", ".pyc")):
        return ""
    linecache.checkcache(file)
    return "".join(linecache.getlines(file, namespace))


def _module_name(value: Any) -> str:
    """It looks only at plain modules, classes and functions. Any attribute of a proxy may raise."""
    kind = type(value)
    if kind is ModuleType:
        return str(value.__name__)
    return str(value.__module__) if kind is FunctionType or issubclass(kind, type) else ""
