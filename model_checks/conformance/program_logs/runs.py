"""Follows the runs of the model that a log records: the whole log, or each of its parts."""

from collections.abc import Callable, Hashable, Iterable
from typing import Any, NamedTuple

from linearizability.shared_output.formatting import visible
from linearizability.values.named_tuples import exact
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.lost_lines import LostLines, TooMuchWork
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.parts import Parts
from telegraft.model_checks.conformance.program_logs.search import Candidate, Search, TooManyStates
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.snapshot import TOO_LARGE, snapshot
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS

MAX_REMEMBERED_ENDS = 100_000
"""How many pairs of a shared line and a set of states are known to lead to no violation."""

StepCounter = Callable[[LoggedStep, Any], None]
"""Is told each explained line, with its action."""


class Ending(NamedTuple):
    """Where a run has stopped."""

    search: Search
    step: LoggedStep | None = None  # None if all lines are explained
    action: Any = None  # set if the model allows the step, but a property is violated
    limit: str = ""  # set if the search gave up


def follow(search: Search, steps: Iterable[LoggedStep], count: StepCounter | None = None) -> Ending:
    """Take steps up to the first problem."""
    for step in steps:
        try:
            action = search.advance(step)
        except (TooManyStates, TooMuchWork) as error:
            return Ending(search, step, limit=str(error))
        except MODEL_ERRORS as error:
            error.add_note(failure_text(step, *search.attempt))
            raise

        if action is None:
            return Ending(search, step)
        if count is not None:
            count(step, action)
        if search.best().violated is not None:
            return Ending(search, step, action)
    return Ending(search)


def failure_text(step: LoggedStep, candidate: Candidate, action: Any) -> str:
    """Describe where in a log the model has raised an exception. ``action`` is None unless it was being taken."""
    first, *moves = candidate.trail
    lines = [
        f"raised at line {step.line}, {step.text()}, after these steps:",
        f"  {'initial state' if first.action is None else 'after earlier steps'}: {snapshot(first.state)}",
        *(f"  {action_text(move.action)}, {move.origin()}: {snapshot(move.state)}" for move in moves),
    ]
    if action is not None:
        lines.append(f"  {action_text(action)} was being checked")
    return "\n".join(map(visible, lines))


class PartRuns:
    """Follows the parts of a log.

    A log does not say when a part began or ended. So only the shared lines between its own are binding. It starts
    either before the earlier ones or after them, and it takes those of the later ones that the model allows.

    The log is unknown if the model refuses a binding shared line, or allows a shared line in no part.
    """

    def __init__(self, model: LogModel, parts: Parts, count: StepCounter) -> None:
        self._model = model
        self._parts = parts
        self._count = count
        self._taken_shared: set[int] = set()
        self._safe_ends: set[Hashable] = set()
        self._starts: dict[int, tuple[list[Candidate], int | None]] = {}  # by the number of earlier shared lines
        self.unstarted = self._follow_unstarted()

    def follow(self, part: str, lost: LostLines | None = None, *, counts: bool = False) -> Ending:
        span = self._parts.shared_span(part)
        if not self.can_start(span):
            return self.unstarted
        count = self.count_once if counts else None
        ending = follow(self.started(span, lost), self._parts.steps(part), count)
        return self.continued(ending, span, count)

    def can_start(self, span: range) -> bool:
        """Return whether the search has got as far as the part with this span of shared lines."""
        return span.start in self._starts

    def started(self, span: range, lost: LostLines | None = None) -> Search:
        candidates, cut_at_line = self._starts[span.start]
        search = Search(self._model, lost, candidates)
        search.cut_at_line = cut_at_line
        return search

    def start_key(self, earlier: int) -> object:
        """Return a key for the states after these shared lines. It also has what their ``==`` ignores."""
        candidates, _ = self._starts[earlier]
        texts = [snapshot(each.state, uncompared=True) for each in candidates]
        return earlier if TOO_LARGE in texts else (texts, [(exact(each.state), each.violated) for each in candidates])

    def continued(self, ending: Ending, span: range, count: StepCounter | None) -> Ending:
        """Take the shared lines after the last line of a part, unless it has stopped."""
        if ending.step is not None or ending.search.best().losses.example:
            return ending
        return self._follow_later_lines(ending.search, span.stop, count)

    def has_taken(self, span: range) -> bool:
        """Return whether each of these shared lines has been counted."""
        return self._taken_shared.issuperset(self._parts.shared_lines[span.start : span.stop])

    def is_safe_end(self, earlier: int, states: Hashable) -> bool:
        """Return whether ``continued`` has nothing to do for a part that ends after these shared lines."""
        lines = self._parts.shared_lines
        return earlier == len(lines) or (lines[earlier], states) in self._safe_ends

    def first_untaken(self) -> LoggedStep | None:
        """Return a shared line that no part has taken."""
        return next((step for step in self._parts.shared_steps() if step.line not in self._taken_shared), None)

    def _follow_unstarted(self) -> Ending:
        """Find the states in which parts start, by following a part that has no line of its own."""
        wanted = {self._parts.shared_span(part).start for part in self._parts.offsets}
        search = Search(self._model)
        initial = search.candidates
        self._starts[0] = (initial, None)
        for number, step in enumerate(self._parts.shared_steps(), 1):
            ending = follow(search, [step], self.count_once)
            if ending.limit:
                return ending
            if number in wanted:
                self._starts[number] = ([*initial, *search.candidates], search.cut_at_line)
        return Ending(search)

    def _follow_later_lines(self, search: Search, start: int, count: StepCounter | None) -> Ending:
        """Most parts end in the same few states, so the rest of the log is followed once for each."""
        visited: list[Hashable] = []
        for step in self._parts.shared_steps(start):
            position = (step.line, search.states())
            if position in self._safe_ends:
                break
            if count is not None and len(visited) < MAX_REMEMBERED_ENDS:
                visited.append(position)

            ending = follow(search, [step], count)
            if ending.limit or ending.action is not None:
                return ending

        if visited and len(self._safe_ends) > MAX_REMEMBERED_ENDS:
            self._safe_ends.clear()
        self._safe_ends.update(visited)
        return Ending(search)

    def count_once(self, step: LoggedStep, action: Any) -> None:
        if step.line not in self._taken_shared:
            self._count(step, action)
        if self._parts.is_shared(step.name):
            self._taken_shared.add(step.line)
