"""Finds a call of ``_replace`` whose result is not used.

Such a call has no effect, so its action changes less than its author meant. The search cannot tell, because a correct
action may also leave the state as it is.
"""

import ast
from collections.abc import Iterator, Sequence
from functools import cache, lru_cache
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.model_code import Namespace, source_of
from telegraft.model_checks.explorer.audit.unused_functions import unused_lines

COPYING_FUNCTIONS = frozenset({"replace", "evolve"})
COPYING_PACKAGES = frozenset({"dataclasses", "copy", "attr", "attrs", "msgspec"})


def discarded_result(specification: Any, namespaces: Sequence[Namespace]) -> Mistake | None:
    """Return the first such call in a model's code, or None."""
    unused = cache(lambda: unused_lines(specification, namespaces))
    for namespace in namespaces:
        for line, called in _calls_without_use(source_of(namespace)):
            if (name := _copying_name(called, namespace)) and (id(namespace), line) not in unused():
                place = f"{Path(namespace['__file__']).name}, line {line},"
                advice = "return it, or use it in the new state"
                return Mistake(f"{place} discards the result of `{name}`, which changes nothing in place; {advice}")
    return None


@lru_cache(maxsize=16)
def _calls_without_use(source: str) -> tuple[tuple[int, str], ...]:
    """Return the line and the function of each call whose result is unused. Parsing outlasts a small search."""
    values: list[ast.expr | None] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr):
            values.append(node.value)
        elif isinstance(node, ast.FunctionDef):
            values += _unread_values(node)
    return tuple(sorted((value.lineno, ast.unparse(value.func)) for value in values if isinstance(value, ast.Call)))


def _unread_values(function: ast.FunctionDef) -> Iterator[ast.expr | None]:
    """Yield the values that a function assigns to a local variable which it never reads."""
    nodes = list(ast.walk(function))
    read = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    read.update(name for node in nodes if isinstance(node, ast.Global | ast.Nonlocal) for name in node.names)
    attributes = [member for node in nodes if isinstance(node, ast.ClassDef) for member in node.body]
    for node in nodes:
        match node:
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                if read.isdisjoint({name, "locals"}) and node not in attributes:
                    yield node.value


def _copying_name(called: str, namespace: Namespace) -> str | None:
    """Return the name of a function that only returns a changed copy, however it was imported, or None."""
    if called.endswith("._replace"):
        return None if _has_own_replace(namespace) else "_replace"

    first, *attributes = called.split(".")
    function: Any = namespace.get(first)
    for attribute in attributes:
        function = vars(function).get(attribute) if type(function) is ModuleType else None
    if type(function) not in (FunctionType, BuiltinFunctionType) or function.__name__ not in COPYING_FUNCTIONS:
        return None
    return called if str(function.__module__).partition(".")[0] in COPYING_PACKAGES else None


def _has_own_replace(namespace: Namespace) -> bool:
    """Return whether a class other than a named tuple has a method of that name, which may work in place."""
    classes = (value for value in namespace.values() if issubclass(type(value), type))
    return any("_replace" in vars(kind) and not issubclass(kind, tuple) for kind in classes)
