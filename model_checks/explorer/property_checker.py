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

from model_checks.explorer.compiled_steps import ID, WIDTH, GroupedSystem
from model_checks.explorer.paths import StepPredicate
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
        self._checked_steps: dict[int, dict[int, set[int]]] = {}
        self._of_states: list[tuple[int, Property]] = []
        self._of_parts: list[tuple[int, EachServer | EachPair]] = []
        self._of_steps: list[tuple[int, EachStep | EachServerStep]] = []
        self._of_server_steps: list[tuple[int, EachServerStep]] = []
        for index, each in enumerate(properties):
            if isinstance(each, EachServer | EachPair):
                if self._grouped is not None:
                    self._of_parts.append((index, each))
                else:
                    self._of_states.append((index, each))
            elif isinstance(each, Always):
                self._of_states.append((index, each))
            elif isinstance(each, EachServerStep) and self._grouped is not None:
                self._of_server_steps.append((index, each))
            elif isinstance(each, EachStep | EachServerStep):
                self._of_steps.append((index, each))
        self._to_take = [(index, each) for index, each in enumerate(properties) if isinstance(each, SometimesStep)]
        self._to_reach = [(index, each) for index, each in enumerate(properties) if isinstance(each, Sometimes)]

    @property
    def checks_steps(self) -> bool:
        return bool(self._of_steps or self._of_server_steps or self._to_take)

    def states(self, keys: Collection[Key]) -> Iterator[Violation]:
        """Check newly found states and yield their violations."""
        yield from self._parts(keys)
        to_reach = [(index, each) for index, each in self._to_reach if index not in self.reached]
        if not self._of_states and not to_reach:
            return
        decode, constants = self._system.decode, self._system.constants
        held: dict[int, list[Key]] = {}
        for key in keys:
            state = decode(key)
            for index, each in self._of_states:
                if not holds(each, constants, state):
                    yield Violation(index, key)
            for index, wanted in to_reach:
                if wanted.holds(constants, state):
                    held.setdefault(index, []).append(key)
        for index, candidates in held.items():
            self.reached[index] = self.first(Occurrence(key) for key in candidates)

    def _parts(self, keys: Collection[int]) -> Iterator[Violation]:
        system = self._grouped
        if system is None:
            return
        constants = system.constants
        for arity in (1, 2):
            selected = [(index, each) for index, each in self._of_parts if arity_of(each) == arity]
            for chosen in combinations(range(system.servers), arity) if selected else ():
                mask = sum(ID << position * WIDTH for position in chosen)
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
            self.reached[index] = self.first(candidates)

    def _full_steps(self, frontier: Collection[Key], taken: dict[int, list[Occurrence]]) -> Iterator[Violation]:
        to_take = self._to_take if self._grouped is None else []
        if not self._of_steps and not to_take:
            return
        decode, constants = self._system.decode, self._system.constants
        for key in frontier:
            before = decode(key)
            for action, after_key, _ in self._system.steps(key):
                if after_key is None:
                    continue
                after = decode(after_key)
                for index, each in self._of_steps:
                    if not step_holds(each, constants, before, action, after):
                        yield Violation(index, key, action)
                for index, wanted in to_take:
                    if index not in self.reached and is_taken(wanted, constants, before, action, after):
                        taken.setdefault(index, []).append(Occurrence(key, action))

    def _server_steps(self, frontier: Collection[int], taken: dict[int, list[Occurrence]]) -> Iterator[Violation]:
        system = self._grouped
        if system is None or not (self._of_server_steps or self._to_take):
            return
        for table, bits, move in system.group_moves(frontier, self._checked_steps.setdefault(0, {})):
            if move.bound is not None:
                continue
            for position, _ in table.shifts:
                if position >= system.servers:
                    continue
                before, after = system.part(position, bits), system.part(position, bits + move.difference)
                for index, each in self._of_server_steps:
                    if not each.holds(system.constants, position + 1, before, move.action, after):
                        for key in frontier:
                            if key & table.mask == bits:
                                yield Violation(index, key, move.action)
                for index, wanted in self._to_take:
                    if index in self.reached:
                        continue
                    if wanted.holds(system.constants, position + 1, before, move.action, after):
                        found = [Occurrence(key, move.action) for key in frontier if key & table.mask == bits]
                        taken.setdefault(index, []).append(self.first(found))

    def shows(self, index: int) -> StepPredicate:
        """Return a predicate for steps that violate this property, or that reach it if it is a ``SometimesStep``."""
        each, constants = self.properties[index], self._system.constants
        if isinstance(each, SometimesStep):
            return lambda before, action, after: is_taken(each, constants, before, action, after)
        return lambda before, action, after: not step_holds(each, constants, before, action, after)

    def first(self, seen: Iterable[Occurrence]) -> Occurrence:
        """Return the witness to report: the one with the smallest encoding."""
        return min(
            seen, key=lambda each: (canonical_bytes(self._system.decode(each.key)), canonical_bytes(each.action))
        )

    def least(self, violations: Iterable[Violation]) -> Violation | None:
        """Return the violation to report: that of the first property, with the smallest encoding."""
        decode = self._system.decode
        return min(
            violations,
            key=lambda v: (v.property_index, canonical_bytes(decode(v.key)), canonical_bytes(v.action)),
            default=None,
        )


def arity_of(each: EachServer | EachPair) -> int:
    """Return the number of servers that the property takes."""
    return 1 if isinstance(each, EachServer) else 2


def holds(each: Property, constants: Any, state: Any) -> bool:
    """Return whether a state invariant holds in a state."""
    if isinstance(each, EachServer):
        return all(each.holds(constants, i, server) for i, server in enumerate(state.servers, 1))
    if isinstance(each, EachPair):
        servers = list(enumerate(state.servers, 1))
        return all(each.holds(constants, i, s, j, t) for i, s in servers for j, t in servers[i:])
    assert isinstance(each, Always | Sometimes), f"{each.name} is not a state invariant"
    return each.holds(constants, state)


def is_taken(wanted: SometimesStep, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step satisfies a ``SometimesStep``."""
    pairs = zip(before.servers, after.servers, strict=True)
    return any(wanted.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))


def step_holds(each: Property, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step invariant holds for a step."""
    if isinstance(each, EachServerStep):
        pairs = zip(before.servers, after.servers, strict=True)
        return all(each.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))
    assert isinstance(each, EachStep), f"{each.name} is not a step invariant"
    return each.holds(constants, before, action, after)
