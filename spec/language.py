"""Building blocks shared by all specifications: disabled actions and the kinds of properties.

A specification is a module with five functions over plain values:

    initial(constants)                the initial states
    actions(constants, state)         every enabled action, in a deterministic order
    step(constants, state, action)    the successor state; raises ``Disabled``, naming the guard
    properties(constants)             what must hold, each with a name and its source
    within(constants, state)          None within the bounds; else the name of a bound that the state exceeds

``constants`` set the number of servers, the enabled features and the bounds. An action has a name, and its arguments
hold every nondeterministic choice, such as which message arrives, so ``step`` is deterministic. States and actions are
hashable, compare by value, and have the same ``repr`` in every process. NamedTuples of different classes are equal if
their fields are, so classes that meet in a set or a comparison need a field that distinguishes them.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import wraps
from typing import Any, NamedTuple, TypeAlias


class Disabled(Exception):
    """The action is not enabled in this state. The message describes the guard that failed."""


class Always(NamedTuple):
    """A state invariant: ``holds(constants, state)`` in every state."""

    name: str
    source: str  # where it is from: paper section, dissertation section, operator of raft.tla
    holds: Callable[[Any, Any], bool]


class EachServer(NamedTuple):
    """A state invariant of one server at a time: ``holds(constants, id, server)`` for every server of every state.

    It could be written as an ``Always``. As an ``EachServer`` it is evaluated once for each different server instead of
    once for each state. The states of the specification need a field ``servers``; ids begin at 1.
    """

    name: str
    source: str
    holds: Callable[[Any, int, Any], bool]


class EachPair(NamedTuple):
    """A state invariant of two servers: ``holds(constants, id, server, other_id, other_server)`` for all id < other."""

    name: str
    source: str
    holds: Callable[[Any, int, Any, int, Any], bool]


class EachStep(NamedTuple):
    """A step invariant: ``holds(constants, before, action, after)`` of every step."""

    name: str
    source: str
    holds: Callable[[Any, Any, Any, Any], bool]


class EachServerStep(NamedTuple):
    """A step invariant of one server: ``holds(constants, id, before, action, after)`` for each server in each step.

    It must be true for any server that the step leaves unchanged, so that the checker can skip those servers.
    """

    name: str
    source: str
    holds: Callable[[Any, int, Any, Any, Any], bool]


class Sometimes(NamedTuple):
    """A reachability goal: ``holds(constants, state)`` must be true in some state. It guards against vacuous checks."""

    name: str
    source: str
    holds: Callable[[Any, Any], bool]


class SometimesStep(NamedTuple):
    """A reachability goal: ``holds(constants, id, before, action, after)`` must be true for some server's step."""

    name: str
    source: str
    holds: Callable[[Any, int, Any, Any, Any], bool]


class Terminal(NamedTuple):
    """Deadlock freedom: ``holds(constants, state)`` in every state in which no action is enabled.

    It tells a model's intended end from a deadlock. Without it, all such states are reported and none is a violation.
    """

    name: str
    source: str
    holds: Callable[[Any, Any], bool]


def _any_step(constants: Any, state: Any, action: Any) -> bool:
    return True


def _no_class(constants: Any, action: Any) -> None:
    return None


class Eventually(NamedTuple):
    """A liveness property: whenever ``after(constants, state)`` holds, ``holds(constants, state)`` holds then or later,
    in every behavior that is weakly fair to each class of ``fair``, and strongly fair to each of ``strongly_fair``.

    ``fair(constants, action)`` is the fairness class of an action, or None if the action need never happen (a crash,
    the loss of a message). Weak fairness (Lamport): if an action of a class stays enabled, an action of that class is
    taken at some time. ``strongly_fair`` has the same form and classes of its own. Strong fairness: if a class is
    enabled again and again, even with interruptions, it is taken again and again (delivery over a lossy link).

    A behavior that exceeds a bound while it waits leaves the property undecided. Two fields state what is assumed of
    the environment during the wait. An action for which ``assumes(constants, state, action)`` is false counts as not
    enabled (a premature timeout). A step that would exceed a bound named in ``capacities`` is postponed (a full
    network), and the goal must be reached without it.
    """

    name: str
    source: str
    after: Callable[[Any, Any], bool]
    holds: Callable[[Any, Any], bool]
    fair: Callable[[Any, Any], Hashable | None] = _no_class
    assumes: Callable[[Any, Any, Any], bool] = _any_step
    capacities: tuple[str, ...] = ()
    strongly_fair: Callable[[Any, Any], Hashable | None] = _no_class


class EventuallyAlways(NamedTuple):
    """A liveness property: in every fair behavior, ``holds(constants, state)`` is true from some state on, forever.

    ``fair`` and ``strongly_fair`` are those of ``Eventually``. ``assumes`` applies from some state on: an action for
    which it is false may be taken finitely often (a fault), and counts as not enabled afterward.

    No state ends the wait, so any step that exceeds a bound leaves the property undecided. A step that would exceed a
    bound named in ``capacities`` is postponed instead, and the model must converge without it.
    """

    name: str
    source: str
    holds: Callable[[Any, Any], bool]
    fair: Callable[[Any, Any], Hashable | None] = _no_class
    assumes: Callable[[Any, Any, Any], bool] = _any_step
    capacities: tuple[str, ...] = ()
    strongly_fair: Callable[[Any, Any], Hashable | None] = _no_class


Liveness: TypeAlias = Eventually | EventuallyAlways

Property: TypeAlias = (
    Always | EachServer | EachPair | EachStep | EachServerStep | Sometimes | SometimesStep | Terminal | Liveness
)


def no_violations(problems: Callable[..., Iterable[str]]) -> Callable[..., bool]:
    """Turn a generator of violations into a predicate that holds if it yields none. Counterexamples show the first."""

    @wraps(problems)
    def holds(*about: Any) -> bool:
        for _ in problems(*about):
            return False
        return True

    holds.problems = problems  # type: ignore[attr-defined]
    return holds


def orders_of(kinds: Sequence[Hashable]) -> Iterator[tuple[int, ...]]:
    """Yield, identity first, each permutation of 1..n that only exchanges numbers with equal ``kinds`` entries."""

    def extended(names: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
        if len(names) == len(kinds):
            yield names
            return
        for name, kind in enumerate(kinds, 1):
            if kind == kinds[len(names)] and name not in names:
                yield from extended((*names, name))

    return extended(())


class Group(NamedTuple):
    """A named subset of the actions, with the positions of the state parts that these actions read and write.

    See ``telegraft.model_checks.explorer.specification.Grouped``.
    """

    name: str
    parts: tuple[int, ...]
