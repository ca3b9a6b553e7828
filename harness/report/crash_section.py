"""Writes the report section on the findings of crash images, for a run and for a campaign."""

from collections.abc import Iterable, Sequence

from linearizability.report.sections import copyable
from linearizability.shared_output.html_document import note, section
from linearizability.shared_output.markup import EMPTY, Html, block, html, prose
from telegraft.harness.report.crash_findings import ATTACH, ShownFinding, reminders
from telegraft.harness.verdict.result_keys import CrashOutcome


def crash_section(findings: Sequence[ShownFinding], notes: Iterable[str]) -> Html:
    """Render the section, or return ``EMPTY`` without findings."""
    body = html(_finding(number, finding) for number, finding in enumerate(findings, 1))
    if any(finding.image for finding in findings):
        body += _paragraph(ATTACH)
    return body and section("crash-images", "Findings", map(_paragraph, notes), body)


def covered_section(outcome: CrashOutcome | None) -> Html:
    """Render the kinds of file calls that a valid verdict covers, or return ``EMPTY`` without any."""
    if not outcome or not outcome.call_kinds:
        return EMPTY
    body = html(map(_paragraph, reminders(outcome)))
    if outcome.rare_calls:
        body += listing("Rare calls, rarest first; # is the varying part of a name", outcome.rare_calls)
    if others := [kind for kind in outcome.call_kinds if kind not in outcome.rare_calls]:
        label = "Other calls" if outcome.rare_calls else "Kinds of calls; # is the varying part of a name"
        body += listing(label, others)
    return section("file-calls", "File calls covered", body)


def _finding(number: int, finding: ShownFinding) -> Html:
    body = html(t"<h3>{number}. {finding.heading}</h3>")
    body += html(t'<p class="reason">{finding.reason}</p>')  # it may quote a node's log, with backticks of its own
    body += _paragraph(finding.state)
    body += html(listing(label, lines) for label, lines in finding.listings().items())
    if not finding.image:
        return body + note("The image was not kept. Repeat the run to get one.")
    body += html(t'<p class="reason">The image is in {finding.image}. {prose(finding.start_note)}</p>')
    return body + copyable("", f"start-{number}", finding.start)


def _paragraph(text: str) -> Html:
    return html(t'<p class="reason">{prose(text)}</p>')


def listing(label: str, lines: list[str]) -> Html:
    text = block("\n".join(lines))
    return html(t'<details open class="listing"><summary>{label}</summary><pre>{text}</pre></details>')
