"""The result of a model-checking run, and the path that demonstrates a violation.

The verdict is ``valid`` only if the run was exhaustive (up to fingerprint collisions), took at least one step, reached
every ``Sometimes``, decided every liveness property and found neither a violation nor a mistake in the model. It is
``invalid`` if there is a violation, and otherwise ``unknown``. The bounds of ``within`` are part of the model, so a run
that cuts steps at them can still be exhaustive. The invariants also apply to those steps; see ``beyond_bounds``.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

from linearizability.verdict import Verdict
from telegraft.model_checks.explorer.specification import Action, State

__all__ = ["ActionCount", "Behavior", "Cut", "Path", "Result", "Verdict", "Witness", "to_behavior"]

OUR_BUG = "this is a bug in Telegraft, so please report it"
"""Ends the reason of a check that found no violation, but has left out a part of its work."""


@dataclass(frozen=True, slots=True)
class Path:
    """A sequence of states, starting at an initial state, in which action k leads from state k to state k + 1.

    A looping path (a *lasso*) has one more action, which leads from the last state back to the state at index ``loop``.
    That action is None if the path stays in its last state forever.
    """

    states: tuple[State, ...]
    actions: tuple[Action, ...]
    loop: int | None = None

    def __post_init__(self) -> None:
        steps = len(self.states) - (self.loop is None)
        if not self.states or len(self.actions) != steps:
            raise ValueError(f"a path of {len(self.states)} states cannot have {len(self.actions)} actions")
        if self.loop is not None and not 0 <= self.loop < len(self.states):
            raise ValueError(f"a path of {len(self.states)} states cannot return to state {self.loop}")


class Behavior(NamedTuple):
    """A path with its loop unrolled once, so that ``actions[k]`` always leads from ``states[k]`` to ``states[k + 1]``.

    If the path loops, the last state repeats ``states[loop]``. If ``stutters``, it stays in its last state forever.
    """

    states: tuple[Any, ...]
    actions: tuple[Any, ...]
    loop: int | None
    stutters: bool

    def step_to(self, number: int) -> tuple[Any, Any, Any]:
        """Return (previous state, action, state) for a step number. Step 0 has the action None."""
        return self.states[max(number - 1, 0)], self.actions[number - 1] if number else None, self.states[number]


def to_behavior(path: Path) -> Behavior:
    """Return the path with its loop unrolled once: append the loop's target state, or drop a final no-op step."""
    if path.loop is None:
        return Behavior(path.states, path.actions, None, False)
    if path.actions[-1] is None:
        return Behavior(path.states, path.actions[:-1], path.loop, True)
    return Behavior((*path.states, path.states[path.loop]), path.actions, path.loop, False)


class ActionCount(NamedTuple):
    """How often the actions with one name were taken."""

    name: str
    generated: int  # includes steps that change nothing or exceed the bounds
    new: int  # states that it reached first; ties at one depth go to the first name


class Cut(NamedTuple):
    """How many steps exceeded one of the model's size bounds. Their target states are not counted or followed."""

    bound: str
    steps: int


class Witness(NamedTuple):
    """Whether a reachability goal (``Sometimes``) was met, and by which path (a shortest in breadth-first search)."""

    name: str
    reached: bool
    path: Path | None = None


@dataclass(frozen=True, slots=True)
class Result:
    """The verdict and statistics of a model-checking run."""

    verdict: Verdict
    reason: str  # the verdict in one sentence
    distinct: int  # states visited; under symmetry, orbits
    generated: int  # initial states plus steps taken
    depth: int  # states on the longest shortest path (depth-first and simulation: on the longest path)
    seconds: float  # wall-clock time
    exhaustive: bool  # every state of the model was visited
    cut: tuple[Cut, ...] = ()
    actions: tuple[ActionCount, ...] = ()
    sometimes: tuple[Witness, ...] = ()
    violated: str | None = None  # name of the violated property
    path: Path | None = None  # the violation is in its last state, last step or (for liveness) loop
    stopped: str | None = None  # why the search ended early
    search: str = "breadth-first"
    compilation: str = "direct"
    symmetry: bool = False
    workers: int = 1
    properties: tuple[str, ...] = ()
    bytes_per_state: float | None = None  # peak RSS of all processes; None if there are too few states
    collision_probability: float = 0.0  # nonzero only if fingerprints are stored instead of states
    seed: int | None = None
    bounds: str = ""  # the size of the model, as the reason shows it
    undecided: tuple[str, ...] = ()  # liveness properties that are neither violated nor established
    deadlocks: int = 0  # states with no enabled action, except those that a ``Terminal`` property accepts
    deadlock: Path | None = None  # to one of them, if there is no violation
    evidence: tuple[str, ...] = ()  # the states or steps that show a mistake in the model, if that is the reason
    warnings: tuple[str, ...] = ()
    runs: tuple[Path, ...] = ()  # those of a simulation with ``keep_runs``
    exceeded_bound: str | None = None  # by the last state of ``path``

    @property
    def word(self) -> str:
        """Return "EXHAUSTIVE" if every state of the model was visited, and otherwise "BOUNDED"."""
        return "EXHAUSTIVE" if self.exhaustive else "BOUNDED"

    @property
    def idle_actions(self) -> tuple[str, ...]:
        """Return the names of actions that were never taken; the model may prove less than it appears to."""
        return tuple(count.name for count in self.actions if not count.generated)
