"""Writes the report section on the findings of crash images, for a run and for a campaign."""

from collections.abc import Iterable, Sequence

from linearizability.report.sections import copyable
from linearizability.shared_output.formatting import escaped, prose
from linearizability.shared_output.html_document import block, note, section
from telegraft.harness.report.crash_findings import ATTACH, ShownFinding, reminders
from telegraft.harness.verdict.result_keys import CrashOutcome


def crash_section(findings: Sequence[ShownFinding], notes: Iterable[str]) -> str:
    """Render the section, or return "" without findings."""
    html = "".join(_finding(number, finding) for number, finding in enumerate(findings, 1))
    if any(finding.image for finding in findings):
        html += _paragraph(ATTACH)
    return html and section("crash-images", "Findings", "".join(map(_paragraph, notes)) + html)


def covered_section(outcome: CrashOutcome | None) -> str:
    """Render the kinds of file calls that a valid verdict covers, or return "" without any."""
    if not outcome or not outcome.call_kinds:
        return ""
    html = "".join(map(_paragraph, reminders(outcome)))
    if outcome.rare_calls:
        html += listing("Rare calls, rarest first; # is the varying part of a name", outcome.rare_calls)
    if others := [kind for kind in outcome.call_kinds if kind not in outcome.rare_calls]:
        label = "Other calls" if outcome.rare_calls else "Kinds of calls; # is the varying part of a name"
        html += listing(label, others)
    return section("file-calls", "File calls covered", html)


def _finding(number: int, finding: ShownFinding) -> str:
    html = f"<h3>{number}. {escaped(finding.heading)}</h3>"
    html += f'<p class="reason">{escaped(finding.reason)}</p>'  # it may quote a node's log, with backticks of its own
    html += _paragraph(finding.state)
    html += "".join(listing(label, lines) for label, lines in finding.listings().items())
    if not finding.image:
        return html + note("The image was not kept. Repeat the run to get one.")
    html += f'<p class="reason">The image is in {escaped(finding.image)}. {prose(finding.start_note)}</p>'
    return html + copyable("", f"start-{number}", finding.start)


def _paragraph(text: str) -> str:
    return f'<p class="reason">{prose(text)}</p>'


def listing(label: str, lines: list[str]) -> str:
    text = block("\n".join(lines))
    return f'<details open class="listing"><summary>{label}</summary><pre>{text}</pre></details>'
