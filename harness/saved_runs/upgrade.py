"""Upgrades the files of a saved run while they are loaded. No other module of the harness knows earlier formats.

params.json has the folder's format. The files on disk never change.

| format | releases | |
|---|---|---|
| 1 | 0.1.0 to 0.10.0 | has no number, and each release added keys, so an upgrade looks at which ones are missing |
| 2 | since 0.11.0 | names no module of ours |

Format 1 has some facts only inside sentences. Their wording can no longer change, so the patterns here never have to
follow today's. No other module may recover a fact from a sentence of ours.

A folder is upgraded only in memory, because it is evidence, and may be read-only.

Plans and campaigns have no format number. Their keys show what needs converting.
"""

import ast
import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any

from pydantic import TypeAdapter, ValidationError

from linearizability.models import stable_name
from linearizability.report.headline import faults_at
from linearizability.saved_runs.run_format import FORMAT, format_of
from telegraft.harness.verdict.doubts import FaultsMissed
from telegraft.harness.verdict.hints import JobsNotArrived, ProcessingStopped
from telegraft.harness.verdict.remarks import HARNESS_RUN, Problem, Suspicion
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashFinding, Outline, ResultKeys
from telegraft.harness.verdict.violations import (
    FAILED_RESTART,
    LOST_WRITE,
    NOT_DETERMINISTIC,
    FailedCheck,
    FailedRestart,
    ImpossibleStep,
    InvalidHistory,
    Loss,
    MissingJobs,
    OtherViolation,
    ReplicasDiffer,
    Violation,
    ranked,
)
from telegraft.harness.verdict.warnings import OtherWarning
lazy from linearizability.history import Operation
lazy from linearizability.report.history_view import HistoryView

_QUOTED_OR_PERIOD = re.compile(r"""(?<!\w)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|(?<!\.)(\. )(?=[A-Z]|#\d)""")
_LOG_INTRODUCTION = re.compile(r"(; [^;:]*)?:$")
_ALL_LINEARIZABLE = re.compile(r"all [\d,]+ operations( that did not fail \(of [\d,]+\))? could have run one at a time")
_HISTORY_GAP = re.compile(r"\(not checked: ([^()]+)\)")
_KEY_OF_CALL = re.compile(r" of key (.+?), from [\d.]+ ")
_JOBS_LATE = re.compile(r"(\. )?The missing jobs had not arrived.*")
_REPETITIONS = re.compile(r" \([\d,]+ times\)$")
_SIZES = re.compile(r" \([^()]* before, [^()]* after\)")
_FAILED_RESTART = re.compile(
    r"(?P<name>.+?) cannot (?P<cannot>.+?) after (kill -9|a power loss: (?P<lost>.+?))\. Its error: (?P<error>.*)"
)
_NUMBER = re.compile(r"(?<!status )(?<!code )\b\d+([.,]\d+)*")


def params(stored: dict[str, Any]) -> dict[str, Any]:
    """Return params.json in today's format. Raises ``ValueError``."""
    if format_of(stored) == FORMAT:
        return stored

    values = {"kind": "day" if "duration_scale" in stored else "run"} | stored
    if values["kind"] == "system":
        values["checker"] = _checker(stored)
    if _loses_power(stored):  # even seeds kept the unsynced files of the first start
        seed = stored.get("seed")
        values.setdefault("first_start", "ordinary" if isinstance(seed, int) and seed % 2 else "kept")
    return values


def _checker(params: dict[str, Any]) -> Any:
    match params.get("checker"):
        case None:
            return {"model": params.get("model"), "partition_by": "" if params.get("model") == "kv" else "key"}
        case {"model": str(model)} as checker:
            return checker | {"model": stable_name(model)}
        case damaged:
            return damaged


def _loses_power(params: dict[str, Any]) -> bool:
    faults = params.get("faults")
    return bool(params.get("lose_unsynced")) or (isinstance(faults, list) and "power-loss" in faults)


def code(stored: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return code.json in today's format."""
    return stored | {"wrappers": {path: _wrapper(fields) for path, fields in stored.get("wrappers", {}).items()}}


def wrapper_file(name: str, text: str) -> Any:
    """Return the description of a wrapper in today's format. Until 0.5.0, the file had only code."""
    if text.startswith("#"):
        return _wrapper(json.loads(text.splitlines()[0].removeprefix("#")))

    [paths] = re.findall(r"for path in (\[.*\]) if", text)
    fields = {"name": name, "paths": ast.literal_eval(paths)}
    if service := re.search(r"^module = import_file(.*)\nservice = (.*)", text, re.MULTILINE):
        file, module = ast.literal_eval(service[1])
        return _wrapper(fields | {"module": module, "file": file, "expression": service[2]})

    [module] = re.findall(r"^from (\S+) import", text, re.MULTILINE)
    return fields | {"module": module, "file": ""}


def _wrapper(fields: Any) -> Any:
    """Format 1 has the Python expression that gives the service."""
    match fields:
        case {"expression": str(expression)} if found := re.fullmatch(r"module\.(\w+)", expression):
            return fields | {"variable": found[1]}
        case {"expression": str(expression)} if found := re.fullmatch(r"pickle\.loads\((b.*)\)", expression):
            return fields | {"pickled": ast.literal_eval(found[1])}
    return fields


def versions(stored: dict[str, str]) -> dict[str, str]:
    """Return the versions of a simulated campaign. Until 0.5.0, they named the user's file by its absolute path."""
    return {re.sub(r"^the file /.*/", "the file ", name): value for name, value in stored.items()}


def campaign(stored: Any) -> Any:
    """Return the verdict.json of a campaign in today's format. It has no number, so missing keys show its age."""
    first_seeds: dict[str, Any] = {}  # by what the reasons with one cause have in common
    for lost in _objects(stored, "without_result"):
        lost.setdefault("like", first_seeds.setdefault(_NUMBER.sub("0", str(lost.get("reason"))), lost.get("seed")))
    for finding in _objects(stored, "crash_findings"):
        finding.setdefault("lost_files", [finding["lost"]] if finding.get("lost") else [])
    for key in ("retired_workloads", "retired_checks"):
        if isinstance(stored, dict) and isinstance(stored.get(key), dict):  # each name had the files of some tests
            stored[key] = list(stored[key])
    return stored


def _objects(stored: Any, key: str) -> list[dict[str, Any]]:
    items = stored.get(key) if isinstance(stored, dict) else None
    return [item for item in items if isinstance(item, dict)] if isinstance(items, list) else []


def result(content: bytes, params: Mapping[str, Any]) -> Result:
    """Return the verdict.json of the folder with this params.json. Raises ``ValidationError``."""
    if format_of(params) == FORMAT:
        return Result.model_validate_json(content)

    keys = _readable_keys(TypeAdapter(dict[str, Any]).validate_json(content))
    if "outlines" not in keys.model_fields_set:
        _recover_parts(keys)
    lacks_violations = keys.verdict == "invalid" and not keys.coded_violations
    if lacks_violations:
        keys.coded_violations = _violations(keys)
    _adopt_replaced_reason(keys)
    _code_warnings(keys)
    if not keys.fault_outcomes:
        keys.fault_outcomes = _fault_outcomes(keys)

    upgraded = Result.model_validate({name: value for name, value in keys if name in keys.model_fields_set})
    if lacks_violations:  # such a run has not stored when power was lost either
        upgraded.suspect_syncs()
    return upgraded


def for_page(result: Result, params: Mapping[str, Any], history: HistoryView, core: Sequence[Operation]) -> Result:
    """Return the result for a report. Format 1 may have the faults only in the history, and repeat its reason."""
    if format_of(params) == FORMAT:
        return result

    result = result.model_copy()
    if core:
        result.fault_context = faults_at(history.faults, core, history.origin).sentence
    if result.verdict == "unknown" and not result.coded_doubts:  # its reason quotes one of these, without saying which
        result.crashes = [text for text in result.crashes if text not in result.reason]
        result.problems = [text for text in result.problems if text not in result.reason]
        result.liveness = "" if result.liveness in result.reason else result.liveness
        result.progress = "" if result.progress in result.reason else result.progress
    if not result.faults:
        result.faults = Counter(fault.family for fault in history.faults)
        result.fault_outcomes = _fault_outcomes(result)
    return result


def _readable_keys(stored: dict[str, Any]) -> ResultKeys:
    """An adapter could give a key of ours another type, as in ``{"progress": 0.8}``. That must not cost the verdict."""
    ignored: dict[int | str, str] = {}
    while True:  # each round removes a key
        try:
            keys = ResultKeys.model_validate(stored)
            break
        except ValidationError as invalid:
            places = [error["loc"] for error in invalid.errors()]
            if any(place[0] in ("verdict", "core") for place in places):  # no output can do without these
                raise

        for holder, name in [_innermost_key(stored, place) for place in places]:
            holder.pop(name, None)
        ignored |= {place[0]: f"`{place[0]}` in verdict.json has a value of another type" for place in places}

    if ignored:
        keys.warnings = [*keys.warnings, *(f"{text}, which is ignored" for text in ignored.values())]
    return keys


def _innermost_key(stored: dict[str, Any], place: Sequence[int | str]) -> tuple[dict[Any, Any], int | str]:
    """Return the last key that exists on the way to a place, with the object that holds it."""
    found = stored, place[0]
    value: Any = stored
    for step in place:
        if isinstance(value, dict) and step in value:
            found = value, step
        elif not (isinstance(value, list) and isinstance(step, int) and step < len(value)):
            break
        value = value[step]
    return found


def _adopt_replaced_reason(result: ResultKeys) -> None:
    """An adapter could replace the reason. Enter it where the outputs look for one."""
    if result.verdict == "valid" and all(outline.text != result.reason for outline in result.outlines):
        result.outlines = [*result.outlines, Outline(text=result.reason, details=result.reason)]
    if result.verdict == "unknown" and result.coded_doubts and result.reason and result.reason not in result.doubts:
        result.doubts = [result.reason, *result.doubts]
        result.coded_doubts = [Problem(detail=result.reason), *result.coded_doubts]


def _code_warnings(result: ResultKeys) -> None:
    """Give each warning a code that still exists. Until 0.8.0 they had none, and missed faults had no hint."""
    has_hint = any(isinstance(hint, FaultsMissed) for hint in result.coded_hints)
    if result.verdict == "valid" and result.faults_missed and not has_hint:
        result.warnings = [*result.warnings, f"requested faults were not tested: {', '.join(result.faults_missed)}"]

    pairs = zip_longest(result.warnings, result.coded_warnings[: len(result.warnings)])
    result.coded_warnings = [code if isinstance(code, Suspicion) else OtherWarning(detail=text) for text, code in pairs]


def _fault_outcomes(result: ResultKeys) -> dict[str, dict[str, int]]:
    """Early releases have only notes on missed faults, and the families whose faults were all missed.

    A note does not name its family, so the totals are in a row of their own.
    """
    noted = sum("(missed: " in note for note in result.fault_notes)
    missed = max(noted, sum(result.faults.get(family, 0) for family in result.faults_missed))
    total = sum(result.faults.values())
    return {"": {"missed": missed, "tested": total - missed}} if total else {}


def _recover_parts(result: ResultKeys) -> None:
    """Fill in the keys that hold parts of sentences."""
    if "history_reason" not in result.model_fields_set:  # 0.7.0 and earlier
        _recover_loss(result)
    if "not_checked" not in result.model_fields_set:
        result.not_checked = list(_gaps(result))
    result.outlines = list(_outlines(result))


def _violations(result: ResultKeys) -> list[Violation]:
    """Return the violations of an invalid run of 0.9.0 or earlier, and fill in the keys of its crash findings."""
    findings = result.crash_images.findings if result.crash_images else []
    for finding in findings:
        _recover_finding(finding)

    found = [*_history_violations(result), *_failed_commands(result)]
    found += [finding.violation for finding in findings[:1]]
    found += map(_failed_restart, result.failed_restarts)
    failed_commands = [outcome.reason for outcome in (result.check, result.protocol) if outcome]
    is_known = bool(found) and result.reason in (*failed_commands, *result.failed_restarts)
    if not (is_known or findings or any(isinstance(violation, InvalidHistory) for violation in found)):
        anomaly = result.anomaly or result.violation_class
        kind = ReplicasDiffer if anomaly == NOT_DETERMINISTIC else OtherViolation
        return [kind(anomaly=anomaly, detail=result.reason), *found]
    return ranked(found)


def _history_violations(result: ResultKeys) -> Iterator[Violation]:
    if result.history_verdict != "invalid" and not (result.core or result.lost):
        return

    fates = [hint for hint in result.coded_hints if isinstance(hint, ProcessingStopped | JobsNotArrived)]
    is_about_jobs = bool(fates) and result.anomaly in (LOST_WRITE, "undercount")
    is_loss_first = is_about_jobs or (bool(result.lost) and result.anomaly in (LOST_WRITE, ""))
    if is_about_jobs:
        has_stopped = isinstance(fates[0], ProcessingStopped)
        detail = result.lost.partition(" are gone too: ")[2] if has_stopped else _JOBS_LATE.sub("", result.lost)
        yield MissingJobs(anomaly=result.anomaly, fate=fates[0], detail=detail, faults=result.faults_at_loss)
    elif result.lost:
        yield Loss(anomaly=LOST_WRITE, detail=result.lost, faults=result.faults_at_loss, is_first=is_loss_first)

    reason = (result.history_reason if is_loss_first else result.reason).removesuffix(f". {result.failed_control}")
    text = reason
    if not is_loss_first and reason.startswith(f"{result.violation_class} in "):
        text = reason.removeprefix(f"{result.violation_class} ")
    brief, details = _split(text)
    keys = {found[1] if (found := _KEY_OF_CALL.search(line)) else "" for line in result.contradiction}
    yield InvalidHistory(
        anomaly=result.anomaly or result.violation_class,
        operations=result.core,
        key=keys.pop() if len(keys) == 1 else "",
        reason=reason,
        brief=brief,
        details=details,
    )


def _failed_commands(result: ResultKeys) -> Iterator[Violation]:
    if (check := result.check) and check.verdict == "invalid":
        yield FailedCheck(detail=check.reason, at_s=None if check.failed_ns is None else check.failed_ns / 1e9)
    if (protocol := result.protocol) and protocol.verdict == "invalid":
        at_s = max((step.span_ns[1] / 1e9 for step in protocol.last_steps if step.span_ns), default=0)
        yield ImpossibleStep(detail=protocol.reason, at_s=at_s)


def _failed_restart(text: str) -> Violation:
    if found := _FAILED_RESTART.fullmatch(text):
        return FailedRestart.model_validate(found.groupdict(""))
    return OtherViolation(anomaly=FAILED_RESTART, detail=text)


def _recover_finding(finding: CrashFinding) -> None:
    finding.last_call = _REPETITIONS.sub("", finding.calls[-1]) if finding.calls else ""
    finding.lost_files = finding.lost.split("; ") if finding.lost else []
    finding.lost_summary = _SIZES.sub("", finding.lost)
    finding.error = finding.reason.partition(". Its error: ")[2]


def _split(text: str) -> tuple[str, str]:
    """Split a text at the first period that ends a sentence outside quotes."""
    stop = next((found for found in _QUOTED_OR_PERIOD.finditer(text) if found[1]), None)
    return (text, "") if stop is None else (text[: stop.start()], text[stop.end() :])


def first_sentence(text: str) -> tuple[str, str]:
    """Split a text after its first sentence. The clause that introduces a quoted log goes with that log."""
    line, newline, quoted = text.partition("\n")
    first, rest = _split(line)
    if quoted and not rest and first.endswith(":") and "; " in first:
        first, _, rest = first.rpartition("; ")
    return first.removesuffix(":"), f"{rest}{newline}{quoted}" if rest else quoted


def _recover_loss(result: ResultKeys) -> None:
    if result.lost:
        result.history_reason = result.reason.removeprefix(f"{result.lost}: ")
        clauses = (result.lost.partition(clause)[2] for clause in (", during: ", ", before: "))
        result.faults_at_loss = list(filter(None, clauses))


def _gaps(result: ResultKeys) -> Iterator[str]:
    if result.history_verdict == "valid":
        yield from _HISTORY_GAP.findall(result.history_reason or result.reason)
    if result.check and result.check.verdict == "valid":
        yield from result.check.not_checked


def _outlines(result: ResultKeys) -> Iterator[Outline]:
    if result.verdict == "valid" and result.reason.startswith(result.history_reason):
        reason = result.history_reason or result.reason
        usual = (f"{result.guarantee} holds", f"no violation of {result.guarantee}")
        is_usual = _ALL_LINEARIZABLE.match(reason) or (result.guarantee and reason.startswith(usual))
        yield Outline(text=result.reason, details="" if is_usual else reason)

    # A doubt without free text knows its parts from its code.
    doubts = [doubt.sentence(HARNESS_RUN) for doubt in result.coded_doubts if hasattr(doubt, "detail")]
    if result.verdict == "unknown" and not result.coded_doubts:
        doubts = [result.reason, *result.doubts]
    for text in doubts:
        is_in_reason = not result.coded_doubts and result.reason.endswith(text)
        yield _outline(text, is_listed=not is_in_reason)

    others = [*result.crashes, *result.problems] if result.verdict == "invalid" else []
    others += [note for note in result.fault_notes if "\n" in note]
    others += [result.adapter.headline] if result.adapter else []
    yield from map(_outline, others)


def _outline(text: str, *, is_listed: bool = True) -> Outline:
    summary, details = first_sentence(text)
    line, _, quoted = text.partition("\n")
    brief = _LOG_INTRODUCTION.sub("", line) if quoted else line
    return Outline(text=text, summary=summary, details=details, brief=brief if is_listed else "")
