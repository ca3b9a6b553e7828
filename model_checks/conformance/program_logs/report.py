"""Presents the results of program logs as text, as JSON, and as a trace for the HTML page."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path as File
from typing import Any

from linearizability.shared_output.formatting import visible
from linearizability.verdict import Verdict
from telegraft.model_checks.conformance.program_logs.model import SURVEYED_STATES, LogModel
from telegraft.model_checks.conformance.program_logs.validation import LogResult
from telegraft.model_checks.counterexamples.annotated_trace import Conclusion, Trace, build_trace
from telegraft.model_checks.counterexamples.text import missed_lines
from telegraft.model_checks.explorer.result import Path
from telegraft.spec.language import Liveness, Sometimes, SometimesStep

MAX_LISTED = 20
MAX_CHARACTERS = 600
"""How much of a list and of a reason is shown; ``--json`` has all."""

ALONE = "each file was checked alone"

NOT_CHECKED = Liveness | Sometimes | SometimesStep
"""The kinds of properties that no finite log can violate."""


def worst(results: Sequence[LogResult]) -> LogResult:
    """Return the first log that has the overall verdict."""
    order = (Verdict.INVALID, Verdict.UNKNOWN, Verdict.VALID)
    return min(results, key=lambda result: order.index(result.verdict))


def located_reason(result: LogResult) -> str:
    place = str(result.file) if result.line is None else f"{result.file}, line {result.line}"
    ellipsis = "..." if len(result.reason) > MAX_CHARACTERS else ""
    return visible(f"{place}: {result.reason[:MAX_CHARACTERS]}{ellipsis}")


def overall_reason(results: Sequence[LogResult]) -> str:
    first = worst(results)
    if len(results) == 1:
        return located_reason(first)
    if first.verdict is Verdict.VALID:
        total = sum(result.parts or 0 for result in results)
        parts = f", in {total:,} parts" if total > 1 else ""
        return f"all {_taken(results).total():,} steps of {len(results):,} logs follow the model{parts}; {ALONE}"
    count = sum(result.verdict is first.verdict for result in results)
    return f"{located_reason(first)} ({count:,} of {len(results):,} logs {first.verdict}); {ALONE}"


def warning_lines(results: Sequence[LogResult], skipped: Sequence[File] = ()) -> list[str]:
    """Return what belongs beside the verdict. ``skipped`` has the entries of folders that were not checked."""
    lines = [f"warning: {visible(warning)}" for warning in _warnings(results)]
    if skipped:
        lines.append(f"skipped: {_listed(f'{path}/' if path.is_dir() else str(path) for path in skipped)}")
    return lines


def detail_lines(result: LogResult, trace: Trace) -> list[str]:
    """Return what follows the reason of a log's verdict."""
    lines = [visible(line) for line in result.evidence]
    lines += [line.strip() for status in trace.violated for line in missed_lines(status)]
    if len(result.guards) > 1:
        lines.append(f"guards that failed in other possible states: {_listed(result.guards[1:], '; ')}")
    if result.possible is not None:
        lines.append(f"possible steps: {_listed(result.possible)}")
    return lines


def coverage_lines(model: LogModel, results: Sequence[LogResult]) -> list[str]:
    """Return what all logs together covered, and what they did not."""
    counts = ", ".join(f"{name} {count:,}" for name, count in sorted(_taken(results).items()))
    never = ", ".join(_never_taken(model, results)) or "none"
    scope = "" if all(result.line is None for result in results) else " in the explained lines"
    lines = [f"actions: {counts or 'none'}", f"never taken{scope}: {never}"]
    if not model.declares_names and not model.is_surveyed:
        lines[-1] += f" (of the actions found in {SURVEYED_STATES:,} states; define action_names to list all)"

    if model.silent:
        names = (name if name in model.names else f"{name} (no such action was found)" for name in sorted(model.silent))
        lines.append(f"silent, at most {model.max_silent_steps:,} in a row: {_listed(names)}")
    if (most := max(result.most_states for result in results)) > 1:
        lines.append(f"most states at once: {most:,}, with a limit of {model.max_states:,}")
    if ignored := {key for result in results for key in result.ignored_keys}:
        lines.append(f"ignored keys: {_listed(sorted(ignored))}")
    if unchecked := [each.name for each in model.properties if isinstance(each, NOT_CHECKED)]:
        lines.append(f"properties that a log cannot violate: {_listed(unchecked, '; ')}")
    return lines


def trace_of(model: LogModel, result: LogResult) -> Trace:
    """Return the last steps of a behavior that explains the log as far as any does."""
    first, *moves = result.shown.trail
    path = Path(tuple(move.state for move in result.shown.trail), tuple(move.action for move in moves))
    trace = build_trace(model.instance.specification, model.instance.constants, path, model.instance.profile)

    steps = tuple(
        replace(step, words=f"{step.words}, {move.origin()}", reached=())
        for step, move in zip(trace.steps, moves, strict=True)
    )
    statuses = tuple(status for status in trace.statuses if not isinstance(status.checked, NOT_CHECKED))
    origin = trace.origin if first.action is None else "after earlier steps"
    return replace(trace, steps=steps, statuses=statuses, origin=origin)


def overall_trace(model: LogModel, results: Sequence[LogResult], skipped: Sequence[File] = ()) -> Trace:
    """Return the trace of the worst log, headed by the overall verdict."""
    first = worst(results)
    trace = trace_of(model, first)
    lines = (
        f"{first.verdict}: {overall_reason(results)}",
        *warning_lines(results, skipped),
        *detail_lines(first, trace),
        *other_failures(results),
        *coverage_lines(model, results),
        f"below are the last explained steps of {first.file}",
    )
    return replace(trace, conclusion=Conclusion(first.verdict, lines))


def other_failures(results: Sequence[LogResult]) -> list[str]:
    """Return a line for each log that is not valid, except the worst."""
    first = worst(results)
    others = [each for each in results if each.verdict is not Verdict.VALID and each is not first]
    lines = [f"also {each.verdict}: {located_reason(each)}" for each in others[:MAX_LISTED]]
    if len(others) > MAX_LISTED:
        lines.append(f"and {len(others) - MAX_LISTED:,} more")
    return lines


def to_json(model: LogModel, results: Sequence[LogResult], skipped: Sequence[File] = ()) -> dict[str, Any]:
    """Return the object that ``--json`` prints."""
    record = {
        "verdict": str(worst(results).verdict),
        "reason": overall_reason(results),
        "actions": dict(_taken(results)),
        "never_taken": _never_taken(model, results),
        "logs": [_log_json(result) for result in results if not result.is_skipped],
        "skipped": [str(path) for path in skipped],
        "warnings": _warnings(results),
    }
    if unusable := [result for result in results if result.is_unusable]:
        record["error"] = located_reason(unusable[0])
    return record


def _log_json(result: LogResult) -> dict[str, Any]:
    return {
        "file": str(result.file),
        "verdict": str(result.verdict),
        "reason": result.reason,
        "line": result.line,
        "guards": result.guards,
        "possible": result.possible,
        "violated": result.violated,
        "explained": result.taken.total(),
        "most_states": result.most_states,
        "ignored_keys": sorted(result.ignored_keys),
        "evidence": result.evidence,
        "parts": result.parts,
        "part": result.part,
    }


def _warnings(results: Sequence[LogResult]) -> list[str]:
    return list(dict.fromkeys(warning for result in results for warning in result.warnings))


def _taken(results: Sequence[LogResult]) -> Counter[str]:
    return sum((result.taken for result in results), Counter())


def _never_taken(model: LogModel, results: Sequence[LogResult]) -> list[str]:
    return sorted(model.names - model.silent - _taken(results).keys())


def _listed(items: Iterable[str], separator: str = ", ") -> str:
    texts = list(items)
    more = f" and {len(texts) - MAX_LISTED:,} more" if len(texts) > MAX_LISTED else ""
    return visible(separator.join(texts[:MAX_LISTED]) + more) or "none"
