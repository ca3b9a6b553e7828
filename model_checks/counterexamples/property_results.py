"""Evaluates each property along one path, and describes its violations.

This follows the definitions in ``telegraft.spec.language`` directly, so it confirms the explorer's verdict
independently. Only a lasso can violate a liveness property: the property is required from some state on, is never
satisfied afterward, and the loop is fair. On a finite path such a property is satisfied or open. ``EventuallyAlways``
is violated by a fair loop through a state in which it is false, and is open on every finite path.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from inspect import unwrap
from itertools import combinations, pairwise
from types import FunctionType
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.callbacks import strict_properties
from telegraft.model_checks.explorer.result import Behavior
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    EventuallyAlways,
    Liveness,
    Property,
    Sometimes,
    SometimesStep,
    Terminal,
)


class Outcome(StrEnum):
    """The outcome of a property on a path."""

    HOLDS = "holds"  # an invariant so far, or a liveness property that is satisfied
    VIOLATED = "violated"
    REACHED = "reached"
    NOT_REACHED = "not reached"
    NOT_EVALUATED = "not evaluated"  # the path has no end, step or premise to which the property applies
    OPEN = "open"  # a liveness property that is required and not satisfied yet


class Status(NamedTuple):
    """The result of checking one property on a path: the outcome, the step that decided it, and any failure text."""

    checked: Property
    outcome: Outcome
    since: int | None = None
    details: str = ""

    @property
    def kind(self) -> str:
        return KINDS[type(self.checked)]


KINDS: dict[type, str] = {
    Always: "always",
    EachServer: "always",
    EachPair: "always",
    EachStep: "each step",
    EachServerStep: "each step",
    Sometimes: "sometimes",
    SometimesStep: "sometimes",
    Terminal: "at the end",
    Eventually: "eventually",
    EventuallyAlways: "eventually always",
}


def evaluate_properties(specification: Any, constants: Any, path: Behavior) -> list[Status]:
    """Return the status of every property at the end of the path."""
    properties = strict_properties(specification.properties(constants))
    found = [_status_where_defined(specification, constants, checked, path) for checked in properties]
    return [
        status._replace(details=describe_violation(specification, constants, status.checked, path, status.since))
        if status.outcome is Outcome.VIOLATED
        else status
        for status in found
    ]


def _status_where_defined(specification: Any, constants: Any, checked: Property, path: Behavior) -> Status:
    """A counterexample may end beyond a bound, where the other properties need not have a value."""
    try:
        return _status(specification, constants, checked, path)
    except Exception:
        if path.loop is not None or specification.within(constants, path.states[-1]) is None:
            raise
    if not path.actions:
        return Status(checked, Outcome.NOT_EVALUATED)
    return _status(specification, constants, checked, path._replace(states=path.states[:-1], actions=path.actions[:-1]))


def _status(specification: Any, constants: Any, checked: Property, path: Behavior) -> Status:
    if isinstance(checked, Eventually):
        return _liveness(specification, constants, checked, path)
    if isinstance(checked, EventuallyAlways):
        return _convergence(specification, constants, checked, path)
    if isinstance(checked, Terminal):
        last = path.states[-1]
        if list(specification.actions(constants, last)):
            return Status(checked, Outcome.NOT_EVALUATED)
        if checked.holds(constants, last):
            return Status(checked, Outcome.HOLDS)
        return Status(checked, Outcome.VIOLATED, len(path.states) - 1)
    is_goal = isinstance(checked, Sometimes | SometimesStep)
    begins_at = 1 if isinstance(checked, EachStep | EachServerStep | SometimesStep) else 0
    for number in range(begins_at, len(path.states)):
        if holds(constants, checked, *path.step_to(number)) is is_goal:
            return Status(checked, Outcome.REACHED if is_goal else Outcome.VIOLATED, number)
    if is_goal:
        return Status(checked, Outcome.NOT_REACHED)
    return Status(checked, Outcome.HOLDS if len(path.states) > begins_at else Outcome.NOT_EVALUATED)


def _liveness(specification: Any, constants: Any, checked: Eventually, path: Behavior) -> Status:
    required_since: int | None = None
    for number, state in enumerate(path.states):
        if checked.holds(constants, state):
            required_since = None
        elif required_since is None and checked.after(constants, state):
            required_since = number
    if required_since is None:
        was_required = any(checked.after(constants, state) for state in path.states)
        return Status(checked, Outcome.HOLDS if was_required else Outcome.NOT_EVALUATED)

    if path.loop is None or any(checked.holds(constants, state) for state in path.states[path.loop :]):
        return Status(checked, Outcome.OPEN, required_since)
    return _loop_status(specification, constants, checked, path, required_since)


def _convergence(specification: Any, constants: Any, checked: EventuallyAlways, path: Behavior) -> Status:
    if path.loop is None:
        return Status(checked, Outcome.OPEN)
    for number in range(path.loop, len(path.states)):
        if not checked.holds(constants, path.states[number]):
            return _loop_status(specification, constants, checked, path, number)
    return Status(checked, Outcome.HOLDS)


def _loop_status(specification: Any, constants: Any, checked: Liveness, path: Behavior, since: int) -> Status:
    """Return the status of a property whose goal the loop misses. Only a fair loop of assumed actions violates it."""
    loop = zip(path.states[path.loop :], path.actions[path.loop :], strict=False)
    if not all(checked.assumes(constants, state, action) for state, action in loop):
        return Status(checked, Outcome.OPEN, since)
    is_fair = _is_fair(specification, constants, checked, path)
    return Status(checked, Outcome.VIOLATED if is_fair else Outcome.OPEN, since)


def _is_fair(specification: Any, constants: Any, checked: Liveness, path: Behavior) -> bool:
    """Return whether a loop takes each weak class that it always enables, and each strong one that it ever enables."""

    def neglected_in(state: Any, class_of: Callable[[Any, Any], Any]) -> set[Any]:
        enabled = {
            exact(class_of(constants, action))
            for action in specification.actions(constants, state)
            if checked.assumes(constants, state, action)
            and exact(specification.step(constants, state, action)) != exact(state)
        }
        return enabled - {exact(None)} - taken[class_of]

    states = path.states[path.loop :]
    steps = zip(path.actions[path.loop :], pairwise(states), strict=True)
    changes = [action for action, (before, after) in steps if exact(before) != exact(after)]
    taken = {
        class_of: {exact(class_of(constants, action)) for action in changes}
        for class_of in (checked.fair, checked.strongly_fair)
    }
    if any(neglected_in(state, checked.strongly_fair) for state in states):
        return False
    return not set.intersection(*(neglected_in(state, checked.fair) for state in states))


def violations(statuses: Sequence[Status]) -> list[Status]:
    return [status for status in statuses if status.outcome is Outcome.VIOLATED]


def describe_violation(specification: Any, constants: Any, checked: Property, path: Behavior, since: int | None) -> str:
    """Return a text that says how the path violates a property, or "" if no description is available.

    The text describes the first violating step or, for ``Eventually``, the last state. It comes from the
    specification's optional ``missed`` method (see ``NarrationHooks``), or else from ``describe_failure``.
    """
    last = len(path.states) - 1
    number = last if isinstance(checked, Eventually) or since is None else since
    before, action, state = path.step_to(number)
    custom = getattr(specification, "missed", None)
    text = str(custom(constants, checked.name, before, state)) if callable(custom) else ""
    text = text or describe_failure(constants, checked, before, action, state)
    if isinstance(checked, Terminal):
        return f"deadlock: no action is enabled; {text}".removesuffix("; ")
    return text


def holds(constants: Any, checked: Property, before: Any, action: Any, state: Any) -> bool:
    """Return whether a property's predicate is true for ``state`` or, for a step property, for the step to it."""
    results = (checked.holds(constants, *arguments) for _, arguments in predicate_calls(checked, before, action, state))
    return any(results) if isinstance(checked, SometimesStep) else all(results)


def describe_failure(constants: Any, checked: Property, before: Any, action: Any, state: Any) -> str:
    """Describe how a state or step violates a property.

    Uses ``holds.problems`` if the predicate has it (see ``telegraft.spec.language.no_violations``), and
    otherwise the first sentence of its docstring with the offending servers.
    """
    failures = [
        (ids, arguments)
        for ids, arguments in predicate_calls(checked, before, action, state)
        if not checked.holds(constants, *arguments)
    ]
    problems = getattr(checked.holds, "problems", None)
    if problems is not None:
        return next((text for _, arguments in failures for text in problems(constants, *arguments)), "")

    sentence = _first_sentence(checked.holds)
    named = failures[0][0] if isinstance(checked, EachPair) else [i for ids, _ in failures for i in ids]
    if not named:
        return f"false: {sentence}" if sentence else ""
    noun = "servers" if len(named) > 1 else "server"
    servers = f"{noun} {' and '.join(map(str, named))}"
    return f"false for {servers}: {sentence}" if sentence else f"it does not hold for {servers}"


def _first_sentence(predicate: Any) -> str:
    if not isinstance(unwrap(predicate), FunctionType):
        return ""  # the docstring would be that of its class
    text = " ".join((predicate.__doc__ or "").split())
    return text.partition(". ")[0].rstrip(".")


def predicate_calls(
    checked: Property, before: Any, action: Any, state: Any
) -> Iterator[tuple[tuple[int, ...], tuple[Any, ...]]]:
    """Yield (server ids, arguments) for each predicate call that is needed to check a state or step."""
    match checked:
        case EachServer():
            yield from (((i,), (i, server)) for i, server in enumerate(state.servers, 1))
        case EachServerStep() | SometimesStep():
            pairs = enumerate(zip(before.servers, state.servers, strict=True), 1)
            yield from (((i,), (i, old, action, new)) for i, (old, new) in pairs)
        case EachPair():
            for (i, one), (j, other) in combinations(enumerate(state.servers, 1), 2):
                yield (i, j), (i, one, j, other)
        case EachStep():
            yield (), (before, action, state)
        case _:
            yield (), (state,)
