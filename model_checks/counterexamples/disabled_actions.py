"""Why an action is not enabled in a state: the guard that failed, in the words of the specification.

Theory of operation
-------------------
``step`` has the answer: it raises ``Disabled`` with the first guard that fails. This module only finds out which action
is meant. An action that is not enabled may never have been enabled, so it is built from its text, like another action
of the same name. Examples come from the path, from the actions that are enabled along it, and from a short search
around the initial states.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, NamedTuple

from model_checks.counterexamples.notation import Vocabulary, action_name, action_text
from model_checks.counterexamples.spec_introspection import Narration
from model_checks.counterexamples.subject import Subject
from spec.language import Disabled

STATES_AROUND = 400
"""The number of states around the initial ones in which examples of actions are sought: that takes a second at most."""


class Answer(StrEnum):
    ENABLED = "enabled"
    DISABLED = "disabled"
    NO_ACTION = "no action of this model"


class Why(NamedTuple):
    """``reason``: the guard that failed, as the specification words it; or another remark, if there is one."""

    action: Any
    answer: Answer
    reason: str

    def text(self) -> str:
        what = action_text(self.action)
        match self.answer:
            case Answer.ENABLED:
                return f"{what} is enabled" + (f"; {self.reason}" if self.reason else "")
            case Answer.DISABLED:
                return f"{what} is not enabled; the guard that failed: {self.reason}"
            case Answer.NO_ACTION:
                return f"{what} is no action of this model: {self.reason}"


def why(subject: Subject, state: Any, action: Any) -> Why:
    """Whether the action is enabled in the state, and else why not."""
    specification, constants = subject.specification, subject.constants
    try:
        after = specification.step(constants, state, action)
    except Disabled as disabled:
        return Why(action, Answer.DISABLED, str(disabled))
    except Exception as error:  # parameters that make no sense, such as a server that is not there
        return Why(action, Answer.NO_ACTION, f"its step ends in {type(error).__name__}: {error}")
    if action_text(action) not in map(action_text, specification.actions(constants, state)):
        return Why(action, Answer.NO_ACTION, "a step would take it, but it is not among the enabled actions")
    bound = specification.within(constants, after)
    return Why(action, Answer.ENABLED, "" if bound is None else f"it leads outside the bound {bound}")


def vocabulary_of(subject: Subject, states: Iterable[Any], actions: Iterable[Any]) -> Vocabulary:
    """Examples of as many actions as can be found quickly: of this path, along it, and around the beginning."""
    specification, constants = subject.specification, subject.constants
    names = Narration(specification, constants).action_names()
    vocabulary = Vocabulary(specification, actions, names)
    for state in states:
        _learn(vocabulary, specification.actions(constants, state))
    around(subject, vocabulary)
    return vocabulary


def _learn(vocabulary: Vocabulary, actions: Iterable[Any]) -> None:
    for action in actions:
        vocabulary.learn(action)


def around(subject: Subject, vocabulary: Vocabulary | None = None) -> list[Any]:
    """The actions that are enabled in the first states, each once, sorted by name and text. The vocabulary learns them.

    They are compared by their texts: to Python, records of different classes are equal if their fields are.
    """
    specification, constants = subject.specification, subject.constants
    waiting = list(dict.fromkeys(specification.initial(constants)))
    seen = set(waiting)
    found: dict[str, Any] = {}
    for state in waiting:  # grows while it is read
        for action in specification.actions(constants, state):
            found.setdefault(action_text(action), action)
            if len(waiting) >= STATES_AROUND:
                continue
            after = specification.step(constants, state, action)
            if after not in seen and specification.within(constants, after) is None:
                seen.add(after)
                waiting.append(after)
    if vocabulary is not None:
        _learn(vocabulary, found.values())
    return [found[text] for text in sorted(found, key=lambda text: (action_name(found[text]), text))]
