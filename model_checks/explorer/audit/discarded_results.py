"""Finds a call of ``_replace`` whose result is not used.

Such a call has no effect, so its action changes less than its author meant. The search cannot tell, because a correct
action may also leave the state as it is.
"""

from __future__ import annotations

import ast
import inspect
import linecache
from pathlib import Path
from typing import Any

COPYING_FUNCTIONS = frozenset({"dataclasses.replace", "copy.replace"})


def discarded_result(specification: Any) -> str | None:
    """Return a warning about the first such call in the file of the model's ``step``, or None."""
    step = inspect.unwrap(specification.step)
    file = step.__code__.co_filename
    tree = ast.parse("".join(linecache.getlines(file, step.__globals__)))

    statements = [node for node in ast.walk(tree) if isinstance(node, ast.Expr)]
    for statement in sorted(statements, key=lambda node: node.lineno):
        if isinstance(statement.value, ast.Call) and (name := _copying_name(statement.value, step.__globals__)):
            place = f"{Path(file).name}, line {statement.lineno},"
            return f"{place} discards the result of `{name}`, which changes nothing in place; assign it, or return it"
    return None


def _copying_name(call: ast.Call, names: dict[str, Any]) -> str | None:
    called = ast.unparse(call.func)
    if called.endswith("._replace"):
        return "_replace"
    is_imported = called == "replace" and getattr(names.get(called), "__module__", "") in ("dataclasses", "copy")
    return called if is_imported or called in COPYING_FUNCTIONS else None
