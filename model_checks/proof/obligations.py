"""Generates the proof obligations of ``spec/raft_protocol``. Together they are an induction over its behaviors:

1. The invariants hold in the initial state.
2. In a state where they hold, the lemmas and theorems hold.
3. After any action from such a state, the invariants hold again.
"""

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import z3

from telegraft.model_checks.proof.translation import (
    TERM,
    Formula,
    Hint,
    SymbolicState,
    Untranslatable,
    at_most,
    initial_conditions,
    parameter_sorts,
    translate,
)
from telegraft.spec.raft_protocol import actions, invariants, lemmas, theorems, values
from telegraft.spec.raft_protocol.notation import Fact, facts_of

INITIAL_STATE = "the initial state"


@dataclass(frozen=True)
class Step:
    """An action with arbitrary arguments, and the state after it."""

    action: Callable[..., None]
    arguments: dict[str, Formula]
    after: SymbolicState


@dataclass(frozen=True)
class Obligation:
    """The claim that ``goal`` follows from the ``known`` facts and the ``assumptions``."""

    name: str
    fact: Fact
    arguments: dict[str, Formula]  # of the fact; they are arbitrary
    goal: Formula
    known: list[Formula]
    assumptions: dict[str, Formula]  # the initial state, an induction hypothesis, or the guards of the step
    step: Step | None = None

    @property
    def hypotheses(self) -> list[Formula]:
        return [*self.known, *self.assumptions.values()]


def all_obligations() -> list[Obligation]:
    """Return the whole proof. Raises ``Untranslatable``."""
    _require_complete_protocol()
    obligations = list(initiation())

    established = facts_of(values, invariants)
    for fact in facts_of(lemmas, theorems):
        obligations.append(consequence(fact, established))
        established.append(fact)

    for action in actions.ACTIONS:
        obligations += preservation(action, established)
    return obligations


def _require_complete_protocol() -> None:
    """Refuse to skip an action, which the refinement could still take, or a theorem, which would look proved."""
    for module, remedy in ((actions, "list it in ACTIONS"), (theorems, "decorate it with @fact")):
        for name, function in inspect.getmembers(module, inspect.isfunction):
            is_own = function.__module__ == module.__name__ and function is not module.__annotate__
            if is_own and function not in actions.ACTIONS:
                raise Untranslatable(f"{module.__name__}.{name} is left out of the proof; {remedy}")


def initiation() -> Iterator[Obligation]:
    axioms = _known([Hint(values.initial_configuration_is_not_joint, {})], facts_of(values))
    assumptions = {INITIAL_STATE: z3.And(*initial_conditions())}
    for invariant in facts_of(invariants):
        arguments = _arbitrary_arguments(invariant.holds)
        goal = instance(invariant, arguments)
        yield Obligation(f"initially, {invariant.name}", invariant, arguments, goal, axioms, assumptions)


def consequence(fact: Fact, established: Sequence[Fact]) -> Obligation:
    state = SymbolicState()
    arguments = _arbitrary_arguments(fact.holds)
    goal = translate(fact.holds, state, [*arguments.values()])

    assumptions = {}
    if fact.induction:
        assumptions["the induction hypothesis"] = _induction_hypothesis(fact, arguments)
    return Obligation(fact.name, fact, arguments, goal, _known(state.hints, established), assumptions)


def preservation(action: Callable[..., None], established: Sequence[Fact]) -> Iterator[Obligation]:
    """Yield an obligation for each invariant that reads a table that the action assigns. The others cannot change."""
    step = Step(action, _arbitrary_arguments(action), SymbolicState())
    translate(action, step.after, [*step.arguments.values()])
    assigned = {table for table, _, _ in step.after.assignments}

    before = SymbolicState()
    if action in lemmas.HINTS:
        translate(lemmas.HINTS[action], before, [*step.arguments.values()])
    known = _known(before.hints, established)

    for invariant in facts_of(invariants):
        if assigned.isdisjoint(tables_read(invariant.holds)):
            continue
        arguments = _arbitrary_arguments(invariant.holds)
        yield Obligation(
            name=f"{action.__name__} preserves '{invariant.name}'",
            fact=invariant,
            arguments=arguments,
            goal=translate(invariant.holds, step.after, [*arguments.values()]),
            known=[*known, instance(invariant, arguments)],
            assumptions=dict(step.after.guards),
            step=step,
        )


def _known(hints: Sequence[Hint], established: Sequence[Fact]) -> list[Formula]:
    """Return the basic facts and the hinted ones. Only established facts qualify, so no proof is circular."""
    for hint in hints:
        if hint.fact not in established:
            raise Untranslatable(f"'{hint.fact.name}' is used before it is proved")
    basic = [universal(fact) for fact in established if fact.is_basic]
    return [*basic, *(instance(*hint) for hint in hints)]


def instance(fact: Fact, given: Mapping[str, Formula]) -> Formula:
    """Return the fact for the given arguments, and for all values of its other parameters."""
    arguments = _arbitrary_arguments(fact.holds)
    if not given.keys() <= arguments.keys():
        raise Untranslatable(f"'{fact.name}' has no parameter {min(given.keys() - arguments.keys())}")

    variables = [variable for name, variable in arguments.items() if name not in given]
    arguments.update(given)
    formula = translate(fact.holds, SymbolicState(), [*arguments.values()])
    return z3.ForAll(variables, formula) if variables else formula


@cache
def universal(fact: Fact) -> Formula:
    return instance(fact, {})


@cache
def tables_read(function: Callable[..., Any]) -> frozenset[str]:
    state = SymbolicState()
    translate(function, state, [*_arbitrary_arguments(function).values()])
    return frozenset(state.tables_read)


def _induction_hypothesis(fact: Fact, arguments: dict[str, Formula]) -> Formula:
    """Return the fact for every earlier term or proper prefix. Parameters before the induction's stay fixed."""
    position = list(arguments).index(fact.induction)
    fixed = [*arguments.values()][:position]
    variables = [*_arbitrary_arguments(fact.holds).values()][position:]

    current = arguments[fact.induction]
    if current.sort() == TERM:
        is_smaller = z3.Not(at_most(current, variables[0]))
    else:
        is_smaller = translate(values.is_proper_prefix, SymbolicState(), [variables[0], current])

    statement = translate(fact.holds, SymbolicState(), [*fixed, *variables])
    return z3.ForAll(variables, z3.Implies(is_smaller, statement))


def _arbitrary_arguments(function: Callable[..., Any]) -> dict[str, Formula]:
    return {name: z3.FreshConst(sort, name) for name, sort in parameter_sorts(function).items()}
