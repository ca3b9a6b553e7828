"""Decides whether one log of a program is a behavior of a model."""

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Any

from linearizability.shared_output.formatting import visible
from linearizability.verdict import Verdict
from telegraft.model_checks.conformance.program_logs.diagnosis import diagnose
from telegraft.model_checks.conformance.program_logs.log_folders import Unchecked, older_pieces
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.lost_lines import Kill, LostLines
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.parts import Parts
from telegraft.model_checks.conformance.program_logs.reader import LogReader
from telegraft.model_checks.conformance.program_logs.repeated_parts import RepeatedParts
from telegraft.model_checks.conformance.program_logs.runs import Ending, PartRuns, failure_text, follow
from telegraft.model_checks.conformance.program_logs.search import Candidate, Search
from telegraft.model_checks.conformance.program_logs.values import distinct_text, resolve
from telegraft.model_checks.conformance.program_logs.writers import Writers
from telegraft.model_checks.explorer.notation import NotationError, action_name, action_text, suggestion
from telegraft.model_checks.explorer.result import OUR_BUG
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS

MAX_IGNORED_KEYS = 100
PROGRESS_EVERY_STEPS = 1000
MAX_NAMED_LOSSES = 3
MAX_SPOOLED_BYTES = 8 << 20
"""How much of a split log stays in memory."""

MAX_UNDECIDED_PARTS = 20
"""How many parts that give no verdict are diagnosed in the search for an invalid one."""

ROTATION_ADVICE = "Join the files of a rotated log, oldest first, and check only the joined file"

RESTART_ADVICE = (
    "After a restart, log what the node recovered, as a step that the model allows with or without that line"
)


@dataclass(slots=True)
class LogResult:
    """The result of one log."""

    file: Path
    shown: Candidate  # the behavior for the report
    verdict: Verdict = Verdict.UNKNOWN
    reason: str = "the log has no steps, so nothing was checked; write each step to this file, and flush it"
    is_unusable: bool = False
    is_skipped: bool = False  # a folder has it, but it was not checked
    line: int | None = None  # at which the check stopped
    violated: str | None = None
    guards: tuple[str, ...] = ()
    possible: list[str] | None = None  # the steps that were enabled instead of an unexplained line
    taken: Counter[str] = field(default_factory=Counter)
    ignored_keys: set[str] = field(default_factory=set)
    most_states: int = 0
    seconds: float = 0.0
    warnings: list[str] = field(default_factory=list)
    evidence: tuple[str, ...] = ()  # of a mistake in the model
    parts: int | None = None  # how many, if the log is split
    part: str | None = None  # in which the check stopped


def validate(
    model: LogModel, file: Path, show_progress: Callable[[str], None], kills: Sequence[Kill] = ()
) -> LogResult:
    """Check a log up to its first problem that no line lost in one of the ``kills`` explains."""
    started_s = time.monotonic()
    model.start_log()
    try:
        with model.audit.watching():
            result = _Validation(model, file, show_progress, kills).run()
    except MODEL_ERRORS as error:
        error.add_note(f"the log is {visible(str(file))}")
        raise
    if model.survey_error is not None:
        model.survey_error.add_note("raised by steps that the log does not take; `telegraft model check` shows them")
        raise model.survey_error

    if result.line is not None and not result.is_unusable:
        for move in result.shown.trail:
            model.audit.findings.examine(move.state)
    if result.verdict is Verdict.VALID and (uncompared := model.uncompared()):
        result.verdict = Verdict.UNKNOWN
        result.reason = uncompared[0]
        result.evidence = tuple(uncompared[1:])
    result.seconds = time.monotonic() - started_s
    return audited(model, result)


def audited(model: LogModel, result: LogResult) -> LogResult:
    """Withdraw a verdict that a mistake in the model undermines. A later log may reveal one."""
    is_invalid = result.verdict is Verdict.INVALID
    mistakes = model.audit.against_invalid(result.violated) if is_invalid else model.audit.against_valid()
    if not mistakes or result.is_unusable:
        return replace(result, warnings=[each.reason for each in model.audit.findings.mistakes])

    first, *others = mistakes
    return replace(
        result,
        verdict=Verdict.UNKNOWN,
        reason=f"the model has a mistake: {first.reason}",
        evidence=(*first.evidence, *(line for each in others for line in (each.reason, *each.evidence))),
        shown=Search(model).best(),  # the steps of such a model may not replay
        line=None,
        part=None,
        violated=None,
        guards=(),
        possible=None,
        warnings=[],
    )


def with_unchecked(
    model: LogModel, results: Sequence[LogResult], unchecked: Mapping[Path, Unchecked]
) -> list[LogResult]:
    """Add an unknown result for each unchecked log. A log with an older piece may lack its beginning."""
    found = []
    checked = dict.fromkeys(result.file for result in results)
    older = older_pieces(list(checked))
    for result in results:
        piece = next((each for each in older.get(result.file, ()) if each in checked or each in unchecked), None)
        if result.verdict is Verdict.INVALID and piece is not None:
            reason = f"{result.reason}; but the run may have begun in {piece.name}. {ROTATION_ADVICE}"
            found.append(replace(result, verdict=Verdict.UNKNOWN, reason=reason))
        else:
            found.append(result)

    for entry, (path, error) in unchecked.items():
        if error:
            subject = "it" if path == entry else path
            reason = f"{subject} may have steps, but cannot be read ({error}). Make it readable, or move it away"
        elif path != entry:
            reason = "this subfolder has a log that was not checked. Name its folder too, or move it away"
        else:
            reason = f"this log was not checked. If it is a run of its own, name it too. {ROTATION_ADVICE}"
        found.append(LogResult(entry, Search(model).best(), reason=reason, is_skipped=True))
    return found


class _Validation:
    """The check of one log. Lost lines are costly to try, so only a run that fails without them gets that search."""

    def __init__(self, model: LogModel, file: Path, show: Callable[[str], None], kills: Sequence[Kill]) -> None:
        self._model = model
        self._show = show
        self._kills = kills
        self._reader = LogReader(file, model.vocabulary)
        self._totals = LogResult(file, Search(model).candidates[0])  # each verdict is a copy of this
        self._explained = 0

    def run(self) -> LogResult:
        split_by = self._model.split_by
        if split_by is None:
            return self._whole()
        if not isinstance(split_by, str):
            problem = f'SPLIT_BY is {split_by!r}; expected the name of one field, such as "transaction"'
            return replace(self._totals, reason=problem)

        with SpooledTemporaryFile(MAX_SPOOLED_BYTES) as spool:
            parts = Parts(self._model, split_by, self._reader, spool)
            if parts.offsets:
                return self._split(parts)
            if not parts.shared_names:
                return self._concluded(None)

            hint = f": {suggestion(split_by, parts.keys)}" if parts.keys else ""
            problem = f"SPLIT_BY is {split_by!r}, but no line has that field{hint}"
            return self._concluded(replace(self._totals, reason=problem))

    def _whole(self) -> LogResult:
        steps = self._reader.steps
        ending = follow(Search(self._model), steps(), self._count)
        self._note_states(ending.search)
        if ending.step is None:
            return self._concluded(None)

        result = self._described(ending)
        if result.verdict is not Verdict.INVALID or not self._kills:
            return result

        lost = LostLines(self._kills, Writers(self._model, steps()), ())
        lenient = follow(Search(self._model, lost), steps())
        return self._concluded(self._despite_kills(ending, lenient, is_excused=lenient.step is None))

    def _split(self, parts: Parts) -> LogResult:
        self._totals.parts = len(parts.offsets)
        runs = PartRuns(self._model, parts, self._count)
        repeated = RepeatedParts(self._model, parts, runs, partial(self._count_repeat, parts))
        failures = []
        for part in parts.offsets:
            ending = repeated.follow(part)
            self._note_states(ending.search)
            if ending.step is not None:
                failures.append((bool(ending.limit) or _refuses_shared(parts, ending), ending.step.line, part))
        self._totals.ignored_keys -= {key for key in self._totals.ignored_keys if resolve(key, [parts.field])}

        if failures:
            return self._concluded(self._worst_part(parts, runs, [part for _, _, part in sorted(failures)]))
        if (step := runs.first_untaken()) is not None:
            reason = f"no part allows {step.text()}{_shared_advice(parts)}"
            return self._concluded(replace(self._totals, line=step.line, reason=reason))
        return self._concluded(None)

    def _worst_part(self, parts: Parts, runs: PartRuns, failed: Sequence[str]) -> LogResult:
        """Return the result of the first part that is invalid, or else of the first one."""
        lost = None
        if self._kills:
            lost = LostLines(self._kills, Writers(self._model, parts.all_steps()), parts.shared_names)

        undecided: list[LogResult] = []
        for part in failed:
            ending = runs.follow(part)
            last = ending
            if lost is None or ending.limit:
                result = self._described(ending)
            else:
                lenient = runs.follow(part, lost)
                is_excused = lenient.step is None and lost.reserve(lenient.search.needs())
                if undecided and (is_excused or lenient.limit):
                    continue
                result = self._despite_kills(ending, lenient, is_excused=is_excused)
                last = ending if lenient.step is None else lenient

            if result.verdict is Verdict.INVALID and _refuses_shared(parts, last):
                result.verdict = Verdict.UNKNOWN
                result.reason += _shared_advice(parts)
            result.part = part
            share = f"{len(failed):,} of {_parts_text(len(parts.offsets))} failed"
            result.reason = f"in {parts.field} {part} ({share}), {result.reason}"
            if result.verdict is Verdict.INVALID or result.is_unusable:
                return result

            undecided.append(result)
            if len(undecided) == MAX_UNDECIDED_PARTS:
                break
        return undecided[0]

    def _despite_kills(self, strict: Ending, lenient: Ending, *, is_excused: bool) -> LogResult:
        """Return the result of a failed run, given how far it gets with lost lines."""
        assert strict.step is not None
        if lenient.step is not None and lenient.step.line > strict.step.line and not lenient.limit:
            result = self._described(lenient)
            result.reason += f" (lines lost in kills could explain line {strict.step.line}, but not this one as well)"
            return result

        result = self._described(strict)
        if result.verdict is not Verdict.INVALID:
            return result
        if is_excused:
            result.verdict = Verdict.UNKNOWN
            result.reason += f"; but {_losses_text(lenient.search.best())}. {RESTART_ADVICE}"
        elif lenient.limit:
            result.verdict = Verdict.UNKNOWN
            result.reason += f"; but a kill may have lost a line, and then {lenient.limit}. {RESTART_ADVICE}"
        elif lenient.search.cut_at_line is not None and not self._model.bounds_silence:
            _note_bound(self._model, result, lenient.search.cut_at_line)
        elif lenient.step is None:
            result.reason += " (with the earlier parts, more lines are missing than the kills can have lost)"
        return result

    def _described(self, ending: Ending) -> LogResult:
        assert ending.step is not None
        search = ending.search
        result = replace(self._totals, shown=search.best(), line=ending.step.line)
        if ending.limit:
            result.reason = ending.limit
        elif ending.action is None:
            _reject(search, ending.step, result)
        else:
            assert result.shown.violated is not None
            result.verdict = Verdict.INVALID
            result.violated = result.shown.violated.name
            result.reason = f"the model allows {action_text(ending.action)}, but {result.violated} is violated"

        if result.verdict is Verdict.INVALID and search.cut_at_line is not None:
            _note_bound(self._model, result, search.cut_at_line)
        return result

    def _concluded(self, problem: LogResult | None) -> LogResult:
        """Return the result of the log, given the worst problem of its readable lines."""
        if problem is not None and (problem.verdict is Verdict.INVALID or problem.is_unusable):
            return problem
        if (damage := self._reader.error) is not None:
            reason = f"{damage.fault}. {damage.advice}" if damage.advice else damage.fault
            return replace(self._totals, is_unusable=True, line=damage.line or None, reason=reason)
        if problem is not None or not self._explained:
            return problem or self._totals
        if self._explained != self._reader.total_steps:
            reason = f"the check covered {self._explained:,} steps, which are not those of the whole log; {OUR_BUG}"
            return replace(self._totals, reason=reason)

        steps = "its only step follows" if self._explained == 1 else f"all {self._explained:,} steps follow"
        reason = f"{steps} the model"
        if self._totals.parts is not None:
            reason += f", in {_parts_text(self._totals.parts)} by {self._model.split_by}"
        return replace(self._totals, verdict=Verdict.VALID, reason=reason)

    def _count(self, step: LoggedStep, action: Any) -> None:
        totals = self._totals
        if self._explained % PROGRESS_EVERY_STEPS == 0:
            self._show(f"{totals.file}, line {step.line:,}")
        self._explained += 1

        totals.taken[action_name(action)] += 1
        if len(totals.ignored_keys) < MAX_IGNORED_KEYS:
            totals.ignored_keys |= step.others.keys() - step.arguments_among_others(action).keys()

    def _count_repeat(self, parts: Parts, part: str, names: list[str]) -> None:
        if -self._explained % PROGRESS_EVERY_STEPS < len(names):
            self._show(f"{self._totals.file}, line {next(parts.steps(part)).line:,}")
        self._explained += len(names)
        for name in names:
            self._totals.taken[name] += 1

    def _note_states(self, search: Search) -> None:
        self._totals.shown = search.best()
        self._totals.most_states = max(self._totals.most_states, search.most_states)


def _refuses_shared(parts: Parts, ending: Ending) -> bool:
    return ending.step is not None and ending.action is None and parts.is_shared(ending.step.name)


def _shared_advice(parts: Parts) -> str:
    return (
        f'; a line without "{parts.field}" is a step of every part, '
        "so log that field, or let the model allow the step in every state"
    )


def _parts_text(count: int) -> str:
    return "1 part" if count == 1 else f"{count:,} parts"


def _losses_text(candidate: Candidate) -> str:
    losses = candidate.losses.example
    texts = [
        f"{kill.label} may have been killed before it logged {action_text(action)}"
        for kill, action in losses[:MAX_NAMED_LOSSES]
    ]
    if len(losses) > MAX_NAMED_LOSSES:
        texts.append(f"so on, in {len(losses):,} kills")
    return ", and ".join(texts)


def _reject(search: Search, step: LoggedStep, result: LogResult) -> None:
    try:
        diagnosis = diagnose(search, step)
    except NotationError as error:
        result.is_unusable = True
        result.reason = str(error)
        return
    except MODEL_ERRORS as error:
        error.add_note(failure_text(step, search.best(), None))
        error.add_note("the model does not allow that line, and other steps were being tried to explain why")
        raise

    result.verdict = Verdict.INVALID
    result.reason = diagnosis.reason
    result.shown = diagnosis.shown
    result.guards = diagnosis.guards

    enabled = (action for candidate in search.candidates for action in search.model.actions(candidate.state))
    result.possible = sorted({action_text(action, text=distinct_text) for action in enabled})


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
