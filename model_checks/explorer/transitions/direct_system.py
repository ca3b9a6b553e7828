"""The transition system of a model that has only the five functions. It is the reference for ``GroupedSystem``."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Any

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.encoding import FINGERPRINT_MASK, fingerprint
from telegraft.model_checks.explorer.notation import action_name
from telegraft.model_checks.explorer.specification import State, Symmetric
from telegraft.model_checks.explorer.transitions.state_orbits import StateOrbits
from telegraft.model_checks.explorer.transitions.transition_system import (
    Agree,
    CutHandler,
    DeadlineCheck,
    ExplorerError,
    Key,
    Successor,
    Tally,
    agree_locally,
    all_permutations,
    bound_name,
    initial_states,
    no_deadline,
)

STATES_PER_BATCH = 64
"""Most successors are duplicates. Dropping them after each batch keeps the work within the CPU's cache."""


class DirectSystem:
    """Calls the specification for every step, without caching. Each state is its own key."""

    compilation = "direct"

    def __init__(self, specification: Any, constants: Any, *, symmetry: bool = False) -> None:
        self.specification = specification
        self.constants = constants
        self._functions = self._on_keys(specification)
        initial = initial_states(specification, constants, self.encode)
        self._initial_keys = initial.inside
        self.initial_beyond_bounds = initial.beyond
        self._tally = Tally(cut=initial.cut)
        self._expanded: Collection[Key] = ()
        self._stuck: list[Key] = []  # among those, so that ``actions`` is not called again

        self.is_symmetric = symmetry
        self.orbits: StateOrbits | None = None
        if symmetry:
            if not isinstance(self._functions, Symmetric):
                raise ExplorerError("this specification does not define permutations; run without symmetry")
            if permutations := all_permutations(specification, constants):
                self.orbits = StateOrbits(self._functions.permute, constants, permutations, self.decode)

    def _on_keys(self, specification: Any) -> Any:
        return specification

    def encode(self, state: State) -> Key:
        return state

    def decode(self, key: Key) -> Any:
        return key

    def initial(self) -> list[Key]:
        return list(self._initial_keys)

    def steps(self, key: Key, on_cut: CutHandler | None = None) -> list[Successor]:
        functions = self._functions
        constants = self.constants
        found = []
        for action in functions.actions(constants, key):
            after = functions.step(constants, key, action)
            bound = functions.within(constants, after)
            if bound is None:
                found.append(Successor(action, after, None))
            else:
                found.append(Successor(action, None, bound_name(bound)))
                if on_cut is not None:
                    on_cut(key, action, after)
        return found

    def expand(
        self,
        frontier: Collection[Key],
        agree: Agree = agree_locally,
        check_deadline: DeadlineCheck = no_deadline,
        on_cut: CutHandler | None = None,
    ) -> dict[str, set[Key]]:
        reached: dict[str, set[Key]] = defaultdict(set)
        self._expanded = frontier
        self._stuck = []
        remaining = iter(frontier)
        while batch := list(islice(remaining, STATES_PER_BATCH)):
            for name, successors in self._successors(batch, check_deadline, on_cut).items():
                self._tally.generated[name] += len(successors)
                reached[name].update(successors)
        agree([])
        return dict(reached)

    def _successors(
        self, keys: list[Key], check_deadline: DeadlineCheck, on_cut: CutHandler | None
    ) -> dict[str, list[Key]]:
        """Return the results of the steps within the bounds, by action name. This is the inner loop of a search."""
        actions = self._functions.actions
        step = self._functions.step
        within = self._functions.within
        constants = self.constants
        by_name: dict[str, list[Key]] = defaultdict(list)
        for key in keys:
            check_deadline()
            name = None
            for action in actions(constants, key):
                name = getattr(action, "name", action)  # most need no call, which would add 5% to a search
                if type(name) is not str:
                    name = action_name(action)
                after = step(constants, key, action)
                bound = within(constants, after)
                if bound is None:
                    by_name[name].append(after)
                else:
                    self._tally.count(name, bound_name(bound))
                    if on_cut is not None:
                        on_cut(key, action, after)
            if name is None:
                self._stuck.append(key)
        return by_name

    def predecessors(self, keys: list[Key], target: Key) -> list[Key]:
        if self.orbits is not None:
            return [key for key in keys if target in self.canonical(set().union(*self.expand([key]).values()))]
        actions = self._functions.actions
        step = self._functions.step
        constants = self.constants
        return [key for key in keys for action in actions(constants, key) if step(constants, key, action) == target]

    def without_actions(self, keys: Collection[Key]) -> list[Key]:
        if keys is self._expanded:
            return self._stuck
        return [key for key in keys if not list(islice(self._functions.actions(self.constants, key), 1))]

    def tally(self) -> Tally:
        return Tally(self._tally.generated.copy(), self._tally.cut.copy())

    def canonical(self, keys: set[Key]) -> set[Key]:
        return keys if self.orbits is None else set(map(self.orbits.representative, keys))

    def fingerprint(self, key: Key) -> int:
        return fingerprint(key)

    def owned(self, keys: Iterable[Key], worker: int, workers: int) -> list[Key]:
        """Forked workers share the hash seed. The tuple mixes the bits of hashes that are mere numbers."""
        return [key for key in keys if hash((key,)) % workers == worker]


class ExactSystem(DirectSystem):
    """A slower direct system, whose keys also hold the classes of a state's named tuples."""

    def _on_keys(self, specification: Any) -> Any:
        return _OnExactKeys(specification)

    def encode(self, state: State) -> Key:
        return exact(state)

    def decode(self, key: Key) -> Any:
        return key[1]

    def fingerprint(self, key: Key) -> int:
        classes, state = key
        return (fingerprint(state) ^ hash(classes)) & FINGERPRINT_MASK  # classes of two modules may share a name


class _OnExactKeys:
    """A model's functions, with exact keys in place of states."""

    def __init__(self, specification: Any) -> None:
        self._specification = specification

    def actions(self, constants: Any, key: Key) -> Any:
        return self._specification.actions(constants, key[1])

    def step(self, constants: Any, key: Key, action: Any) -> Key:
        return exact(self._specification.step(constants, key[1], action))

    def within(self, constants: Any, key: Key) -> Any:
        return self._specification.within(constants, key[1])

    def permute(self, constants: Any, permutation: Any, key: Key) -> Key:
        model = self._specification
        if hasattr(model, "permute"):
            return exact(model.permute(constants, permutation, key[1]))
        parts = enumerate(model.split(constants, key[1]))
        moved = dict(model.permute_part(constants, permutation, position, part) for position, part in parts)
        return exact(model.join(constants, tuple(moved[position] for position in sorted(moved))))

    def permutations(self, constants: Any) -> Any:
        return self._specification.permutations(constants)
