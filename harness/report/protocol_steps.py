"""Renders the report section on the logged steps, which draws the last ones and their faults on one time axis."""

from linearizability.shared_output.html_document import note, section
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.report.event_chart import Event, event_chart
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.harness.verdict.result_keys import ProtocolOutcome


def protocol_steps(run: RecordedRun) -> Html:
    """Return ``EMPTY`` if the run has no ``protocol``."""
    outcome = run.verdict.protocol
    if outcome is None:
        return EMPTY
    reason = html(t'<p class="reason">{outcome.verdict.capitalize()}: {outcome.reason}</p>')
    heading = "Impossible step" if outcome.verdict == "invalid" else "Steps"
    return section("protocol", heading, reason, _drawing(run, outcome), map(note, outcome.details))


def _drawing(run: RecordedRun, outcome: ProtocolOutcome) -> Html:
    events = [Event(str(step), step.span_ns, step.changes, step.line == outcome.line) for step in outcome.last_steps]
    legend = "Time runs to the right. Each line was written within its bar, and faults shade the time that they lasted."
    return event_chart(run, events, legend)
