"""Builds the sections that the reports of a check and of a fault-injection run share.

Everything that explains the verdict (banner, contradiction, tables) is plain HTML and SVG, complete without a script.
The charts are drawn on canvases by ``assets/*.js`` from JSON, because the DOM cannot hold 100,000 operations.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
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
from linearizability.shared_output.formatting import count, plural
from linearizability.shared_output.html_document import Column, asset, filled, note, section, sentence, table
from linearizability.shared_output.markup import EMPTY, NEWLINE, Html, block, html, prose
from linearizability.verdict import AnomalyExample, Case, Dependency

SHARED_SCRIPTS = ("copy.js", "tables.js")
CHART_SCRIPTS = ("model.js", "whole_values.js", "draw.js", "lanes.js", "plots.js", "log_length.js", "report.js")
"""The script's parts, in dependency order."""

QUANTILE_LINES = (("p50", 2.2, "none"), ("p95", 1.8, "7 3"), ("p99", 1.5, "2 3"), ("max", 0.9, "none"))
"""Name, width and dash pattern of each quantile line; must match assets/plots.js."""

MAX_OPTIONS = 400
"""The maximum number of options in a filter. The script adds those of the contradiction and of a pinned operation."""

NO_SCRIPT = "These charts need JavaScript. The rest of this page works without it."

CROSSING_KEY = t'<span class="nowrap"><span class="sample impossible"></span>impossible: the contradiction</span>'
CROSSING_LEGEND = "Where the lines cross, no length is possible; this is the contradiction. "

_VERDICT_ICONS = {
    "valid": t'<circle cx="15" cy="15" r="13" fill="none" stroke="currentColor" stroke-width="2.2"/>'
    t'<path d="M9 15.5 L13.4 20 L21.5 10.8" fill="none" stroke="currentColor" stroke-width="2.6"/>',
    "invalid": t'<path d="M10 2 H20 L28 10 V20 L20 28 H10 L2 20 V10 z" fill="none" stroke="currentColor" '
    t'stroke-width="2.2"/><path d="M10.5 10.5 L19.5 19.5 M19.5 10.5 L10.5 19.5" stroke="currentColor" '
    t'stroke-width="2.6"/>',
    "unknown": t'<circle cx="15" cy="15" r="13" fill="none" stroke="currentColor" stroke-width="2.2" '
    t'stroke-dasharray="5 3"/><path d="M11 12 a4 4 0 1 1 5.6 3.6 c-1.2 .7 -1.6 1.4 -1.6 2.6 M15 21.6 v.6" fill="none" '
    t'stroke="currentColor" stroke-width="2.4" stroke-linecap="round"/>',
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


def page(title: str, brand: str | tuple[str, str], name: str, parts: Iterable[Html], footer: str, data: Any) -> str:
    """Return a complete report. ``data`` is the JSON input of the charts."""
    main = NEWLINE.join(filter(None, parts))
    style = html_document.stylesheet("report.css")
    return html_document.document(title, brand, main, name=name, footer=footer, style=style, script=script(), data=data)


def banner(
    verdict: str,
    headline: str,
    statements: Iterable[str],
    facts: Iterable[tuple[str, str]],
    rest: Html,
    warnings: Sequence[str] = (),
) -> Html:
    """Return the verdict banner: a headline, statements, warnings, labeled counts, and ``rest``."""
    icon = t'<svg class="sign" viewBox="0 0 30 30" aria-hidden="true">{_VERDICT_ICONS[verdict]}</svg>'
    warned = [html(t'<p class="warning">Warning: {prose(sentence(text))}</p>') for text in warnings]
    pairs = (t"<div><dt>{name}</dt><dd>{value}</dd></div>" for name, value in facts)
    return html(
        t'<section class="banner {verdict}" id="verdict"><h1>{icon}<span>{prose(headline)}</span></h1>',
        _first_few([statement(text) for text in statements], MAX_STATEMENTS, "statement"),
        _first_few(warned, MAX_WARNINGS, "warning"),
        t'<dl class="facts">{pairs}</dl>{rest}</section>',
    )


def _first_few(paragraphs: Sequence[Html], limit: int, noun: str) -> Html:
    """Return HTML paragraphs, with those beyond ``limit`` collapsed so that the contradiction stays on the screen."""
    body = html(paragraphs[:limit])
    if rest := paragraphs[limit:]:
        body += html(t'<details class="more"><summary>{plural(len(rest), f"more {noun}")}</summary>{rest}</details>')
    return body


def copyable(caption: str, element_id: str, text: str) -> Html:
    """Return HTML that shows a shell command with a button for copying it."""
    named = t'<span class="caption">{caption}</span>' if caption else EMPTY
    return html(t'<div class="replay">{named}<code id="{element_id}">{text}</code>{copy_button(element_id)}</div>')


def copy_button(element_id: str) -> Html:
    return html(t'<button type="button" class="needs-script" data-copies="{element_id}">copy</button>')


def statement(text: str) -> Html:
    """Return the HTML of one paragraph of the verdict banner, with all but its first line collapsed."""
    first, _, rest = text.strip().partition("\n")
    if not rest:
        return html(t'<p class="more">{prose(sentence(first))}</p>')
    return html(t'<details class="more"><summary>{prose(first)}</summary><pre>{block(rest)}</pre></details>')


def contradiction(
    view: HistoryView,
    rows: Sequence[Row],
    details: str,
    rest: Html = EMPTY,
    cycle: Sequence[Dependency] = (),
    cases: Sequence[Case] = (),
    guarantee: str = "",
) -> Html:
    """Return the section that draws the contradiction, followed by the text ``details`` and ``rest``.

    A ``cycle`` or its ``cases`` are drawn first, and their sentences replace ``details``.
    """
    drawing = Contradiction(rows, view.clock)
    bands = _strips(view, drawing.start, drawing.until)
    plain = "\n".join(
        [*cycle_lines(cycle, cases, guarantee), "", *drawing.text_lines()] if cycle else drawing.text_lines()
    )
    reason = t'<p class="reason">{prose(sentence(details))}</p>' if details and not cycle else EMPTY
    return section(
        "contradiction",
        "Contradiction",
        cycle_html(cycle, cases, guarantee),
        t'<div class="core-scroll">{drawing.svg(bands)}{drawing.html_list(bands)}</div>',
        t"{reason}{rest}<details><summary>Plain text version</summary><pre>{block(plain)}</pre></details>",
    )


def examples(
    view: HistoryView, found: Sequence[tuple[AnomalyExample, Sequence[Row]]], heading: str, guarantee: str
) -> Html:
    """Return the section that draws each example with the rows of its operations; ``EMPTY`` if there are none."""
    body = EMPTY
    for number, (example, rows) in enumerate(found, 1):
        body += html(t"<h3>{example_title(example)}</h3>")
        if example.cycle:
            body += cycle_html(example.cycle, example.cases, guarantee)
        else:
            body += html(t'<p class="reason">{prose(sentence(example.sentence))}</p>')
        if rows:
            drawing = Contradiction(rows, view.clock)
            bands = _strips(view, drawing.start, drawing.until)
            svg = drawing.svg(bands, id_prefix=f"example-{number}-")
            body += html(t'<div class="core-scroll">{svg}{drawing.html_list(bands)}</div>')
    return section("examples", heading, body)


def _strips(view: HistoryView, start: int, end: int) -> list[Strip]:
    """Return the leader intervals and then the fault intervals that overlap a time window."""
    last = view.ticks(view.end)
    strips = [Strip(view.node_colors[x.node], x.label, x.start, x.end, False, "leader") for x in view.leaders]
    for fault in view.faults:
        color = view.family_colors[fault.family]
        strips.append(Strip(color, fault.label, fault.start, fault.end_or(last), True, fault.family))
    return [strip for strip in strips if strip.start <= end and strip.end >= start]


def timeline(view: HistoryView, logs: Sequence[LogPlot], has_core: bool, *, has_suspect: bool = False) -> Html:
    """Return the HTML controls and canvases of the charts, including a plot of the length of each of ``logs``."""
    if not view.operations:
        return note("No operation was recorded.")

    outcomes = view.outcomes
    outcome_chips = [_chip("outcome", list(DisplayOutcome).index(o), symbols.bar(o), o.value) for o in outcomes]
    kinds = view.kind_colors.items()
    kind_chips = [_chip("kind", i, symbols.swatch(color), kind) for i, (kind, color) in enumerate(kinds)]

    shapes = html(t'<span class="nowrap">{symbols.point(o)}{o.value}</span>' for o in outcomes)
    bars = html(t'<span class="nowrap">{symbols.bar(o)}{o.value}</span>' for o in outcomes)
    period = "second" if view.clock.tick_ns else f"1,000 {view.clock.unit}s"

    marked = "suspect" if has_suspect else "contradiction"
    lines = (t'<span class="nowrap">{symbols.line(width, dash)}{name}</span>' for name, width, dash in QUANTILE_LINES)
    return html(t"<noscript>{note(NO_SCRIPT)}</noscript>") + filled(
        "timeline.html",
        __package__,
        outcomes=outcome_chips,
        kinds=kind_chips,
        group=view.group_noun,
        group_hidden="" if view.groups else " hidden",
        groups=_options(view.groups),
        lanes=_options(view.lanes),
        search_hint=view.search_hint,
        jump=t'<button type="button" id="to-core">{marked}</button>' if has_core or has_suspect else EMPTY,
        shapes=t'{shapes}<span class="soft">color: kind, as in the filter above</span>',
        quantiles=lines,
        bars=t"{bars}<span>completed operations per {period}</span>",
        log_plot=_log_plot(logs) if logs else EMPTY,
    )


def _log_plot(logs: Sequence[LogPlot]) -> Html:
    impossible = CROSSING_KEY if any(plot.crosses for plot in logs) else EMPTY
    return html(
        t'<div id="log-section"><h3>Log length</h3><div class="key">'
        t'<label>log <select id="log-select">{_options([plot.name for plot in logs])}</select></label>'
        t'<span class="nowrap"><span class="sample certain"></span>certainly written</span>'
        t'<span class="nowrap"><span class="sample possible"></span>possibly written</span>'
        t'{impossible}<span class="nowrap">━ observed by a read</span></div>'
        t'<canvas id="log-length" tabindex="0" aria-label="Log length over time, with the lengths that reads observed">'
        t"</canvas></div>"
    )


def _options(names: Sequence[str]) -> Html:
    return html(t'<option value="{i}">{name}</option>' for i, name in enumerate(names[:MAX_OPTIONS]))


def _chip(group: str, number: int, sample: Html, text: str) -> Html:
    box = t'<input type="checkbox" name="{group}" value="{number}" checked>'
    return html(t'<label class="chip">{box}{sample}{text}</label>')


def legend(view: HistoryView, logs: Sequence[LogPlot], has_core: bool) -> Html:
    """Return the legend of the charts that the page contains."""
    bars = html(t"<li>{symbols.bar(o)}<b>{o.value}</b>: {symbols.DESCRIPTIONS[o]}</li>" for o in view.outcomes)
    points = html(t"<li>{symbols.point(o)}{o.value}</li>" for o in view.outcomes)
    colors = list(view.family_colors.items())
    families = html(t"<li>{symbols.swatch(c)}{name}</li>" for name, c in colors[:MAX_LEGEND_FAMILIES])
    if len(colors) > MAX_LEGEND_FAMILIES:
        families += html(t"<li>and {count(len(colors) - MAX_LEGEND_FAMILIES)} more</li>")
    nodes = html(t"<li>{symbols.swatch(c)}node {name}</li>" for name, c in view.node_colors.items())

    crossing = CROSSING_LEGEND if any(plot.crosses for plot in logs) else ""
    about_logs = (
        t"<div><h3>Log length</h3><p>The lower line is the length that responses had confirmed by that time. The "
        t"upper line is the greatest possible length, given the appends requested and later reads. The true length is "
        t"between them. {crossing}A read is a dark line at the length that it observed, over its duration.</p></div>"
    )
    families = html(t"<ul>{families}</ul>") if families else html(t"<p>None in this run.</p>")
    nodes = html(t"<ul>{nodes}</ul>") if nodes else html(t"<p>No leader was observed.</p>")

    return html(
        t'<div class="legend">'
        t"<div><h3>Bars: one operation each</h3><ul>{bars}</ul></div>"
        t"<div><h3>Time</h3><p>A bar runs from the request to the response. The operation must appear to take effect "
        t"at one instant in between. An unknown operation may take effect at any time after its request; its bar is "
        t"open where the client timed out. Where bars are too dense, each column of pixels shows its worst outcome, "
        t"and failures are taller than successes.</p></div>"
        t"<div><h3>Clients</h3><p>Each client has a lane. After an unknown outcome a client continues under a new "
        t"process number, as in Jepsen’s histories, and keeps its lane."
        t"{' Operations of the contradiction are framed and flagged.' if has_core else ''}</p></div>"
        t"<div><h3>Points of the latency plot</h3><ul>{points}</ul><p>Latency by call time, on a log scale. "
        t"Quantile lines cover operations with a response; an unknown operation is plotted at the time that its "
        t"client waited.</p></div>"
        t"<div><h3>Faults</h3>{families}<p>Each fault has a strip "
        t"above the lanes and shades every chart while it lasts. A strip that fades out was never healed.</p></div>"
        t"<div><h3>Leaders</h3>{nodes}<p>The strip names the leader as "
        t"last observed; a dotted line crosses every chart at each change, and alternate periods are lightly shaded."
        t"</p></div>{about_logs if logs else EMPTY}</div>"
    )


def quantile(ascending: Sequence[int], fraction: float) -> int | None:
    """Return the nearest-rank quantile of sorted values; None if there are none."""
    return ascending[max(0, ceil(fraction * len(ascending)) - 1)] if ascending else None


def operations_table(view: HistoryView) -> Html:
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

    def row(kind: str | None, sample: Html, style: str = "") -> Html:
        shown = outcomes[kind].copy()
        shown[DisplayOutcome.OK] += shown[DisplayOutcome.REJECTED]  # the history records both as ok
        numbers = [outcomes[kind].total(), *(shown[outcome] for outcome in view.outcomes)]
        ascending = sorted(latencies[kind])
        name = "all" if kind is None else kind
        cells = html(t'<td class="n{"" if number else " zero"}">{count(number)}</td>' for number in numbers)
        cells += _latency_cells(view, ascending)
        return html(t'<tr class="{style}"><th scope="row" class="nowrap">{sample}{name}</th>{cells}</tr>')

    body = html(row(kind, symbols.swatch(color)) for kind, color in view.kind_colors.items())
    body += row(None, EMPTY, "total")
    labels = {e: "ok, rejected" if e is DisplayOutcome.REJECTED else e.value for e in view.outcomes}
    heads = html(t'<th class="n" scope="col">{symbols.bar(e)}{label}</th>' for e, label in labels.items())
    return html(
        t'<div class="scroll"><table><thead>'
        t'<tr class="groups"><th></th><th colspan="{len(view.outcomes) + 1}"></th>'
        t'<th class="gap" colspan="4">latency of operations with a response</th></tr>'
        t'<tr><th scope="col">kind</th><th class="n" scope="col">all</th>{heads}'
        t'<th class="n gap" scope="col">p50</th><th class="n" scope="col">p95</th><th class="n" scope="col">p99</th>'
        t'<th class="n" scope="col">max</th></tr></thead><tbody>{body}</tbody></table></div>'
    )


def _latency_cells(view: HistoryView, ascending: list[int]) -> Html:
    cells = EMPTY
    for fraction in QUANTILES:
        ticks = quantile(ascending, fraction)
        latency = "–" if ticks is None else view.clock.duration(ticks)
        cells += html(t'<td class="n{" gap" if fraction == QUANTILES[0] else ""}">{latency}</td>')
    return cells


def faults_table(view: HistoryView) -> Html:
    """Return the table of faults with their times."""
    faults = view.faults
    clock = view.clock
    if not faults:
        return note("No fault was injected in this run.")
    columns = [Column("family", "nowrap"), Column("kind", "nowrap"), Column("nodes")]
    columns += [Column("from", "n"), Column("until", "n"), Column("duration", "n"), Column("description", "words")]
    rows: list[list[str | Html]] = [
        [
            html(t"{symbols.swatch(view.family_colors[fault.family])}{fault.family}"),
            fault.kind,
            ", ".join(fault.nodes),
            clock.instant(fault.start),
            "end of the run" if fault.end is None else clock.instant(fault.end),
            clock.duration(fault.end_or(view.ticks(view.end)) - fault.start),
            fault.description,
        ]
        for fault in faults[:MAX_FAULT_ROWS]
    ]
    more = note(f"and {count(len(faults) - MAX_FAULT_ROWS)} more") if len(faults) > MAX_FAULT_ROWS else EMPTY
    return table(columns, rows, "long") + more
