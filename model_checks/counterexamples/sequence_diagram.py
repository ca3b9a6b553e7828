"""Draws the sequence diagrams of the model checker and the simulator: lanes, a row per step, an arrow per message.

A row is HTML, with a number, a caption and its own SVG of the lanes. An arrow belongs to the row that sends it and may
extend over later rows, so rows have known heights in the wide layout. In the compact layout, captions wrap, and an
arrow must end in its own row. Each message gets its own line within a row, so labels never overlap. Text is not
measured; labels are truncated to a number of monospaced columns.

A page that shows a diagram includes ``style()``.
"""

from collections.abc import Iterator, Sequence
from itertools import count
from typing import NamedTuple

from linearizability.shared_output.formatting import shortened, visible
from linearizability.shared_output.html_document import asset
from linearizability.shared_output.markup import EMPTY, Html, html

CAPTION_COLUMNS = 33
"""Width of a caption in the wide layout."""

CAPTION_END = 292
"""Where the captions end in the wide layout; must match the stylesheet."""

ARROW_COLUMNS = 22
"""The width of an arrow's label, which ends before the next lane."""

NAME_COLUMNS = 20

WIDE_RIGHT_MARGIN = 166
"""The right margin if the last lane sends messages to itself, for their labels."""

HEADING_HEIGHT = 34
LINE = 17
"""Vertical distance between two messages of a row; a label fits in between."""

ROW_PADDING = 13

ENTRY = 17
"""Width of the box of one entry."""

MAX_ENTRIES = 8
"""Number of log entries that fit between two lanes."""

ENTRY_COLUMNS = 2
LOG_HEIGHT = 24
"""Height of the line of logs under a step."""

STUB = 70
"""Length of the stub of a message that never arrives."""

LOOP_X = 13
BULGE = 46
"""How far the arrow of a lane's message to itself extends from the lane."""


class Layout(NamedTuple):
    """A CSS class, and the horizontal distances in pixels."""

    css_class: str
    left_margin: int
    lane_gap: int
    right_margin: int


WIDE = Layout("wide", left_margin=18, lane_gap=162, right_margin=74)
"""Has room for labels and logs between the lanes. Short captions stand on the left."""

COMPACT = Layout("compact", left_margin=15, lane_gap=30, right_margin=15)
"""Has room for many lanes with short names. Captions of any length stand on the right."""


class Entry(NamedTuple):
    label: str
    is_committed: bool


class LaneLog(NamedTuple):
    """Up to ``MAX_ENTRIES`` boxes on a lane, at the bottom of a row."""

    lane: int
    entries: Sequence[Entry]
    tooltip: str


class Row(NamedTuple):
    """A step. Lanes and rows are referred to by their positions, from 0."""

    caption: str
    marked_lanes: Sequence[int] = ()
    symbol: str = ""
    """The character that marks the lanes, or "" for a dot."""
    css_class: str = ""
    time: str = ""
    tooltip: str = ""
    url: str = ""
    logs: Sequence[LaneLog] = ()


class Message(NamedTuple):
    """An arrow between two lanes. It is a stub if the message neither arrives, nor is lost, nor is read."""

    source: int
    dest: int
    sent_at: int
    arrived_at: int | None = None
    lost_at: int | None = None
    readings: Sequence[int] = ()
    """The rows that read the message and leave it in flight."""
    is_copy: bool = False
    """Whether the network made it, so that it starts between the lanes."""
    label: str = ""
    tooltip: str = ""

    def has_end_in(self, row: int) -> bool:
        return row in (self.arrived_at, self.lost_at, *self.readings)


class _Place(NamedTuple):
    """The vertical position of a row."""

    top: int
    height: int
    arrivals: dict[int, int]  # position of the message -> y of its end here
    departures: dict[int, int]


def style() -> str:
    return asset("sequence_diagram.css", __package__)


class Diagram:
    """A diagram whose rows are numbered from ``first_number``. The last row returns to the row ``loops_to``, if any."""

    def __init__(
        self,
        layout: Layout,
        lanes: Sequence[str],
        rows: Sequence[Row],
        messages: Sequence[Message],
        *,
        first_number: int = 0,
        loops_to: int | None = None,
    ) -> None:
        self._layout = layout
        self._lanes = lanes
        self._rows = rows
        self._messages = messages
        self._first_number = first_number
        self._loops_to = loops_to
        self._places = list(self._place_rows())

        last = max(len(lanes) - 1, 0)
        to_itself = any(message.source == message.dest == last for message in messages)
        self._width = self._x(last) + (WIDE_RIGHT_MARGIN if to_itself else layout.right_margin)

    def _x(self, lane: int) -> int:
        return self._layout.left_margin + lane * self._layout.lane_gap

    def _place_rows(self) -> Iterator[_Place]:
        top = 0
        messages = list(enumerate(self._messages))
        for at, row in enumerate(self._rows):
            arriving = [position for position, each in messages if each.has_end_in(at)]
            departing = [position for position, each in messages if each.sent_at == at]

            # A message that arrives in the row that sends it takes one line, so its arrow is horizontal.
            lines = dict(zip(dict.fromkeys(arriving + departing), count(top + ROW_PADDING, LINE)))
            arrivals = {position: lines[position] for position in arriving}
            departures = {position: lines[position] for position in departing}

            height = ROW_PADDING * 2 + max(len(lines) - 1, 0) * LINE
            if row.logs:
                height += LOG_HEIGHT
            yield _Place(top, height, arrivals, departures)
            top += height

    def html(self) -> Html:
        """Return the diagram as a scrollable box: the names of the lanes, then the rows."""
        names = html(
            t'<text x="{self._x(lane)}" y="21" text-anchor="middle">{_truncate(name, NAME_COLUMNS)}</text>'
            for lane, name in enumerate(self._lanes)
        )
        heads = t'<div class="heads"><b></b>{self._svg(HEADING_HEIGHT, names)}<p></p></div>'
        rows = html(t"<li>{self._row(at, row)}</li>" for at, row in enumerate(self._rows))
        content = t'<div>{heads}<ol aria-label="sequence diagram">{rows}</ol></div>'
        return html(t'<div class="diagram {self._layout.css_class}" tabindex="0">{content}</div>')

    def _svg(self, height: int, shapes: Html) -> Html:
        return html(t'<svg width="{self._width}" height="{height}" aria-hidden="true">{shapes}</svg>')

    # --- rows: y is measured from the top of the row ------------------------------------------------------------------

    def _row(self, at: int, row: Row) -> Html:
        place = self._places[at]
        lanes = map(self._x, range(len(self._lanes)))
        shapes = html(t'<line class="lane" x1="{x}" x2="{x}" y2="100%"/>' for x in lanes)
        shapes += html(map(self._message, place.departures))
        shapes += html(self._mark(row, lane) for lane in row.marked_lanes)
        shapes += html(self._log(place, log) for log in row.logs)

        number = self._first_number + at
        time = t"<time>{row.time}</time> " if row.time else EMPTY
        caption = _truncate(row.caption, CAPTION_COLUMNS) if self._layout is WIDE else row.caption
        cells = html(t"<b>{number}</b>{self._svg(place.height, shapes)}<p>{time}{caption}</p>")
        if at == self._loops_to:
            cells += self._loop(place)

        attributes = html(t'class="{_classes("row", row.css_class)}"')
        if row.tooltip:
            attributes += html(t' title="{row.tooltip}"')
        if not row.url:
            return html(t"<div {attributes}>{cells}</div>")

        # A page's script uses the data to scroll to a step.
        x = CAPTION_END + self._x(min(row.marked_lanes, default=0))
        return html(t'<a {attributes} data-step="{number}" data-lane="{x}" href="{row.url}">{cells}</a>')

    def _mark(self, row: Row, lane: int) -> Html:
        x = self._x(lane)
        if row.symbol:
            return html(t'<text class="symbol" x="{x}" y="{ROW_PADDING + 5}">{row.symbol}</text>')
        return html(t'<circle class="{_classes("actor", row.css_class)}" cx="{x}" cy="{ROW_PADDING}" r="4.5"/>')

    def _log(self, place: _Place, log: LaneLog) -> Html:
        y = place.height - LOG_HEIGHT + 2
        if not log.entries:
            return html(t'<text class="entry" x="{self._x(log.lane)}" y="{y + 12}">empty</text>')

        left = self._x(log.lane) - ENTRY * len(log.entries) / 2
        boxes = []
        for offset, entry in enumerate(log.entries):
            x = left + ENTRY * offset
            kind = "entry committed" if entry.is_committed else "entry"
            label = _truncate(entry.label, ENTRY_COLUMNS)
            boxes.append(html(t'<rect class="{kind}" x="{_n(x)}" y="{y}" width="{ENTRY}" height="16"/>'))
            boxes.append(html(t'<text class="entry" x="{_n(x + ENTRY / 2)}" y="{y + 12}">{label}</text>'))
        return html(t'<g class="log"><title>{log.tooltip}</title>{boxes}</g>')

    def _loop(self, place: _Place) -> Html:
        """Draw the arrow from the last row back to this one, left of the numbers."""
        top = ROW_PADDING
        bottom = self._places[-1].top - place.top + ROW_PADDING
        if bottom == top:
            top = 0
            bottom += 4
        turn = t'<path class="loop" d="M{LOOP_X + 9} {bottom}h-9V{top}h9"/>'
        head = t'<path class="loop-head" d="M{LOOP_X + 4} {top - 4}l6 4l-6 4z"/>'
        return html(t'<svg class="gutter" width="{LOOP_X + 10}" height="{place.height}">{turn}{head}</svg>')

    def _message(self, position: int) -> Html:
        message = self._messages[position]
        sender = self._places[message.sent_at]
        source = self._x(message.source)
        dest = self._x(message.dest)
        half = source + BULGE if source == dest else (source + dest) / 2
        start_x = half if message.is_copy else source
        start_y = sender.departures[position] - sender.top

        def y_in(row: int) -> int:
            return self._places[row].arrivals[position] - sender.top

        drawn = [_line(start_x, start_y, dest, y_in(row), "arrow reading") for row in message.readings]
        if message.arrived_at is not None:
            drawn.append(_line(start_x, start_y, dest, y_in(message.arrived_at), "arrow"))
        elif message.lost_at is not None:
            y = y_in(message.lost_at)
            drawn.append(_line(start_x, start_y, half, y, "arrow lost", head=False))
            drawn.append(html(t'<path class="cross" d="M{_n(half - 5)} {_n(y - 5)}l10 10m0 -10l-10 10"/>'))
        elif not message.readings:
            towards = start_x + (STUB if dest >= start_x else -STUB)
            drawn.append(_line(start_x, start_y, towards, start_y + STUB / 5, "arrow open", head=False))

        if message.label:
            drawn.append(_label(start_x, start_y, dest, message.label))
        tooltip = t"<title>{message.tooltip}</title>" if message.tooltip else EMPTY
        return html(t'<g class="flight">{tooltip}{drawn}</g>')


def _line(x1: float, y1: float, x2: float, y2: float, kind: str, *, head: bool = True) -> Html:
    if x1 == x2:
        path = f"M{_n(x1)} {_n(y1)}C{_n(x1 + BULGE)} {_n(y1)} {_n(x2 + BULGE)} {_n(y2)} {_n(x2)} {_n(y2)}"
        tip = _arrowhead(x2 + BULGE, y2, x2, y2)
    else:
        path = f"M{_n(x1)} {_n(y1)}L{_n(x2)} {_n(y2)}"
        tip = _arrowhead(x1, y1, x2, y2)
    return html(t'<path class="{kind}" d="{path}"/>', tip if head else EMPTY)


def _arrowhead(x1: float, y1: float, x2: float, y2: float) -> Html:
    """Return the head of an arrow that ends at (x2, y2)."""
    length = ((x2 - x1) ** 2 + (y2 - y1) ** 2) ** 0.5 or 1.0
    ux = (x2 - x1) / length
    uy = (y2 - y1) / length
    back_x = x2 - 9 * ux
    back_y = y2 - 9 * uy
    points = (
        f"{_n(x2)},{_n(y2)} {_n(back_x - 4 * uy)},{_n(back_y + 4 * ux)} {_n(back_x + 4 * uy)},{_n(back_y - 4 * ux)}"
    )
    return html(t'<polygon class="head" points="{points}"/>')


def _label(x: float, y: float, dest: float, label: str) -> Html:
    left = dest < x
    anchor = t' text-anchor="end"' if left else EMPTY
    at = t'x="{_n(x - 10 if left else x + 10)}" y="{_n(y - 3)}"'
    return html(t'<text class="label" {at}{anchor}>{_truncate(label, ARROW_COLUMNS)}</text>')


def _truncate(text: str, columns: int) -> str:
    return shortened(visible(text), columns)


def _n(number: float) -> str:
    """Format a coordinate with at most one decimal, identically on every machine."""
    return f"{number:.1f}".removesuffix(".0")


def _classes(first: str, more: str) -> str:
    return f"{first} {more}".rstrip()
