"""Restricts the solver to three servers and a few terms and logs, and reads its models as Python values.

In a proof, the primitives mean only what the axioms say, so a model could have a "majority" of one server in three.
Here they have their real meaning, which makes each model a state that the protocol can run from.
"""

from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from itertools import product
from typing import Any

import z3

from telegraft.model_checks.proof import translation
from telegraft.model_checks.proof.evaluation import Universe
from telegraft.model_checks.proof.solver import solve
from telegraft.model_checks.proof.translation import (
    GROUP,
    INITIAL_VOTERS,
    LOG,
    ROUND,
    SERVER,
    TERM,
    Formula,
    primitive_symbol,
)
from telegraft.spec.raft.state import Configuration, Entry
from telegraft.spec.raft_protocol import values
from telegraft.spec.raft_protocol.state import State

SERVERS = frozenset({1, 2, 3})
GROUPS = State(SERVERS, SERVERS).groups
SIZES = (2, 3, 4, 5)
"""The numbers of terms and of logs to try, including term 0 and the empty log."""

parent = z3.Function("parent", LOG, LOG)
length = z3.Function("length", LOG, z3.IntSort())
is_configuration = z3.Function("is_configuration", LOG, z3.BoolSort())
latest_configuration = z3.Function("latest_configuration", LOG, LOG)


class Scope:
    """Names every value of each sort."""

    def __init__(self, size: int) -> None:
        self.servers = {i: z3.Const(f"server {i}", SERVER) for i in sorted(SERVERS)}
        self.groups = {group: z3.Const(f"group {sorted(group)}", GROUP) for group in GROUPS}
        self.terms = [translation.ZERO, *(z3.Const(f"term {number}", TERM) for number in range(1, size))]
        self.logs = [translation.EMPTY, *(z3.Const(f"log {number}", LOG) for number in range(1, size))]
        self.rounds = [z3.Const(f"round {number}", ROUND) for number in (1, 2)]
        self.constants = {
            SERVER: [*self.servers.values()],
            GROUP: [*self.groups.values()],
            TERM: self.terms,
            LOG: self.logs,
            ROUND: self.rounds,
        }
        self._ranges: dict[Any, Formula] = {}
        self._restricted: dict[Formula, Formula] = {}

    def restrict(self, formula: Formula) -> Formula:
        """Return a formula without quantifiers that is true if ``formula`` is, using only the values of this scope."""
        if formula not in self._restricted:
            symbols: dict[Any, None] = {}
            expanded = self._expand(formula, symbols)
            self._restricted[formula] = z3.And(expanded, *map(self.range_of, symbols))
        return self._restricted[formula]

    def _expand(self, formula: Formula, symbols: dict[Any, None]) -> Formula:
        """Replace each quantifier by its instances, and collect the symbols whose values must be in the scope."""
        if z3.is_quantifier(formula):
            variables = [z3.FreshConst(formula.var_sort(position)) for position in range(formula.num_vars())]
            body = self._expand(z3.substitute_vars(formula.body(), *reversed(variables)), symbols)
            combine = z3.And if formula.is_forall() else z3.Or
            for variable in variables:
                symbols.pop(variable.decl(), None)
                body = combine([z3.substitute(body, (variable, value)) for value in self.constants[variable.sort()]])
            return body

        symbol = formula.decl()
        if symbol.kind() == z3.Z3_OP_UNINTERPRETED and not z3.is_bool(formula):
            symbols[symbol] = None
        changes = [(child, self._expand(child, symbols)) for child in formula.children()]
        changes = [(old, new) for old, new in changes if old is not new]
        return z3.substitute(formula, *changes) if changes else formula

    def range_of(self, symbol: Any) -> Formula:
        """Return that all values of a function or constant are in the scope."""
        if symbol not in self._ranges:
            results = [symbol(*arguments) for arguments in self.domain_of(symbol)]
            allowed = self.constants[symbol.range()]
            self._ranges[symbol] = z3.And([z3.Or([result == value for value in allowed]) for result in results])
        return self._ranges[symbol]

    def domain_of(self, symbol: Any) -> Iterator[tuple[Formula, ...]]:
        return product(*(self.constants[symbol.domain(position)] for position in range(symbol.arity())))

    @cached_property
    def definition(self) -> Formula:
        return z3.And(*self._sorts(), *self._groups(), *self._tree(), *self._configurations())

    @cached_property
    def fixed_membership(self) -> Formula:
        return z3.And([z3.Not(is_configuration(log)) for log in self.logs])

    def _sorts(self) -> Iterator[Formula]:
        yield from map(z3.Distinct, self.constants.values())
        primitives = map(primitive_symbol, (values.term_of, values.last_term, values.new_voters, values.old_voters))
        for symbol in (*primitives, *translation.table_symbols().values()):  # an ``Example`` reads all of these
            if symbol.range() in self.constants:
                yield self.range_of(symbol)
        for (i, one), (j, other) in product(enumerate(self.terms), repeat=2):
            yield translation.at_most(one, other) == (i <= j)

    def _groups(self) -> Iterator[Formula]:
        yield self.groups[SERVERS] == INITIAL_VOTERS
        for members, group in self.groups.items():
            for i, server in self.servers.items():
                yield translation.is_member(server, group) == (i in members)
            for voters, other in self.groups.items():
                yield primitive_symbol(values.is_majority)(group, other) == values.is_majority(members, voters)

    def _tree(self) -> Iterator[Formula]:
        """Each log but the empty one adds an entry to a log with a lower number."""
        empty = translation.EMPTY
        yield length(empty) == 0
        yield primitive_symbol(values.last_term)(empty) == translation.ZERO
        for number, log in enumerate(self.logs[1:], 1):
            yield z3.Or([parent(log) == earlier for earlier in self.logs[:number]])
            yield length(log) == length(parent(log)) + 1

        is_prefix = primitive_symbol(values.is_prefix)
        for log, other in product(self.logs, repeat=2):
            yield is_prefix(other, log) == z3.Or(other == log, z3.And(log != empty, is_prefix(other, parent(log))))
            yield primitive_symbol(values.adds_one_entry)(log, other) == z3.And(log != empty, parent(log) == other)
            yield primitive_symbol(values.is_no_longer)(log, other) == (length(log) <= length(other))

    def _configurations(self) -> Iterator[Formula]:
        empty = translation.EMPTY
        previous = primitive_symbol(values.previous_configuration)
        yield latest_configuration(empty) == empty
        yield previous(empty) == empty
        for log in self.logs[1:]:
            inherited = latest_configuration(parent(log))
            yield latest_configuration(log) == z3.If(is_configuration(log), log, inherited)
            yield previous(log) == z3.If(is_configuration(log), inherited, previous(parent(log)))

        for voters in map(primitive_symbol, (values.new_voters, values.old_voters)):
            yield voters(empty, INITIAL_VOTERS) == INITIAL_VOTERS
            for log in self.logs[1:]:
                yield voters(log, INITIAL_VOTERS) == voters(latest_configuration(log), INITIAL_VOTERS)
                yield voters(log, INITIAL_VOTERS) != self.groups[frozenset()]


class Example:
    """A model that the solver found within a scope."""

    def __init__(self, scope: Scope, model: Any) -> None:
        self._scope = scope
        self._model = model
        self._values: dict[str, Any] = {"true": True, "false": False}

        for value, constant in (*scope.servers.items(), *scope.groups.items(), *enumerate(scope.terms)):
            self._define(constant, value)
        for number, round_ in enumerate(scope.rounds, 1):
            self._define(round_, (self.value(primitive_symbol(values.term_of)(round_)), number))
        self._define(translation.EMPTY, values.EMPTY)
        for number, log in enumerate(scope.logs[1:]):
            self._define(log, (*self.value(parent(log)), self._last_entry(log, number)))

    def value(self, formula: Formula) -> Any:
        return self._values[self._element(formula)]

    def universe(self) -> Universe:
        return {str(sort): [*map(self.value, constants)] for sort, constants in self._scope.constants.items()}

    def state(self) -> State:
        state = State(SERVERS, SERVERS)
        for name, symbol in translation.table_symbols().items():
            table = state.tables[name]
            for arguments in self._scope.domain_of(symbol):
                key = tuple(map(self.value, arguments))
                value = self.value(symbol(*arguments))
                if value != table.initial:
                    table[key if len(key) > 1 else key[0]] = value
        return state

    def _element(self, formula: Formula) -> str:
        return str(self._model.eval(formula, model_completion=True).sexpr())

    def _define(self, constant: Formula, value: object) -> None:
        self._values[self._element(constant)] = value

    def _last_entry(self, log: Formula, number: int) -> Entry:
        term = self.value(primitive_symbol(values.last_term)(log))
        if not self.value(is_configuration(log)):
            return Entry(term, chr(ord("a") + number))

        new = sorted(self.value(primitive_symbol(values.new_voters)(log, INITIAL_VOTERS)))
        old = sorted(self.value(primitive_symbol(values.old_voters)(log, INITIAL_VOTERS)))
        learner = len(SERVERS) + 1 + number  # distinguishes two entries with the same voters
        return Entry(term, Configuration(tuple(new), () if old == new else tuple(old), (learner,)))


_scope_of = cache(Scope)


def find_example(formulas: Sequence[Formula]) -> Example | None:
    """Return a model of the formulas in the smallest scope that has one, if possible without membership changes."""
    for scope in map(_scope_of, SIZES):
        for restrictions in ([scope.fixed_membership], []):
            model = solve([scope.definition, *restrictions, *map(scope.restrict, formulas)]).model
            if model is not None:
                return Example(scope, model)
    return None
