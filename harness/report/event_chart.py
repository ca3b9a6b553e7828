"""Draws a few events and the faults around them on one time axis."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from linearizability.report.fault_intervals import Fault
from linearizability.shared_output.html_document import note
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.report.recorded_run import RecordedRun

MARGIN_SHARE = 0.1
MIN_BAR_PERCENT = 0.8


@dataclass(frozen=True)
class _Axis:
    start: int
    end: int

    def bar(self, start: int, end: int, color: str, css_class: str = "") -> Html:
        left, right = (100 * min(max((at - self.start) / (self.end - self.start), 0), 1) for at in (start, end))
        width = max(right - left, MIN_BAR_PERCENT)
        place = t'x="{left:.2f}%" width="{width:.2f}%" height="100%"'
        return html(t'<rect class="{css_class}" {place} style="fill:{color}"/>')


class Event(NamedTuple):
    label: str
    span_ns: tuple[int, int] | None
    remarks: Sequence[str] = ()
    is_failure: bool = False


def event_chart(run: RecordedRun, events: Sequence[Event], legend: str) -> Html:
    """Return ``EMPTY`` if no event has a time."""
    spans = [event.span_ns for event in events if event.span_ns]
    if not spans:
        return EMPTY
    faults = _faults_near(run, spans[0][0], spans[-1][1])
    start = min([spans[0][0], *(fault.start for fault in faults)])
    end = spans[-1][1]
    margin = max(round(MARGIN_SHARE * (end - start)), 1)
    axis = _Axis(start - margin, end + margin)
    instant = run.clock.instant

    rows = shades = EMPTY
    for fault in faults:
        until = fault.end_or(axis.end)
        color = run.family_colors[fault.family]
        times = f"{instant(fault.start)} to {'the end' if fault.end is None else instant(fault.end)}"
        rows += _row("fault", fault.description or fault.label, [times], axis.bar(fault.start, until, color))
        shades += axis.bar(fault.start, until, color, "shade")

    for label, span_ns, details, is_failure in events:
        remarks = list(details)
        bar = EMPTY
        if span_ns:
            remarks.insert(0, instant(span_ns[1]))
            bar = axis.bar(*span_ns, "var(--arrow)" if is_failure else "var(--ok)")
        rows += _row("stopped" if is_failure else "step", f"✗ {label}" if is_failure else label, remarks, shades + bar)
    return html(t'<div class="core-scroll"><ol class="step-chart">{rows}</ol></div>{note(legend)}')


def _faults_near(run: RecordedRun, start: int, end: int) -> list[Fault]:
    """Return the faults in an interval, or else the one that healed last before it."""
    started = [fault for fault in run.faults if fault.start <= end]
    during = [fault for fault in started if fault.end_or(end) >= start]
    return during or sorted(started, key=lambda fault: fault.end_or(end))[-1:]


def _row(css_class: str, label: str, remarks: list[str], bars: Html) -> Html:
    text = t"<p><b>{label}</b><br>{' · '.join(remarks)}</p>"
    return html(t'<li class="{css_class}">{text}<svg aria-hidden="true">{bars}</svg></li>')
