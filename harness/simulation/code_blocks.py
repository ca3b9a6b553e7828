"""Divides Python source into *blocks*, the unit in which coverage is measured.

A block is the body of a function, or of a branch, loop or exception handler inside one. Code that is instrumented sets
a byte, the block's *mark*, at the start of each.
"""

import ast
from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple


class Block(NamedTuple):
    function: str
    parent: ast.AST
    body: list[ast.stmt]
    """The list in the syntax tree itself, which may start with a docstring."""
    first: ast.stmt
    """The statement before which the mark belongs."""

    @property
    def lines(self) -> range:
        decorators: list[ast.expr] = getattr(self.first, "decorator_list", [])
        first_line = min([self.first.lineno, *(decorator.lineno for decorator in decorators)])
        return range(first_line, last_line(self.body[-1]) + 1)

    @property
    def is_handler(self) -> bool:
        return isinstance(self.parent, ast.ExceptHandler)


def blocks_in(tree: ast.Module) -> list[Block]:
    """Return the blocks of a module. A block's position in the list is the number of its mark."""
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    return [block for function in functions for block in _within(function, function.name)]


def blocks_of(source: bytes) -> list[range]:
    """Return the line range (1-based) of each block of a module."""
    return [block.lines for block in blocks_in(ast.parse(source))]


def block_at(blocks: list[range], line: int) -> int | None:
    """Return the index of the innermost block that contains the line, or None outside functions."""
    around = [(len(block), index) for index, block in enumerate(blocks) if line in block]
    return min(around)[1] if around else None


def preamble_of(tree: ast.Module) -> list[ast.stmt]:
    """Return the statements that nothing may precede: the docstring and the imports from ``__future__``."""
    docstring = tree.body[:1] if ast.get_docstring(tree) else []
    future = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
    return [*docstring, *future]


def last_line(statement: ast.stmt) -> int:
    assert statement.end_lineno is not None
    return statement.end_lineno


def _within(node: ast.AST, function: str) -> Iterator[Block]:
    for name in ("body", "orelse", "finalbody"):
        body = getattr(node, name, None)
        if not isinstance(body, list) or not body:
            continue

        is_elif = name == "orelse" and isinstance(node, ast.If) and isinstance(body[0], ast.If) and len(body) == 1
        has_docstring = isinstance(body[0], ast.Expr) and isinstance(body[0].value, ast.Constant)
        statements = body[1:] if has_docstring else body
        if statements and not is_elif and not isinstance(node, ast.ClassDef):
            yield Block(function, node, body, statements[0])
        for statement in statements:
            if not isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):  # those are visited separately
                yield from _within(statement, function)

    for branch in chain(getattr(node, "handlers", ()), getattr(node, "cases", ())):
        yield from _within(branch, function)
