"""Checks one history of the command line, and writes its HTML report."""

import json
import re
import time
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple
lazy from traceback import walk_tb

from linearizability import formats, models
from linearizability.checker import check
from linearizability.command.arguments import DEADLINE_S, Arguments, format_options
from linearizability.command.heap import Heap
from linearizability.command.inputs import Input, NothingRecorded, read_history, resolve_input
from linearizability.command.outcome import Outcome, input_error, no_verdict
from linearizability.command.printing import print_stderr
from linearizability.command.summary import (
    brief_summary,
    isolation_level,
    json_summary,
    scope_line,
    text_summary,
    verdict_line,
)
from linearizability.formats.jsonl import LimitedDecoder, TooDeep
from linearizability.history import CheckError, History, HistoryError, Operation, ReadOperations
from linearizability.key_places import place_in
from linearizability.message import sentences
from linearizability.model import Model, initial_operations, name_of
from linearizability.models.keyed import Keyed
from linearizability.recording_mistakes.other_readings import AmbiguousHistory
from linearizability.recording_mistakes.recorded_keys import has_keys, with_recorded_keys
from linearizability.report import write_report
from linearizability.saved_runs.availability import required_share
from linearizability.saved_runs.conclusion import conclude
from linearizability.saved_runs.evident_model import NO_MODEL
from linearizability.shared_output.closing_lines import closing_lines
from linearizability.shared_output.progress import report_phase
from linearizability.subclass_overrides import own_methods
from linearizability.verdict import EXIT_CODES, Cause, Result, Verdict
from linearizability.wording import NO_VERDICT, unknown, with_progress
lazy from linearizability.command.initial_hint import suggest_initial
lazy from linearizability.online.follow import StopReason, follow
lazy from linearizability.recording_mistakes.repeated_keys import without_repeated_keys
lazy from linearizability.saved_runs.candidates import Candidate, compare

OPERATION_ERROR = re.compile(r"operation (-?\d+)\b")
"""How the manual tells a user's model to name the operation in an error. Built-in models give its ``index``."""


type _StopReason = StopReason  # a field would load the lazy name itself


class _Checked(NamedTuple):
    """A result and what it is about. ``end`` is why ``--follow`` stopped."""

    model: Model[Any]
    recorded: History
    result: Result
    end: _StopReason | None = None


def check_history(arguments: Arguments, heap: Heap, *, is_brief: bool) -> Outcome:
    """Check ``arguments.history``. If ``is_brief``, only one line will be shown, so a violation is not explained."""
    started_s = time.monotonic()
    try:
        with heap.reading():
            given = resolve_input(arguments)
        given = _compare_candidates(given, explain=not is_brief)
    except NothingRecorded as error:
        return no_verdict(arguments.history, f"{NO_VERDICT}{error}")
    except (CheckError, OSError) as error:
        return input_error(error, arguments.history)

    heap.keep(given)
    return _check_input(given, heap, started_s, is_brief=is_brief)._replace(command=given.command)


def _compare_candidates(given: Input, *, explain: bool) -> Input:
    """If several models fit, choose one and add its result. Raise ``HistoryError`` if their verdicts differ."""
    choices = given.choices
    if choices is None or not choices.candidates or given.recorded is None:
        return given
    recorded = given.recorded.operations + given.recorded.failed
    end_s = time.monotonic() + given.arguments.limit_s

    ambiguities: list[tuple[Candidate, AmbiguousHistory]] = []

    def check_as(candidate: Candidate, deadline_s: float, explain: bool = False) -> Result:
        model = _find_model(replace(given.arguments, model=candidate.model))
        initial = _parse_initial(model, given.arguments)
        try:
            return check(model, recorded, deadline_s=deadline_s, initial=initial, explain=explain)
        except AmbiguousHistory as error:  # the candidate is still plausible
            ambiguities.append((candidate, error))
            return error.as_recorded

    try:
        candidate, result, reason = compare(choices.candidates, check_as, given.arguments.limit_s)
    except CheckError as error:
        partition = format_options(given.arguments, "partition")
        also = f"\nAlso give{partition}" if "partition" in choices.chosen else ""
        raise HistoryError(f"{NO_MODEL}, and {error}{also}", source=given.recorded.source) from None

    for doubted, ambiguity in ambiguities:
        if doubted is candidate or result.verdict is Verdict.VALID:  # which is claimed for all candidates
            raise ambiguity
    if explain and result.verdict is Verdict.INVALID:
        explained = check_as(candidate, max(0.0, end_s - time.monotonic()), explain=True)
        result = explained if explained.is_complete else result
    choices.choose({"model": candidate.model}, reason)
    return given._replace(arguments=replace(given.arguments, model=candidate.model), result=result)


def _check_input(given: Input, heap: Heap, started_s: float, *, is_brief: bool) -> Outcome:
    arguments = given.arguments
    file = arguments.history
    recorded = given.recorded
    try:
        model = _find_model(arguments)
        initial = _parse_initial(model, arguments)
        share = required_share(arguments.availability)
        if recorded is None and not arguments.follow:
            with heap.reading():
                recorded = read_history(arguments)
        if isinstance(model, Keyed) and (place := place_in(recorded, arguments.partition)):
            model = Keyed(model.model, place)  # the reader may have moved the keys
    except (CheckError, OSError) as error:
        return input_error(error, file, given.notes)

    end: StopReason | None = None
    try:
        if recorded is None:
            recorded, result, end = _follow(model, arguments, initial)
            operations = recorded.operations + recorded.failed
        else:
            # The history of a run may have been put together from several files.
            operations = recorded.operations + recorded.failed if given.run else ReadOperations.of(recorded)
            deadline_s = _deadline_s(arguments, model, len(recorded.operations))
            result = given.result or check(
                model, operations, deadline_s=deadline_s, initial=initial, explain=not is_brief
            )
            result = model.check_recording(recorded, result, deadline_s)
        if (keyed := with_recorded_keys(model, operations)) is not model:
            model = keyed
            given = given._replace(arguments=replace(arguments, partition="key"))
        if has_keys(model, operations) and result.verdict is not Verdict.VALID:
            recorded = without_repeated_keys(model, recorded, initial)  # for the explanation
        if initial is None and result.verdict is Verdict.INVALID and not is_brief:
            result = suggest_initial(model, recorded, result, arguments.limit_s)
        result = conclude(result, recorded, given.run, share)
        result = replace(result, warnings=(*result.warnings, *given.warnings))
        if before := initial_operations(model, initial, recorded.operations):  # a contradiction may name them
            recorded = replace(recorded, operations=(*before, *recorded.operations))

        heap.keep(recorded, operations, result)
        return _outcome(_Checked(model, recorded, result, end), given, started_s, is_brief=is_brief)
    except HistoryError as error:
        return input_error(_add_line_number(error, model, arguments), file, given.notes)
    except OSError as error:
        return input_error(error, file)
    except MemoryError:
        raise
    except Exception as error:
        exception = " ".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
        reason = f"the model {name_of(model)!r} failed on this history: {exception}{_failed_method(error, model)}"
        recorded = recorded or History(str(file), ())
        result = Result(
            Verdict.UNKNOWN, name_of(model), len(recorded.operations), 0.0, reason=reason, cause=Cause.OTHER
        )
        return _outcome(_Checked(model, recorded, with_progress(result), end), given, started_s, is_brief=is_brief)


def _failed_method(error: Exception, model: Model[Any]) -> str:
    """Return a phrase that names the user's method in which an error arose, or "" if it arose in none."""
    lines = {frame.f_code.co_name: line for frame, line in walk_tb(error.__traceback__)}
    own = own_methods(model, [name for name in lines if name in vars(Model)])
    return f" (in {own[-1]}, line {lines[own[-1]]})" if own else ""


def _deadline_s(arguments: Arguments, model: Model[Any], operations: int) -> float:
    """Return the deadline. The default grows for a model whose replay of a valid history could take longer."""
    if arguments.deadline_s is not None:
        return arguments.deadline_s
    return max(DEADLINE_S, operations * getattr(model, "replay_allowance_s", 0.0))


def _follow(model: Model[Any], arguments: Arguments, initial: Any) -> tuple[History, Result, StopReason]:
    file = arguments.history
    recorded, result, end = follow(
        model,
        file,
        arguments.format or None,
        deadline_s=arguments.limit_s,
        initial=initial,
        on_start=lambda: print_stderr(f"following {file}; press Ctrl-C to stop and check what has been read"),
        on_wait=print_stderr,
    )
    deadline_s = _deadline_s(arguments, model, len(recorded.operations))
    if end is StopReason.MARK:
        result = model.check_recording(recorded, result, deadline_s)
    elif result.verdict is Verdict.INVALID:
        result = _confirmed(model, recorded, result, deadline_s)
    return recorded, result, end


def _confirmed(model: Model[Any], recorded: History, violation: Result, deadline_s: float) -> Result:
    """Return the result for a violation in an unfinished history. What else its run has recorded may explain it."""
    result = model.check_recording(recorded, violation, deadline_s)
    if result.verdict is Verdict.INVALID:
        return result
    why = "other records of the run may explain a reply that the history does not"
    return unknown(result.bare(), sentences(why, "Check it without --follow"))


def _outcome(checked: _Checked, given: Input, started_s: float, *, is_brief: bool) -> Outcome:
    """Describe a result in the forms that were requested."""
    model, recorded, result, _ = checked
    arguments = given.arguments
    headline, reason, *details = ["", result.reason] if is_brief else text_summary(*checked, explain=arguments.explain)
    fields: dict[str, Any] = {}
    if arguments.as_json:
        fields = json_summary(*checked, partition=arguments.partition, explain=arguments.explain)
    if given.choices is not None and (given.notes or given.run is not None):
        folder = str(given.run.folder) if given.run else None
        fields |= {"run": folder, "chosen": given.choices.chosen, "notes": given.notes, "command": given.command}
        details += [*given.notes, f"repeat with: {given.command}"]
    write_error = _write_report(model, recorded, result, given)

    seconds = time.monotonic() - started_s  # measured last, to include the drawings and the report
    if result.verdict is Verdict.INVALID and not is_brief:
        details.append(scope_line(result, seconds))
    else:
        headline = verdict_line(result, seconds)
    text = [headline, reason, *details]
    if not arguments.more_histories:  # several end with their count
        text += _next_step(result, arguments)
        text += _ending(text, None if write_error else arguments.out)
    outcome = Outcome(
        EXIT_CODES[result.verdict],
        reason,
        fields | {"total_seconds": round(seconds, 6)},
        text=text,
        details="\n".join([headline, *details]),
        brief=brief_summary(model, result, seconds) + given.brief_notes,
        warnings=result.warnings,
        found=result.verdict,
    )
    return outcome.with_write_error(write_error) if write_error else outcome


def _next_step(result: Result, arguments: Arguments) -> list[str]:
    """Return the line that says how to get a verdict, or how to see more of a violation."""
    if result.cause is Cause.DEADLINE:
        return ["To allow more time, raise --deadline."]
    if not result.core or arguments.explain or arguments.out:
        return []
    return ["Add --explain for a timeline, or --html FILE for a report."]


def _ending(text: list[str], report: Path | None) -> list[str]:
    """Return the line that names the report. Without one, a long summary ends with its result instead."""
    return [f"report: {report}"] if report else closing_lines("\n".join(text), text[0], text[1])


def _find_model(arguments: Arguments) -> Model[Any]:
    model = models.find(arguments.model, replies=arguments.replies, level=arguments.level)
    if arguments.partition and isolation_level(model):
        raise CheckError(f"--partition does not apply to the model {model.name}, whose transactions span keys. Omit it")
    if model.guarantee and arguments.follow:
        raise CheckError(
            f"--follow checks only linearizability, and the model {arguments.model} checks {model.guarantee}. "
            "Check the file without --follow; calls that are still open count as unknown"
        )
    return Keyed(model, arguments.partition) if arguments.partition else model


def _parse_initial(model: Model[Any], arguments: Arguments) -> Any:
    """Return the value of ``--initial``, or None. Raise ``CheckError`` if it is invalid."""
    try:
        initial = json.loads(arguments.initial, cls=LimitedDecoder) if arguments.initial else None
    except TooDeep as error:
        raise CheckError(f"--initial: {error}") from None
    except ValueError:
        raise CheckError(f"--initial {arguments.initial} is not valid JSON. Write a string as '\"text\"'") from None
    if initial is not None:
        model.beginning(initial, ())  # reports an unusable value before the file is read
    return initial


def _write_report(model: Model[Any], recorded: History, result: Result, given: Input) -> str:
    """Write the HTML report if one was requested. Return an error message, or "" on success."""
    arguments = given.arguments
    out = arguments.out
    if out is None:
        return ""
    report_phase("writing the report")
    try:
        write_report(out, model, recorded, result, arguments.program, notes=given.notes)
    except OSError as error:
        why = error.strerror or str(error)
        return f"the report cannot be written to {out}: {why}. Choose a file in an existing folder with free space"
    except MemoryError:
        return "the report cannot be generated: out of memory"
    except Exception as error:  # for example, the model cannot describe an operation; the verdict stands
        return f"the report cannot be generated: {type(error).__name__}: {error}"
    return ""


def _add_line_number(error: HistoryError, model: Model[Any], arguments: Arguments) -> HistoryError:
    """Add the file and line number to a model's error about an operation."""
    named = OPERATION_ERROR.match(error.fault)
    index = int(named[1]) if error.index is None and named else error.index
    if index is None or error.line or not arguments.history.is_file():  # a pipe can be read only once
        return error

    def is_rejected(op: Operation) -> bool:
        if op.index != index:
            return False
        try:
            model.partition([op])
        except HistoryError:
            return True
        return False

    line = formats.line_of(arguments.history, arguments.format or None, is_rejected)
    # If the operation is rejected only together with others, use the line of its call.
    line = line or formats.line_of(arguments.history, arguments.format or None, lambda op: op.index == index)
    return HistoryError(error.fault, source=str(arguments.history), line=line, advice=error.advice)
