"""Finds the code of a model, which may be spread over several of the user's modules."""

import ast
import inspect
import linecache
import os
import sys
from contextlib import suppress
from functools import lru_cache
from importlib import import_module
from importlib.machinery import PathFinder
from itertools import chain
from types import FunctionType, ModuleType
from typing import Any

from linearizability.python_file import resolve_lazy_imports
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

    Their lazy imports, and those inside functions, are resolved on the way.
    """
    pending = defining_namespaces(specification)
    found: dict[int, Namespace] = {}
    for namespace in pending:  # grows while it is read
        if id(namespace) not in found:
            found[id(namespace)] = namespace
            resolve_lazy_imports(namespace)
            origins = {_module_name(value) for value in list(namespace.values())} | _imported_in_functions(namespace)
            origins -= {namespace.get("__name__")}
            names = sorted(name for name in origins if name in sys.modules and is_users_package(name.partition(".")[0]))
            pending += [vars(sys.modules[name]) for name in names]
    return list(found.values())


def _imported_in_functions(namespace: Namespace) -> frozenset[str]:
    """Return the modules that a module imports inside its functions, and load those that lie beside it."""
    names = _imports_in_functions(source_of(namespace))
    for name in sorted(names):
        if PathFinder.find_spec(name.partition(".")[0], [os.path.dirname(namespace["__file__"])]):
            with suppress(Exception, SystemExit):  # it may be no module, or one that the model never needs
                import_module(name)
    return names


@lru_cache(maxsize=64)
def _imports_in_functions(source: str) -> frozenset[str]:
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError:  # the file has changed since it was loaded
        return frozenset()

    names = set()
    functions = (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef))
    for node in chain.from_iterable(map(ast.walk, functions)):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            names |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
    return frozenset(names)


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
