"""Keeps the set of states that explain a log so far.

Before each line, the set grows by what silent steps reach. The line then replaces it with the successors that fit.
Nothing is revisited, so the time is linear in the number of lines.

A behavior that has violated a safety property stays in the set with a mark. The program may have taken another one, so
the violation counts only when no unmarked behavior is left, which a later line can reveal.

The bounds of ``within`` do not apply. They keep model checking finite, and a real program exceeds them.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any, NamedTuple

from model_checks.conformance.program_logs.logged_step import LoggedStep
from model_checks.conformance.program_logs.model import LogModel
from model_checks.conformance.program_logs.values import matches, resolve, state_key
from model_checks.counterexamples.notation import action_name
from spec.language import Property

SHOWN_STEPS = 12
"""How many steps of a behavior are kept for the report."""


class TooManyStates(Exception):
    """More states explain the log than the model's limit allows."""


class Move(NamedTuple):
    """A step with the state after it. The first move of a behavior has the action None."""

    action: Any
    state: Any
    line: int | None  # None if the step is silent


class Candidate(NamedTuple):
    """A state that explains the log. ``trail`` has the last moves to it, or to the violation if there was one."""

    state: Any
    violated: Property | None
    trail: tuple[Move, ...]


Candidates = dict[Hashable, Candidate]


class Search:
    """Follows one log. Its methods raise ``TooManyStates``."""

    def __init__(self, model: LogModel) -> None:
        self.model = model
        self.candidates = [
            Candidate(state, model.violated(state, None, state), (Move(None, state, None),)) for state in model.initial
        ]
        self.most_states = len(self.candidates)
        self.cut_at_line: int | None = None  # the latest line before which more silent steps were possible

    def advance(self, step: LoggedStep) -> Any:
        """Take a logged step and return an action that it denotes. If none fits, stop before it and return None."""
        self._take_silent_steps(step.line)

        found: Candidates = {}
        taken = None
        for candidate, action, after in self.successors(step):
            if matches(step.state, after):
                self._add(found, self._extended(candidate, Move(action, after, step.line)))
                taken = action
        if found:
            self.candidates = list(found.values())
        return taken

    def successors(self, step: LoggedStep) -> Iterator[tuple[Candidate, Any, Any]]:
        """Yield (candidate, action, next state) wherever the logged action is enabled."""
        for candidate in self.candidates:
            enabled = self.model.actions(candidate.state)
            name = resolve(step.name, self.model.names)
            for action in enabled:
                is_verbatim = action == step.action != step.name  # the model's action is the string "Tell(2)"
                if is_verbatim or (action_name(action) == name and step.denotes(action)):
                    yield candidate, action, self.model.step(candidate.state, action)

    def _take_silent_steps(self, line: int) -> None:
        if not self.model.silent:
            return

        # Breadth first, so that each state uses as little of the bound as it can.
        found = {_key(candidate): candidate for candidate in self.candidates}
        level = self.candidates
        for _ in range(self.model.max_silent_steps):
            next_level = []
            for candidate in self._silent_successors(level):
                if _key(candidate) not in found:
                    self._add(found, candidate)
                    next_level.append(candidate)
            level = next_level
            if not level:
                break

        if any(_key(candidate) not in found for candidate in self._silent_successors(level)):
            self.cut_at_line = line
        self.candidates = list(found.values())

    def _silent_successors(self, candidates: list[Candidate]) -> Iterator[Candidate]:
        for candidate in candidates:
            for action in self.model.actions(candidate.state):
                if action_name(action) in self.model.silent:
                    yield self._extended(candidate, Move(action, self.model.step(candidate.state, action), None))

    def _extended(self, candidate: Candidate, move: Move) -> Candidate:
        if candidate.violated is not None:
            return candidate._replace(state=move.state)
        violated = self.model.violated(candidate.state, move.action, move.state)
        return Candidate(move.state, violated, (*candidate.trail[-SHOWN_STEPS:], move))

    def _add(self, found: Candidates, candidate: Candidate) -> None:
        found.setdefault(_key(candidate), candidate)
        if len(found) > self.model.max_states:
            raise TooManyStates
        self.most_states = max(self.most_states, len(found))


def _key(candidate: Candidate) -> Hashable:
    return state_key(candidate.state), candidate.violated is None
