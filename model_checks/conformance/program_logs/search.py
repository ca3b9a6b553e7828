"""Keeps the set of states that explain a log so far.

Before each line, the set grows by what silent steps reach. The line then replaces it with the successors that fit.
Nothing is revisited, so the time is linear in the number of lines.

A behavior that has violated a safety property stays in the set with a mark. The program may have taken another one, so
the violation counts only when no unmarked behavior is left, which a later line can reveal.

The bounds of ``within`` do not apply. They keep model checking finite, and a real program exceeds them.
"""

from collections.abc import Hashable, Iterator, Sequence
from functools import reduce
from itertools import chain, islice
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.lost_lines import Losses, LostLines, Needs, either
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.stray_fields import stray_field
from telegraft.model_checks.conformance.program_logs.values import Unnamed, matches, resolve
from telegraft.model_checks.explorer.notation import action_name
from telegraft.spec.language import Property

SHOWN_STEPS = 12
"""How many steps of a behavior are kept for the report."""


class TooManyStates(Exception):
    """More states explain the log than the model's limit allows."""


class Move(NamedTuple):
    """A step with the state after it. The first move of a behavior has the action None."""

    action: Any
    state: Any
    line: int | None  # None if the step is silent or lost
    lost_by: str | None = None  # the label of a kill

    def origin(self) -> str:
        if self.lost_by is not None:
            return f"perhaps lost when {self.lost_by} was killed"
        return "silent" if self.line is None else f"line {self.line}"


class Candidate(NamedTuple):
    """A state that explains the log. ``trail`` has the last moves to it, or to the violation if there was one."""

    state: Any
    violated: Property | None
    trail: tuple[Move, ...]
    losses: Losses = Losses()


Candidates = dict[Hashable, Candidate]


class Search:
    """Follows one run. Its methods raise ``TooManyStates``, and with ``lost`` also ``TooMuchWork``."""

    def __init__(self, model: LogModel, lost: LostLines | None = None, start: Sequence[Candidate] = ()) -> None:
        self.model = model
        self._lost = lost
        self._previous_line = 0
        self.candidates = list(start) or [
            Candidate(state, model.violated(state, None, state), (Move(None, state, None),)) for state in model.initial
        ]
        self.attempt: tuple[Candidate, Any] = (self.candidates[0], None)  # the latest state and action tried
        self.most_states = len(self.candidates)
        self.cut_at_line: int | None = None  # the latest line before which more silent steps were possible

    def advance(self, step: LoggedStep) -> Any:
        """Take a logged step and return an action that it denotes. If none fits, stop before it and return None."""
        self.candidates = self._with_silent_steps(self.candidates, step.line)
        if self._lost is not None:
            self._lost.count_line()
            if groups := self._lost.groups(self._previous_line, step.line):
                self._take_lost_steps(self._lost, groups, step.line)
        self._previous_line = step.line

        first: Candidate | None = None
        found: Candidates = {}
        taken = None
        for candidate, action, after, unnamed in self.successors(step):
            if matches(step.state, after, unnamed):
                if step.others and self.model.stray_field is None:
                    self.model.stray_field = stray_field(step, action, after, self.model.split_by, unnamed)
                unnamed += step.unnamed_in(action, after, self.model.unnamed.shared_names)
                self.model.unnamed.note(unnamed, action, after)
                successor = self._extended(candidate, Move(action, after, step.line))
                taken = action

                # A key takes a walk through the state, and a lone successor needs none.
                if first is None and self._lost is None:
                    hash(after)  # refuses a list or a set, which a later step could change unnoticed
                    first = successor
                    continue
                if first is not None and not found:
                    self._add(found, first)
                self._add(found, successor)
        if found:
            self.candidates = list(found.values())
        elif first is not None:
            self.candidates = [first]
        return taken

    def best(self) -> Candidate:
        if len(self.candidates) == 1:
            return self.candidates[0]
        return min(self.candidates, key=_assumptions)

    def states(self) -> Hashable:
        return frozenset(map(_key, self.candidates))

    def needs(self) -> Needs:
        """Return the lost lines without which no safe behavior explains the run."""
        return reduce(either, (each.losses.needs for each in self.candidates if each.violated is None))

    def successors(self, step: LoggedStep) -> Iterator[tuple[Candidate, Any, Any, list[Unnamed]]]:
        """Yield (candidate, action, next state, arguments without a class) wherever the logged action is enabled."""
        for candidate in self.candidates:
            enabled = self._actions(candidate)
            name = resolve(step.name, self.model.names)
            for action in enabled:
                is_verbatim = action == step.action != step.name  # the model's action is the string "Tell(2)"
                unnamed: list[Unnamed] = []
                if is_verbatim or (action_name(action) == name and step.denotes(action, unnamed)):
                    yield candidate, action, self._step(candidate, action), unnamed

    def _take_lost_steps(self, lost: LostLines, groups: Sequence[frozenset[int]], line: int) -> None:
        found = {_key(candidate): candidate for candidate in self.candidates}
        by_state: dict[Hashable, list[Candidate]] = {}
        for candidate in self.candidates:
            by_state.setdefault(exact(candidate.state), []).append(candidate)

        level = self.candidates
        while level:  # each round spends another kill
            reached: Candidates = {}
            for candidate in level:
                enabled = self._actions(candidate)
                for action, losses in lost.ways_to_lose(candidate.losses, enabled, groups):
                    kill, _ = losses.example[-1]
                    move = Move(action, self._step(candidate, action), None, kill.label)
                    self._add(reached, self._extended(candidate._replace(losses=losses), move))

            level = []
            for candidate in self._with_silent_steps(list(reached.values()), line):
                rivals = by_state.setdefault(exact(candidate.state), [])
                if candidate.violated is None and not _is_wasteful(candidate, rivals) and self._add(found, candidate):
                    rivals.append(candidate)
                    level.append(candidate)

        merged: Candidates = {}
        for candidate in found.values():
            self._add(merged, candidate._replace(losses=lost.beyond(candidate.losses, line)))
        self.candidates = sorted(merged.values(), key=_assumptions)

    def _with_silent_steps(self, candidates: list[Candidate], line: int) -> list[Candidate]:
        if not self.model.silent:
            return candidates

        successors = self._silent_successors(candidates)
        first = list(islice(successors, 1))
        if not first and len(candidates) == 1:
            return candidates

        # Breadth first, so that each state uses as little of the bound as it can.
        found = {_key(candidate): candidate for candidate in candidates}
        successors = chain(first, successors)
        for _ in range(self.model.max_silent_steps):
            level = [candidate for candidate in successors if self._add(found, candidate)]
            successors = self._silent_successors(level)
            if not level:
                break

        if any(not _covers(found.get(_key(each)), each) for each in successors):
            self.cut_at_line = line
        return list(found.values())

    def _silent_successors(self, candidates: list[Candidate]) -> Iterator[Candidate]:
        for candidate in candidates:
            for action in self._actions(candidate):
                if action_name(action) in self.model.silent:
                    yield self._extended(candidate, Move(action, self._step(candidate, action), None))

    def _actions(self, candidate: Candidate) -> list[Any]:
        self.attempt = (candidate, None)
        return self.model.actions(candidate.state)

    def _step(self, candidate: Candidate, action: Any) -> Any:
        self.attempt = (candidate, action)
        return self.model.step(candidate.state, action)

    def _extended(self, candidate: Candidate, move: Move) -> Candidate:
        if candidate.violated is not None:
            return candidate._replace(state=move.state)
        violated = self.model.violated(candidate.state, move.action, move.state)
        return Candidate(move.state, violated, (*candidate.trail[-SHOWN_STEPS:], move), candidate.losses)

    def _add(self, found: Candidates, candidate: Candidate) -> bool:
        """Return whether the candidate has a new state, or reaches a known one with other kills."""
        if self._lost is not None:
            self._lost.count_state()

        key = _key(candidate)
        known = found.get(key)
        if _covers(known, candidate):
            return False
        if known is not None:
            needs = either(known.losses.needs, candidate.losses.needs)
            simpler = min(known, candidate, key=_assumptions)
            candidate = simpler._replace(losses=simpler.losses._replace(needs=needs))

        found[key] = candidate
        if len(found) > self.model.max_states:
            raise TooManyStates(
                f"more than {self.model.max_states:,} states explain the log; "
                "log more steps or more of the state, or raise MAX_TRACE_STATES in the model"
            )
        self.most_states = max(self.most_states, len(found))
        return True


def _assumptions(candidate: Candidate) -> tuple[bool, int]:
    """Order candidates so that the safe one with the fewest lost lines comes first."""
    return candidate.violated is not None, len(candidate.losses.example)


def _covers(known: Candidate | None, candidate: Candidate) -> bool:
    return known is not None and either(known.losses.needs, candidate.losses.needs) == known.losses.needs


def _is_wasteful(candidate: Candidate, rivals: list[Candidate]) -> bool:
    """Return whether a safe rival has reached the same state with only some of the candidate's kills."""
    thrifty = (each for each in rivals if each.violated is None and each.losses.spent <= candidate.losses.spent)
    return any(_covers(each, candidate) for each in thrifty)


def _key(candidate: Candidate) -> Hashable:
    return exact(candidate.state), candidate.violated is None, candidate.losses.spent
