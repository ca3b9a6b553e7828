"""Finds properties from a loop that all test its last value.

A function looks a variable up when it is called. So after ``for i in range(3): yield Always(..., lambda c, s: s[i])``,
all three properties test ``s[2]``. There are two kinds of evidence: the variable changed after its property was
yielded, or two properties have predicates that cannot be told apart.
"""

import ast
import dis
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.model_code import source_of
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.spec.language import Property

MAX_WRAPPERS = 4
"""How deep a predicate may lie in others, such as ``no_violations`` and ``partial``."""

LOOPS = (ast.For, ast.While, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)


class Use(NamedTuple):
    """A variable of a loop that a property reads, with its value when the property was yielded."""

    property_name: str
    predicate: Any
    function: Any  # the predicate, or one that it wraps
    variable: str
    value: Any
    is_target: bool  # of a ``for``; another variable may get the same value in each round

    def advice(self) -> str:
        name = self.variable
        return f"bind it in line {self.function.__code__.co_firstlineno}, as in `lambda c, state, {name}={name}: ...`"

    def shared(self) -> Mistake:
        return Mistake(f"several properties read `{self.variable}` after its loop has ended; {self.advice()}")

    def mistake(self) -> Mistake:
        last = snapshot(outer_variables(self.function).get(self.variable))
        reason = f"the properties from a loop all test the last value of `{self.variable}`; {self.advice()}"
        return Mistake(reason, (f"{self.property_name!r} is tested with {self.variable} = {last}",))


def late_binding(properties: Iterable[Property]) -> Mistake | None:
    """A generator must be passed unread."""
    listed = []
    uses: list[Use] = []
    for each in properties:
        listed.append(each)
        uses += _uses(each)

    for use in uses:
        last = outer_variables(use.function).get(use.variable)
        if _signature(last) != _signature(use.value) and (callable(last) or last != use.value):
            return use.mistake()

    by_predicate: dict[Hashable, Use] = {}
    by_cell: dict[Hashable, Use] = {}
    shared = None
    for use in uses:
        place = use.function.__code__, use.variable, id(_cells(use.function).get(use.variable))
        twin = by_predicate.setdefault((place, _signature(use.predicate), _signature(use.function)), use)
        if twin.function is not use.function:
            return twin.mistake()
        if use.is_target and by_cell.setdefault(place, use).function is not use.function:
            shared = use.shared()
    return shared or _same_predicates(listed)


def _same_predicates(properties: list[Property]) -> Mistake | None:
    """A predicate that was defined before a loop may read its variable too. Other predicates may have two names."""
    names: dict[tuple[object, ...], str] = {}
    for each in properties:
        twin = names.setdefault((type(each), *map(_signature, each[2:])), each.name)
        if twin == each.name:
            continue
        for function in _functions(each.holds):
            if looped := sorted(_targets_in_scope(function) & outer_variables(function).keys()):
                advice = f"define the predicate in the loop, and bind the variable, as in `{looped[0]}={looped[0]}`"
                return Mistake(f"{twin!r} and {each.name!r} test the same value of `{looped[0]}`; {advice}")
    return None


def _targets_in_scope(function: FunctionType) -> set[str]:
    """Return the variables of the ``for`` loops in the module and in the functions around a function."""
    nodes: list[ast.AST] = [ast.parse(_source(function))]
    for node in nodes:  # grows while it is read
        if not isinstance(node, ast.FunctionDef) or node.lineno <= function.__code__.co_firstlineno <= (
            node.end_lineno or 0
        ):
            nodes += ast.iter_child_nodes(node)
    return _names(_nodes(node.target for node in nodes if isinstance(node, ast.For)), ast.Store)


def _uses(property_: Property) -> Iterator[Use]:
    for predicate in property_:
        for function in _functions(predicate):
            code = function.__code__
            source = _source(function)
            looped = _loop_variables(source, code.co_firstlineno) if source else dict.fromkeys(code.co_freevars, False)
            for name, value in outer_variables(function).items():
                if name in looped:
                    yield Use(property_.name, predicate, function, name, value, looped[name])


def _source(function: FunctionType) -> str:
    return source_of(function.__globals__, function.__code__.co_filename)


def _cells(function: FunctionType) -> dict[str, Any]:
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def outer_variables(function: FunctionType) -> dict[str, Any]:
    """Return the variables that a function reads from outside, with their present values."""
    found = {name: function.__globals__.get(name) for name in _global_names(function.__code__)}
    for name, cell in _cells(function).items():
        with suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


@lru_cache(maxsize=1024)
def _global_names(code: CodeType) -> list[str]:
    names = [each.argval for each in dis.get_instructions(code) if each.opname == "LOAD_GLOBAL"]
    return names + [name for inner in code.co_consts if isinstance(inner, CodeType) for name in _global_names(inner)]


def _captured(value: Any) -> list[Any]:
    """Return the values that a function carries with it."""
    if isinstance(value, partial):
        return [value.func, *value.args, *value.keywords.values()]
    if not isinstance(value, FunctionType):
        return []
    enclosed = [held for name, held in outer_variables(value).items() if name in value.__code__.co_freevars]
    return [*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values(), *enclosed]


def _functions(value: Any, depth: int = MAX_WRAPPERS) -> Iterator[FunctionType]:
    if isinstance(value, FunctionType):
        yield value
    reachable = _captured(value)
    if isinstance(value, FunctionType):
        lists = [held for held in outer_variables(value).values() if isinstance(held, list | tuple)]
        reachable += [each for held in lists for each in held[:2]]  # two suffice to show a shared variable
    for inner in reachable if depth else ():
        yield from _functions(inner, depth - 1)


def _signature(value: Any, depth: int = MAX_WRAPPERS) -> Hashable:
    """Return a key that two functions share only if they have the same code and carry the same objects."""
    if not depth or not isinstance(value, FunctionType | partial):
        return id(value)
    return getattr(value, "__code__", None), *(_signature(inner, depth - 1) for inner in _captured(value))


@lru_cache(maxsize=1024)
def _loop_variables(source: str, line: int) -> dict[str, bool]:
    """Return the names that the loops around a line assign, and whether each is the target of a ``for``.

    Not among them are a running total, which is meant to be read at the end, and a name that only a message uses.
    """
    names = {}
    for loop in _loops(source):
        if not loop.lineno <= line <= loop.end_lineno:
            continue
        nodes = _nodes([loop])
        totals = {node.target for node in nodes if isinstance(node, ast.AugAssign) and isinstance(loop, ast.For)}
        assigned = _names(nodes - totals, ast.Store)
        assigned |= {node.name for node in nodes if isinstance(node, ast.FunctionDef)}
        targets = _nodes(node.target for node in nodes if isinstance(node, ast.For | ast.comprehension))

        functions = _nodes(node for node in nodes if isinstance(node, ast.FunctionDef | ast.Lambda))
        messages = _nodes(node.msg for node in nodes if isinstance(node, ast.Assert) and node.msg)
        messages |= _nodes(node for node in nodes if isinstance(node, ast.Raise))
        for name in assigned & _names(functions - messages, ast.Load):
            names[name] = name in _names(targets, ast.Store)
    return names


def _nodes(roots: Iterable[ast.AST]) -> set[ast.AST]:
    return {node for root in roots for node in ast.walk(root)}


def _names(nodes: Iterable[ast.AST], context: type) -> set[str]:
    return {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, context)}


@lru_cache(maxsize=16)
def _loops(source: str) -> list[Any]:
    return [node for node in ast.walk(ast.parse(source)) if isinstance(node, LOOPS)]
