"""Renders the report section on a failure of a file's ``check``: its output, and its place among the faults."""

from linearizability.shared_output.html_document import note, section
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.report.crash_section import listing
from telegraft.harness.report.event_chart import Event, event_chart
from telegraft.harness.report.recorded_run import RecordedRun

LEGEND = (
    "Time runs to the right. The complaint arose between the two calls, and faults shade the time that they lasted."
)


def check_section(run: RecordedRun) -> Html:
    """Return ``EMPTY`` unless the command has failed."""
    outcome = run.verdict.check
    if outcome is None or outcome.failed_ns is None:
        return EMPTY

    end = "timed out" if outcome.status is None else f"ended with status {outcome.status}"
    body = note(f"The call shown here had node {outcome.node} as its HOST, and {end}.")
    for stream, lines in (("stdout", outcome.stdout), ("stderr", outcome.stderr)):
        if lines:
            body += listing(stream, lines)
    if outcome.passed_ns is not None:
        passed = Event("check last passed", (outcome.passed_ns, outcome.passed_ns))
        failed = Event("check failed", (outcome.failed_ns, outcome.failed_ns), is_failure=True)
        body += html(t"<h3>Its place among the faults</h3>") + event_chart(run, [passed, failed], LEGEND)
    return section("check", "Output of the check", body)
