"""Finds the functions in a model's imported modules that nothing in the model can call."""

import ast
from collections.abc import Sequence
from typing import Any

from telegraft.model_checks.explorer.audit.model_code import Namespace, defining_namespaces, source_of

LOOKUPS = frozenset({"getattr", "globals", "vars", "__dict__", "getmembers", "eval"})
"""These can reach a function without naming it."""


def unused_lines(specification: Any, namespaces: Sequence[Namespace]) -> set[tuple[int, int]]:
    """Return the lines of the functions that no used code names, each after the id of its module's namespace."""
    defining = set(map(id, defining_namespaces(specification)))
    pending: list[tuple[int, ast.AST]] = [(id(each), ast.parse(source_of(each))) for each in namespaces]
    named: set[str] = set()
    unused: dict[str, list[tuple[int, ast.FunctionDef]]] = {}
    while pending:
        module, node = pending.pop()
        if isinstance(node, ast.FunctionDef) and module not in defining and _waits_for_a_call(node, named):
            unused.setdefault(node.name, []).append((module, node))
            continue
        if name := _name_in(node):
            named.add(name)
            pending += unused.pop(name, ())
        pending += [(module, child) for child in ast.iter_child_nodes(node)]

    functions = [] if named & LOOKUPS else [function for namesakes in unused.values() for function in namesakes]
    return {(module, line) for module, node in functions for line in range(node.lineno, (node.end_lineno or 0) + 1)}


def _waits_for_a_call(function: ast.FunctionDef, named: set[str]) -> bool:
    """A decorator may register a function, and Python calls the special methods by itself."""
    return function.name not in named and not function.decorator_list and not function.name.startswith("__")


def _name_in(node: ast.AST) -> str | None:
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name) | ast.Constant(value=str(name)):
            return name
    return None
