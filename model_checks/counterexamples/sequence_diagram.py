"""Draws a trace as an SVG sequence diagram: one lane per server, one row per step, one arrow per message.

Each message gets its own line within a row, so labels never overlap. Text is not measured; labels are truncated to a
number of monospaced columns. The lane headings are a separate drawing, so they stay visible while the rows scroll.
``page.how_to_read`` explains the symbols.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from typing import Any

from linearizability.report.formatting import escaped, shortened, visible
from telegraft.model_checks.counterexamples.annotated_trace import Step, Trace
from telegraft.model_checks.counterexamples.message_tracking import Flight
from telegraft.model_checks.counterexamples.spec_introspection import Log
from telegraft.model_checks.explorer.notation import action_name, brief_text, fields_of

LABEL_COLUMNS = 33
"""Width of a step's label, left of the lanes."""

CHARACTER_WIDTH = 7.2
"""Width of a character at font size 12: 0.6 em in all common monospaced fonts."""

NUMBER_WIDTH = 54
LEFT = NUMBER_WIDTH + LABEL_COLUMNS * CHARACTER_WIDTH + 18
"""The position of the first lane. No arrow goes to the left of it."""

LANE_GAP = 162
ARROW_COLUMNS = 22
"""The width of an arrow's label, which ends before the next lane."""

NAME_COLUMNS = 20
RIGHT_MARGIN = 74
"""Margin right of the last lane, for half of its name."""

WIDE_RIGHT_MARGIN = 166
"""The right margin if the last lane sends messages to itself, for their labels."""

HEADING_HEIGHT = 34
LINE = 17
"""Vertical distance between two messages of a row; a label fits in between."""

ROW_PADDING = 13
BOTTOM_MARGIN = 20
"""Margin below the last row."""

ENTRY = 17
"""Width of the box of one entry."""

MAX_ENTRIES = 8
"""Number of log entries that fit between two lanes. Longer logs show their last entries."""

ENTRY_COLUMNS = 2
LOG_HEIGHT = 24
"""Height of the line of logs under a step."""

STUB = 70
"""Length of the stub of a message that never arrives."""

BACKGROUND_WIDTH = 4000
"""Width of the background of a row: the page may give the drawing more room than it needs."""

LOOP_X = 13
BULGE = 46
"""How far the arrow of a server's message to itself extends from the lane."""


NO_LOG = Log((), 0)
"""The assumed log before the first state, so that empty logs are not drawn there."""


@dataclass(slots=True)
class _Row:
    top: float
    height: float
    arrivals: dict[int, float]  # position of the flight -> y of its end here
    departures: dict[int, float]
    logs: dict[int, Log]

    @property
    def middle(self) -> float:
        return self.top + ROW_PADDING


class Diagram:
    """The layout and SVG of one trace. ``link`` returns the URL of a step."""

    def __init__(self, trace: Trace, link: Callable[[int], str]) -> None:
        self._trace = trace
        self._link = link
        self._lanes = {id_: LEFT + position * LANE_GAP for position, (id_, _) in enumerate(trace.lanes)}
        self._rows = list(self._layout())
        last = trace.lanes[-1][0] if trace.lanes else None
        to_itself = any(trace.narration.ends(flight.message) == (last, last) for flight in trace.flights)
        right = WIDE_RIGHT_MARGIN if to_itself else RIGHT_MARGIN
        self.width = LEFT + max(len(trace.lanes) - 1, 0) * LANE_GAP + right
        self.height = self._rows[-1].top + self._rows[-1].height + BOTTOM_MARGIN

    def _layout(self) -> Iterator[_Row]:
        top = 0.0
        shown: dict[int, Log] = {}
        last = len(self._trace.steps)
        flights = list(enumerate(self._trace.flights))
        for number in range(last + 1):
            arriving = [at for at, each in flights if number in (each.arrived_at, each.lost_at, *each.readings)]
            departing = [at for at, each in flights if each.sent_at == number]
            lines = count(top + ROW_PADDING, LINE)
            arrivals = {position: next(lines) for position in arriving}
            departures = {position: next(lines) for position in departing}
            height = ROW_PADDING * 2 + max(len(arriving) + len(departing) - 1, 0) * LINE
            logs = self._trace.narration.logs(self._trace.path.states[number])
            changed = {i: log for i, log in logs.items() if shown.get(i, NO_LOG) != log or number == last}
            shown = logs
            height += LOG_HEIGHT if changed else 0
            yield _Row(top, height, arrivals, departures, changed)
            top += height

    def svg(self) -> str:
        """Return the diagram as two SVG elements: the server names that head the columns, then one row per step."""
        names = "".join(
            f'<text x="{_n(self._lanes[id_])}" y="21" text-anchor="middle">{_truncate(name, NAME_COLUMNS)}</text>'
            for id_, name in self._trace.lanes
        )
        what = f"sequence diagram of {len(self._trace.steps)} steps"
        parts = [self._open("heads", HEADING_HEIGHT, ""), names, "</svg>"]
        parts += [self._open("rows", self.height, f' role="img" aria-label="{what}"')]
        parts += [self._row(number, row) for number, row in enumerate(self._rows)]
        parts += [
            f'<line class="lane" x1="{_n(x)}" y1="0" x2="{_n(x)}" y2="{_n(self.height)}"/>'
            for x in self._lanes.values()
        ]
        parts += [self._loop()]
        parts += [self._flight(position, flight) for position, flight in enumerate(self._trace.flights)]
        parts += [self._actor(step) for step in self._trace.steps]
        parts += [self._log(row, i, log) for row in self._rows for i, log in row.logs.items()]
        return "".join(parts) + "</svg>"

    def _open(self, name: str, height: float, more: str) -> str:
        size = f'width="{_n(self.width)}" height="{_n(height)}" viewBox="0 0 {_n(self.width)} {_n(height)}"'
        size += ' preserveAspectRatio="xMinYMin"'
        return f'<svg class="{name}" {size}{more}>'

    def _row(self, number: int, row: _Row) -> str:
        step = self._trace.steps[number - 1] if number else None
        words = self._trace.origin if step is None else step.words
        if step is not None and len(words) > LABEL_COLUMNS:
            words = action_name(step.action)
        kind = "row broken" if step is not None and step.violated else "row"
        y = row.middle + 4
        back = f'<rect x="0" y="{_n(row.top)}" width="{BACKGROUND_WIDTH}" height="{_n(row.height)}"/>'
        tooltip = "" if step is None else f"<title>{escaped(f'{number}  {step.headline()}')}</title>"
        label = (
            f'<text class="number" x="{NUMBER_WIDTH - 12}" y="{_n(y)}" text-anchor="end">{number}</text>'
            f'<text x="{NUMBER_WIDTH}" y="{_n(y)}">{_truncate(words, LABEL_COLUMNS)}</text>'
        )
        href = escaped(self._link(number))
        lane = self._lanes.get(step.actor_id, LEFT) if step is not None else LEFT
        data = f'data-step="{number}" data-lane="{_n(lane)}"'
        return f'<a class="{kind}" {data} href="{href}">{tooltip}{back}{label}</a>'

    def _actor(self, step: Step) -> str:
        x = self._lanes.get(step.actor_id)
        if x is None:
            return ""
        kind = "actor broken" if step.violated else "actor"
        return f'<circle class="{kind}" cx="{_n(x)}" cy="{_n(self._rows[step.number].middle)}" r="4.5"/>'

    def _log(self, row: _Row, server: int, log: Log) -> str:
        if server not in self._lanes:
            return ""
        shown = list(enumerate(log.entries, 1))[-MAX_ENTRIES:]
        y = row.top + row.height - LOG_HEIGHT + 2
        x = self._lanes[server] - ENTRY * max(len(shown), 1) / 2
        if not shown:
            return f'<text class="entry" x="{_n(x + ENTRY / 2)}" y="{_n(y + 12)}" text-anchor="middle">empty</text>'
        boxes = "".join(
            f'<rect class="entry{" committed" if index <= log.committed else ""}" x="{_n(x + ENTRY * offset)}" '
            f'y="{_n(y)}" width="{ENTRY}" height="16"/><text class="entry" x="{_n(x + ENTRY * (offset + 0.5))}" '
            f'y="{_n(y + 12)}" text-anchor="middle">{_truncate(_entry_label(entry), ENTRY_COLUMNS)}</text>'
            for offset, (index, entry) in enumerate(shown)
        )
        listing = ", ".join(f"{index}: {brief_text(entry)}" for index, entry in shown)
        return f'<g class="log"><title>{escaped(f"log, {listing}")}</title>{boxes}</g>'

    def _loop(self) -> str:
        path = self._trace.path
        if path.loop is None:
            return ""
        top = self._rows[path.loop].middle
        bottom = self._rows[-1].middle
        if path.stutters:
            top = bottom - ROW_PADDING
            turn = f"M{LOOP_X + 9} {_n(bottom + 4)}h-9v-{_n(bottom - top + 4)}h9"
        else:
            turn = f"M{LOOP_X + 9} {_n(bottom)}h-9V{_n(top)}h9"
        head = f"M{LOOP_X + 4} {_n(top - 4)}l6 4l-6 4z"
        return f'<path class="loop" d="{turn}"/><path class="loop-head" d="{head}"/>'

    # --- messages -------------------------------------------------------------------------------------------------

    def _flight(self, position: int, flight: Flight) -> str:
        ends = self._trace.narration.ends(flight.message)
        if ends is None:
            return ""

        source = self._lanes[ends[0]]
        dest = self._lanes[ends[1]]
        start_y = self._rows[flight.sent_at].departures[position]
        half = source + BULGE if source == dest else (source + dest) / 2
        start_x = source if flight.copy_of is None else half

        drawn: list[str] = []
        for number in flight.readings:
            drawn.append(self._line(start_x, start_y, dest, self._rows[number].arrivals[position], "arrow reading"))
        if flight.arrived_at is not None:
            y = self._rows[flight.arrived_at].arrivals[position]
            drawn.append(self._line(start_x, start_y, dest, y, "arrow"))
        elif flight.lost_at is not None:
            y = self._rows[flight.lost_at].arrivals[position]
            drawn.append(self._line(start_x, start_y, half, y, "arrow lost", head=False))
            drawn.append(f'<path class="cross" d="M{_n(half - 5)} {_n(y - 5)}l10 10m0 -10l-10 10"/>')
        elif not flight.readings:
            towards = start_x + (STUB if dest >= start_x else -STUB)
            drawn.append(self._line(start_x, start_y, towards, start_y + STUB / 5, "arrow open", head=False))

        label = self._trace.narration.label(flight.message)
        content = self._trace.narration.content(flight.message)
        full = content if content.startswith(label) else f"{label}: {content}"
        lines = "".join(drawn) + _label(start_x, start_y, dest, label)
        return f'<g class="flight"><title>{escaped(full)}</title>{lines}</g>'

    def _line(self, x1: float, y1: float, x2: float, y2: float, kind: str, *, head: bool = True) -> str:
        if x1 == x2:
            curve = f"M{_n(x1)} {_n(y1)}C{_n(x1 + BULGE)} {_n(y1)} {_n(x2 + BULGE)} {_n(y2)} {_n(x2)} {_n(y2)}"
            return f'<path class="{kind}" d="{curve}"/>' + (_arrowhead(x2 + BULGE, y2, x2, y2) if head else "")
        line = f'<path class="{kind}" d="M{_n(x1)} {_n(y1)}L{_n(x2)} {_n(y2)}"/>'
        return line + (_arrowhead(x1, y1, x2, y2) if head else "")


def _arrowhead(x1: float, y1: float, x2: float, y2: float) -> str:
    """Return the head of an arrow that ends at (x2, y2)."""
    length = ((x2 - x1) ** 2 + (y2 - y1) ** 2) ** 0.5 or 1.0
    ux = (x2 - x1) / length
    uy = (y2 - y1) / length
    back_x = x2 - 9 * ux
    back_y = y2 - 9 * uy
    points = (
        f"{_n(x2)},{_n(y2)} {_n(back_x - 4 * uy)},{_n(back_y + 4 * ux)} {_n(back_x + 4 * uy)},{_n(back_y - 4 * ux)}"
    )
    return f'<polygon class="head" points="{points}"/>'


def _entry_label(entry: Any) -> str:
    """Return the label of a log entry in the diagram: its term, or its first field if it has no term."""
    fields = fields_of(entry) or {"": entry}
    return brief_text(fields.get("term", next(iter(fields.values()), "")))


def _label(x: float, y: float, dest: float, label: str) -> str:
    left = dest < x
    anchor = ' text-anchor="end"' if left else ""
    at = f'x="{_n(x - 10 if left else x + 10)}" y="{_n(y - 3)}"'
    return f'<text class="label" {at}{anchor}>{_truncate(label, ARROW_COLUMNS)}</text>'


def _truncate(text: str, columns: int) -> str:
    return escaped(shortened(visible(text), columns))


def _n(number: float) -> str:
    """Format a coordinate with at most one decimal, identically on every machine."""
    return f"{number:.1f}".removesuffix(".0")


def draw(trace: Trace, link: Callable[[int], str] = "#step-{}".format) -> str:
    """Return the diagram of a trace as a scrollable HTML box."""
    return f'<div class="diagram" tabindex="0">{Diagram(trace, link).svg()}</div>'
