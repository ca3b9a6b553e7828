"""Evaluates the properties on the states and steps that a search finds, as seldom as possible.

Theory of operation
-------------------
A search hands over the states that are new, and the states whose steps are to be judged. The judge says which property
each violates. If states have parts, a property of one server (``EachServer``) is evaluated once for each different
server, a property of two (``EachPair``) once for each different pair, and a property of one server's step
(``EachServerStep``) once for each key of a group: the bits of the parts say whether that was done before.

States outside the bounds are not part of the model, and not judged. A ``Sometimes`` is evaluated until it has held
once.

Of several violations one is reported: the first by the order of the properties, then by the least content of the state.
So the answer does not depend on the order in which the states were visited.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from model_checks.explorer.compiled_steps import ID, WIDTH, GroupedSystem
from model_checks.explorer.fingerprint import content
from model_checks.explorer.paths import Shows
from model_checks.explorer.specification import Action, Property
from model_checks.explorer.transition_system import Key, System
from spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Sometimes, SometimesStep


class Violation(NamedTuple):
    """A property, by its place in the list, and where it is violated: a state, or a step from that state."""

    place: int
    key: Key
    action: Action | None = None


class Seen(NamedTuple):
    """Where a ``Sometimes`` or a ``SometimesStep`` was reached: a state, or the step of an action from that state."""

    key: Key
    action: Action | None = None


class Judge:
    """The properties of one run, and which ``Sometimes`` and ``SometimesStep`` were reached."""

    def __init__(self, system: System, properties: Sequence[Property]) -> None:
        self.properties = properties
        self.reached: dict[int, Seen] = {}  # by the place of the Sometimes or SometimesStep
        self._system = system
        self._grouped = system if isinstance(system, GroupedSystem) and system.servers else None
        self._asked: dict[int, set[int]] = {}
        self._asked_steps: dict[int, dict[int, set[int]]] = {}
        self._of_states: list[tuple[int, Property]] = []
        self._of_parts: list[tuple[int, EachServer | EachPair]] = []
        self._of_steps: list[tuple[int, EachStep | EachServerStep]] = []
        self._of_server_steps: list[tuple[int, EachServerStep]] = []
        for place, each in enumerate(properties):
            if isinstance(each, EachServer | EachPair):
                if self._grouped is not None:
                    self._of_parts.append((place, each))
                else:
                    self._of_states.append((place, each))
            elif isinstance(each, Always):
                self._of_states.append((place, each))
            elif isinstance(each, EachServerStep) and self._grouped is not None:
                self._of_server_steps.append((place, each))
            elif isinstance(each, EachStep | EachServerStep):
                self._of_steps.append((place, each))
        self._to_take = [(place, each) for place, each in enumerate(properties) if isinstance(each, SometimesStep)]
        self._to_reach = [(place, each) for place, each in enumerate(properties) if isinstance(each, Sometimes)]

    @property
    def judges_steps(self) -> bool:
        return bool(self._of_steps or self._of_server_steps or self._to_take)

    def states(self, keys: Collection[Key]) -> Iterator[Violation]:
        """Judge states that are new."""
        yield from self._parts(keys)
        to_reach = [(place, each) for place, each in self._to_reach if place not in self.reached]
        if not self._of_states and not to_reach:
            return
        decode, constants = self._system.decode, self._system.constants
        held: dict[int, list[Key]] = {}
        for key in keys:
            state = decode(key)
            for place, each in self._of_states:
                if not holds(each, constants, state):
                    yield Violation(place, key)
            for place, wanted in to_reach:
                if wanted.holds(constants, state):
                    held.setdefault(place, []).append(key)
        for place, candidates in held.items():
            self.reached[place] = self.first(Seen(key) for key in candidates)

    def _parts(self, keys: Collection[int]) -> Iterator[Violation]:
        system = self._grouped
        if system is None:
            return
        constants = system.constants
        for arity in (1, 2):
            asked_for = [(place, each) for place, each in self._of_parts if arity_of(each) == arity]
            for chosen in combinations(range(system.servers), arity) if asked_for else ():
                mask = sum(ID << position * WIDTH for position in chosen)
                asked = self._asked.setdefault(mask, set())
                fresh = set(map(mask.__and__, keys)) - asked
                asked |= fresh
                for bits in fresh:
                    arguments: list[Any] = []
                    for position in chosen:
                        arguments += [position + 1, system.part(position, bits)]
                    for place, each in asked_for:
                        if not each.holds(constants, *arguments):
                            yield from (Violation(place, key) for key in keys if key & mask == bits)

    def steps(self, frontier: Collection[Key]) -> Iterator[Violation]:
        """Judge every step from these states that stays within the bounds; they must have been expanded."""
        taken: dict[int, list[Seen]] = {}
        yield from self._server_steps(frontier, taken)
        yield from self._whole_steps(frontier, taken)
        for place, candidates in taken.items():
            self.reached[place] = self.first(candidates)

    def _whole_steps(self, frontier: Collection[Key], taken: dict[int, list[Seen]]) -> Iterator[Violation]:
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
                for place, each in self._of_steps:
                    if not step_holds(each, constants, before, action, after):
                        yield Violation(place, key, action)
                for place, wanted in to_take:
                    if place not in self.reached and is_taken(wanted, constants, before, action, after):
                        taken.setdefault(place, []).append(Seen(key, action))

    def _server_steps(self, frontier: Collection[int], taken: dict[int, list[Seen]]) -> Iterator[Violation]:
        system = self._grouped
        if system is None or not (self._of_server_steps or self._to_take):
            return
        for table, bits, move in system.group_moves(frontier, self._asked_steps.setdefault(0, {})):
            if move.bound is not None:
                continue
            for position, _ in table.shifts:
                if position >= system.servers:
                    continue
                before, after = system.part(position, bits), system.part(position, bits + move.difference)
                for place, each in self._of_server_steps:
                    if not each.holds(system.constants, position + 1, before, move.action, after):
                        for key in frontier:
                            if key & table.mask == bits:
                                yield Violation(place, key, move.action)
                for place, wanted in self._to_take:
                    if place in self.reached:
                        continue
                    if wanted.holds(system.constants, position + 1, before, move.action, after):
                        found = [Seen(key, move.action) for key in frontier if key & table.mask == bits]
                        taken.setdefault(place, []).append(self.first(found))

    def shows(self, place: int) -> Shows:
        """The test whether a step violates the property at this place, or reaches it if it is a ``SometimesStep``."""
        each, constants = self.properties[place], self._system.constants
        if isinstance(each, SometimesStep):
            return lambda before, action, after: is_taken(each, constants, before, action, after)
        return lambda before, action, after: not step_holds(each, constants, before, action, after)

    def first(self, seen: Iterable[Seen]) -> Seen:
        """The one that is reported: that with the least content."""
        return min(seen, key=lambda each: (content(self._system.decode(each.key)), content(each.action)))

    def least(self, violations: Iterable[Violation]) -> Violation | None:
        """The one that is reported: that of the first property, with the least content."""
        decode = self._system.decode
        return min(violations, key=lambda v: (v.place, content(decode(v.key)), content(v.action)), default=None)


def arity_of(each: EachServer | EachPair) -> int:
    """The number of servers that the property is about."""
    return 1 if isinstance(each, EachServer) else 2


def holds(each: Property, constants: Any, state: Any) -> bool:
    """Whether a state invariant holds in a state."""
    if isinstance(each, EachServer):
        return all(each.holds(constants, i, server) for i, server in enumerate(state.servers, 1))
    if isinstance(each, EachPair):
        servers = list(enumerate(state.servers, 1))
        return all(each.holds(constants, i, s, j, t) for i, s in servers for j, t in servers[i:])
    assert isinstance(each, Always | Sometimes), f"{each.name} is no invariant of states"
    return each.holds(constants, state)


def is_taken(wanted: SometimesStep, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Whether a step reaches a ``SometimesStep``."""
    pairs = zip(before.servers, after.servers, strict=True)
    return any(wanted.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))


def step_holds(each: Property, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Whether a step invariant holds of a step."""
    if isinstance(each, EachServerStep):
        pairs = zip(before.servers, after.servers, strict=True)
        return all(each.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))
    assert isinstance(each, EachStep), f"{each.name} is no invariant of steps"
    return each.holds(constants, before, action, after)
