"""Evaluates properties on the states and steps that a search finds, avoiding repeated work.

In a grouped system, ``EachServer`` is evaluated once per distinct server, ``EachPair`` once per distinct pair and
``EachServerStep`` once per group key. States outside the bounds are not checked. A ``Sometimes`` is evaluated until it
has held once.

Of several violations, the first property is reported, then the state with the smallest encoding, so the result does not
depend on the order of the search.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from model_checks.explorer.compiled_steps import ID_MASK, WIDTH, GroupedSystem
from model_checks.explorer.path_reconstruction import StepPredicate
from model_checks.explorer.specification import Action, Property
from model_checks.explorer.transition_system import Key, System, canonical_bytes
from spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Sometimes, SometimesStep


class Violation(NamedTuple):
    """The index of a violated property, and the state (or step from that state) that violates it."""

    property_index: int
    key: Key
    action: Action | None = None


class Occurrence(NamedTuple):
    """The state, or step from that state, that satisfied a ``Sometimes`` or ``SometimesStep``."""

    key: Key
    action: Action | None = None


class PropertyChecker:
    """Checks the properties of one run and records which ``Sometimes`` and ``SometimesStep`` were reached."""

    def __init__(self, system: System, properties: Sequence[Property]) -> None:
        self.properties = properties
        self.reached: dict[int, Occurrence] = {}  # by property index
        self._system = system
        self._grouped = system if isinstance(system, GroupedSystem) and system.servers else None
        self._checked: dict[int, set[int]] = {}
        self._checked_steps: dict[int, set[int]] = {}
        self._state_invariants: list[tuple[int, Property]] = []
        self._part_invariants: list[tuple[int, EachServer | EachPair]] = []
        self._step_invariants: list[tuple[int, EachStep | EachServerStep]] = []
        self._server_step_invariants: list[tuple[int, EachServerStep]] = []
        for index, each in enumerate(properties):
            if isinstance(each, EachServer | EachPair) and self._grouped is not None:
                self._part_invariants.append((index, each))
            elif isinstance(each, EachServer | EachPair | Always):
                self._state_invariants.append((index, each))
            elif isinstance(each, EachServerStep) and self._grouped is not None:
                self._server_step_invariants.append((index, each))
            elif isinstance(each, EachStep | EachServerStep):
                self._step_invariants.append((index, each))
        self._step_goals = [(index, each) for index, each in enumerate(properties) if isinstance(each, SometimesStep)]
        self._state_goals = [(index, each) for index, each in enumerate(properties) if isinstance(each, Sometimes)]

    @property
    def checks_steps(self) -> bool:
        return bool(self._step_invariants or self._server_step_invariants or self._step_goals)

    def states(self, keys: Collection[Key]) -> Iterator[Violation]:
        """Check newly found states and yield their violations."""
        yield from self._parts(keys)
        state_goals = [(index, each) for index, each in self._state_goals if index not in self.reached]
        if not self._state_invariants and not state_goals:
            return
        decode, constants = self._system.decode, self._system.constants
        held: dict[int, list[Key]] = {}
        for key in keys:
            state = decode(key)
            for index, each in self._state_invariants:
                if not holds(each, constants, state):
                    yield Violation(index, key)
            for index, goal in state_goals:
                if goal.holds(constants, state):
                    held.setdefault(index, []).append(key)
        for index, candidates in held.items():
            self.reached[index] = self.first_witness(Occurrence(key) for key in candidates)

    def _parts(self, keys: Collection[int]) -> Iterator[Violation]:
        system = self._grouped
        if system is None:
            return
        constants = system.constants
        for arity, kind in ((1, EachServer), (2, EachPair)):
            selected = [(index, each) for index, each in self._part_invariants if isinstance(each, kind)]
            for chosen in combinations(range(system.servers), arity) if selected else ():
                mask = sum(ID_MASK << position * WIDTH for position in chosen)
                checked = self._checked.setdefault(mask, set())
                fresh = set(map(mask.__and__, keys)) - checked
                checked |= fresh
                for bits in fresh:
                    arguments: list[Any] = []
                    for position in chosen:
                        arguments += [position + 1, system.part(position, bits)]
                    for index, each in selected:
                        if not each.holds(constants, *arguments):
                            yield from (Violation(index, key) for key in keys if key & mask == bits)

    def steps(self, frontier: Collection[Key]) -> Iterator[Violation]:
        """Check every in-bounds step from these already expanded states and yield the violations."""
        taken: dict[int, list[Occurrence]] = {}
        yield from self._server_steps(frontier, taken)
        yield from self._full_steps(frontier, taken)
        for index, candidates in taken.items():
            self.reached[index] = self.first_witness(candidates)

    def _full_steps(self, frontier: Collection[Key], taken: dict[int, list[Occurrence]]) -> Iterator[Violation]:
        step_goals = self._step_goals if self._grouped is None else []
        if not self._step_invariants and not step_goals:
            return
        decode, constants = self._system.decode, self._system.constants
        for key in frontier:
            before = decode(key)
            for action, after_key, _ in self._system.steps(key):
                if after_key is None:
                    continue
                after = decode(after_key)
                for index, each in self._step_invariants:
                    if not step_holds(each, constants, before, action, after):
                        yield Violation(index, key, action)
                for index, goal in step_goals:
                    if index not in self.reached and is_taken(goal, constants, before, action, after):
                        taken.setdefault(index, []).append(Occurrence(key, action))

    def _server_steps(self, frontier: Collection[int], taken: dict[int, list[Occurrence]]) -> Iterator[Violation]:
        system = self._grouped
        if system is None or not (self._server_step_invariants or self._step_goals):
            return
        for table, bits, move in system.group_moves(frontier, self._checked_steps):
            if move.bound is not None:
                continue
            for position, _ in table.shifts:
                if position >= system.servers:
                    continue
                before, after = system.part(position, bits), system.part(position, bits + move.difference)
                for index, each in self._server_step_invariants:
                    if not each.holds(system.constants, position + 1, before, move.action, after):
                        for key in frontier:
                            if key & table.mask == bits:
                                yield Violation(index, key, move.action)
                for index, goal in self._step_goals:
                    if index in self.reached:
                        continue
                    if goal.holds(system.constants, position + 1, before, move.action, after):
                        found = [Occurrence(key, move.action) for key in frontier if key & table.mask == bits]
                        taken.setdefault(index, []).append(self.first_witness(found))

    def step_predicate(self, index: int) -> StepPredicate:
        """Return a predicate for steps that violate this property, or that reach it if it is a ``SometimesStep``."""
        each, constants = self.properties[index], self._system.constants
        if isinstance(each, SometimesStep):
            return lambda before, action, after: is_taken(each, constants, before, action, after)
        return lambda before, action, after: not step_holds(each, constants, before, action, after)

    def first_witness(self, seen: Iterable[Occurrence]) -> Occurrence:
        """Return the witness to report: the one with the smallest encoding."""
        return min(
            seen, key=lambda each: (canonical_bytes(self._system.decode(each.key)), canonical_bytes(each.action))
        )

    def first_violation(self, violations: Iterable[Violation]) -> Violation | None:
        """Return the violation to report: that of the first property, with the smallest encoding."""
        decode = self._system.decode
        return min(
            violations,
            key=lambda v: (v.property_index, canonical_bytes(decode(v.key)), canonical_bytes(v.action)),
            default=None,
        )


def holds(each: Property, constants: Any, state: Any) -> bool:
    """Return whether a state invariant holds in a state."""
    if isinstance(each, EachServer):
        return all(each.holds(constants, i, server) for i, server in enumerate(state.servers, 1))
    if isinstance(each, EachPair):
        servers = list(enumerate(state.servers, 1))
        return all(each.holds(constants, i, s, j, t) for i, s in servers for j, t in servers[i:])
    assert isinstance(each, Always | Sometimes), f"{each.name} is not a state invariant"
    return each.holds(constants, state)


def is_taken(goal: SometimesStep, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step satisfies a ``SometimesStep``."""
    pairs = zip(before.servers, after.servers, strict=True)
    return any(goal.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))


def step_holds(each: Property, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step invariant holds for a step."""
    if isinstance(each, EachServerStep):
        pairs = zip(before.servers, after.servers, strict=True)
        return all(each.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))
    assert isinstance(each, EachStep), f"{each.name} is not a step invariant"
    return each.holds(constants, before, action, after)
