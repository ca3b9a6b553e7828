"""Finds the guards in the source of ``telegraft.spec.raft``, and builds for each the bug that removes it.

A guard is a condition that decides what a server does. Its name is its function and the edit that removes it:

    require C      a requirement, or one conjunct of it, is dropped
    without C      one operand of ``and`` or ``or``, or one link of a chained comparison, is dropped
    always C       the condition of an ``if``, or a comparison that a rule returns, is taken as true
    never C        the condition of an ``if`` is taken as false
    unclamped X    one argument of ``min`` or ``max`` is dropped
    ... fsync      a message, an entry or a vote does not wait for the disk

Conditions that only test the model's features are not guards.
A test classifies all others (``docs/internals/mutation.md``).
"""

import ast
import inspect
import re
from collections import Counter
from collections.abc import Iterator
from copy import deepcopy
from functools import partial
from types import CodeType, ModuleType
from typing import Any

from telegraft.model_checks.mutants import Bug, Replacement
from telegraft.spec.raft import (
    cluster_steps,
    commitment,
    durability,
    elections,
    incarnations,
    reads,
    replication,
    rules,
    server_actions,
    snapshots,
    step_builder,
)

MODULES = (
    elections,
    replication,
    commitment,
    reads,
    snapshots,
    durability,
    incarnations,
    rules,
    step_builder,
    server_actions,
    cluster_steps,
)

FEATURE_TEST = re.compile(r"(not )?(step\.|self\.|constants\.)?(features\.\w+|constants\.(has_rounds|tracks_leader))")

NOT_RULES = ("apply_action", "require", "campaigns_in_model", "require_forgetful")
"""Functions that belong to the model, not to the protocol."""

Edit = tuple[str, ast.expr, ast.expr]
"""A description, an expression, and what replaces it."""


def guard_removals() -> dict[str, Bug]:
    """Return, by the name of each guard, the bug that removes it."""
    bugs = {}
    seen: Counter[str] = Counter()
    for module in MODULES:
        for function, definition in _functions(module):
            for description, old, new in edits(definition):
                if module is cluster_steps and not description.startswith("require"):
                    continue  # its other conditions record the history and list the candidate actions
                name = f"{definition.name}: {description}"
                seen[name] += 1
                if seen[name] > 1:
                    name += f" ({seen[name]})"
                # Replacing the code reaches every module and table that refers to the function.
                replacement = Replacement(function, "__code__", partial(_edited_code, definition, old, new))
                bugs[name] = Bug(name, f"A guard of {module.__name__} is removed.", (replacement,))
    return bugs


def _functions(module: ModuleType) -> Iterator[tuple[Any, ast.FunctionDef]]:
    for node in ast.parse(inspect.getsource(module)).body:
        owner = getattr(module, node.name) if isinstance(node, ast.ClassDef) else module
        for definition in node.body if isinstance(node, ast.ClassDef) else [node]:
            if isinstance(definition, ast.FunctionDef) and definition.name not in NOT_RULES:
                function = getattr(owner, definition.name)
                yield getattr(function, "fget", function), definition


def edits(node: ast.AST) -> Iterator[Edit]:
    """Yield every edit that removes one guard from this syntax tree, in source order."""
    match node:
        case ast.Call(func=ast.Name(id="require"), args=[condition, _]):
            yield from _forced("require", condition, True)
            if isinstance(condition, ast.BoolOp) and isinstance(condition.op, ast.Or):
                return  # dropping an alternative would strengthen the requirement

        case ast.Attribute(value=ast.Name(id="step") as step, attr="gated"):
            yield "sent before fsync", node, ast.Attribute(step, "sent", ast.Load())
        case ast.Attribute(value=ast.Name(id="step"), attr="stable"):
            yield "counted before fsync", node, ast.parse("len(step.server.log)", mode="eval").body
        case ast.IfExp(test=ast.Attribute(attr="fsync"), orelse=without_fsync):
            yield "as without fsync", node, without_fsync

        case ast.If(test=condition, body=[*_, ast.Return()], orelse=[]):
            yield from _forced("never", condition, False)
        case ast.If(test=condition) | ast.IfExp(test=condition):
            yield from _forced("always", condition, True)
            yield from _forced("never", condition, False)
        case ast.comprehension(ifs=conditions):
            for condition in conditions:
                yield from _forced("always", condition, True)
        case ast.Return(value=ast.Compare() | ast.BoolOp() as condition):
            yield from _forced("always", condition, True)

        case ast.BoolOp(op=operator, values=operands):
            for operand in operands:
                yield from _forced("without", operand, isinstance(operator, ast.And))
        case ast.Compare(left=left, ops=[first, second], comparators=[middle, right]):
            lower = ast.Compare(left, [first], [middle])
            upper = ast.Compare(middle, [second], [right])
            yield f"without {_text(lower)}", node, upper
            yield f"without {_text(upper)}", node, lower
        case ast.Call(func=ast.Name(id="min" | "max"), args=[one, other]):
            yield f"unclamped {_text(one)}", node, other
            yield f"unclamped {_text(other)}", node, one

    for child in ast.iter_child_nodes(node):
        yield from edits(child)


def _forced(verb: str, condition: ast.expr, value: bool) -> Iterator[Edit]:
    operands = condition.values if isinstance(condition, ast.BoolOp) else [condition]
    tests = [operand for operand in operands if not FEATURE_TEST.fullmatch(ast.unparse(operand))]
    if tests:
        rest = " ..." if len(operands) > 1 else ""
        yield f"{verb} {_text(tests[0])}{rest}", condition, ast.Constant(value)


def _text(expression: ast.expr) -> str:
    """Return the source of an expression without the prefixes that nearly all names have."""
    return re.sub(r"\b(step|self|server|constants)\.", "", ast.unparse(expression))


def _edited_code(definition: ast.FunctionDef, old: ast.expr, new: ast.expr, original: CodeType) -> CodeType:
    edited = deepcopy(definition, {id(old): new})  # the memo substitutes the expression
    module = ast.fix_missing_locations(ast.Module([edited], []))
    compiled = compile(module, original.co_filename, "exec")
    # The annotations have a code object too.
    return next(code for code in compiled.co_consts if isinstance(code, CodeType) and code.co_name == edited.name)
