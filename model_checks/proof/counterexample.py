"""Finds, shrinks and prints a counterexample to a proof obligation.

The solver only proposes one. It counts if it also fails when the protocol runs in Python. Its state satisfies all
invariants but need not be reachable: then the protocol may be safe, and an invariant is missing.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import z3

from telegraft.model_checks.proof.evaluation import Universe, violations
from telegraft.model_checks.proof.obligations import INITIAL_STATE, Obligation, universal
from telegraft.model_checks.proof.small_scope import find_example
from telegraft.spec.language import Disabled
from telegraft.spec.raft.state import Configuration, Entry
from telegraft.spec.raft_protocol import invariants
from telegraft.spec.raft_protocol.notation import Fact, facts_of
from telegraft.spec.raft_protocol.state import State


@dataclass
class Counterexample:
    obligation: Obligation
    assumed: list[Fact]  # the invariants that hold in ``before``
    universe: Universe
    before: State
    action_arguments: dict[str, Any]
    fact_arguments: dict[str, Any]

    def after(self) -> State:
        """Return the state in which the fact is false. Raises ``Disabled``."""
        state = self.before.copy()
        if self.obligation.step is not None:
            self.obligation.step.action(state, **self.action_arguments)
        return state

    def is_confirmed(self) -> bool:
        try:
            if self.obligation.fact.holds(self.after(), **self.fact_arguments):
                return False
        except Disabled:
            return False
        universe = {**self.universe, "State": [self.before]}
        return not any(any(violations(invariant, universe)) for invariant in self.assumed)

    def shrink(self) -> None:
        """Reset values of the state to their initial ones, for as long as it remains a counterexample."""
        has_shrunk = True
        while has_shrunk:
            has_shrunk = False
            for rows in self._removable_rows():
                if self._reset(rows):
                    has_shrunk = True

    def _removable_rows(self) -> list[list[tuple[str, Any]]]:
        rows = [(name, key) for name, table in self.before.tables.items() for key in table]

        # The invariants allow neither ``has_leader`` without ``elected`` nor the reverse.
        elections = [[("elected", key), ("has_leader", key[1])] for key in self.before.elected]
        return [*([row] for row in reversed(rows)), *elections]

    def _reset(self, rows: list[tuple[str, Any]]) -> bool:
        original = self.before
        self.before = original.copy()
        for name, key in rows:
            self.before.tables[name].pop(key, None)
        if self.is_confirmed():
            return True
        self.before = original
        return False

    def lines(self) -> Iterator[str]:
        if self.assumed:
            yield "The invariants allow this state of three servers (without initial values; entries are term:value):"
            yield from _changes(State(self.before.servers, self.before.initial_voters), self.before)
        else:
            yield "Servers 1 to 3 are in their initial state."

        if self.obligation.step is not None:
            yield f"{describe_call(self.obligation.step.action.__name__, self.action_arguments)} is enabled, and sets:"
            yield from _changes(self.before, self.after())
        yield f"Then {describe_call(self.obligation.fact.holds.__name__, self.fact_arguments)} is false."


def find_counterexample(obligation: Obligation) -> Counterexample | None:
    assumed = [] if INITIAL_STATE in obligation.assumptions else facts_of(invariants)
    action_arguments = obligation.step.arguments if obligation.step is not None else {}

    # An argument that no formula mentions also needs a value in the scope.
    mentions = [argument == argument for argument in (*action_arguments.values(), *obligation.arguments.values())]
    hypotheses = [*map(universal, assumed), *obligation.assumptions.values(), *mentions]
    example = find_example([*hypotheses, z3.Not(obligation.goal)])
    if example is None:
        return None

    counterexample = Counterexample(
        obligation=obligation,
        assumed=assumed,
        universe=example.universe(),
        before=example.state(),
        action_arguments={name: example.value(argument) for name, argument in action_arguments.items()},
        fact_arguments={name: example.value(argument) for name, argument in obligation.arguments.items()},
    )
    if not counterexample.is_confirmed():
        return None
    counterexample.shrink()
    return counterexample


def _changes(before: State, after: State) -> Iterator[str]:
    """Yield a line for each table that differs."""
    for name, table in after.tables.items():
        rows = []
        for key, value in table.items():
            if value != before.tables[name][key]:
                parts = key if isinstance(key, tuple) else (key,)
                row = f"{name}[{', '.join(map(_describe, parts))}]"
                rows.append(row if value is True else f"{row} = {_describe(value)}")
        if rows:
            yield f"    {'; '.join(rows)}"


def describe_call(name: str, arguments: Mapping[str, object]) -> str:
    return f"{name}({', '.join(f'{parameter}={_describe(value)}' for parameter, value in arguments.items())})"


def _describe(value: object) -> str:
    match value:
        case Entry(term, content):
            return f"{term}:{_describe(content)}"
        case Configuration(voters, ()):
            return f"voters{_describe(frozenset(voters))}"
        case Configuration(voters, outgoing):
            return f"joint{_describe(frozenset(outgoing))}{_describe(frozenset(voters))}"
        case frozenset():
            return "{" + ",".join(map(str, sorted(value))) + "}"
        case tuple() if all(isinstance(entry, Entry) for entry in value):
            return f"[{' '.join(map(_describe, value))}]"
    return str(value)
