"""Builds the sections that the reports of a check and of a fault-injection run share.

Everything that explains the verdict (banner, contradiction, tables) is plain HTML and SVG, complete without a script.
The charts are drawn on canvases by ``assets/*.js`` from JSON, because the DOM cannot hold 100,000 operations.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
from string import Template
from typing import Any

from linearizability.report import outcome_symbols as symbols
from linearizability.report.contradiction import Contradiction, Row
from linearizability.report.cycle import cycle_html, cycle_lines
from linearizability.report.headline import MAX_WARNINGS, example_title
from linearizability.report.history_view import HistoryView
from linearizability.report.log_length_plot import LogPlot
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.strips import Strip
from linearizability.shared_output import html_document
from linearizability.shared_output.formatting import count, escaped, plural, prose
from linearizability.shared_output.html_document import Column, Html, asset, block, note, section, sentence, table
from linearizability.verdict import AnomalyExample, Case, Dependency

SHARED_SCRIPTS = ("copy.js", "tables.js")
CHART_SCRIPTS = ("model.js", "whole_values.js", "draw.js", "lanes.js", "plots.js", "log_length.js", "report.js")
"""The script's parts, in dependency order."""

QUANTILE_LINES = (("p50", 2.2, "none"), ("p95", 1.8, "7 3"), ("p99", 1.5, "2 3"), ("max", 0.9, "none"))
"""Name, width and dash pattern of each quantile line; must match assets/plots.js."""

MAX_OPTIONS = 400
"""The maximum number of options in a filter. The script adds those of the contradiction and of a pinned operation."""

NO_SCRIPT = f"<noscript>{note('These charts need JavaScript. The rest of this page works without it.')}</noscript>"

LOG_PLOT = (
    '<div id="log-section"><h3>Log length</h3><div class="key">'
    '<label>log <select id="log-select">{options}</select></label>'
    '<span class="nowrap"><span class="sample certain"></span>certainly written</span>'
    '<span class="nowrap"><span class="sample possible"></span>possibly written</span>'
    '{impossible}<span class="nowrap">━ observed by a read</span></div>'
    '<canvas id="log-length" tabindex="0" aria-label="Log length over time, with the lengths that reads observed">'
    "</canvas></div>"
)

CROSSING_KEY = '<span class="nowrap"><span class="sample impossible"></span>impossible: the contradiction</span>'

LOG_PLOT_LEGEND = (
    "<div><h3>Log length</h3><p>The lower line is the length that responses had confirmed by that time. The "
    "upper line is the greatest possible length, given the appends requested and later reads. The true length is "
    "between them. {impossible}A read is a dark line at the length that it observed, over its duration.</p></div>"
)

CROSSING_LEGEND = "Where the lines cross, no length is possible; this is the contradiction. "

_VERDICT_ICONS = {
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

MAX_FAULT_ROWS = 1000
"""The maximum number of rows in the table of faults."""

MAX_STATEMENTS = 8
"""The statements of the verdict banner that are expanded at first."""

MAX_LEGEND_FAMILIES = 12
"""The maximum number of fault families in the legend. The table of faults has the colors of the others."""


def script() -> str:
    """Return the report's JavaScript: all its source files, concatenated inside one function scope."""
    parts = [asset(name) for name in SHARED_SCRIPTS]
    parts += [asset(name, __package__) for name in CHART_SCRIPTS]
    return '(() => {\n"use strict";\n' + "\n".join(parts) + "})();\n"


def page(title: str, brand: str | tuple[str, str], name: str, parts: Iterable[str], footer: str, data: Any) -> str:
    """Return a complete report. ``parts`` and ``footer`` are HTML; ``data`` is the JSON input of the charts."""
    main = "\n".join(filter(None, parts))
    style = html_document.stylesheet("report.css")
    return html_document.document(title, brand, main, name=name, footer=footer, style=style, script=script(), data=data)


def banner(
    verdict: str,
    headline: str,
    statements: Iterable[str],
    facts: Iterable[tuple[str, str]],
    rest: str,
    warnings: Sequence[str] = (),
) -> str:
    """Return the verdict banner: a headline, statements, warnings, labeled counts, and the HTML ``rest``."""
    return (
        f'<section class="banner {verdict}" id="verdict"><h1>'
        f'<svg class="sign" viewBox="0 0 30 30" aria-hidden="true">{_VERDICT_ICONS[verdict]}</svg>'
        f"<span>{prose(headline)}</span></h1>"
        + _first_few([statement(text) for text in statements], MAX_STATEMENTS, "statement")
        + _first_few([_warning(text) for text in warnings], MAX_WARNINGS, "warning")
        + '<dl class="facts">'
        + "".join(f"<div><dt>{escaped(name)}</dt><dd>{escaped(value)}</dd></div>" for name, value in facts)
        + f"</dl>{rest}</section>"
    )


def _warning(text: str) -> str:
    return f'<p class="warning">Warning: {prose(sentence(text))}</p>'


def _first_few(paragraphs: Sequence[str], limit: int, noun: str) -> str:
    """Return HTML paragraphs, with those beyond ``limit`` collapsed so that the contradiction stays on the screen."""
    html = "".join(paragraphs[:limit])
    if rest := paragraphs[limit:]:
        html += f'<details class="more"><summary>{plural(len(rest), f"more {noun}")}</summary>{"".join(rest)}</details>'
    return html


def copyable(caption: str, element_id: str, text: str) -> str:
    """Return HTML that shows a shell command with a button for copying it."""
    named = f'<span class="caption">{escaped(caption)}</span>' if caption else ""
    return f'<div class="replay">{named}<code id="{element_id}">{escaped(text)}</code>{copy_button(element_id)}</div>'


def copy_button(element_id: str) -> str:
    return f'<button type="button" class="needs-script" data-copies="{element_id}">copy</button>'


def statement(text: str) -> str:
    """Return the HTML of one paragraph of the verdict banner, with all but its first line collapsed."""
    first, _, rest = text.strip().partition("\n")
    if not rest:
        return f'<p class="more">{prose(sentence(first))}</p>'
    return f'<details class="more"><summary>{prose(first)}</summary><pre>{block(rest)}</pre></details>'


def contradiction(
    view: HistoryView,
    rows: Sequence[Row],
    details: str,
    rest: str = "",
    cycle: Sequence[Dependency] = (),
    cases: Sequence[Case] = (),
    guarantee: str = "",
) -> str:
    """Return the section that draws the contradiction, followed by the text ``details`` and the HTML ``rest``.

    A ``cycle`` or its ``cases`` are drawn first, and their sentences replace ``details``.
    """
    drawing = Contradiction(rows, view.clock)
    bands = _strips(view, drawing.start, drawing.until)
    plain = "\n".join(
        [*cycle_lines(cycle, cases, guarantee), "", *drawing.text_lines()] if cycle else drawing.text_lines()
    )
    reason = f'<p class="reason">{prose(sentence(details))}</p>' if details and not cycle else ""
    return section(
        "contradiction",
        "Contradiction",
        f"{cycle_html(cycle, cases, guarantee)}"
        f'<div class="core-scroll">{drawing.svg(bands)}{drawing.html_list(bands)}</div>'
        f"{reason}{rest}<details><summary>Plain text version</summary><pre>{block(plain)}</pre></details>",
    )


def examples(
    view: HistoryView, found: Sequence[tuple[AnomalyExample, Sequence[Row]]], heading: str, guarantee: str
) -> str:
    """Return the section that draws each example with the rows of its operations; "" if there are none."""
    html = ""
    for number, (example, rows) in enumerate(found, 1):
        html += f"<h3>{escaped(example_title(example))}</h3>"
        if example.cycle:
            html += cycle_html(example.cycle, example.cases, guarantee)
        else:
            html += f'<p class="reason">{prose(sentence(example.sentence))}</p>'
        if rows:
            drawing = Contradiction(rows, view.clock)
            bands = _strips(view, drawing.start, drawing.until)
            svg = drawing.svg(bands, id_prefix=f"example-{number}-")
            html += f'<div class="core-scroll">{svg}{drawing.html_list(bands)}</div>'
    return section("examples", heading, html) if html else ""


def _strips(view: HistoryView, start: int, end: int) -> list[Strip]:
    """Return the leader intervals and then the fault intervals that overlap a time window."""
    last = view.ticks(view.end)
    strips = [Strip(view.node_colors[x.node], x.label, x.start, x.end, False, "leader") for x in view.leaders]
    for fault in view.faults:
        color = view.family_colors[fault.family]
        strips.append(Strip(color, fault.label, fault.start, fault.end_or(last), True, fault.family))
    return [strip for strip in strips if strip.start <= end and strip.end >= start]


def timeline(view: HistoryView, logs: Sequence[LogPlot], has_core: bool, *, has_suspect: bool = False) -> str:
    """Return the HTML controls and canvases of the charts, including a plot of the length of each of ``logs``."""
    if not view.operations:
        return note("No operation was recorded.")

    outcomes = view.outcomes
    outcome_chips = [_chip("outcome", list(DisplayOutcome).index(o), symbols.bar(o), o.value) for o in outcomes]
    kinds = view.kind_colors.items()
    kind_chips = [_chip("kind", i, symbols.swatch(color), kind) for i, (kind, color) in enumerate(kinds)]

    shapes = "".join(f'<span class="nowrap">{symbols.point(o)}{o.value}</span>' for o in outcomes)
    bars = "".join(f'<span class="nowrap">{symbols.bar(o)}{o.value}</span>' for o in outcomes)
    period = "second" if view.clock.tick_ns else f"1,000 {view.clock.unit}s"

    marked = "suspect" if has_suspect else "contradiction"
    log_plot = ""
    if logs:
        crossing_key = CROSSING_KEY if any(plot.crosses for plot in logs) else ""
        log_plot = LOG_PLOT.format(options=_options([plot.name for plot in logs]), impossible=crossing_key)

    return NO_SCRIPT + Template(asset("timeline.html", __package__)).substitute(
        outcomes="".join(outcome_chips),
        kinds="".join(kind_chips),
        group=escaped(view.group_noun),
        group_hidden="" if view.groups else " hidden",
        groups=_options(view.groups),
        lanes=_options(view.lanes),
        search_hint=escaped(view.search_hint),
        jump=f'<button type="button" id="to-core">{marked}</button>' if has_core or has_suspect else "",
        shapes=f'{shapes}<span class="soft">color: kind, as in the filter above</span>',
        quantiles="".join(
            f'<span class="nowrap">{symbols.line(width, dashes)}{name}</span>' for name, width, dashes in QUANTILE_LINES
        ),
        bars=f"{bars}<span>completed operations per {period}</span>",
        log_plot=log_plot,
    )


def _options(names: Sequence[str]) -> str:
    return "".join(f'<option value="{i}">{escaped(name)}</option>' for i, name in enumerate(names[:MAX_OPTIONS]))


def _chip(group: str, number: int, sample: str, text: str) -> str:
    box = f'<input type="checkbox" name="{group}" value="{number}" checked>'
    return f'<label class="chip">{box}{sample}{escaped(text)}</label>'


def legend(view: HistoryView, logs: Sequence[LogPlot], has_core: bool) -> str:
    """Return the legend of the charts that the page contains."""
    bars = "".join(f"<li>{symbols.bar(o)}<b>{o.value}</b>: {symbols.DESCRIPTIONS[o]}</li>" for o in view.outcomes)
    points = "".join(f"<li>{symbols.point(o)}{o.value}</li>" for o in view.outcomes)
    colors = list(view.family_colors.items())
    families = "".join(f"<li>{symbols.swatch(c)}{escaped(name)}</li>" for name, c in colors[:MAX_LEGEND_FAMILIES])
    if len(colors) > MAX_LEGEND_FAMILIES:
        families += f"<li>and {count(len(colors) - MAX_LEGEND_FAMILIES)} more</li>"
    nodes = "".join(f"<li>{symbols.swatch(c)}node {escaped(name)}</li>" for name, c in view.node_colors.items())

    about_crossing = CROSSING_LEGEND if any(plot.crosses for plot in logs) else ""
    about_logs = LOG_PLOT_LEGEND.format(impossible=about_crossing) if logs else ""
    families = f"<ul>{families}</ul>" if families else "<p>None in this run.</p>"
    nodes = f"<ul>{nodes}</ul>" if nodes else "<p>No leader was observed.</p>"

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
        f"<div><h3>Leaders</h3>{nodes}<p>The strip names the leader as "
        "last observed; a dotted line crosses every chart at each change, and alternate periods are lightly shaded."
        f"</p></div>{about_logs}</div>"
    )


def quantile(ascending: Sequence[int], fraction: float) -> int | None:
    """Return the nearest-rank quantile of sorted values; None if there are none."""
    return ascending[max(0, ceil(fraction * len(ascending)) - 1)] if ascending else None


def operations_table(view: HistoryView) -> str:
    """Return the counts of operations by kind and outcome, and the latencies of those with a response."""
    if not view.operations:
        return note("No operation was recorded.")

    outcomes = defaultdict[str | None, Counter[DisplayOutcome]](Counter)  # by kind; None is the total
    latencies = defaultdict[str | None, list[int]](list)
    for op in view.operations:
        kind = view.kind(op)
        outcome = view.outcome(op)
        is_answered = outcome in (DisplayOutcome.OK, DisplayOutcome.REJECTED) and op.ret is not None
        for key in (kind, None):
            outcomes[key][outcome] += 1
            if is_answered:
                latencies[key].append((op.ret or 0) - op.call)

    def row(kind: str | None, sample: str, style: str = "") -> str:
        shown = outcomes[kind].copy()
        shown[DisplayOutcome.OK] += shown[DisplayOutcome.REJECTED]  # the history records both as ok
        numbers = [outcomes[kind].total(), *(shown[outcome] for outcome in view.outcomes)]
        ascending = sorted(latencies[kind])
        name = "all" if kind is None else escaped(kind)
        cells = "".join(f'<td class="n{"" if number else " zero"}">{count(number)}</td>' for number in numbers)
        cells += _latency_cells(view, ascending)
        return f'<tr class="{style}"><th scope="row" class="nowrap">{sample}{name}</th>{cells}</tr>'

    body = "".join(row(kind, symbols.swatch(color)) for kind, color in view.kind_colors.items())
    body += row(None, "", "total")
    labels = {e: "ok, rejected" if e is DisplayOutcome.REJECTED else e.value for e in view.outcomes}
    heads = "".join(f'<th class="n" scope="col">{symbols.bar(e)}{label}</th>' for e, label in labels.items())
    return (
        '<div class="scroll"><table><thead>'
        f'<tr class="groups"><th></th><th colspan="{len(view.outcomes) + 1}"></th>'
        '<th class="gap" colspan="4">latency of operations with a response</th></tr>'
        f'<tr><th scope="col">kind</th><th class="n" scope="col">all</th>{heads}'
        '<th class="n gap" scope="col">p50</th><th class="n" scope="col">p95</th><th class="n" scope="col">p99</th>'
        f'<th class="n" scope="col">max</th></tr></thead><tbody>{body}</tbody></table></div>'
    )


def _latency_cells(view: HistoryView, ascending: list[int]) -> str:
    cells = ""
    for fraction in QUANTILES:
        ticks = quantile(ascending, fraction)
        latency = "–" if ticks is None else view.clock.duration(ticks)
        cells += f'<td class="n{" gap" if fraction == QUANTILES[0] else ""}">{latency}</td>'
    return cells


def faults_table(view: HistoryView) -> str:
    """Return the table of faults with their times."""
    faults = view.faults
    clock = view.clock
    if not faults:
        return note("No fault was injected in this run.")
    columns = [Column("family", "nowrap"), Column("kind", "nowrap"), Column("nodes")]
    columns += [Column("from", "n"), Column("until", "n"), Column("duration", "n"), Column("description", "words")]
    rows = [
        [
            Html(symbols.swatch(view.family_colors[fault.family]) + escaped(fault.family)),
            fault.kind,
            ", ".join(fault.nodes),
            clock.instant(fault.start),
            "end of the run" if fault.end is None else clock.instant(fault.end),
            clock.duration(fault.end_or(view.ticks(view.end)) - fault.start),
            fault.description,
        ]
        for fault in faults[:MAX_FAULT_ROWS]
    ]
    more = note(f"and {count(len(faults) - MAX_FAULT_ROWS)} more") if len(faults) > MAX_FAULT_ROWS else ""
    return table(columns, rows, "long") + more
