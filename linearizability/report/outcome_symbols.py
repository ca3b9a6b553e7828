"""The endings of operations in reports, and their signs: a bar in the lanes and a point in the latency plot.

Theory of operation
-------------------
To a checker a refusal with a reason is a reply like any other. Readers want to see it, so *rejected* is an ending of
its own here, for reports that know which replies of their system are rejections. A call that was still open when the
recording ended is drawn like any other of unknown outcome: it may still happen.

The shapes carry the meaning; the colours repeat it. ok is solid, rejected is hollow, fail is cut by strokes, unknown
is open to the right because it may still happen.
"""

from __future__ import annotations

from enum import StrEnum


class Ending(StrEnum):
    """The ending of an operation, as the client knows it. The scripts know them by their order here."""

    OK = "ok"
    REJECTED = "rejected"  # answered: no, and why
    FAIL = "fail"  # certainly not done
    UNKNOWN = "unknown"  # may be done, now or later


IN_WORDS = {
    Ending.OK: "done and answered",
    Ending.REJECTED: "answered by the service: no, with a reason",
    Ending.FAIL: "certainly not done",
    Ending.UNKNOWN: "may have been done, or may still be",
}

_BARS = {
    Ending.OK: '<rect x="0" y="1" width="22" height="11" class="ok-fill"/>',
    Ending.REJECTED: '<rect x="1" y="2" width="20" height="9" class="rejected-line"/>',
    Ending.FAIL: (
        '<rect x="0" y="1" width="22" height="11" class="fail-fill"/><path d="M4 13 L10 0 M11 13 L17 0" class="cut"/>'
    ),
    Ending.UNKNOWN: '<path d="M15 2 H1 V11 H15 M15 0.5 L21 6.5 L15 12.5" class="unknown-line"/>',
}

_POINTS = {
    Ending.OK: '<circle cx="5.5" cy="5.5" r="3.2" class="ink-fill"/>',
    Ending.REJECTED: '<path d="M5.5 1 L10 5.5 L5.5 10 L1 5.5 z" class="ink-line"/>',
    Ending.FAIL: '<path d="M1.5 1.5 L9.5 9.5 M9.5 1.5 L1.5 9.5" class="ink-line"/>',
    Ending.UNKNOWN: '<path d="M5.5 1 L10.3 9.8 H0.7 z" class="ink-line"/>',
}


def bar(ending: Ending) -> str:
    return f'<svg class="swatch" viewBox="0 0 22 13" aria-hidden="true">{_BARS[ending]}</svg>'


def point(ending: Ending) -> str:
    return f'<svg class="dot" viewBox="0 0 11 11" aria-hidden="true">{_POINTS[ending]}</svg>'


def colour(slot_class: str) -> str:
    """A plain sample of a palette colour: ``fault-2``, ``kind-4``, ``node-0``."""
    sample = f'<rect width="11" height="11" class="{slot_class}"/>'
    return f'<svg class="dot" viewBox="0 0 11 11" aria-hidden="true">{sample}</svg>'


def line(width: float, dashes: str) -> str:
    """A sample of a line in the latency plot."""
    return (
        '<svg class="swatch" viewBox="0 0 22 13" aria-hidden="true">'
        f'<path d="M0 6.5 H22" class="ink-line" style="stroke-width:{width};stroke-dasharray:{dashes}"/></svg>'
    )
