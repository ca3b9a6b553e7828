"""Checks the invariants where a search ends at a bound.

A bound limits the search, and not the system. A state that exceeds one is reachable if it is initial, or if a step from
a visited state leads to it. So it must satisfy the invariants, as in TLC, although it is neither counted nor followed.

An invariant that raises an exception there has no value, since a model need not be defined beyond its bounds.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from telegraft.model_checks.explorer.encoding import order_key
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.search.property_checker import Finding, holds, step_holds
from telegraft.model_checks.explorer.specification import Action, State
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS, CutHandler, Key, System
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Property

MAX_REMEMBERED_STATES = 50_000


class Invariants:
    """The invariants among some properties. Its methods yield the indexes of those that are false."""

    def __init__(self, constants: Any, properties: Sequence[Property]) -> None:
        self._constants = constants
        listed = list(enumerate(properties))
        self.of_states = [(index, each) for index, each in listed if isinstance(each, Always | EachServer | EachPair)]
        self.of_steps = [(index, each) for index, each in listed if isinstance(each, EachStep | EachServerStep)]

    def violated_in(self, state: State) -> Iterator[int]:
        for index, each in self.of_states:
            try:
                if not holds(each, self._constants, state):
                    yield index
            except MODEL_ERRORS:
                continue

    def violated_by(self, before: State, action: Action, after: State) -> Iterator[int]:
        """Those of the state ``after`` are not among them."""
        for index, each in self.of_steps:
            try:
                if not step_holds(each, self._constants, before, action, after):
                    yield index
            except MODEL_ERRORS:
                continue


class BeyondBounds:
    """Collects the violations of one search, which passes ``on_cut`` to its system."""

    def __init__(self, system: System, properties: Sequence[Property]) -> None:
        self._system = system
        self._invariants = Invariants(system.constants, properties)
        self._findings: list[Finding] = []
        self._safe: set[Key] = set()  # many steps lead to the same state
        has_invariants = self._invariants.of_states or self._invariants.of_steps
        self.on_cut: CutHandler | None = self._check if has_invariants else None

    def initial_violation(self) -> tuple[int, Path] | None:
        """Return the first invariant that an initial state beyond a bound violates, and the path of that state."""
        violated_in = self._invariants.violated_in
        found = [(index, state) for state in self._system.initial_beyond_bounds for index in violated_in(state)]
        if not found:
            return None
        index, state = min(found, key=lambda each: (each[0], order_key(each[1])))
        return index, Path((state,), ())

    def take_findings(self) -> list[Finding]:
        """Return the violations since the last call."""
        findings = self._findings
        self._findings = []
        return findings

    def extended(self, path: Path) -> tuple[int, Path] | None:
        """Return the first invariant that a step out of the bounds violates at the end of a path, and the longer path.

        Under symmetry, a path may end in a permutation of a finding's state. A false symmetry may leave no such step.
        """
        system = self._system
        before = path.states[-1]
        found: list[tuple[int, Action, State]] = []

        def check(key: Key, action: Action, after_key: Key) -> None:
            after = system.decode(after_key)
            violated = (*self._invariants.violated_in(after), *self._invariants.violated_by(before, action, after))
            found.extend((index, action, after) for index in violated)

        system.steps(system.encode(before), check)
        if not found:
            return None
        index, action, after = min(found, key=lambda each: (each[0], order_key(each[1])))
        return index, replace(path, states=(*path.states, after), actions=(*path.actions, action))

    def _check(self, key: Key, action: Action, after_key: Key) -> None:
        decode = self._system.decode
        violated = self._violated_in(after_key)
        if self._invariants.of_steps:
            violated += self._invariants.violated_by(decode(key), action, decode(after_key))
        if violated:
            self._findings.append(Finding(min(violated), key, is_beyond_bound=True))

    def _violated_in(self, key: Key) -> list[int]:
        try:
            if key in self._safe:
                return []
        except TypeError:  # a search never stores such a state, so it may hold a list
            return list(self._invariants.violated_in(self._system.decode(key)))

        violated = list(self._invariants.violated_in(self._system.decode(key)))
        if len(self._safe) == MAX_REMEMBERED_STATES:
            self._safe.clear()
        if not violated:
            self._safe.add(key)
        return violated
