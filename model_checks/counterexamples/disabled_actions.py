"""Explains why an action is not enabled in a state, using the guard message that ``step`` raises.

An action that was never enabled has to be built from its text, following an example with the same name. Examples come
from the path, the actions enabled along it, and a short search from the initial states.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, NamedTuple

from linearizability.values.named_tuples import same_classes
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance, Narration
from telegraft.model_checks.explorer.notation import Vocabulary, action_name, action_text
from telegraft.spec.language import Disabled

EXAMPLE_STATES = 400
"""Number of states searched for example actions; takes at most a second."""


class Enablement(StrEnum):
    ENABLED = "enabled"
    DISABLED = "disabled"
    NO_ACTION = "no action of this model"


class Explanation(NamedTuple):
    """Whether an action is enabled. ``reason`` says why it is not, or which bound it would exceed."""

    action: Any
    enablement: Enablement
    reason: str

    def text(self) -> str:
        what = action_text(self.action)
        match self.enablement:
            case Enablement.ENABLED:
                return f"{what} is enabled" + (f"; {self.reason}" if self.reason else "")
            case Enablement.DISABLED:
                return f"{what} is not enabled; the guard that failed: {self.reason}"
            case Enablement.NO_ACTION:
                return f"{what} is not an action of this model: {self.reason}"


def explain_action(model: ModelInstance, state: Any, action: Any) -> Explanation:
    """Return whether the action is enabled in the state, and if not, why."""
    specification = model.specification
    constants = model.constants
    try:
        after = specification.step(constants, state, action)
    except Disabled as disabled:
        return Explanation(action, Enablement.DISABLED, str(disabled))
    except Exception as error:  # invalid parameters, such as an unknown server
        return Explanation(action, Enablement.NO_ACTION, f"its step raises {type(error).__name__}: {error}")
    if action_text(action) not in map(action_text, specification.actions(constants, state)):
        return Explanation(action, Enablement.NO_ACTION, "step() accepts it, but it is not among the enabled actions")
    bound = specification.within(constants, after)
    return Explanation(action, Enablement.ENABLED, "" if bound is None else f"it leads outside the bound {bound}")


def vocabulary_of(model: ModelInstance, states: Iterable[Any], actions: Iterable[Any]) -> Vocabulary:
    """Return a parser for action text, which learns argument types from actions on this path and near the start."""
    specification = model.specification
    constants = model.constants
    names = Narration(specification, constants).action_names()
    enabled = [action for state in states for action in specification.actions(constants, state)]
    return Vocabulary(specification, [*actions, *enabled, *actions_near_start(model)], names)


def actions_near_start(model: ModelInstance) -> list[Any]:
    """Return the distinct actions enabled near the initial states, sorted by name and text."""
    return actions_near(model, model.specification.initial(model.constants))


def actions_near(model: ModelInstance, starts: Iterable[Any]) -> list[Any]:
    """Return the distinct actions enabled near some states, sorted by name and text."""
    survey = Survey()
    survey.run(model, starts, EXAMPLE_STATES)
    return survey.actions()


class Survey:
    """A short breadth-first search for examples. If the model raises an exception, what was found so far remains."""

    def __init__(self) -> None:
        self.states: list[Any] = []
        self.offered: list[Any] = []  # the enabled actions, with few repetitions
        self.is_complete = False  # the search ended before ``max_states``
        self._equal_states: dict[Any, list[Any]] = {}  # named tuples of different classes are equal if their fields are
        self._last_offered: dict[str, Any] = {}  # by ``repr``, which tells 1 from True, and needs no hashable action

    def run(self, model: ModelInstance, starts: Iterable[Any], max_states: int) -> None:
        specification = model.specification
        constants = model.constants
        for state in starts:
            self._add(state)

        # A real program can be outside the bounds.
        is_outside = any(specification.within(constants, state) is not None for state in self.states)
        for state in self.states:  # grows while it is read
            for action in specification.actions(constants, state):
                self._offer(action)
                if len(self.states) >= max_states:
                    continue
                after = specification.step(constants, state, action)
                if is_outside or specification.within(constants, after) is None:
                    self._add(after)
        self.is_complete = len(self.states) < max_states

    def actions(self) -> list[Any]:
        """Return the first action with each text, sorted by name and text."""
        found = {action_text(action): action for action in reversed(self.offered)}
        return [found[text] for text in sorted(found, key=lambda text: (action_name(found[text]), text))]

    def _offer(self, action: Any) -> None:
        """Most states enable the same actions, and each example costs its users far more than this comparison."""
        key = repr(action)
        if key in self._last_offered:
            earlier = self._last_offered[key]
            if earlier == action and same_classes(earlier, action):
                return
        self._last_offered[key] = action
        self.offered.append(action)

    def _add(self, state: Any) -> None:
        equal = self._equal_states.setdefault(state, [])
        if not any(same_classes(state, other) for other in equal):
            equal.append(state)
            self.states.append(state)
