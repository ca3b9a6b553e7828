"""Calls all functions of a model on one state, so that their answers can be compared or an exception located."""

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from types import BuiltinMethodType, MethodType
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.audit.model_code import Namespace, model_namespaces
from telegraft.model_checks.explorer.encoding import has_encoding
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.search.beyond_bounds import Invariants
from telegraft.model_checks.explorer.search.property_checker import holds, step_holds
from telegraft.model_checks.explorer.snapshot import TOO_LARGE, snapshot
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    Liveness,
    Property,
    Sometimes,
    Terminal,
)


def likeness(value: Any) -> Any:
    """Return a key that two results of one step share. New objects without ``__eq__`` only look the same."""
    text = snapshot(value)
    return exact(value) if text == TOO_LARGE and has_encoding(value) else text


class Step(NamedTuple):
    action: Any
    after: Any
    bound: str | None  # that ``after`` exceeds


class Failure(NamedTuple):
    """An exception of the model, with the action that it was taking, if any."""

    error: BaseException
    actions: tuple[Any, ...]


@dataclass(slots=True)
class Answers:
    """What a model says about one state."""

    steps: list[Step] = field(default_factory=list)
    violated: set[str] = field(default_factory=set)  # in the state, or by a step from it
    met: set[str] = field(default_factory=set)  # goals and premises
    failures: list[Failure] = field(default_factory=list)

    def lines(self) -> Iterator[str]:
        yield from (f"{name} is violated" for name in self.violated)
        yield from (f"{name} is true" for name in self.met)
        for action, after, bound in self.steps:
            beyond = "" if bound is None else f", beyond the bound {bound}"
            yield f"{action_text(action)} leads to {snapshot(after)}{beyond}"
        yield from (f"the model raises {type(each.error).__name__}" for each in self.failures)

    def differences(self, other: Answers) -> tuple[str, str] | None:
        """Return a line from each side in which they differ, or None. Only results count, and not their order."""
        if self._results(exact) == other._results(exact):
            return None
        if self._results(likeness) == other._results(likeness):
            return None
        ours = set(self.lines())
        theirs = set(other.lines())
        return min(ours - theirs, default="not so"), min(theirs - ours, default="not so")

    def _results(self, key: Callable[[Any], Any]) -> tuple[Any, ...]:
        successors = {key(step.after) for step in self.steps if step.bound is None}
        return successors, self.violated, self.met, bool(self.failures)


class Probe:
    """A model whose exceptions are recorded instead of raised. Unless ``is_bounded``, ``within`` does not apply."""

    def __init__(
        self, specification: Any, constants: Any, properties: Sequence[Property], *, is_bounded: bool = True
    ) -> None:
        self.specification = specification
        self.constants = constants
        self.invariants = [each for each in properties if isinstance(each, Always | EachServer | EachPair)]
        self.namespaces = model_namespaces(specification)
        self._generators = _random_generators(self.namespaces)
        self.properties = properties
        self._all_invariants = Invariants(constants, properties)
        self.is_bounded = is_bounded
        self._step_invariants = [each for each in properties if isinstance(each, EachStep | EachServerStep)]
        self._terminal = [Always(*each) for each in properties if isinstance(each, Terminal)]
        self._goals = [(each.name, each.holds) for each in properties if isinstance(each, Sometimes | Liveness)]
        self._liveness = [each for each in properties if isinstance(each, Liveness)]
        with_premise = [each for each in properties if isinstance(each, Eventually)]
        self._goals += [(f"the premise of {each.name}", each.after) for each in with_premise]

    def answers(self, state: Any, on_step: Callable[[Any], None] | None = None) -> Answers:
        """``on_step`` hears of each action after its step, in an order that does not depend on the hash seed."""
        answers = Answers()
        self._check(self.invariants, state, answers)
        for name, is_met in self._goals:
            try:
                if is_met(self.constants, state):
                    answers.met.add(name)
            except MODEL_ERRORS as error:
                answers.failures.append(Failure(error, ()))

        try:
            actions = list(self.specification.actions(self.constants, state))
        except MODEL_ERRORS as error:
            answers.failures.append(Failure(error, ()))
            return answers

        if not actions:
            self._check(self._terminal, state, answers)
        for action in actions if on_step is None else sorted(actions, key=action_text):
            try:
                self._take(state, action, answers)
            except MODEL_ERRORS as error:
                answers.failures.append(Failure(error, (action,)))
            if on_step is not None:
                on_step(action)
        return answers

    def random_state(self) -> list[Any]:
        """Return the states of the random generators that the model's modules have. A draw changes the result."""
        return [each.getstate() for each in self._generators]

    def violated_invariants(self, state: Any) -> set[str]:
        """Return the names of the invariants that are false in a state. One that raises is not among them."""
        return {self.properties[index].name for index in self._all_invariants.violated_in(state)}

    def _check(self, invariants: Sequence[Property], state: Any, answers: Answers) -> None:
        for each in invariants:
            try:
                if not holds(each, self.constants, state):
                    answers.violated.add(each.name)
            except MODEL_ERRORS as error:
                answers.failures.append(Failure(error, ()))

    def _take(self, state: Any, action: Any, answers: Answers) -> None:
        constants = self.constants
        after = self.specification.step(constants, state, action)
        bound = self.specification.within(constants, after) if self.is_bounded else None
        if bound is not None:
            answers.steps.append(Step(action, after, str(bound)))
            by_step = self._all_invariants.violated_by(state, action, after)
            answers.violated |= self.violated_invariants(after) | {self.properties[index].name for index in by_step}
            return

        hash(after)  # a search fails here if the state has a list
        answers.steps.append(Step(action, after, None))
        for each in self._step_invariants:
            if not step_holds(each, constants, state, action, after):
                answers.violated.add(each.name)
        for liveness in self._liveness:
            if liveness.assumes(constants, state, action):
                liveness.fair(constants, action)
                liveness.strongly_fair(constants, action)


def _random_generators(namespaces: Sequence[Namespace]) -> list[Any]:
    members = [member for namespace in namespaces for member in namespace.values()]
    owners = [each.__self__ if isinstance(each, MethodType | BuiltinMethodType) else each for each in members]
    return list(dict.fromkeys(each for each in owners if each is random or type(each) is random.Random))
