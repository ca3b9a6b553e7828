"""Translates the Python of ``spec/raft_protocol`` to Z3 formulas, by interpreting its syntax trees on symbolic values.

Sorts and primitives are uninterpreted, so what the solver proves holds at any size. Other functions are inlined. A
table is a function from formulas to a formula, and an assignment wraps it in an if-then-else.

The proof trusts this module. It therefore raises ``Untranslatable`` for all syntax that it does not know.
"""

import ast
import builtins
import inspect
import textwrap
from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple, TypeAlias

import z3

from telegraft.spec.raft.step_builder import require
from telegraft.spec.raft_protocol.notation import Fact, implies, use
from telegraft.spec.raft_protocol.state import State

Formula: TypeAlias = Any
"""A Z3 expression of any sort."""

SERVER = z3.DeclareSort("Server")
TERM = z3.DeclareSort("Term")
LOG = z3.DeclareSort("Log")
GROUP = z3.DeclareSort("Group")
ROUND = z3.DeclareSort("Round")
BOOL = z3.BoolSort()

SORTS = {"Server": SERVER, "Term": TERM, "Log": LOG, "Group": GROUP, "Round": ROUND, "bool": BOOL}
DOMAINS = {"servers": SERVER, "terms": TERM, "logs": LOG, "groups": GROUP}

ZERO = z3.Const("ZERO", TERM)
EMPTY = z3.Const("EMPTY", LOG)
INITIAL_VOTERS = z3.Const("initial_voters", GROUP)
at_most = z3.Function("at_most", TERM, TERM, BOOL)
is_member = z3.Function("is_member", SERVER, GROUP, BOOL)

LITERALS = {"0": ZERO, "()": EMPTY, "True": z3.BoolVal(True), "False": z3.BoolVal(False)}
"""Python's values, by their ``repr``, because ``0 == False``."""

COMPARISONS: dict[type[ast.cmpop], Callable[[Formula, Formula], Formula]] = {
    ast.Eq: lambda left, right: left == right,
    ast.NotEq: lambda left, right: z3.Not(left == right),
    ast.LtE: at_most,
    ast.GtE: lambda left, right: at_most(right, left),
    ast.Lt: lambda left, right: z3.Not(at_most(right, left)),
    ast.Gt: lambda left, right: z3.Not(at_most(left, right)),
    ast.In: is_member,
    ast.NotIn: lambda left, right: z3.Not(is_member(left, right)),
}


class Untranslatable(Exception):
    """The protocol uses Python that has no translation."""


class Hint(NamedTuple):
    """A call of ``use``."""

    fact: Fact
    arguments: dict[str, Formula]


class SymbolicState:
    """Stands for any state. Running an action on it collects the action's guards and changes its tables."""

    def __init__(self) -> None:
        self.tables: dict[str, Callable[..., Formula]] = dict(table_symbols())
        self.guards: list[tuple[str, Formula]] = []
        self.assignments: list[tuple[str, Sequence[Formula], Formula]] = []
        self.tables_read: set[str] = set()
        self.hints: list[Hint] = []

    def read(self, table: str, key: Sequence[Formula]) -> Formula:
        self.tables_read.add(table)
        return self.tables[table](*key)

    def assign(self, table: str, key: Sequence[Formula], value: Formula) -> None:
        old = self.tables[table]

        def new(*asked: Formula) -> Formula:
            is_assigned = z3.And([one == other for one, other in zip(asked, key, strict=True)])
            return z3.If(is_assigned, value, old(*asked))

        self.tables[table] = new
        self.assignments.append((table, key, value))


@cache
def table_symbols() -> dict[str, Any]:
    """Return a function symbol for each table, with the sorts of its annotation in ``State.__init__``."""
    symbols = {}
    for statement in syntax_tree(State.__init__).body:
        match statement:
            case ast.AnnAssign(target=ast.Attribute(attr=name), annotation=annotation):
                symbols[name] = z3.Function(name, *_sorts_in(annotation))
    return symbols


def _sorts_in(annotation: ast.AST) -> Iterator[Any]:
    if isinstance(annotation, ast.Name) and annotation.id in SORTS:
        yield SORTS[annotation.id]
    for child in ast.iter_child_nodes(annotation):
        yield from _sorts_in(child)


def initial_conditions() -> Iterator[Formula]:
    """Yield that each table has its initial value. A value without a literal stays arbitrary, which assumes less."""
    state = State(frozenset(), frozenset())
    for name, symbol in table_symbols().items():
        value = LITERALS.get(repr(getattr(state, name).initial))
        if value is not None:
            key = [z3.FreshConst(symbol.domain(position)) for position in range(symbol.arity())]
            yield z3.ForAll(key, symbol(*key) == value)


@cache
def syntax_tree(function: Callable[..., Any]) -> ast.FunctionDef:
    (definition,) = ast.parse(textwrap.dedent(inspect.getsource(function))).body
    assert isinstance(definition, ast.FunctionDef)
    return definition


@cache
def annotations_of(function: Callable[..., Any]) -> dict[str, str]:
    """Return the annotations as written. Their values would not tell the sorts apart, since several are integers."""
    return get_annotations(function, format=Format.STRING)


def parameter_sorts(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the sort of each parameter, except the state."""
    annotations = annotations_of(function)
    return {name: SORTS[sort] for name, sort in annotations.items() if name != "return" and sort != "State"}


@cache
def primitive_symbol(function: Callable[..., Any]) -> Any:
    sorts = (SORTS[sort] for sort in annotations_of(function).values())
    return z3.Function(function.__name__, *sorts)


def translate(function: Callable[..., Any], state: SymbolicState, arguments: Sequence[Formula]) -> Formula:
    """Return the formula of a statement, or run an action on ``state``. The state is not among the ``arguments``."""
    if "State" in annotations_of(function).values():
        arguments = (state, *arguments)
    return Frame(function, arguments, state).run()


class Frame:
    """One call of a function of the protocol, with its local names.

    Only the outermost call gets the ``target`` of effects, because Python may skip a call inside an expression.
    """

    def __init__(
        self, function: Callable[..., Any], arguments: Sequence[Any], target: SymbolicState | None = None
    ) -> None:
        self.function = function
        self.definition = syntax_tree(function)
        self.names = dict(zip((each.arg for each in self.definition.args.args), arguments, strict=True))
        self.target = target
        self.is_action = annotations_of(function)["return"] == "None"

    def run(self) -> Formula:
        for statement in self.definition.body:
            match statement:
                case ast.Expr(ast.Constant(str())):
                    pass  # the docstring
                case ast.Assign([ast.Name(name)], value):
                    self.names[name] = self.evaluate(value)
                case ast.Return(ast.expr() as value) if not self.is_action:
                    return self.evaluate(value)
                case _ if self.target is not None:
                    self.execute(statement, self.target)
                case _:
                    raise self.refusal(statement)
        return None

    def execute(self, statement: ast.stmt, state: SymbolicState) -> None:
        # In Python, a guard that failed after an assignment would leave the assignment in effect.
        may_guard = self.is_action and not state.assignments

        match statement:
            case ast.Expr(ast.Call(callee, [fact], keywords)) if self.evaluate(callee) is use:
                arguments = {str(keyword.arg): self.evaluate(keyword.value) for keyword in keywords}
                state.hints.append(Hint(self.evaluate(fact), arguments))
            case ast.Expr(ast.Call(callee, [condition, ast.Constant(str(guard))], [])) if (
                may_guard and self.evaluate(callee) is require
            ):
                state.guards.append((guard, self.evaluate(condition)))
            case ast.Assign([ast.Subscript(ast.Attribute(ast.Name(owner), table), key)], value) if (
                self.is_action and self.is_state(owner)
            ):
                state.assign(table, self.key(key), self.evaluate(value))
            case _:
                raise self.refusal(statement)

    def evaluate(self, node: ast.expr) -> Any:
        try:
            return self._evaluate(node)
        except (z3.Z3Exception, KeyError) as error:  # a wrong sort, or an unknown name, literal or operator
            raise self.refusal(node) from error

    def _evaluate(self, node: ast.expr) -> Any:
        match node:
            case ast.Constant(value):
                return LITERALS[repr(value)]
            case ast.Name(name):
                return self.look_up(name)
            case ast.Attribute(ast.Name(owner), "initial_voters") if self.is_state(owner):
                return INITIAL_VOTERS
            case ast.Attribute(ast.Name(owner), name) if inspect.ismodule(self.look_up(owner)):
                return _lift(vars(self.look_up(owner))[name])
            case ast.Subscript(ast.Attribute(ast.Name(owner), table), key) if self.is_state(owner):
                return self.names[owner].read(table, self.key(key))

            case ast.BoolOp(ast.And(), operands):
                return z3.And([self.evaluate(operand) for operand in operands])
            case ast.BoolOp(ast.Or(), operands):
                return z3.Or([self.evaluate(operand) for operand in operands])
            case ast.UnaryOp(ast.Not(), operand):
                return z3.Not(self.evaluate(operand))
            case ast.Compare(first, operators, others):
                pairs = pairwise(self.evaluate(operand) for operand in (first, *others))
                return z3.And([COMPARISONS[type(op)](*pair) for op, pair in zip(operators, pairs, strict=True)])

            case ast.Call(callee, [ast.GeneratorExp() as generator], []):
                return self.quantify(self.evaluate(callee), generator)
            case ast.Call(callee, arguments, []) if inspect.isfunction(self.evaluate(callee)):
                return _call(self.evaluate(callee), [self.evaluate(argument) for argument in arguments])
        raise self.refusal(node)

    def look_up(self, name: str) -> Any:
        if name in self.names:
            return self.names[name]
        module = self.function.__globals__
        return _lift(module[name] if name in module else vars(builtins)[name])

    def is_state(self, name: str) -> bool:
        return isinstance(self.names.get(name), SymbolicState)

    def key(self, node: ast.expr) -> list[Formula]:
        parts = node.elts if isinstance(node, ast.Tuple) else [node]
        return [self.evaluate(part) for part in parts]

    def quantify(self, quantifier: object, generator: ast.GeneratorExp) -> Formula:
        outer_names = dict(self.names)
        variables = []
        conditions = []
        for clause in generator.generators:
            match clause:
                case ast.comprehension(ast.Name(name), ast.Attribute(ast.Name(owner), domain), []) if (
                    self.is_state(owner) and domain in DOMAINS
                ):
                    variable = z3.FreshConst(DOMAINS[domain], name)
                case ast.comprehension(ast.Name(name), group, []):
                    variable = z3.FreshConst(SERVER, name)
                    conditions.append(is_member(variable, self.evaluate(group)))
                case _:
                    raise self.refusal(generator)
            variables.append(variable)
            self.names[name] = variable

        body = self.evaluate(generator.elt)
        self.names = outer_names

        if quantifier is all:
            return z3.ForAll(variables, z3.Implies(z3.And(conditions), body))
        if quantifier is any:
            return z3.Exists(variables, z3.And(*conditions, body))
        raise self.refusal(generator)

    def refusal(self, node: ast.AST) -> Untranslatable:
        source = ast.unparse(node).partition("\n")[0]
        return Untranslatable(f"`{source}` in {self.function.__name__} is outside the notation of the protocol")


def _lift(value: object) -> Any:
    """Return what a global name stands for in a formula."""
    if callable(value) or inspect.ismodule(value) or isinstance(value, Fact):
        return value
    return LITERALS[repr(value)]


def _call(function: Callable[..., Any], arguments: Sequence[Any]) -> Formula:
    if function is implies:
        return z3.Implies(*arguments)
    if getattr(function, "is_primitive", False):
        return primitive_symbol(function)(*arguments)
    return Frame(function, arguments).run()
