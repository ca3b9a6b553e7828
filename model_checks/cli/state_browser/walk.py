"""A path through a specification, given as choices, and the possible next steps.

Theory of operation
-------------------
A path is a list of choices: the number of the initial state, then for each step the number of the action among the
enabled ones. (The specification always lists them in the same order.) The server stores no session: an address holds
all choices, so going back, opening a page twice and sharing it need only the browser.

After a change of the specification the same choices may lead elsewhere. So an address that is shared also has a digest
of the state that it led to, and is refused if the digest does not match any more.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any

from model_checks.counterexamples.disabled_actions import Answer, Why, around, vocabulary_of, why
from model_checks.counterexamples.narrative import Step, tell
from model_checks.counterexamples.notation import NotationError, action_text, digest_of, text_of
from model_checks.counterexamples.subject import Subject
from model_checks.explorer.result import Path

STEPS_MAX = 1000
"""The most steps of a path that is explored by hand. Its address is then a quarter as long as the server accepts."""

_CHOICES = re.compile(r"[0-9]{1,6}(\.[0-9]{1,6})*")


class WrongWay(Exception):
    """The choices lead nowhere; the message says why and what to do."""


@dataclass(frozen=True, slots=True)
class Next:
    """An enabled action, and the step that it would take."""

    number: int  # among the enabled actions
    step: Step
    bound: str | None  # the bound that the step would leave
    back_to: int | None  # the earlier step of this path that led to the same state


class StateBrowser:
    """One specification with its constants. The values that it keeps are computed from these once."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.initial = list(subject.specification.initial(subject.constants))
        self._known = around(subject)

    # --- choices --------------------------------------------------------------------------------------------------

    def path(self, choices: Sequence[int]) -> Path:
        """The path of these choices. Raises ``WrongWay``."""
        specification, constants = self.subject.specification, self.subject.constants
        if len(choices) > STEPS_MAX:
            raise WrongWay(f"the path has more than {STEPS_MAX:,} steps: save it as a file and look at it as a story")
        if choices[0] >= len(self.initial):
            raise WrongWay(f"there is no initial state {choices[0]}: there are {len(self.initial)}")
        states, actions = [self.initial[choices[0]]], []
        for step, choice in enumerate(choices[1:], 1):
            enabled = list(specification.actions(constants, states[-1]))
            if choice >= len(enabled):
                raise WrongWay(f"step {step} of the path chooses action {choice}, and {len(enabled)} are enabled there")
            actions.append(enabled[choice])
            states.append(specification.step(constants, states[-1], enabled[choice]))
        return Path(tuple(states), tuple(actions))

    def choices_of(self, path: Path) -> list[int]:
        """The choices that lead along a path; for a lasso, up to its last state."""
        specification, constants = self.subject.specification, self.subject.constants
        choices = [self.initial.index(path.states[0])]
        for state, action in zip(path.states, path.actions[: len(path.states) - 1], strict=False):
            texts = [action_text(enabled) for enabled in specification.actions(constants, state)]
            choices.append(texts.index(action_text(action)))
        return choices

    # --- next steps -----------------------------------------------------------------------------------------------

    def nexts(self, path: Path, known: Set[str] = frozenset()) -> Iterator[Next]:
        """Every enabled action. Properties ``known`` to be violated or reached on the path are not repeated."""
        specification, constants = self.subject.specification, self.subject.constants
        before = path.states[-1]
        for number, action in enumerate(specification.actions(constants, before)):
            after = specification.step(constants, before, action)
            (step,) = tell(specification, constants, Path((before, after), (action,)), self.subject.profile).steps
            violated, reached = (
                tuple(name for name in names if name not in known) for names in (step.violated, step.reached)
            )
            yield Next(
                number,
                replace(step, violated=violated, reached=reached),
                specification.within(constants, after),
                path.states.index(after) if after in path.states else None,
            )

    # --- disabled actions -----------------------------------------------------------------------------------------

    def disabled(self, path: Path) -> list[Why]:
        """Actions that are enabled near the initial states and not here, each with the guard that fails."""
        said = (why(self.subject, path.states[-1], action) for action in self._known)
        return [answer for answer in said if answer.answer is Answer.DISABLED]

    def asked(self, path: Path, text: str) -> Why:
        """Why this action is not enabled here, or that it is. Raises ``WrongWay`` if the text is no action."""
        try:
            action = vocabulary_of(self.subject, path.states, path.actions).action(text)
        except NotationError as error:
            raise WrongWay(str(error)) from None
        return why(self.subject, path.states[-1], action)


def read_choices(text: str) -> list[int]:
    """``0.3.1`` as numbers. Raises ``WrongWay``."""
    if not _CHOICES.fullmatch(text):
        raise WrongWay("the path in the address is not numbers with dots between them, like 0.3.1: start over")
    return [int(number) for number in text.split(".")]


def write_choices(choices: Sequence[int]) -> str:
    return ".".join(map(str, choices))


def state_digest(state: Any) -> str:
    return digest_of(text_of(state))
