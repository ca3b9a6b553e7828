"""The common part of all reports: one file with its styles, its script and its data inside.

Theory of operation
-------------------
A page has two halves. Everything that decides anything (verdict, contradiction, counts, faults) is plain HTML and SVG
made in Python, and is complete without a script. The charts over time are drawn by ``assets/*.js`` on canvases, from
JSON, because 100,000 operations are more than a document tree can carry.

The file loads nothing and runs nothing but its own script: the content security policy in its head allows exactly
the script whose hash it names, and no network at all, so that even a text that slipped through the escaping could
not do anything. The bytes depend only on the arguments and on this package: not on a clock, on paths or on the order of
hashing.
"""

from __future__ import annotations

import base64
import hashlib
import os
from collections.abc import Iterable, Sequence
from functools import cache
from importlib.resources import files
from pathlib import Path
from string import Template
from typing import Any

from linearizability.report import contradiction_mobile, contradiction_svg, contradiction_text, outcome_symbols
from linearizability.report.contradiction_rows import ROWS_MAX, Row, window_of
from linearizability.report.fault_intervals import strips
from linearizability.report.formatting import escaped, script_json
from linearizability.report.history_view import Recording
from linearizability.report.log_length_plot import Stairs
from linearizability.report.outcome_symbols import Ending
from linearizability.report.palette import family_slots, kind_slots, node_slots

SCRIPTS = ("copy.js", "tables.js", "model.js", "draw.js", "lanes.js", "plots.js", "staircase.js", "report.js")
"""The parts of the script, in this order: each comes after the parts that it uses."""

QUANTILE_LINES = (("p50", 2.2, "none"), ("p95", 1.8, "7 3"), ("p99", 1.5, "2 3"), ("max", 0.9, "none"))
"""Name, width and dashes of the quantile lines; assets/plots.js draws them in the same way."""

LISTED = 400
"""The most choices in one filter: a longer list helps nobody, and the search finds the others."""

NO_SCRIPT = (
    '<noscript><p class="note">The charts of this section are drawn by a script, which is switched off. Everything '
    "else on this page does without it.</p></noscript>"
)

STAIRCASE = (
    '<div id="stairs-section"><h3>Length of the log</h3><div class="key">'
    '<label>log <select id="stairs-log">{options}</select></label>'
    '<span class="nowrap"><span class="sample certain"></span>certainly written</span>'
    '<span class="nowrap"><span class="sample possible"></span>possibly written</span>'
    '{impossible}<span class="nowrap">━ seen by a read, while it ran</span></div>'
    '<canvas id="staircase" tabindex="0" aria-label="Length of the log over time, and the lengths that reads saw">'
    "</canvas></div>"
)

IMPOSSIBLE = (
    '<span class="nowrap"><span class="sample impossible"></span>certain, and not possible: the contradiction</span>'
)

ABOUT_LOGS = (
    "<div><h3>Length of the log</h3><p>A log only grows. Up to the lower line it was certainly written at each "
    "instant, because somebody had been told so; above the upper line it cannot have been, because nobody had asked "
    "for it, or somebody still saw less. The true length is between the two. {impossible}A read is a dark line at the "
    "length that it saw, as long as the read took.</p></div>"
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


@cache
def asset(name: str) -> str:
    return (files("linearizability.report") / "assets" / name).read_text(encoding="utf-8")


def script() -> str:
    """The whole script of a page: one function around all its parts, so that nothing leaks and nothing clashes."""
    return '(() => {\n"use strict";\n' + "\n".join(asset(name) for name in SCRIPTS) + "})();\n"


def policy(code: str) -> str:
    """The content security policy for a page whose only script is ``code``."""
    digest = base64.b64encode(hashlib.sha256(code.encode()).digest()).decode()
    allowed = f"style-src 'unsafe-inline'; script-src 'sha256-{digest}'"
    return f"default-src 'none'; {allowed}; base-uri 'none'; form-action 'none'"


def page(*, title: str, brand: str, name: str, main: str, made_from: str, data: Any) -> str:
    """A whole document. ``title``, ``brand`` and ``name`` are words, ``main`` and ``made_from`` are HTML.

    ``brand`` is bold up to its first comma. ``data`` is the input of the script, JSON types only.
    """
    code = script()
    first, _, rest = brand.partition(", ")
    return Template(asset("template.html")).substitute(
        title=escaped(title),
        brand=f"{escaped(first)} <span>{escaped(rest)}</span>",
        name=escaped(name),
        policy=policy(code),
        style=asset("style.css"),
        main=main,
        made_from=made_from,
        data=script_json(data),
        script=code,
    )


def write_whole(target: Path, text: str) -> None:
    """Write a file that appears whole or not at all. Raises ``OSError``.

    Only a regular file is replaced: a link stays, and a device or a pipe is written into.
    """
    if target.exists() and not target.is_file():
        _write(target, text)
        return
    target = target.resolve()
    unfinished = target.with_name(target.name + ".unfinished")
    try:
        _write(unfinished, text)
        os.replace(unfinished, target)
    except OSError:
        unfinished.unlink(missing_ok=True)
        raise


def _write(target: Path, text: str) -> None:
    target.write_text(text, encoding="utf-8", errors="backslashreplace", newline="\n")


# --- sections -------------------------------------------------------------------------------------------------


def section(identity: str, heading: str, html: str) -> str:
    return f'<section id="{identity}"><h2>{escaped(heading)}</h2>{html}</section>'


def banner(verdict: str, headline: str, statements: Iterable[str], facts: Iterable[tuple[str, str]], rest: str) -> str:
    """The verdict in a sentence, statements about it, counts, and HTML below them."""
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
    """A command that one click selects, with a button that copies it."""
    named = f'<span class="caption">{escaped(caption)}</span>' if caption else ""
    return f'<div class="replay">{named}<code id="{identity}">{escaped(words)}</code>{copy_button(identity)}</div>'


def copy_button(identity: str) -> str:
    return f'<button type="button" class="needs-script" data-copies="{identity}">copy</button>'


def statement(words: str) -> str:
    """One statement of the banner. Of many lines, such as the end of a log, all but the first are folded away."""
    first, _, rest = words.strip().partition("\n")
    if not rest:
        return f'<p class="more">{escaped(sentence(first))}</p>'
    return f'<details class="more"><summary>{escaped(first)}</summary><pre>{block(rest)}</pre></details>'


def sentence(words: str) -> str:
    words = words.strip()
    if not words:
        return ""
    return words[:1].upper() + words[1:] + ("" if words.endswith((".", "!", "?", "…")) else ".")


def block(text: str) -> str:
    """Text of several lines: each line is escaped by itself, because line ends are control characters too."""
    return "\n".join(escaped(line) for line in text.split("\n"))


def contradiction(recording: Recording, rows: Sequence[Row], details: str, rest: str = "") -> str:
    """The section of the operations that contradict each other: the drawing, for wide and for narrow screens, and
    as plain text. ``details`` is the part of the reason that the banner leaves out; ``rest`` is HTML after it."""
    window = window_of(rows[:ROWS_MAX])
    meanwhile = strips(recording.faults, recording.leaders, window, recording.ticks(recording.end))
    drawn = contradiction_svg.draw(rows, meanwhile, recording.clock) + contradiction_mobile.listed(
        rows, meanwhile, recording.clock
    )
    plain = "\n".join(contradiction_text.as_text(rows, recording.clock))
    reason = f'<p class="reason">{escaped(sentence(details))}</p>' if details else ""
    return section(
        "contradiction",
        "The contradiction",
        f'<div class="core-scroll">{drawn}</div>{reason}{rest}'
        f"<details><summary>The same as plain text</summary><pre>{block(plain)}</pre></details>",
    )


def timeline(recording: Recording, logs: Sequence[Stairs], has_core: bool) -> str:
    """The controls and canvases of the charts over time. ``logs`` are those whose length is drawn."""
    if not recording.operations:
        return '<p class="note">There is nothing to draw: no operation was recorded.</p>'
    endings, kinds = recording.endings, recording.kinds
    has_crossing = any(stairs.crosses for stairs in logs)
    return NO_SCRIPT + Template(asset("timeline.html")).substitute(
        outcomes="".join(_chip("outcome", list(Ending).index(e), outcome_symbols.bar(e), e.value) for e in endings),
        kinds="".join(
            _chip("kind", i, outcome_symbols.colour(f"kind-{slot}"), kind)
            for i, (kind, slot) in enumerate(zip(kinds, kind_slots(len(kinds)), strict=True))
        ),
        group=escaped(recording.group),
        group_hidden="" if recording.groups else " hidden",
        groups=_options(recording.groups),
        lanes=_options(recording.lanes),
        searched=escaped(recording.searched),
        jump='<button type="button" id="to-core">contradiction</button>' if has_core else "",
        shapes="".join(f'<span class="nowrap">{outcome_symbols.point(e)}{e.value}</span>' for e in endings)
        + '<span class="soft">colour: kind, as in the filter above</span>',
        quantiles="".join(
            f'<span class="nowrap">{outcome_symbols.line(width, dashes)}{name}</span>'
            for name, width, dashes in QUANTILE_LINES
        ),
        bars="".join(f'<span class="nowrap">{outcome_symbols.bar(e)}{e.value}</span>' for e in endings)
        + "<span>operations that ended, per "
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


def legend(recording: Recording, logs: Sequence[Stairs], has_core: bool) -> str:
    """How to read the page: a box for each thing that is drawn, and only for that."""
    bars = "".join(
        f"<li>{outcome_symbols.bar(o)}<b>{o.value}</b>: {outcome_symbols.IN_WORDS[o]}</li>" for o in recording.endings
    )
    points = "".join(f"<li>{outcome_symbols.point(o)}{o.value}</li>" for o in recording.endings)
    families = "".join(
        f"<li>{outcome_symbols.colour(f'fault-{slot}')}{escaped(family)}</li>"
        for family, slot in family_slots(fault.family for fault in recording.faults).items()
    )
    nodes = "".join(
        f"<li>{outcome_symbols.colour(f'node-{slot}')}node {escaped(node)} leads</li>"
        for node, slot in node_slots(leader.node for leader in recording.leaders).items()
    )
    about_crossing = ABOUT_IMPOSSIBLE if any(stairs.crosses for stairs in logs) else ""
    about_logs = ABOUT_LOGS.format(impossible=about_crossing) if logs else ""
    families = f"<ul>{families}</ul>" if families else "<p>None in this run.</p>"
    nodes = f"<ul>{nodes}</ul>" if nodes else "<p>None was observed.</p>"
    return (
        '<div class="legend">'
        f"<div><h3>Bars: one operation each</h3><ul>{bars}</ul></div>"
        "<div><h3>Time</h3><p>A bar begins when the client asked and ends when it was answered. The service may have "
        "acted at any instant in between, and every client must be able to believe that it acted at exactly one. An "
        "unknown operation may act at any time after it began; its bar ends where the client stopped waiting, and "
        "is open there. Where bars are too dense to tell apart, a column of pixels shows the worst outcome in it, and "
        "trouble is taller than success.</p></div>"
        "<div><h3>Clients</h3><p>A lane is a client. After an unknown outcome a client goes on under a new process "
        "number, as in Jepsen’s histories; the numbers of its processes share its lane."
        f"{' Operations of the contradiction wear a frame and a flag.' if has_core else ''}</p></div>"
        f"<div><h3>Points of the latency plot</h3><ul>{points}</ul><p>Time of call against time to the end, "
        "logarithmic. Quantile lines are taken over answered operations; an unknown operation stands at the "
        "time its client waited.</p></div>"
        f"<div><h3>Faults</h3>{families}<p>A fault has a strip of its own "
        "above the lanes and shades every chart while it lasts. A strip that fades out was never ended.</p></div>"
        f"<div><h3>Leaders</h3>{nodes}<p>The strip names node and term as "
        "last observed; a dotted line crosses every chart where they change, and every other term is shaded a little."
        f"</p></div>{about_logs}</div>"
    )
