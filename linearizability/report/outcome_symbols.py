"""The outcomes that reports distinguish, and their symbols in the per-client timeline and the latency plot.

To the checker a rejection is an ordinary response, but a report that can recognize rejections shows them separately. A
pending call is drawn as unknown. Shapes carry the meaning, and colors repeat it.
"""

from enum import StrEnum

from linearizability.shared_output.markup import Html, html


class DisplayOutcome(StrEnum):
    """An operation's outcome as displayed. The scripts rely on this order."""

    OK = "ok"
    REJECTED = "rejected"  # refused by the service, with a reason
    FAIL = "fail"  # certainly had no effect
    UNKNOWN = "unknown"  # may take effect, now or later


DESCRIPTIONS = {
    DisplayOutcome.OK: "succeeded",
    DisplayOutcome.REJECTED: "refused by the service, with a reason",
    DisplayOutcome.FAIL: "certainly had no effect",
    DisplayOutcome.UNKNOWN: "may have taken effect, or may still",
}

_BARS = {
    DisplayOutcome.OK: t'<rect x="0" y="1" width="22" height="11" class="ok-fill"/>',
    DisplayOutcome.REJECTED: t'<rect x="1" y="2" width="20" height="9" class="rejected-line"/>',
    DisplayOutcome.FAIL: (
        t'<rect x="0" y="1" width="22" height="11" class="fail-fill"/><path d="M4 13 L10 0 M11 13 L17 0" class="cut"/>'
    ),
    DisplayOutcome.UNKNOWN: t'<path d="M15 2 H1 V11 H15 M15 0.5 L21 6.5 L15 12.5" class="unknown-line"/>',
}

_POINTS = {
    DisplayOutcome.OK: t'<circle cx="5.5" cy="5.5" r="3.2" class="ink-fill"/>',
    DisplayOutcome.REJECTED: t'<path d="M5.5 1 L10 5.5 L5.5 10 L1 5.5 z" class="ink-line"/>',
    DisplayOutcome.FAIL: t'<path d="M1.5 1.5 L9.5 9.5 M9.5 1.5 L1.5 9.5" class="ink-line"/>',
    DisplayOutcome.UNKNOWN: t'<path d="M5.5 1 L10.3 9.8 H0.7 z" class="ink-line"/>',
}


def bar(outcome: DisplayOutcome) -> Html:
    """Return the legend symbol of an outcome in the per-client timeline."""
    return html(t'<svg class="swatch" viewBox="0 0 22 13" aria-hidden="true">{_BARS[outcome]}</svg>')


def point(outcome: DisplayOutcome) -> Html:
    """Return the legend symbol of an outcome in the latency plot."""
    return html(t'<svg class="dot" viewBox="0 0 11 11" aria-hidden="true">{_POINTS[outcome]}</svg>')


def swatch(color: str) -> Html:
    """Return a small square of a CSS color."""
    return html(t'<svg class="dot" aria-hidden="true"><rect width="11" height="11" style="fill:{color}"/></svg>')


def line(width: float, dashes: str) -> Html:
    """Return a legend sample of a line in the latency plot."""
    return html(
        t'<svg class="swatch" viewBox="0 0 22 13" aria-hidden="true">'
        t'<path d="M0 6.5 H22" class="ink-line" style="stroke-width:{width};stroke-dasharray:{dashes}"/></svg>'
    )
