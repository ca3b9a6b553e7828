"""Explains why an action is not enabled in a state, using the guard message that ``step`` raises.

An action that was never enabled has to be built from its text, following an example with the same name. Examples come
from the path, the actions enabled along it, and a short search from the initial states.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, NamedTuple

from model_checks.counterexamples.notation import Vocabulary, action_name, action_text
from model_checks.counterexamples.spec_introspection import ModelInstance, Narration
from spec.language import Disabled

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
    return actions_near(model, model.specification.initial(model.constants), EXAMPLE_STATES)[0]


def actions_near(model: ModelInstance, starts: Iterable[Any], max_states: int) -> tuple[list[Any], bool]:
    """Return the distinct actions enabled near some states, and whether the search ended before ``max_states``.

    Actions are compared by text, because named tuples of different classes are equal if their fields are.
    """
    specification = model.specification
    constants = model.constants
    queue = list(dict.fromkeys(starts))
    seen = set(queue)
    is_outside = any(specification.within(constants, state) is not None for state in queue)  # as a real program can be
    found: dict[str, Any] = {}
    for state in queue:  # grows while it is read
        for action in specification.actions(constants, state):
            found.setdefault(action_text(action), action)
            if len(queue) >= max_states:
                continue
            after = specification.step(constants, state, action)
            if after not in seen and (is_outside or specification.within(constants, after) is None):
                seen.add(after)
                queue.append(after)
    texts = sorted(found, key=lambda text: (action_name(found[text]), text))
    return [found[text] for text in texts], len(queue) < max_states
