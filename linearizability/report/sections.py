"""Builds the sections that the reports of a check and of a fault-injection run share.

Everything that explains the verdict (banner, contradiction, tables) is plain HTML and SVG, complete without a script.
The charts are drawn on canvases by ``assets/*.js`` from JSON, because the DOM cannot hold 100,000 operations.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from math import ceil
from string import Template
from typing import Any

from linearizability.report import outcome_symbols
from linearizability.report.contradiction import Contradiction, Row
from linearizability.report.fault_intervals import strips
from linearizability.report.formatting import count, escaped
from linearizability.report.history_view import HistoryView
from linearizability.report.html_document import (
    Column,
    Html,
    asset,
    block,
    document,
    note,
    section,
    sentence,
    stylesheet,
    table,
)
from linearizability.report.log_length_plot import Stairs
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.palette import family_slots, kind_slots, node_slots

SCRIPTS = ("copy.js", "tables.js", "model.js", "draw.js", "lanes.js", "plots.js", "staircase.js", "report.js")
"""The script's parts, in dependency order."""

QUANTILE_LINES = (("p50", 2.2, "none"), ("p95", 1.8, "7 3"), ("p99", 1.5, "2 3"), ("max", 0.9, "none"))
"""Name, width and dash pattern of each quantile line; must match assets/plots.js."""

LISTED = 400
"""The maximum number of options in a filter. The search finds the others."""

NO_SCRIPT = f"<noscript>{note('These charts need JavaScript. The rest of this page works without it.')}</noscript>"

STAIRCASE = (
    '<div id="stairs-section"><h3>Length of the log</h3><div class="key">'
    '<label>log <select id="stairs-log">{options}</select></label>'
    '<span class="nowrap"><span class="sample certain"></span>certainly written</span>'
    '<span class="nowrap"><span class="sample possible"></span>possibly written</span>'
    '{impossible}<span class="nowrap">━ seen by a read, while it ran</span></div>'
    '<canvas id="staircase" tabindex="0" aria-label="Length of the log over time, and the lengths that reads saw">'
    "</canvas></div>"
)

IMPOSSIBLE = '<span class="nowrap"><span class="sample impossible"></span>impossible: the contradiction</span>'

ABOUT_LOGS = (
    "<div><h3>Length of the log</h3><p>The lower line is the length that responses had confirmed by that time. The "
    "upper line is the greatest possible length, given the appends requested and later reads. The true length is "
    "between them. {impossible}A read is a dark line at the length that it observed, over its duration.</p></div>"
)

ABOUT_IMPOSSIBLE = "Where the first lies above the second, no length is possible: that is the contradiction. "

_SIGNS = {
    "valid": '<circle cx="15" cy="15" r="13" fill="none" stroke="currentColor" stroke-width="2.2"/>'
    '<path d="M9 15.5 L13.4 20 L21.5 10.8" fill="none" stroke="currentColor" stroke-width="2.6"/>',
    "invalid": '<path d="M10 2 H20 L28 10 V20 L20 28 H10 L2 20 V10 z" fill="none" stroke="currentColor" '
    'stroke-width="2.2"/><path d="M10.5 10.5 L19.5 19.5 M19.5 10.5 L10.5 19.5" stroke="currentColor" '
    'stroke-width="2.6"/>',
    "unknown": '<circle cx="15" cy="15" r="13" fill="none" stroke="currentColor" stroke-width="2.2" '
    'stroke-dasharray="5 3"/><path d="M11 12 a4 4 0 1 1 5.6 3.6 c-1.2 .7 -1.6 1.4 -1.6 2.6 M15 21.6 v.6" fill="none" '
    'stroke="currentColor" stroke-width="2.4" stroke-linecap="round"/>',
}


QUANTILES = (0.50, 0.95, 0.99, 1.00)
"""The same quantiles as in Jepsen's latency plots."""

FAULTS_LISTED = 1000
"""The maximum number of rows in the table of faults."""


def script() -> str:
    """Return the report's script: all its parts in one function scope."""
    return '(() => {\n"use strict";\n' + "\n".join(asset(name) for name in SCRIPTS) + "})();\n"


def page(*, title: str, brand: str, name: str, main: str, made_from: str, data: Any) -> str:
    """Return a complete report. ``main`` and ``made_from`` are HTML; ``data`` is the JSON input of the charts."""
    style = stylesheet("report.css")
    return document(title, brand, main, name=name, footer=made_from, style=style, script=script(), data=data)


def banner(verdict: str, headline: str, statements: Iterable[str], facts: Iterable[tuple[str, str]], rest: str) -> str:
    """Return the verdict banner: a headline, statements, labeled counts, and the HTML ``rest``."""
    return (
        f'<section class="banner {verdict}" id="verdict"><h1>'
        f'<svg class="sign" viewBox="0 0 30 30" aria-hidden="true">{_SIGNS[verdict]}</svg>'
        f"<span>{escaped(headline)}</span></h1>"
        + "".join(statement(words) for words in statements)
        + '<dl class="facts">'
        + "".join(f"<div><dt>{escaped(name)}</dt><dd>{escaped(value)}</dd></div>" for name, value in facts)
        + f"</dl>{rest}</section>"
    )


def copyable(caption: str, identity: str, words: str) -> str:
    """Return a command with a copy button."""
    named = f'<span class="caption">{escaped(caption)}</span>' if caption else ""
    return f'<div class="replay">{named}<code id="{identity}">{escaped(words)}</code>{copy_button(identity)}</div>'


def copy_button(identity: str) -> str:
    return f'<button type="button" class="needs-script" data-copies="{identity}">copy</button>'


def statement(words: str) -> str:
    """Return one statement of the banner, with all but its first line collapsed."""
    first, _, rest = words.strip().partition("\n")
    if not rest:
        return f'<p class="more">{escaped(sentence(first))}</p>'
    return f'<details class="more"><summary>{escaped(first)}</summary><pre>{block(rest)}</pre></details>'


def contradiction(recording: HistoryView, rows: Sequence[Row], details: str, rest: str = "") -> str:
    """Return the section that draws the contradiction, followed by the text ``details`` and the HTML ``rest``."""
    drawing = Contradiction(rows, recording.clock)
    bands = strips(recording.faults, recording.leaders, (drawing.start, drawing.until), recording.ticks(recording.end))
    plain = "\n".join(drawing.text_lines())
    reason = f'<p class="reason">{escaped(sentence(details))}</p>' if details else ""
    return section(
        "contradiction",
        "The contradiction",
        f'<div class="core-scroll">{drawing.svg(bands)}{drawing.html_list(bands)}</div>{reason}{rest}'
        f"<details><summary>The same as plain text</summary><pre>{block(plain)}</pre></details>",
    )


def timeline(recording: HistoryView, logs: Sequence[Stairs], has_core: bool) -> str:
    """Return the controls and canvases of the charts, including the length of ``logs``."""
    if not recording.operations:
        return note("There is nothing to draw: no operation was recorded.")
    endings, kinds = recording.endings, recording.kinds
    has_crossing = any(stairs.crosses for stairs in logs)
    return NO_SCRIPT + Template(asset("timeline.html")).substitute(
        outcomes="".join(
            _chip("outcome", list(DisplayOutcome).index(e), outcome_symbols.bar(e), e.value) for e in endings
        ),
        kinds="".join(
            _chip("kind", i, outcome_symbols.swatch(f"kind-{slot}"), kind)
            for i, (kind, slot) in enumerate(zip(kinds, kind_slots(len(kinds)), strict=True))
        ),
        group=escaped(recording.group),
        group_hidden="" if recording.groups else " hidden",
        groups=_options(recording.groups),
        lanes=_options(recording.lanes),
        searched=escaped(recording.searched),
        jump='<button type="button" id="to-core">contradiction</button>' if has_core else "",
        shapes="".join(f'<span class="nowrap">{outcome_symbols.point(e)}{e.value}</span>' for e in endings)
        + '<span class="soft">color: kind, as in the filter above</span>',
        quantiles="".join(
            f'<span class="nowrap">{outcome_symbols.line(width, dashes)}{name}</span>'
            for name, width, dashes in QUANTILE_LINES
        ),
        bars="".join(f'<span class="nowrap">{outcome_symbols.bar(e)}{e.value}</span>' for e in endings)
        + "<span>completed operations per "
        + f"{'second' if recording.clock.tick_ns else f'1,000 {recording.clock.unit}s'}</span>",
        staircase=STAIRCASE.format(
            options=_options([stairs.name for stairs in logs]), impossible=IMPOSSIBLE if has_crossing else ""
        )
        if logs
        else "",
    )


def _options(words: Sequence[str]) -> str:
    return "".join(f'<option value="{i}">{escaped(word)}</option>' for i, word in enumerate(words[:LISTED]))


def _chip(group: str, number: int, sample: str, words: str) -> str:
    box = f'<input type="checkbox" name="{group}" value="{number}" checked>'
    return f'<label class="chip">{box}{sample}{escaped(words)}</label>'


def legend(recording: HistoryView, logs: Sequence[Stairs], has_core: bool) -> str:
    """Return the legend of the charts that the page contains."""
    bars = "".join(
        f"<li>{outcome_symbols.bar(o)}<b>{o.value}</b>: {outcome_symbols.DESCRIPTIONS[o]}</li>"
        for o in recording.endings
    )
    points = "".join(f"<li>{outcome_symbols.point(o)}{o.value}</li>" for o in recording.endings)
    families = "".join(
        f"<li>{outcome_symbols.swatch(f'fault-{slot}')}{escaped(family)}</li>"
        for family, slot in family_slots(fault.family for fault in recording.faults).items()
    )
    nodes = "".join(
        f"<li>{outcome_symbols.swatch(f'node-{slot}')}node {escaped(node)} leads</li>"
        for node, slot in node_slots(leader.node for leader in recording.leaders).items()
    )
    about_crossing = ABOUT_IMPOSSIBLE if any(stairs.crosses for stairs in logs) else ""
    about_logs = ABOUT_LOGS.format(impossible=about_crossing) if logs else ""
    families = f"<ul>{families}</ul>" if families else "<p>None in this run.</p>"
    nodes = f"<ul>{nodes}</ul>" if nodes else "<p>None was observed.</p>"
    return (
        '<div class="legend">'
        f"<div><h3>Bars: one operation each</h3><ul>{bars}</ul></div>"
        "<div><h3>Time</h3><p>A bar runs from the request to the response. The operation must appear to take effect "
        "at one instant in between. An unknown operation may take effect at any time after its request; its bar is "
        "open where the client timed out. Where bars are too dense, each column of pixels shows its worst outcome, "
        "and failures are taller than successes.</p></div>"
        "<div><h3>Clients</h3><p>Each client has a lane. After an unknown outcome a client continues under a new "
        "process number, as in Jepsen’s histories, and keeps its lane."
        f"{' Operations of the contradiction are framed and flagged.' if has_core else ''}</p></div>"
        f"<div><h3>Points of the latency plot</h3><ul>{points}</ul><p>Latency by call time, on a log scale. "
        "Quantile lines cover operations with a response; an unknown operation is plotted at the time that its "
        "client waited.</p></div>"
        f"<div><h3>Faults</h3>{families}<p>Each fault has a strip "
        "above the lanes and shades every chart while it lasts. A strip that fades out was never healed.</p></div>"
        f"<div><h3>Leaders</h3>{nodes}<p>The strip names node and term as "
        "last observed; a dotted line crosses every chart where they change, and every other term is shaded a little."
        f"</p></div>{about_logs}</div>"
    )


def quantile(ascending: Sequence[int], share: float) -> int | None:
    """Return the nearest-rank quantile of sorted values; None if there are none."""
    return ascending[max(0, ceil(share * len(ascending)) - 1)] if ascending else None


def operations_table(recording: HistoryView) -> str:
    """Return the counts of operations by kind and outcome, and the latencies of those with a response."""
    if not recording.operations:
        return note("No operation was recorded.")
    endings: dict[str | None, Counter[DisplayOutcome]] = {
        kind: Counter() for kind in (*recording.kinds, None)
    }  # None: all
    latencies: dict[str | None, list[int]] = {kind: [] for kind in endings}
    for op in recording.operations:
        kind, ending = recording.kind(op), recording.ending(op)
        is_answered = ending in (DisplayOutcome.OK, DisplayOutcome.REJECTED) and op.ret is not None
        for counted in (kind, None):
            endings[counted][ending] += 1
            if is_answered:
                latencies[counted].append((op.ret or 0) - op.call)

    def row(kind: str | None, sample: str, style: str = "") -> str:
        numbers = [endings[kind].total(), *(endings[kind][ending] for ending in recording.endings)]
        ascending, name = sorted(latencies[kind]), "all" if kind is None else escaped(kind)
        cells = "".join(f'<td class="n{"" if number else " zero"}">{count(number)}</td>' for number in numbers)
        for share in QUANTILES:
            ticks = quantile(ascending, share)
            lasted = "–" if ticks is None else recording.clock.duration(ticks)
            cells += f'<td class="n{" gap" if share == QUANTILES[0] else ""}">{lasted}</td>'
        return f'<tr class="{style}"><th scope="row" class="nowrap">{sample}{name}</th>{cells}</tr>'

    slots = zip(recording.kinds, kind_slots(len(recording.kinds)), strict=True)
    body = "".join(row(kind, outcome_symbols.swatch(f"kind-{slot}")) for kind, slot in slots) + row(None, "", "total")
    heads = "".join(f'<th class="n" scope="col">{outcome_symbols.bar(e)}{e.value}</th>' for e in recording.endings)
    return (
        '<div class="scroll"><table><thead>'
        f'<tr class="groups"><th></th><th colspan="{len(recording.endings) + 1}"></th>'
        '<th class="gap" colspan="4">latency of answered operations</th></tr>'
        f'<tr><th scope="col">kind</th><th class="n" scope="col">all</th>{heads}'
        '<th class="n gap" scope="col">p50</th><th class="n" scope="col">p95</th><th class="n" scope="col">p99</th>'
        f'<th class="n" scope="col">max</th></tr></thead><tbody>{body}</tbody></table></div>'
    )


def faults_table(recording: HistoryView) -> str:
    """Return the table of faults with their times."""
    faults, clock = recording.faults, recording.clock
    if not faults:
        return note("No fault was injected in this run.")
    slots = family_slots(fault.family for fault in faults)
    columns = [Column("family", "nowrap"), Column("kind", "nowrap"), Column("nodes")]
    columns += [Column("from", "n"), Column("until", "n"), Column("duration", "n"), Column("description", "words")]
    rows = [
        [
            Html(outcome_symbols.swatch(f"fault-{slots[fault.family]}") + escaped(fault.family)),
            fault.kind,
            ", ".join(fault.nodes),
            clock.instant(fault.start),
            "end of the run" if fault.end is None else clock.instant(fault.end),
            clock.duration(fault.until(recording.ticks(recording.end)) - fault.start),
            fault.description,
        ]
        for fault in faults[:FAULTS_LISTED]
    ]
    more = note(f"and {count(len(faults) - FAULTS_LISTED)} more") if len(faults) > FAULTS_LISTED else ""
    return table(columns, rows, "long") + more
