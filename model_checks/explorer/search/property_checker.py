"""Evaluates properties on the states and steps that a search finds, avoiding repeated work.

In a grouped system, ``EachServer`` is evaluated once per distinct server, ``EachPair`` once per distinct pair and
``EachServerStep`` once per group key. States outside the bounds are left to ``beyond_bounds``. A ``Sometimes`` is
evaluated until it has held once.

Of several violations, the first property is reported, then the state with the smallest encoding, so the result does not
depend on the order of the search.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import combinations
from types import UnionType
from typing import Any, NamedTuple

from telegraft.model_checks.explorer.encoding import order_key
from telegraft.model_checks.explorer.search.path_reconstruction import StepPredicate
from telegraft.model_checks.explorer.specification import Action
from telegraft.model_checks.explorer.transitions.compiled_steps import ID_MASK, WIDTH, GroupedSystem
from telegraft.model_checks.explorer.transitions.transition_system import Key, System
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Property,
    Sometimes,
    SometimesStep,
    Terminal,
)

NO_PROPERTY = -1
"""The property index of a deadlock that is only reported."""


class Finding(NamedTuple):
    """A state, or a step from it, that violates a property or satisfies a reachability goal (``Sometimes``)."""

    property_index: int
    key: Key
    action: Action | None = None
    is_beyond_bound: bool = False  # a step from the state exceeds a bound, and shows the violation


class PropertyChecker:
    """Checks the properties during one search, and records which reachability goals (``Sometimes``) were met."""

    def __init__(self, system: System, properties: Sequence[Property]) -> None:
        self.properties = properties
        self.reached: dict[int, Finding] = {}  # by property index
        self.selected: set[int] = set()  # indexes of the properties that some check evaluates
        self.covered: Counter[str] = Counter()  # how many states each check has finished, by the name of its method
        self._system = system
        self._grouped = system if isinstance(system, GroupedSystem) and system.servers else None
        self._checked: dict[int, set[int]] = {}
        self._checked_steps: dict[int, set[int]] = {}
        by_part = self._grouped is not None
        self._state_invariants = self._select(Always if by_part else Always | EachServer | EachPair)
        self._part_invariants = {1: self._select(EachServer), 2: self._select(EachPair)}  # by number of servers
        self._step_invariants = self._select(EachStep if by_part else EachStep | EachServerStep)
        self._server_step_invariants = self._select(EachServerStep)
        self._state_goals = self._select(Sometimes)
        self._step_goals = self._select(SometimesStep)
        self._terminal = self._select(Terminal)
        self.checks_steps = bool(self._step_invariants or self._server_step_invariants or self._step_goals)

    def _select(self, kind: type | UnionType) -> list[tuple[int, Any]]:
        """Return the properties of a kind, each with its index."""
        found = [(index, each) for index, each in enumerate(self.properties) if isinstance(each, kind)]
        self.selected.update(index for index, _ in found)
        return found

    def fully_checked(self) -> int:
        """Return the number of states that the least complete of the checks has covered."""
        checks = ("states", "ends", "steps") if self.checks_steps else ("states", "ends")
        return min(self.covered[check] for check in checks)

    def states(self, keys: Collection[Key]) -> Iterator[Finding]:
        """Check newly found states and yield their violations."""
        yield from self._parts(keys)
        yield from self._whole_states(keys)
        self.covered["states"] += len(keys)

    def _whole_states(self, keys: Collection[Key]) -> Iterator[Finding]:
        state_goals = [(index, each) for index, each in self._state_goals if index not in self.reached]
        if not self._state_invariants and not state_goals:
            return
        decode = self._system.decode
        constants = self._system.constants
        held: list[Finding] = []
        for key in keys:
            state = decode(key)
            for index, each in self._state_invariants:
                if not holds(each, constants, state):
                    yield Finding(index, key)
            for index, goal in state_goals:
                if goal.holds(constants, state):
                    held.append(Finding(index, key))
        self.record_reached(held)

    def ends(self, keys: Collection[Key]) -> tuple[list[Key], list[Finding]]:
        """Return the deadlocks among these states, and their violations of ``Terminal`` properties."""
        system = self._system
        stuck = system.without_actions(keys)
        self.covered["ends"] += len(keys)
        if not self._terminal:
            return stuck, []
        violations = [
            Finding(index, key)
            for key in stuck
            for index, each in self._terminal
            if not each.holds(system.constants, system.decode(key))
        ]
        return list({violation.key for violation in violations}), violations

    def _parts(self, keys: Collection[int]) -> Iterator[Finding]:
        system = self._grouped
        if system is None:
            return
        constants = system.constants
        for arity, selected in self._part_invariants.items():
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
                            yield from (Finding(index, key) for key in keys if key & mask == bits)

    def steps(self, frontier: Collection[Key]) -> Iterator[Finding]:
        """Yield the property violations in the steps from these states, except steps beyond the model's bounds."""
        taken: list[Finding] = []
        yield from self._server_steps(frontier, taken)
        yield from self._full_steps(frontier, taken)
        self.record_reached(taken)
        self.covered["steps"] += len(frontier)

    def _full_steps(self, frontier: Collection[Key], taken: list[Finding]) -> Iterator[Finding]:
        step_goals = self._step_goals if self._grouped is None else []
        if not self._step_invariants and not step_goals:
            return
        decode = self._system.decode
        constants = self._system.constants
        for key in frontier:
            before = decode(key)
            for action, after_key, bound in self._system.steps(key):
                if bound is not None:
                    continue
                after = decode(after_key)
                for index, each in self._step_invariants:
                    if not step_holds(each, constants, before, action, after):
                        yield Finding(index, key, action)
                for index, goal in step_goals:
                    if index not in self.reached and is_taken(goal, constants, before, action, after):
                        taken.append(Finding(index, key, action))

    def _server_steps(self, frontier: Collection[int], taken: list[Finding]) -> Iterator[Finding]:
        system = self._grouped
        if system is None or not (self._server_step_invariants or self._step_goals):
            return
        for table, bits, move in system.group_moves(frontier, self._checked_steps):
            if move.bound is not None:
                continue
            for position, _ in table.shifts:
                if position >= system.servers:
                    continue
                before = system.part(position, bits)
                after = system.part(position, bits + move.difference)
                arguments = system.constants, position + 1, before, move.action, after
                for index, each in self._server_step_invariants:
                    if not each.holds(*arguments):
                        yield from (Finding(index, key, move.action) for key in frontier if key & table.mask == bits)
                for index, goal in self._step_goals:
                    if index not in self.reached and goal.holds(*arguments):
                        taken += [Finding(index, key, move.action) for key in frontier if key & table.mask == bits]

    def step_predicate(self, index: int) -> StepPredicate | None:
        """Return a test of whether a step violates property ``index`` or, for a reachability goal, satisfies it."""
        if index == NO_PROPERTY:
            return None
        each = self.properties[index]
        constants = self._system.constants
        if isinstance(each, SometimesStep):
            return lambda before, action, after: is_taken(each, constants, before, action, after)
        return lambda before, action, after: not step_holds(each, constants, before, action, after)

    def record_reached(self, findings: Sequence[Finding]) -> None:
        """Mark the reachability goals in these findings as reached, keeping one deterministic example of each."""
        for index in dict.fromkeys(each.property_index for each in findings):
            self.reached[index] = min((each for each in findings if each.property_index == index), key=self._order)

    def first_violation(self, violations: Iterable[Finding]) -> Finding | None:
        """Return the violation to report (lowest property index, then smallest state encoding), or None."""
        return min(violations, key=self._order, default=None)

    def _order(self, each: Finding) -> tuple[int, bool, bytes, bytes]:
        state = self._system.decode(each.key)
        return each.property_index, each.is_beyond_bound, order_key(state), order_key(each.action)


def holds(each: Property, constants: Any, state: Any) -> bool:
    """Return whether a state invariant holds in a state."""
    if isinstance(each, Always):
        return each.holds(constants, state)
    if isinstance(each, EachServer):
        return all(each.holds(constants, i, server) for i, server in enumerate(state.servers, 1))
    if isinstance(each, EachPair):
        servers = list(enumerate(state.servers, 1))
        return all(each.holds(constants, i, s, j, t) for i, s in servers for j, t in servers[i:])
    assert isinstance(each, Sometimes), f"{each.name} is not a state invariant"
    return each.holds(constants, state)


def is_taken(goal: SometimesStep, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step satisfies the reachability goal ``goal`` for at least one server."""
    pairs = zip(before.servers, after.servers, strict=True)
    return any(goal.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))


def step_holds(each: Property, constants: Any, before: Any, action: Any, after: Any) -> bool:
    """Return whether a step invariant holds for a step."""
    if isinstance(each, EachServerStep):
        pairs = zip(before.servers, after.servers, strict=True)
        return all(each.holds(constants, i, one, action, other) for i, (one, other) in enumerate(pairs, 1))
    assert isinstance(each, EachStep), f"{each.name} is not a step invariant"
    return each.holds(constants, before, action, after)
