"""Renders the report section with the evidence for each violation that no other section shows."""

from linearizability.shared_output.html_document import section, sentence
from linearizability.shared_output.markup import Html, html
from telegraft.harness.cluster.topology import short_name
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.harness.verdict.found_violations import proof_in
from telegraft.harness.verdict.violations import (
    DIGEST_MISMATCH,
    FAILED_CHECK,
    IMPOSSIBLE_STEP,
    CrashImage,
    FailedRestart,
    InvalidHistory,
    Loss,
    TwoLeaders,
    Violation,
)

FILES = {"wrong-delivery": "listeners.jsonl", "authentication-bypass": "sessions.jsonl"}
"""The file of a run that has all the observations of a check, by the anomaly that it finds."""


def evidence_section(run: RecordedRun) -> Html:
    """Return ``EMPTY`` if other sections show all violations."""
    violations = run.verdict.coded_violations if run.verdict.verdict == "invalid" else []
    entries = (_entry(run, violation) for violation in violations if not _has_own_section(run, violation))
    return section("evidence", "Evidence", entries)


def code_list(lines: list[str]) -> Html:
    items = html(t"<li><code>{line}</code></li>" for line in lines)
    return items and html(t'<ol class="steps">{items}</ol>')


def _has_own_section(run: RecordedRun, violation: Violation) -> bool:
    if isinstance(violation, InvalidHistory):
        return not _lines(run, violation)  # which are requests outside the history
    if isinstance(violation, Loss | CrashImage):
        return True
    return violation.anomaly in (FAILED_CHECK, DIGEST_MISMATCH, IMPOSSIBLE_STEP)


def _entry(run: RecordedRun, violation: Violation) -> Html:
    body = html(t"<h3>{sentence(violation.title).removesuffix('.')}</h3>")
    if lines := _lines(run, violation):
        body += code_list(list(map(run.with_names, lines)))
    else:  # its sentence quotes all that was seen
        body += html(t'<p class="reason">{sentence(run.with_names(violation.summary))}</p>')

    file = FILES.get(violation.anomaly)
    if file is None and violation.node is not None:
        file = f"nodes/{short_name(violation.node, run.verdict.node_names)}.log"
    if file and (run.folder / file).is_file():
        body += html(t'<p class="note">The full record is in <code>{run.relocation.location / file}</code>.</p>')
    return body


def _lines(run: RecordedRun, violation: Violation) -> list[str]:
    if isinstance(violation, FailedRestart):
        seen = {"discarded": violation.lost, "its error": violation.error, "a client's error": violation.answer}
        return [f"{violation.name}, {label}: {text}" for label, text in seen.items() if text]
    if not isinstance(violation, TwoLeaders):
        return run.verdict.evidence if violation is proof_in(run.verdict.coded_violations) else violation.evidence
    return [
        f"at {run.clock.instant(leader.start)}, node {leader.node} reported that it led term {leader.term}"
        for leader in run.leaders
        if leader.term == violation.term
    ]
