"""Finds a call of ``_replace`` whose result is not used.

Such a call has no effect, so its action changes less than its author meant. The search cannot tell, because a correct
action may also leave the state as it is.
"""

from __future__ import annotations

import ast
import inspect
import linecache
from functools import lru_cache
from pathlib import Path
from typing import Any

COPYING_FUNCTIONS = frozenset({"dataclasses.replace", "copy.replace"})


def discarded_result(specification: Any) -> str | None:
    """Return a warning about the first such call in the file of the model's ``step``, or None."""
    step = inspect.unwrap(specification.step)
    file = step.__code__.co_filename
    source = "".join(linecache.getlines(file, step.__globals__))

    for line, called in _calls_as_statements(source):
        if name := _copying_name(called, step.__globals__):
            place = f"{Path(file).name}, line {line},"
            return f"{place} discards the result of `{name}`, which changes nothing in place; assign it, or return it"
    return None


@lru_cache(maxsize=16)
def _calls_as_statements(source: str) -> tuple[tuple[int, str], ...]:
    """Return the line and the function of each call whose result is unused. Parsing outlasts a small search."""
    statements = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Expr)]
    statements.sort(key=lambda node: node.lineno)
    return tuple((node.lineno, ast.unparse(node.value.func)) for node in statements if isinstance(node.value, ast.Call))


def _copying_name(called: str, names: dict[str, Any]) -> str | None:
    if called.endswith("._replace"):
        return "_replace"
    is_imported = called == "replace" and getattr(names.get(called), "__module__", "") in ("dataclasses", "copy")
    return called if is_imported or called in COPYING_FUNCTIONS else None
