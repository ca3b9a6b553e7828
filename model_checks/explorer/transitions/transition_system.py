"""The transition system that searches run on: compact keys for states, and their successors.

There are two: ``DirectSystem`` and the faster ``GroupedSystem``. ``steps`` lists the steps from one state; ``expand``
processes a full level at once and counts every step, including those that change nothing or exceed the bounds.

Under symmetry, ``canonical`` maps a key to its orbit's representative. ``steps`` and ``expand`` do not apply it,
because it is cheaper to check first whether the key itself is known.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple, Protocol

from telegraft.model_checks.explorer.specification import Action, Specification, State

MAX_PERMUTATIONS = 5040
"""7!. Every new part of a state is permuted in every way."""

MODEL_ERRORS = (Exception, SystemExit)

Key = Any
"""A hashable value that stands for a state."""

Agree = Callable[[list[tuple[int, Any]]], list[tuple[int, Any]]]
"""Given the new parts of this process, returns those of all processes, in the same order in each: see ``workers``."""

DeadlineCheck = Callable[[], None]
"""Callback polled during long operations; it aborts them by raising."""

CutHandler = Callable[[Key, Action, Key], None]
"""Hears of each step out of the bounds: from which state, by which action, and to which state."""


class ExplorerError(ValueError):
    """An invalid or unsupported request to the model checker."""


class WorkerLost(ExplorerError):
    """A worker process was killed or ran out of memory, so the search has no result."""

    def __init__(self) -> None:
        super().__init__(
            "a worker of the search was killed, or ran out of memory: retry with --jobs 1, stop earlier with "
            "--max-states, or store only fingerprints with --memory"
        )


class WorkerFailed(Exception):
    """The model raised an exception in a worker process. The message is its traceback."""


class Successor(NamedTuple):
    action: Action
    key: Key | None  # None outside the bounds; but None can also be a state
    bound: str | None  # the bound that it exceeds


@dataclass(slots=True)
class Tally:
    """The numbers of steps that a search generated, per action name and per model bound that they exceeded."""

    generated: Counter[str] = field(default_factory=Counter)
    cut: Counter[str] = field(default_factory=Counter)

    def count(self, name: str, bound: str | None) -> None:
        self.generated[name] += 1
        if bound is not None:
            self.cut[bound] += 1


def agree_locally(parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
    """Return newly found state components unchanged: a single-process search has no workers to exchange them with."""
    return parts


def no_deadline() -> None:
    """Do nothing: the default deadline check."""


class System(Protocol):
    compilation: str
    specification: Any
    constants: Any
    is_symmetric: bool  # keys stand for orbits
    initial_beyond_bounds: list[State]

    def initial(self) -> list[Key]:
        """Return the distinct initial states within the bounds, without symmetry reduction."""
        ...

    def steps(self, key: Key, on_cut: CutHandler | None = None) -> list[Successor]: ...

    def expand(
        self,
        frontier: Collection[Key],
        agree: Agree = agree_locally,
        check_deadline: DeadlineCheck = no_deadline,
        on_cut: CutHandler | None = None,
    ) -> dict[str, set[Key]]:
        """Return the successor states of ``frontier``, grouped by action name. A state may be in several groups."""
        ...

    def predecessors(self, keys: list[Key], target: Key) -> list[Key]:
        """Return the states among ``keys`` that have a step to ``target`` or to a permutation of it."""
        ...

    def without_actions(self, keys: Collection[Key]) -> list[Key]:
        """Return the states in which no action is enabled. With several workers, ``expand`` them first."""
        ...

    def tally(self) -> Tally:
        """Return the numbers of steps that ``expand`` has generated so far, by action name and exceeded bound."""
        ...

    def canonical(self, keys: set[Key]) -> set[Key]: ...

    def encode(self, state: State) -> Key: ...

    def decode(self, key: Key) -> State: ...

    def fingerprint(self, key: Key) -> int: ...

    def owned(self, keys: Iterable[Key], worker: int, workers: int) -> list[Key]:
        """Return the states among ``keys`` assigned to ``worker``. Each belongs to one worker, 0 to ``workers`` - 1."""
        ...


def all_permutations(specification: Any, constants: Any) -> list[Any]:
    """Return all symmetry permutations. Raises ``ExplorerError`` if there are too many."""
    found = list(islice(specification.permutations(constants), MAX_PERMUTATIONS + 1))
    if len(found) > MAX_PERMUTATIONS:
        raise ExplorerError(
            f"the model has more than {MAX_PERMUTATIONS:,} permutations; run without symmetry, or use "
            "fewer servers (resource managers, values)"
        )
    return found


def bound_name(bound: Any) -> str:
    """Return a result of ``within`` other than None as a name."""
    if not bound or isinstance(bound, bool | Iterator):
        raise ExplorerError(f"within returned {bound!r}; expected None, or the name of the bound that is exceeded")
    return str(bound)


def all_initial_states(specification: Specification, constants: Any) -> list[State]:
    """Return the initial states. A lone named tuple is refused, because its fields would be taken for states."""
    states = specification.initial(constants)
    if not isinstance(states, Iterable) or hasattr(states, "_fields"):
        raise ExplorerError(f"initial returned {states!r}; expected a list of states")
    return list(states)


class InitialStates(NamedTuple):
    inside: list[Key]  # the distinct ones within the bounds
    beyond: list[State]
    cut: Counter[str]  # how many exceed each bound


def initial_states(
    specification: Specification, constants: Any, encode: Callable[[State], Key] = lambda state: state
) -> InitialStates:
    cut: Counter[str] = Counter()
    inside: dict[Hashable, None] = {}
    beyond = []
    for state in all_initial_states(specification, constants):
        bound = specification.within(constants, state)
        if bound is None:
            inside[encode(state)] = None
        else:
            beyond.append(state)
            cut[bound_name(bound)] += 1
    return InitialStates(list(inside), beyond, cut)
