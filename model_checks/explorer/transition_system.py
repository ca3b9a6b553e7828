"""The interface between searches and specifications: keys that stand for states, and their successors.

Theory of operation
-------------------
A *system* is a specification compiled for a search. Its states are *keys*: hashable, and small where possible. There
are two compilations. ``Direct``, here, calls the five functions and uses the state itself as its key: it is the
reference for the other, ``grouped``.

A search uses one of two methods. ``steps`` lists the steps from one state. ``expand`` takes a whole level of a
breadth-first search at once, which a compilation may answer much faster, and gives the keys reached, by name of action.
Every step taken is counted, whether it leads to something new, to the state itself or outside the bounds.

Under symmetry a system's keys stand for orbits. ``canonical`` maps any key to the one that stands for its orbit.
``steps`` and ``expand`` do not apply it, because it saves work to check first whether the key itself is known.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from itertools import islice
from typing import Any, NamedTuple, Protocol

from model_checks.explorer.fingerprint import content, fingerprint
from model_checks.explorer.specification import Action, Specification, State, Symmetric

MOST_RENAMINGS = 5040
"""The most renamings of a symmetric model: 7!. Each part of a state is renamed in every way when it is first met."""

Key = Any
"""A hashable value that stands for a state."""

Agree = Callable[[list[tuple[int, Any]]], list[tuple[int, Any]]]
"""Given the new parts of this process, returns those of all processes, in the same order in each: see ``workers``."""

Alive = Callable[[], None]
"""Called now and then during long operations; ends them by raising."""


class ExplorerError(ValueError):
    """Something was asked of the explorer that it cannot do; the message says what to do instead."""


class WorkerLost(ExplorerError):
    """A process of the search was killed, or had no memory left: nothing is known."""

    def __init__(self) -> None:
        super().__init__(
            "a worker of the search was killed, or ran out of memory: try again with --workers 1, end earlier with "
            "--max-states, or keep fingerprints only with --memory"
        )


class Successor(NamedTuple):
    action: Action
    key: Key | None  # None: outside the bounds
    bound: str | None  # the bound that it exceeds


class Tally:
    """The numbers of steps: by name of action, and by the bound that they exceed."""

    __slots__ = ("cut", "generated")

    def __init__(self) -> None:
        self.generated: Counter[str] = Counter()
        self.cut: Counter[str] = Counter()


def alone(parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
    """The agreement of one process."""
    return parts


def unhurried() -> None:
    """No deadline."""


def name_of(action: Action) -> str:
    """The name under which an action is counted."""
    return str(getattr(action, "name", action))


class System(Protocol):
    compilation: str
    specification: Any
    constants: Any
    is_symmetric: bool  # keys stand for orbits

    def initial(self) -> list[Key]:
        """Initial states within the bounds, each once, not canonical."""
        ...

    def steps(self, key: Key) -> list[Successor]: ...

    def expand(self, frontier: Collection[Key], agree: Agree = alone, alive: Alive = unhurried) -> dict[str, set[Key]]:
        """Keys reached in one step, by name of action; a key may be there under several names."""
        ...

    def tally(self) -> Tally:
        """The steps that ``expand`` has counted so far."""
        ...

    def canonical(self, keys: set[Key]) -> set[Key]: ...

    def decode(self, key: Key) -> State: ...

    def encode(self, state: State) -> Key: ...

    def fingerprint(self, key: Key) -> int: ...

    def owned(self, keys: Iterable[Key], worker: int, workers: int) -> list[Key]:
        """The keys that this worker keeps; every key is kept by one of the workers 0 to ``workers`` - 1."""
        ...


def renamings(specification: Any, constants: Any) -> list[Any]:
    """All ways to rename what is alike. Raises ``ExplorerError`` if they are too many to be tried on every part."""
    found = list(islice(specification.permutations(constants), MOST_RENAMINGS + 1))
    if len(found) > MOST_RENAMINGS:
        raise ExplorerError(
            f"there are more than {MOST_RENAMINGS:,} ways to rename what is alike here: leave symmetry out, or choose "
            "fewer servers (resource managers, values)"
        )
    return found


def initial_states(specification: Specification, constants: Any) -> tuple[list[State], Counter[str]]:
    """The initial states within the bounds, and how many others exceed each bound."""
    cut: Counter[str] = Counter()
    inside: dict[Hashable, None] = {}
    for state in specification.initial(constants):
        bound = specification.within(constants, state)
        if bound is None:
            inside[state] = None
        else:
            cut[bound] += 1
    return list(inside), cut


class Direct:
    """The five functions as they are."""

    compilation = "direct"

    def __init__(self, specification: Specification, constants: Any, *, symmetry: bool = False) -> None:
        self.specification = specification
        self.constants = constants
        self._tally = Tally()
        self.is_symmetric = symmetry
        self._permutations: Sequence[Any] = ()
        if symmetry:
            if not isinstance(specification, Symmetric):
                raise ExplorerError("this specification does not say how its states may be renamed: leave symmetry out")
            self._permutations = renamings(specification, constants)

    def initial(self) -> list[State]:
        states, cut = initial_states(self.specification, self.constants)
        self._tally.cut += cut
        return states

    def steps(self, key: State) -> list[Successor]:
        spec, constants = self.specification, self.constants
        found = []
        for action in spec.actions(constants, key):
            after = spec.step(constants, key, action)
            bound = spec.within(constants, after)
            found.append(Successor(action, after if bound is None else None, bound))
        return found

    def expand(
        self, frontier: Collection[State], agree: Agree = alone, alive: Alive = unhurried
    ) -> dict[str, set[State]]:
        reached: dict[str, set[State]] = {}
        generated, cut = self._tally.generated, self._tally.cut
        for key in frontier:
            alive()
            for action, after, bound in self.steps(key):
                name = name_of(action)
                generated[name] += 1
                if bound is not None:
                    cut[bound] += 1
                elif after != key:
                    reached.setdefault(name, set()).add(after)
        agree([])
        return reached

    def tally(self) -> Tally:
        so_far = Tally()
        so_far.generated.update(self._tally.generated)
        so_far.cut.update(self._tally.cut)
        return so_far

    def canonical(self, keys: set[State]) -> set[State]:
        if not self._permutations:
            return keys
        permute = self.specification.permute  # type: ignore[attr-defined]
        return {
            min((permute(self.constants, permutation, key) for permutation in self._permutations), key=content)
            for key in keys
        }

    def decode(self, key: State) -> State:
        return key

    def encode(self, state: State) -> State:
        return state

    def fingerprint(self, key: State) -> int:
        return fingerprint(key)

    def owned(self, keys: Iterable[State], worker: int, workers: int) -> list[State]:
        return [key for key in keys if fingerprint(key) % workers == worker]
