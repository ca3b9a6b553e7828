"""Draws a cycle of dependencies between transactions, as SVG and as plain text, with one sentence for each edge.

The transactions form a column, and the last edge leads back to the top, so the drawing fits a phone.
"""

from collections.abc import Sequence

from linearizability.models.transactions.levels import CALL_PREFIX, SEQUENTIAL, transaction_name
from linearizability.shared_output.formatting import plural, visible
from linearizability.shared_output.html_document import note
from linearizability.shared_output.markup import EMPTY, Html, html
from linearizability.verdict import Case, Dependency

MAX_EDGES = 40
"""Of a longer cycle, the middle is left out."""

MAX_CASES = 6
"""The cases drawn in a terminal, and expanded at first on a page."""

ABOUT_CASES = (
    "No read shows the order of some writes. Every order falls under one of these cases, and each has a cycle."
)

LEGEND = (
    "Each one must come before the next, so no serial order fits them all. ww: the next one wrote after it. "
    "wr: the next one saw its write. rw: it did not see the next one’s write."
)


def name_prefix(guarantee: str) -> str:
    """Return what precedes an operation's index in the explanation of a cycle that violates ``guarantee``."""
    return CALL_PREFIX if guarantee == SEQUENTIAL.noun else "T"


def _shown(cycle: Sequence[Dependency]) -> Sequence[Dependency]:
    if len(cycle) <= MAX_EDGES:
        return cycle
    omitted = cycle[MAX_EDGES - 2 : -1]
    gap = Dependency(omitted[0].source, omitted[-1].target, "...", f"{len(omitted):,} edges are not shown.")
    return [*cycle[: MAX_EDGES - 2], gap, cycle[-1]]


def _heading(number: int, case: Case) -> str:
    return f"Case {number}: if {case.assumption}" if case.cycle else f"Other cases: {case.assumption}."


def cycle_lines(cycle: Sequence[Dependency], cases: Sequence[Case] = (), guarantee: str = "") -> list[str]:
    """Return the lines that draw the ``cases`` in a terminal, or else the cycle; [] if it is empty."""
    prefix = name_prefix(guarantee)
    if not cases:
        return _lines(cycle, prefix)
    lines = [ABOUT_CASES]
    for number, case in enumerate(cases[:MAX_CASES], 1):
        lines += ["", visible(_heading(number, case)), *_lines(case.cycle, prefix)]
    if len(cases) > MAX_CASES:
        lines += ["", f"The HTML report and the JSON have all {len(cases)} cases."]
    return lines


def _lines(cycle: Sequence[Dependency], prefix: str) -> list[str]:
    lines: list[str] = []
    for edge in _shown(cycle):
        source = transaction_name(prefix, edge.source)
        lines += [f"{'|  ' if lines else '+->'} {source}", f"|    | {edge.kind}: {visible(edge.sentence)}"]
        lines.append("|    v")
    return [*lines[:-1], "+----+"] if lines else []


def cycle_html(cycle: Sequence[Dependency], cases: Sequence[Case] = (), guarantee: str = "") -> Html:
    """Return the drawing of the ``cases``, or else of the cycle, with a legend."""
    if not cycle:
        return EMPTY
    prefix = name_prefix(guarantee)
    first = cycle[0].source
    meaning = "stands for the initial value" if first < 0 else f"is operation #{first}"
    legend = note(LEGEND if prefix == CALL_PREFIX else f"{LEGEND} {transaction_name(prefix, first)} {meaning}.")
    if not cases:
        return _html(cycle, prefix) + legend
    drawn = [t"<p><b>{_heading(at, case)}</b></p>{_html(case.cycle, prefix)}" for at, case in enumerate(cases, 1)]
    body = html(t"<p>{ABOUT_CASES}</p>{drawn[:MAX_CASES]}")
    if rest := drawn[MAX_CASES:]:
        body += html(t"<details><summary>{plural(len(rest), 'more case')}</summary>{rest}</details>")
    return body + legend


def _html(cycle: Sequence[Dependency], prefix: str) -> Html:
    """Return a cycle as a list with one row for each edge: a piece of the drawing, and its sentence beside it."""
    edges = _shown(cycle)
    items = []
    for position, edge in enumerate(edges):
        source = transaction_name(prefix, edge.source)
        is_first = position == 0
        is_last = position == len(edges) - 1
        # Rows grow with their sentences, so the vertical lines end at percentages of the height.
        back = t'<line x1="6" y1="{15 if is_first else 0}" x2="6" y2="100%"/>'
        entry = t'<path d="M5 15 H20"/><path class="head" d="M18 10 l10 5 l-10 5 z"/>' if is_first else EMPTY
        foot = t'<path d="M5 -1 H69"/>' if is_last else t'<path class="head" d="M63 -10 l5 10 l5 -10 z"/>'
        items.append(
            t'<li><svg role="img" aria-label="{source} precedes {transaction_name(prefix, edge.target)}">'
            t'{back}<line x1="68" y1="29" x2="68" y2="100%"/>{entry}<svg y="100%">{foot}</svg>'
            t'<rect x="28" y="1" width="80" height="28" rx="6"/><text x="68" y="20">{source}</text></svg>'
            t"<p><b>{edge.kind}</b> {edge.sentence}</p></li>"
        )
    return html(t'<ol class="cycle">{items}</ol>') if cycle else EMPTY
