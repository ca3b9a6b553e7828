"""Recovers what earlier releases stored only inside sentences. No other module may parse a sentence of ours.

The wording of those releases can no longer change, so the patterns here never have to follow today's.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from harness.report.remarks import HARNESS_RUN
from harness.report.result_keys import Outline

if TYPE_CHECKING:
    from harness.report.result import Result

_QUOTED_OR_PERIOD = re.compile(r"""(?<!\w)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|(?<!\.)(\. )(?=[A-Z]|#\d)""")
_LOG_INTRODUCTION = re.compile(r"(; [^;:]*)?:$")
_ALL_LINEARIZABLE = re.compile(r"all [\d,]+ operations( that did not fail \(of [\d,]+\))? could have run one at a time")
_HISTORY_GAP = re.compile(r"\(not checked: ([^()]+)\)")
_NUMBER = re.compile(r"(?<!status )(?<!code )\b\d+([.,]\d+)*")


def upgrade(result: Result) -> None:
    """Fill in the keys that the release which wrote this result did not have."""
    if "history_reason" not in result.model_fields_set:  # 0.7.0 and earlier
        _recover_loss(result)
    if "not_checked" not in result.model_fields_set:
        result.not_checked = list(_gaps(result))
    result.outlines = list(_outlines(result))


def missed_faults(notes: Iterable[str]) -> int:
    """Count the missed faults of a run without ``fault_outcomes``."""
    return sum("(missed: " in note for note in notes)


def kind_of_reason(reason: str) -> str:
    """Return what the reasons of a campaign's unknown seeds have in common, if they have the same cause."""
    return _NUMBER.sub("0", reason)


def first_sentence(text: str) -> tuple[str, str]:
    """Split a text after its first sentence. The clause that introduces a quoted log goes with that log."""
    line, newline, quoted = text.partition("\n")
    stop = next((found for found in _QUOTED_OR_PERIOD.finditer(line) if found[1]), None)
    first, rest = (line, "") if stop is None else (line[: stop.start()], line[stop.end() :])
    if quoted and not rest and first.endswith(":") and "; " in first:
        first, _, rest = first.rpartition("; ")
    return first.removesuffix(":"), f"{rest}{newline}{quoted}" if rest else quoted


def _recover_loss(result: Result) -> None:
    if result.lost:
        result.history_reason = result.reason.removeprefix(f"{result.lost}: ")
        clauses = (result.lost.partition(clause)[2] for clause in (", during: ", ", before: "))
        result.faults_at_loss = list(filter(None, clauses))


def _gaps(result: Result) -> Iterator[str]:
    if result.history_verdict == "valid":
        yield from _HISTORY_GAP.findall(result.history_reason or result.reason)
    if result.check and result.check.verdict == "valid":
        yield from result.check.not_checked


def _outlines(result: Result) -> Iterator[Outline]:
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
