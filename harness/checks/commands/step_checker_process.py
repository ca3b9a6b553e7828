"""Checks the steps of a run in a process of its own, so that a model that crashes or hangs yields ``unknown``.

It reads a ``StepRequest`` from standard input, and prints a ``StepCheck``.
"""

import os
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import redirect_stdout
from dataclasses import replace
from itertools import islice
from pathlib import Path

import msgspec

from linearizability.formats import jsonl
from linearizability.report.headline import faults_during
from linearizability.report.history_view import HistoryView
from linearizability.shared_output.formatting import plural, visible
from linearizability.verdict import Verdict
from telegraft.harness.checks.commands.steps import StepCheck, StepRequest
from telegraft.harness.cluster.log_timestamps import Growth
from telegraft.harness.report.recorded_run import short_text
from telegraft.harness.systems.service.protocol_file import load_protocol
from telegraft.harness.verdict.result_keys import ShownStep
from telegraft.model_checks.conformance.program_logs import report
from telegraft.model_checks.conformance.program_logs.lost_lines import Kill
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.reader import LogReader
from telegraft.model_checks.conformance.program_logs.validation import LogResult, validate
from telegraft.model_checks.counterexamples.annotated_trace import Trace
from telegraft.model_checks.model_source import describe_error

EVIDENCE_STEPS = 6
"""The steps that the terminal shows. The report has more."""


def check(request: StepRequest) -> StepCheck:
    source = Path(os.fsdecode(request.model))
    try:
        return _check(load_protocol(source), source.name, request)
    except (Exception, SystemExit) as error:
        path = [line for note in getattr(error, "__notes__", ()) for line in note.splitlines()]
        return StepCheck("unknown", describe_error(source, error), evidence=path, detail_lines=path)


def _check(model: LogModel, name: str, request: StepRequest) -> StepCheck:
    log = Path(os.fsdecode(request.log))
    kills = [
        Kill(request.labels[gap.node], gap.first_line, gap.last_line, frozenset(request.identities[gap.node]))
        for gap in request.gaps
    ]
    result = validate(model, log, lambda progress: None, kills)
    reason = f"in {report.located_reason(replace(result, file=Path(log.name)))}"
    found = StepCheck(result.verdict.value, reason, steps=result.taken.total(), line=result.line)
    found.warnings = result.warnings
    found.evidence = [visible(line) for line in result.evidence]
    found.detail_lines = [*found.evidence, *report.coverage_lines(model, [result])]
    if result.verdict is Verdict.VALID:
        found.reason = f"the log of {plural(found.steps, 'step')} follows {name}"
        if result.parts:
            found.reason += f" (checked in {plural(result.parts, 'part')})"
    elif result.verdict is Verdict.INVALID and (damage := _later_damage(model, log, request.lines.sizes[-1])):
        found.verdict = "unknown"
        found.summary = damage
        found.details = f"Write and flush each line at once. Such damage may also explain the step {reason}"
        found.reason = f"{found.summary}. {found.details}"
    elif result.line is not None and not result.is_unusable:
        _explain(found, model, result, request)
    return found


def _later_damage(model: LogModel, log: Path, complete_lines: int) -> str:
    """Buffered output tears some lines, and delays others. Only the last line may be torn, by the end of the run."""
    reader = LogReader(log, model.vocabulary)
    deque(reader.steps(), maxlen=0)
    error = reader.error
    return f"in {log.name}, line {error.line}: {error.fault}" if error and (error.line or 0) <= complete_lines else ""


def _explain(found: StepCheck, model: LogModel, result: LogResult, request: StepRequest) -> None:
    """Add the steps up to the line at which the check stopped, and the faults at that line."""
    assert result.line is not None
    trace = report.trace_of(model, result)
    details = report.detail_lines(result, trace)
    steps = list(_last_steps(result, trace, request.lines))
    found.last_steps = [step.record() for step in steps]
    found.detail_lines[:0] = details
    found.evidence = [*map(str, steps[-EVIDENCE_STEPS:]), *details]

    faults = HistoryView(jsonl.read(Path(os.fsdecode(request.history)))).faults
    span_ns = request.lines.written_between(result.line - 1)
    found.active_faults, found.fault_context = faults_during(faults, [span_ns])
    found.at_s = span_ns[1] / 1e9
    found.follows_fault = any(fault.start <= span_ns[0] for fault in faults)


def _last_steps(result: LogResult, trace: Trace, lines: Growth) -> Iterator[ShownStep]:
    assert result.line is not None
    for step, move in zip(trace.steps, result.shown.trail[1:], strict=True):
        span_ns = None if move.line is None else lines.written_between(move.line - 1)
        changes = [short_text(change.text()) for change in step.changes]
        yield ShownStep(line=move.line, text=short_text(step.text), changes=changes, span_ns=span_ns)

    if all(move.line != result.line for move in result.shown.trail):
        with result.file.open("rb") as file:
            text = next(islice(file, result.line - 1, None), b"").decode(errors="replace").strip()
        span_ns = lines.written_between(result.line - 1)
        yield ShownStep(line=result.line, text=short_text(text), changes=[], span_ns=span_ns)


if __name__ == "__main__":
    with redirect_stdout(sys.stderr):  # the model may print
        checked = check(msgspec.json.decode(sys.stdin.buffer.read(), type=StepRequest))
    sys.stdout.buffer.write(msgspec.json.encode(checked))
