"""Decides whether one log of a program is a behavior of a model."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from linearizability.verdict import Verdict
from model_checks.conformance.program_logs.diagnosis import diagnose
from model_checks.conformance.program_logs.logged_step import LoggedStep
from model_checks.conformance.program_logs.lost_lines import Kill, LostLines, TooMuchWork
from model_checks.conformance.program_logs.model import LogModel
from model_checks.conformance.program_logs.reader import LogReader
from model_checks.conformance.program_logs.search import Candidate, Search, TooManyStates, assumptions
from model_checks.conformance.program_logs.writers import Writers
from model_checks.counterexamples.notation import NotationError, action_name, action_text

MAX_IGNORED_KEYS = 100
PROGRESS_EVERY_STEPS = 1000


@dataclass(slots=True)
class LogResult:
    """The result of one log."""

    file: Path
    shown: Candidate  # the behavior for the report
    verdict: Verdict = Verdict.UNKNOWN
    reason: str = "the log has no steps, so nothing was checked"
    is_unusable: bool = False
    line: int | None = None  # at which the check stopped
    violated: str | None = None
    guards: tuple[str, ...] = ()
    possible: list[str] | None = None  # the steps that were enabled instead of an unexplained line
    taken: Counter[str] = field(default_factory=Counter)
    ignored_keys: set[str] = field(default_factory=set)
    most_states: int = 0
    seconds: float = 0.0
    warnings: list[str] = field(default_factory=list)


def validate(
    model: LogModel, file: Path, show_progress: Callable[[str], None], kills: Sequence[Kill] = ()
) -> LogResult:
    """Check a log up to its first problem that no line lost in one of the ``kills`` explains."""
    result = _check(model, file, show_progress, None)
    if result.verdict is not Verdict.INVALID or not kills:
        return result

    lost = LostLines(kills, Writers(model, LogReader(file, model.vocabulary).steps()), ())
    lenient = _check(model, file, show_progress, lost)
    if lenient.verdict is Verdict.VALID:
        kill, action = lenient.shown.losses.example[0]
        result.verdict = Verdict.UNKNOWN
        result.reason += (
            f"; but {kill.label} may have been killed before it logged {action_text(action)}. "
            "After a restart, log what the node recovered"
        )
        return result
    return result if (lenient.verdict, lenient.line) == (result.verdict, result.line) else lenient


def _check(model: LogModel, file: Path, show_progress: Callable[[str], None], lost: LostLines | None) -> LogResult:
    started_s = time.monotonic()
    search = Search(model, lost)
    result = LogResult(file, search.candidates[0])
    reader = LogReader(file, model.vocabulary)
    try:
        _follow(search, reader.steps(), result, show_progress)
        if (damage := reader.error) is not None:
            result.verdict = Verdict.UNKNOWN
            result.is_unusable = True
            result.line = damage.line or None
            result.reason = f"{damage.fault}. {damage.advice}" if damage.advice else damage.fault
    except TooMuchWork:
        result.reason = "the kills may have lost too many different lines to try them all"
    except NotationError as error:
        result.is_unusable = True
        result.reason = str(error)
    except TooManyStates:
        result.reason = (
            f"more than {model.max_states:,} states explain the log; "
            "log more steps or more of the state, or raise MAX_TRACE_STATES in the model"
        )

    if result.verdict is Verdict.INVALID and search.cut_at_line is not None:
        _note_bound(model, result, search.cut_at_line)
    result.most_states = search.most_states
    result.seconds = time.monotonic() - started_s
    return result


def _follow(search: Search, steps: Iterable[LoggedStep], result: LogResult, show: Callable[[str], None]) -> None:
    for count, step in enumerate(steps):
        if count % PROGRESS_EVERY_STEPS == 0:
            show(f"{result.file}, line {step.line:,}")
        result.line = step.line
        action = search.advance(step)
        if action is None:
            _reject(search, step, result)
            return

        result.taken[action_name(action)] += 1
        if len(result.ignored_keys) < MAX_IGNORED_KEYS:
            result.ignored_keys |= step.others.keys() - step.arguments_among_others(action).keys()

        result.shown = min(search.candidates, key=assumptions)
        if result.shown.violated is not None:
            result.verdict = Verdict.INVALID
            result.violated = result.shown.violated.name
            result.reason = f"the model allows {action_text(action)}, but {result.violated} is violated"
            return

    if total := result.taken.total():
        result.verdict = Verdict.VALID
        result.line = None
        result.reason = "its only step follows the model" if total == 1 else f"all {total:,} steps follow the model"


def _reject(search: Search, step: LoggedStep, result: LogResult) -> None:
    diagnosis = diagnose(search, step)
    result.verdict = Verdict.INVALID
    result.reason = diagnosis.reason
    result.shown = diagnosis.shown
    result.guards = diagnosis.guards

    enabled = (action for candidate in search.candidates for action in search.model.actions(candidate.state))
    result.possible = sorted(set(map(action_text, enabled)))


def _note_bound(model: LogModel, result: LogResult, line: int) -> None:
    """A bound that the model declares is one of its rules. The default bound only limits the search."""
    if model.bounds_silence:
        result.reason += f" (MAX_SILENT_STEPS = {model.max_silent_steps} was reached before line {line})"
        return
    result.verdict = Verdict.UNKNOWN
    result.reason += (
        f" (only {model.max_silent_steps} silent steps were tried before line {line}; "
        "set MAX_SILENT_STEPS in the model to decide)"
    )
