"""Checks a recorded history in a separate process, so that a checker that crashes or hangs yields ``unknown``.

``python -m telegraft.harness.verdict.checker_process HISTORY DEADLINE_S MODEL FIELD OPTIONS`` prints the result as one
JSON object.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from itertools import chain
from pathlib import Path
from typing import Any, Literal, Protocol, runtime_checkable

import msgspec
import trio

from linearizability.history import HistoryError
from linearizability.shared_output.streams import displayed
from linearizability.verdict import AnomalyExample, Case, Dependency
from linearizability.wording import violated
from telegraft.harness.message import Message, as_message
from telegraft.impl.runtime.processes.supervisor import TimeLimit
lazy from linearizability import History, Model, Operation, Verdict, check, models
lazy from linearizability.formats import jsonl
lazy from linearizability.limits import Exhausted, Limits
lazy from linearizability.model import INITIAL, initial_operations
lazy from linearizability.models import LOAD_MODEL
lazy from linearizability.models.keyed import Keyed, RejectedWithoutKey
lazy from linearizability.recording_mistakes.other_readings import IgnoredReplies
lazy from linearizability.report.headline import faults_at, further_examples
lazy from linearizability.report.history_view import HistoryView
lazy from linearizability.report.violation_counts import count_by_class, examples_by_class
lazy from telegraft.harness.workloads.load_workload import LoadCalls
lazy from telegraft.harness.workloads.workload import Request

GRACE_S = 30.0
"""Time allowed beyond the check's deadline for startup, reading the history and minimizing a violation."""

COUNT_DEADLINE_S = 10.0
"""The part of ``GRACE_S`` for counting the violations in an invalid history, and again for finding examples."""

MAX_ERROR_CHARS = 400

CHECK_OPTIONS = ("level", "replies", "initial")


class HistoryCheck(msgspec.Struct):
    """The result of a linearizability check. ``core`` holds the indices of the operations that prove a violation.

    ``violations`` maps each type of violation to a lower bound on its count, starting with the type that ``core``
    proves. ``active_faults`` lists the faults during those operations, and ``fault_context`` says so in a sentence.
    ``guarantee``, ``cycle``, ``cases``, ``labels``, ``evidence``, ``coverage`` and ``warnings`` are those of
    ``linearizability.Result``. ``examples`` are its examples of the classes that ``core`` does not show, with
    operations by index.

    ``summary`` is the first sentence of ``reason`` without the name of the anomaly, and ``details`` are the others. For
    an unknown verdict, they are the cause and the advice. An empty ``summary`` stands for the whole reason.
    """

    verdict: Literal["valid", "invalid", "unknown"]
    reason: str
    check_s: float = 0.0
    operations: int = 0
    core: list[int] = []
    anomaly: str = ""
    progress: str = ""
    violations: dict[str, int] = {}
    active_faults: list[str] = []
    fault_context: str = ""
    guarantee: str = ""
    cycle: list[Dependency] = []
    evidence: list[str] = []
    coverage: dict[str, dict[str, int]] = {}
    warnings: list[str] = []
    examples: list[dict[str, object]] = []
    cases: list[Case] = []
    labels: dict[int, str] = {}
    sources: list[int] = []  # the recorded writes outside ``core`` that its replies saw
    is_unreadable: bool = False
    follows_fault: bool = False  # a fault had started when the first violation showed
    others: list[HistoryCheck] = []  # what to report instead if this violation is excused: one of each other class
    summary: str = ""
    details: str = ""
    since_s: float | None = None  # when the first call of ``core`` began, if it has several
    at_s: float | None = None  # when the last ended
    key: str = ""  # the key that all operations of ``core`` share, if any
    not_checked: list[str] = []  # what a valid verdict has left out
    is_usual: bool = False  # a valid reason says no more than that the guarantee holds

    @property
    def message(self) -> Message:
        """The reason with its parts."""
        whole = as_message(self.reason)
        if not self.summary or "\n" in self.summary:
            return whole
        return Message(self.reason, self.summary, self.details, whole.brief)

    @property
    def parts(self) -> tuple[str, str]:
        """The summary and the details of the reason."""
        return (self.summary, self.details) if self.summary else (self.reason, "")

    def amended(self, before: str = "", after: str = "", remark: str = "") -> HistoryCheck:
        """Return it with words around its reason. ``remark`` is a last sentence, which a violation shows by itself."""
        summary, details = self.parts
        if details:
            details += after
        else:
            summary += after
        if self.verdict != "invalid":
            details = ". ".join(filter(None, [details, remark]))
        reason = ". ".join(filter(None, [f"{before}{self.reason}{after}", remark]))
        return msgspec.structs.replace(self, reason=reason, summary=before + summary, details=details)


async def check_in_subprocess(
    history: Path,
    deadline_s: float,
    model: str,
    partition_by: str = "",
    move_on_after: TimeLimit = trio.move_on_after,
    options: Mapping[str, str] | None = None,
) -> HistoryCheck:
    """Check the history in a separate process; never raises, whatever happens to that process.

    ``partition_by``: the field of requests that names independent objects; empty if the model needs none.
    ``move_on_after`` applies the time limit of the process, which is longer than the deadline of the check.
    ``options``: see ``Workload.check_options``.
    """
    arguments = [str(history), str(deadline_s), model, partition_by, json.dumps(dict(options or {}))]
    return await run_checker(
        ["telegraft.harness.verdict.checker_process", *arguments], HistoryCheck, deadline_s, move_on_after
    )


async def run_checker[Check: HistoryCheck](
    arguments: Sequence[str], kind: type[Check], deadline_s: float, move_on_after: TimeLimit, request: bytes = b""
) -> Check:
    """Run the module that ``arguments`` begin with. It reads ``request``, and prints a result of this ``kind``."""
    command = [sys.executable, "-P", "-m", *arguments]
    # An adapter may have extended the import path to reach its model.
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
    started = trio.current_time()
    with move_on_after(deadline_s + GRACE_S):
        done = await trio.run_process(
            command, stdin=request, capture_stdout=True, capture_stderr=True, check=False, env=environment
        )
        return parse_checker_output(done, trio.current_time() - started, kind)
    seconds = trio.current_time() - started
    return kind("unknown", f"the checker did not finish within {seconds:.0f} s and was stopped", check_s=seconds)


def parse_checker_output[Check: HistoryCheck](
    done: subprocess.CompletedProcess[bytes], seconds: float, kind: type[Check]
) -> Check:
    """Parse the checker's output. If it is unreadable, return ``unknown`` with the tail of stderr."""
    try:
        return msgspec.json.decode(done.stdout, type=kind)
    except msgspec.DecodeError:
        message = done.stderr.decode(errors="replace").strip()[-MAX_ERROR_CHARS:]
        return kind("unknown", f"the checker crashed (exit code {done.returncode}): {message}", check_s=seconds)


def load_model(
    name: str, partition_by: str, options: Mapping[str, Any], operations: Sequence[Operation] = ()
) -> tuple[Model[Any], list[Operation]]:
    """Return the model, and the operations that establish its initial value before ``operations``. Raises
    ``ModelError`` or ``ValueError``."""
    if name == LOAD_MODEL:
        return LoadCalls(), []
    if unknown := options.keys() - CHECK_OPTIONS:
        raise ValueError(f"unknown check option {min(unknown)!r}; expected any of {', '.join(CHECK_OPTIONS)}")
    model = models.find(name, **{option: value for option, value in options.items() if option != "initial"})
    model = Keyed(model, partition_by) if partition_by else model
    return model, initial_operations(model, json.loads(options.get("initial", "null")), operations)


def check_history(
    history: Path, deadline_s: float, model: str, partition_by: str = "", options: Mapping[str, str] | None = None
) -> HistoryCheck:
    """Check the history file against ``model``, in the calling process."""
    try:
        recorded = jsonl.read(history)
        specification, beginning = load_model(model, partition_by, options or {}, recorded.operations)
        operations = [*beginning, *recorded.operations]
        result = check(specification, [*operations, *recorded.failed], deadline_s=deadline_s)
        result = specification.check_recording(recorded, result, deadline_s)
    except IgnoredReplies as error:
        return _ignored_replies(error)
    except HistoryError as error:
        return _unreadable(error)
    history_check = HistoryCheck(
        verdict=result.verdict.value,
        reason=result.reason,
        summary=result.message.summary,
        details=result.message.details,
        key=_shared_key(recorded, result.core, result.labels),
        not_checked=list(result.not_checked),
        is_usual=result.is_usual,
        check_s=round(result.seconds, 3),
        operations=result.operations,
        core=[operation.index for operation in result.core],
        sources=[operation.index for operation in result.sources if operation.process is not INITIAL],
        anomaly=result.anomaly or "",
        progress=result.progress,
        guarantee=result.guarantee,
        cycle=list(result.cycle),
        cases=list(result.cases),
        labels=dict(result.labels),
        evidence=[call.input for call in result.evidence],
        coverage={name: dict(counts) for name, counts in result.coverage.items()},
        warnings=list(result.warnings),
        examples=list(map(_example_record, further_examples(result))),
    )
    if result.verdict is Verdict.INVALID:
        history_check.violations = dict(result.anomalies) or count_by_class(
            specification, operations, result, COUNT_DEADLINE_S
        )
        if not result.examples:
            further = _counted_examples(specification, operations, list(history_check.violations)[1:])
            history_check.examples = list(map(_example_record, further))
        if calls := result.core or result.evidence:
            recording = HistoryView(recorded)
            context = faults_at(recording.faults, calls, recording.origin)
            history_check.active_faults, history_check.fault_context = context
            history_check.since_s, history_check.at_s = _span_s(calls)
            cores = [calls, *(example.core for example in result.examples if example.core and not example.is_allowed)]
            shown_at = recording.ticks(min(max(call.ret or call.call for call in core) for core in cores))
            history_check.follows_fault = any(fault.start <= shown_at for fault in recording.faults)
            history_check.others = [
                _instead(history_check, example, recorded, faults_at(recording.faults, example.core, recording.origin))
                for example in further_examples(result)
                if example.core and not example.is_allowed
            ]
    return msgspec.convert(_displayed(msgspec.to_builtins(history_check)), HistoryCheck)


@runtime_checkable
class ShowsViolations(Protocol):
    def first_violations(self, operations: Sequence[Operation]) -> Mapping[str, AnomalyExample]:
        """Return an example of each class that the model's ``count_violations`` counts."""


def _counted_examples(
    model: Model[Any], operations: Sequence[Operation], classes: Sequence[str]
) -> list[AnomalyExample]:
    """Return an example of each of these classes, or none if that takes longer than their count may."""
    if not classes:
        return []
    limited = Limits(time.monotonic, COUNT_DEADLINE_S).interruptible(operations)
    try:
        if isinstance(model, ShowsViolations):
            return [example for name, example in model.first_violations(limited).items() if name in classes]
        return examples_by_class(model, limited, classes)
    except Exhausted:
        return []


def _example_record(example: AnomalyExample) -> dict[str, object]:
    return {
        "anomaly": example.anomaly,
        "sentence": example.sentence,
        "core": [operation.index for operation in example.core],
        "cycle": list(example.cycle),
        "cases": list(example.cases),
        "labels": dict(example.labels),
        "is_allowed": example.is_allowed,
    }


def _displayed(value: Any) -> Any:
    """Return JSON data whose texts, which may quote a reply through a user's model, can be encoded and shown."""
    if isinstance(value, dict):
        return {_displayed(name): _displayed(field) for name, field in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_displayed, value))
    return displayed(value) if isinstance(value, str) else value


def _span_s(calls: Sequence[Operation]) -> tuple[float | None, float]:
    """A single call, such as the final read of a counter, does not show when all was last well."""
    since_s = min(call.call for call in calls) / 1e9 if len(calls) > 1 else None
    return since_s, max(call.ret or call.call for call in calls) / 1e9


def _ignored_replies(error: HistoryError) -> HistoryCheck:
    """The checker's advice is about an option that a run does not have."""
    advice = "Return None from `ask` for an update, or set `replies` in the `check_options` of your workload"
    reason = f"{error.fault}. {advice}"
    return HistoryCheck("unknown", reason, summary=error.fault, details=advice)


def _unreadable(error: HistoryError) -> HistoryCheck:
    if isinstance(error, RejectedWithoutKey):  # its advice is about an option that a run does not have
        error = error.without_option
    opening = "the history cannot be read: "
    cause = HistoryError(error.fault, source=error.source, line=error.line)
    return HistoryCheck(
        "unknown", f"{opening}{error}", is_unreadable=True, summary=f"{opening}{cause}", details=error.advice
    )


def _shared_key(recorded: History, core: Sequence[Operation], labels: Mapping[int, str]) -> str:
    """Return the key of all recorded operations in ``core``, or "". A transaction, which has a label, has none."""
    if not core or labels:
        return ""
    # The model has rewritten the operations of the core, and may have removed their keys.
    indices = {operation.index for operation in core}
    calls = [call for call in chain(recorded.operations, recorded.failed) if call.index in indices]
    keys = [Request.from_record(*call.input).key for call in calls]
    names = {"" if key is None else str(key) for key in keys}
    return names.pop() if len(names) == 1 else ""


def _instead(
    check: HistoryCheck, example: AnomalyExample, recorded: History, faults: tuple[list[str], str]
) -> HistoryCheck:
    reason = violated(check.guarantee or "the model", example.message)
    since_s, at_s = _span_s(example.core)
    return msgspec.structs.replace(
        check,
        reason=reason.text,
        summary=reason.summary,
        details=reason.details,
        key=_shared_key(recorded, example.core, example.labels),
        since_s=since_s,
        at_s=at_s,
        anomaly=example.anomaly,
        core=[operation.index for operation in example.core],
        cycle=list(example.cycle),
        cases=list(example.cases),
        labels=dict(example.labels),
        violations={example.anomaly: 1} | check.violations,
        examples=[other for other in check.examples if other["anomaly"] != example.anomaly],
        active_faults=faults[0],
        fault_context=faults[1],
    )


if __name__ == "__main__":
    path, deadline, model_name, field, options_json = sys.argv[1:]
    with redirect_stdout(sys.stderr):  # an adapter's model may print
        checked = check_history(Path(path), float(deadline), model_name, field, json.loads(options_json))
    sys.stdout.buffer.write(msgspec.json.encode(checked))
