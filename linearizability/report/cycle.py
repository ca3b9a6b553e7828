"""Draws a cycle of dependencies between transactions, as SVG and as plain text, with one sentence for each edge.

The transactions form a column, and the last edge leads back to the top, so the drawing fits a phone.
"""

from __future__ import annotations

from collections.abc import Sequence

from linearizability.report.formatting import escaped, visible
from linearizability.report.html_document import note
from linearizability.verdict import Dependency

MAX_EDGES = 40
"""Of a longer cycle, the middle is left out."""

LEGEND = (
    "Each transaction must come before the next, so no order fits them all. ww: the next one wrote after it. "
    "wr: the next one saw its write. rw: it did not see the next one’s write. T12 is operation #12."
)


def _shown(cycle: Sequence[Dependency]) -> Sequence[Dependency]:
    if len(cycle) <= MAX_EDGES:
        return cycle
    omitted = cycle[MAX_EDGES - 2 : -1]
    gap = Dependency(omitted[0].source, omitted[-1].target, "...", f"{len(omitted):,} edges are not shown.")
    return [*cycle[: MAX_EDGES - 2], gap, cycle[-1]]


def cycle_lines(cycle: Sequence[Dependency]) -> list[str]:
    """Return the lines that draw a cycle in a terminal; [] if it is empty."""
    lines: list[str] = []
    for edge in _shown(cycle):
        lines += [f"{'|  ' if lines else '+->'} T{edge.source}", f"|    | {edge.kind}: {visible(edge.sentence)}"]
        lines.append("|    v")
    return [*lines[:-1], "+----+"] if lines else []


def cycle_html(cycle: Sequence[Dependency]) -> str:
    """Return a cycle as a list with one row for each edge: a piece of the drawing, and its sentence beside it."""
    edges = _shown(cycle)
    items = []
    for position, edge in enumerate(edges):
        is_first = position == 0
        is_last = position == len(edges) - 1
        # Rows grow with their sentences, so the vertical lines end at percentages of the height.
        shapes = (
            f'<line x1="6" y1="{15 if is_first else 0}" x2="6" y2="100%"/><line x1="68" y1="29" x2="68" y2="100%"/>'
        )
        if is_first:
            shapes += '<path d="M5 15 H20"/><path class="head" d="M18 10 l10 5 l-10 5 z"/>'
        foot = '<path d="M5 -1 H69"/>' if is_last else '<path class="head" d="M63 -10 l5 10 l5 -10 z"/>'
        items.append(
            f'<li><svg role="img" aria-label="T{edge.source} precedes T{edge.target}">{shapes}'
            f'<svg y="100%">{foot}</svg><rect x="28" y="1" width="80" height="28" rx="6"/>'
            f'<text x="68" y="20">T{edge.source}</text></svg>'
            f"<p><b>{escaped(edge.kind)}</b> {escaped(edge.sentence)}</p></li>"
        )
    return f'<ol class="cycle">{"".join(items)}</ol>{note(LEGEND)}' if cycle else ""
