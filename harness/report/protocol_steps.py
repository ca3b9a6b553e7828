"""Renders the report section on the logged steps, which draws the last ones and their faults on one time axis."""

from linearizability.shared_output.formatting import escaped
from linearizability.shared_output.html_document import note, section
from telegraft.harness.report.event_chart import Event, event_chart
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.harness.verdict.result_keys import ProtocolOutcome


def protocol_steps(run: RecordedRun) -> str:
    """Return "" if the run has no ``protocol``."""
    outcome = run.verdict.protocol
    if outcome is None:
        return ""
    reason = f'<p class="reason">{outcome.verdict.capitalize()}: {escaped(outcome.reason)}</p>'
    heading = "Impossible step" if outcome.verdict == "invalid" else "Steps"
    return section("protocol", heading, reason + _drawing(run, outcome) + "".join(map(note, outcome.details)))


def _drawing(run: RecordedRun, outcome: ProtocolOutcome) -> str:
    events = [Event(str(step), step.span_ns, step.changes, step.line == outcome.line) for step in outcome.last_steps]
    legend = "Time runs to the right. Each line was written within its bar, and faults shade the time that they lasted."
    return event_chart(run, events, legend)
