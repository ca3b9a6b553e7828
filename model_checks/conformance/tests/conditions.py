"""Finds the conditions in a function's source, and compiles the function with one of them changed."""

import ast
import inspect
from collections.abc import Iterator
from copy import deepcopy
from types import CodeType, FunctionType, ModuleType
from typing import NamedTuple

SHIFTED: dict[type[ast.cmpop], type[ast.cmpop]] = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}


class Mutant(NamedTuple):
    """A function in which one ``condition`` has a ``replacement``."""

    function: FunctionType
    tree: ast.FunctionDef
    condition: ast.expr
    replacement: ast.expr

    @property
    def name(self) -> str:
        return f"{self.function.__qualname__}: {ast.unparse(self.condition)} -> {ast.unparse(self.replacement)}"

    def code(self) -> CodeType:
        tree = deepcopy(self.tree, {id(self.condition): deepcopy(self.replacement)})
        module = ast.fix_missing_locations(ast.Module([tree], []))
        compiled = compile(module, self.function.__code__.co_filename, "exec")
        codes = (constant for constant in compiled.co_consts if isinstance(constant, CodeType))
        return next(code for code in codes if code.co_name == tree.name)  # its annotations are a function too


def functions_of(module: ModuleType) -> Iterator[tuple[FunctionType, ast.FunctionDef]]:
    """Yield the functions and plain methods of a module, each with its syntax tree."""
    for node in ast.parse(inspect.getsource(module)).body:
        owner = getattr(module, node.name) if isinstance(node, ast.ClassDef) else module
        for tree in node.body if isinstance(node, ast.ClassDef) else [node]:
            if isinstance(tree, ast.FunctionDef) and isinstance(vars(owner)[tree.name], FunctionType):
                yield vars(owner)[tree.name], tree


def _operands(test: ast.expr) -> list[ast.expr]:
    if isinstance(test, ast.BoolOp):
        return [operand for value in test.values for operand in _operands(value)]
    return [test]


def all_conditions(tree: ast.FunctionDef) -> list[ast.expr]:
    conditions: list[ast.expr] = []
    for node in ast.walk(tree):
        if isinstance(node, ast.If | ast.IfExp):
            conditions += _operands(node.test)
        elif isinstance(node, ast.BoolOp | ast.Compare):
            conditions += _operands(node)
    return list(dict.fromkeys(conditions))


def conditions_of_raising(tree: ast.FunctionDef, exception: type[Exception]) -> list[ast.expr]:
    """Return the conditions of the ``if`` statements that directly raise this exception."""
    prefix = f"raise {exception.__name__}("
    tests = [
        node.test
        for node in ast.walk(tree)
        if isinstance(node, ast.If) and any(ast.unparse(statement).startswith(prefix) for statement in node.body)
    ]
    return [operand for test in tests for operand in _operands(test)]


def mutants(function: FunctionType, tree: ast.FunctionDef, conditions: list[ast.expr]) -> Iterator[Mutant]:
    """Make each condition always true, always false, and off by one."""
    for condition in conditions:
        replacements: list[ast.expr] = [ast.Constant(value=True), ast.Constant(value=False)]
        if isinstance(condition, ast.Compare) and type(condition.ops[0]) in SHIFTED:
            operators = [SHIFTED[type(condition.ops[0])](), *condition.ops[1:]]
            replacements.append(ast.Compare(condition.left, operators, condition.comparators))
        for replacement in replacements:
            yield Mutant(function, tree, condition, replacement)
