"""Replays a path given as a list of action indexes, and lists the enabled and disabled actions at its end.

The choices are the index of the initial state and, per step, the index among the enabled actions. The URL holds all of
them, so the server needs no sessions. A shared URL also holds a digest of the last state, and is rejected if a changed
specification leads elsewhere.
"""

import re
from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any

from linearizability.values.named_tuples import exact
from telegraft.model_checks.counterexamples.annotated_trace import Step, build_trace
from telegraft.model_checks.counterexamples.disabled_actions import (
    Enablement,
    Explanation,
    actions_near_start,
    explain_action,
    vocabulary_of,
)
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.notation import NotationError, action_text, digest_of, text_of
from telegraft.model_checks.explorer.result import Path

MAX_STEPS = 1000
"""Maximum path length. Its URL is then a quarter of what the server accepts."""

_CHOICES = re.compile(r"[0-9]{1,6}(\.[0-9]{1,6})*")


class InvalidPath(Exception):
    """The list of action indexes in a URL does not describe a path of the model."""


@dataclass(frozen=True, slots=True)
class NextStep:
    """An enabled action, and the step that it would take."""

    number: int  # among the enabled actions
    step: Step
    bound: str | None  # the bound that the step would exceed
    back_to: int | None  # the earlier step of this path that led to the same state


class StateBrowser:
    """Navigates the states of one model."""

    def __init__(self, model: ModelInstance) -> None:
        self.model = model
        self.initial = list(model.specification.initial(model.constants))
        self._known = actions_near_start(model)

    # --- choices --------------------------------------------------------------------------------------------------

    def path(self, choices: Sequence[int]) -> Path:
        """Return the path for ``choices``: an initial state's index, then action indexes. Raises ``InvalidPath``."""
        specification = self.model.specification
        constants = self.model.constants
        if len(choices) > MAX_STEPS:
            raise InvalidPath(f"the path has more than {MAX_STEPS:,} steps: save it as a file and replay it")
        if choices[0] >= len(self.initial):
            raise InvalidPath(f"there is no initial state {choices[0]}: there are {len(self.initial)}")
        states = [self.initial[choices[0]]]
        actions = []
        for step, choice in enumerate(choices[1:], 1):
            enabled = list(specification.actions(constants, states[-1]))
            if choice >= len(enabled):
                raise InvalidPath(
                    f"step {step} of the path chooses action {choice}, and {len(enabled)} are enabled there"
                )
            actions.append(enabled[choice])
            states.append(specification.step(constants, states[-1], enabled[choice]))
        return Path(tuple(states), tuple(actions))

    def choices_of(self, path: Path) -> list[int]:
        """Return the indexes of the initial state and actions of ``path``, omitting a step that closes a cycle."""
        specification = self.model.specification
        constants = self.model.constants
        choices = [list(map(exact, self.initial)).index(exact(path.states[0]))]
        for state, action in zip(path.states, path.actions[: len(path.states) - 1], strict=False):
            texts = [action_text(enabled) for enabled in specification.actions(constants, state)]
            choices.append(texts.index(action_text(action)))
        return choices

    # --- next steps -----------------------------------------------------------------------------------------------

    def next_steps(self, path: Path, known: Set[str] = frozenset()) -> Iterator[NextStep]:
        """Yield a step per enabled action. Properties in ``known`` are not reported again as violated or reached."""
        specification = self.model.specification
        constants = self.model.constants
        before = path.states[-1]
        passed = list(map(exact, path.states))
        for number, action in enumerate(specification.actions(constants, before)):
            after = specification.step(constants, before, action)
            (step,) = build_trace(specification, constants, Path((before, after), (action,)), self.model.profile).steps
            violated, reached = (
                tuple(name for name in names if name not in known) for names in (step.violated, step.reached)
            )
            yield NextStep(
                number,
                replace(step, violated=violated, reached=reached),
                specification.within(constants, after),
                passed.index(exact(after)) if exact(after) in passed else None,
            )

    # --- disabled actions -----------------------------------------------------------------------------------------

    def disabled(self, path: Path) -> list[Explanation]:
        """Return the actions that are enabled near the initial states but not here, with their failed guards."""
        explanations = (explain_action(self.model, path.states[-1], action) for action in self._known)
        return [answer for answer in explanations if answer.enablement is Enablement.DISABLED]

    def query(self, path: Path, text: str) -> Explanation | str:
        """Parse ``text`` as an action and explain whether it is enabled after ``path``, or return the parse error."""
        try:
            action = vocabulary_of(self.model, path.states, path.actions).action(text)
        except NotationError as error:
            return str(error)
        return explain_action(self.model, path.states[-1], action)


def parse_choices(text: str) -> list[int]:
    """Parse a path such as ``0.3.1`` into its initial-state index and action indexes. Raises ``InvalidPath``."""
    if not _CHOICES.fullmatch(text):
        raise InvalidPath("the path in the address is invalid; expected numbers separated by dots, like 0.3.1")
    return [int(number) for number in text.split(".")]


def format_choices(choices: Sequence[int]) -> str:
    return ".".join(map(str, choices))


def state_digest(state: Any) -> str:
    return digest_of(text_of(state))
