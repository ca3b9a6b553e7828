"""Draws the operations that contradict each other: as SVG, as a list for narrow screens, and as plain text.

A violation is understood from two to four operations and their real-time order, so nothing else is shown. A ``Row``
describes one operation; a ``Contradiction`` holds the rows, their time window and their order, and renders all three
forms to true time scale. An operation too short to be seen keeps a minimum width.

The SVG needs no script and is the same bytes every time. Text is never measured: labels have their own column and are
wrapped by character count, so they cannot collide with the bars in any font.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import repeat
from math import ceil, floor, log10
from string.templatelib import Template
from typing import NamedTuple

from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.strips import Strip, StripRow, strip_rows
from linearizability.shared_output.formatting import NANOSECONDS, Clock, columns, shortened, visible, wrapped
from linearizability.shared_output.markup import EMPTY, Html, html
from linearizability.values import head, tail

MAX_ROWS = 12
"""Longer contradictions are truncated. One that the checker could minimize has at most four rows."""

PADDING_FRACTION = 0.03
"""Padding on both sides of the time window, as a fraction of its length."""


@dataclass(frozen=True, slots=True)
class Row:
    """One operation of a contradiction. Rows are listed by call time, in ticks of the page's clock.

    ``name`` is the caller, such as ``client 3``, and ``heading`` the row's heading. ``request`` includes the response
    if ``response`` is empty.
    """

    index: int  # in the history
    name: str
    heading: str
    request: str
    response: str
    call: int
    end: int | None  # when it had certainly taken effect; None if it may do so at any later time
    outcome: DisplayOutcome
    timeout_at: int | None = None  # if the client timed out and the time was recorded
    note: str = ""  # a detail such as its transaction
    has_call: bool = True  # if not, only its end was recorded, which orders nothing in real time
    is_essential: bool = False  # whether ``request`` has only what the contradiction rests on, and so is never cut
    is_initial: bool = False  # it stands for the initial value, and so has no index, no times and no bar

    @property
    def title(self) -> str:
        """The index and the caller, for one line of text."""
        return self.name if self.is_initial else f"#{self.index} {shortened(visible(self.name), MAX_NAME_COLUMNS)}"


def labeled(rows: Sequence[Row], labels: Mapping[int, str]) -> list[Row]:
    """Return the rows with their ``labels``, where they have one, in place of the request and the response."""
    return [
        replace(row, request=labels[row.index], response="", is_essential=True) if row.index in labels else row
        for row in rows
    ]


class Precedence(NamedTuple):
    """A real-time ordering: the operation in row ``before`` ended ``gap`` ticks before row ``after`` began."""

    before: int
    after: int
    gap: int


def precedences(rows: Sequence[Row]) -> list[Precedence]:
    """Return the pairs of rows in which one ended before the other began, omitting pairs implied by transitivity."""
    gaps: dict[tuple[int, int], int] = {}
    for i, earlier in enumerate(rows):
        for j, later in enumerate(rows):
            if later.has_call and not earlier.is_initial and earlier.end is not None and earlier.end < later.call:
                gaps[i, j] = later.call - earlier.end

    def is_implied(i: int, j: int) -> bool:
        return any((i, k) in gaps and (k, j) in gaps for k in range(len(rows)))

    return [Precedence(i, j, gap) for (i, j), gap in gaps.items() if not is_implied(i, j)]


def window_of(rows: Sequence[Row]) -> tuple[int, int]:
    """Return the time range to draw: all operations, with padding."""
    rows = [row for row in rows if not row.is_initial] or rows
    start = min(row.call for row in rows)
    end = max(max(row.call, row.end or 0, row.timeout_at or 0) for row in rows)
    padding = max(int((end - start) * PADDING_FRACTION), 1)
    return max(start - padding, min(start, 0)), end + padding  # not before the clock began


TEXT_WIDTH = 60
"""Columns of the time axis in plain text, so that it fits a 100-column terminal with its labels."""

MAX_NAME_COLUMNS = 28
"""Columns of a caller's name in plain text."""

MAX_ORDER_LINES = MAX_ROWS - 1
"""Sentences on real-time order in plain text: enough for a chain of all rows. Many processes have far more pairs."""

MAX_TEXT_CHARACTERS = 400
"""A longer request or response, such as a read of a large set, loses its middle."""

MIN_BAR_PERCENT = 1.0
"""Minimum width of a bar on narrow screens, in percent of the axis."""

BEFORE_ALL = "before the first call"
OPEN_ENDED = "may take effect at any later time"


class Contradiction:
    """The drawing of operations that contradict each other: up to ``MAX_ROWS`` rows, their time window and order."""

    def __init__(self, rows: Sequence[Row], clock: Clock = NANOSECONDS) -> None:
        self.rows = rows[:MAX_ROWS]
        self.omitted = len(rows) - len(self.rows)
        self.clock = clock
        self.start, self.until = window_of(self.rows)
        self.decimals = clock.decimals_for(self.until - self.start)
        self.order = precedences(self.rows)
        self.overlap_note = ""
        is_order_known = not self.omitted and all(row.has_call and not row.is_initial for row in rows)
        if not self.order and len(rows) > 1 and is_order_known:
            self.overlap_note = "all concurrent"

    def instant(self, at: int) -> str:
        return self.clock.instant(at, self.decimals)

    def format_end(self, row: Row) -> str:
        """Format the time at which an operation ended, with its duration."""
        return "no end" if row.end is None else f"{self.instant(row.end)} ({self.clock.duration(row.end - row.call)})"

    def _until(self, row: Row) -> str:
        return f" to {self.format_end(row)}" if row.has_call else ""

    def svg(self, strips: Sequence[Strip] = (), id_prefix: str = "") -> Html:
        """Render one bar per operation, with arrows for real-time order and ``strips`` for faults and leaders.

        Each drawing on a page needs its own ``id_prefix``.
        """
        return _Drawing(self, strip_rows(strips, self.until - self.start), id_prefix).svg()

    def html_list(self, strips: Sequence[Strip] = ()) -> Html:
        """Render the operations for narrow screens: text above each bar, and sentences instead of arrows."""
        items = []
        for position, row in enumerate(self.rows):
            gaps = [
                f"called {self.clock.duration(step.gap)} after #{self.rows[step.before].index} returned"
                for step in self.order
                if step.after == position
            ]
            until = f"; {OPEN_ENDED}" if row.end is None else self._until(row)
            bar = self._narrow_bars([(row.call, row.end)], t'class="bar open"' if row.end is None else t'class="bar"')
            times = bar + _paragraphs("time", self.instant(row.call) + until)
            parts = [
                _paragraphs("label", row.heading),
                _paragraphs("request", _abridged(row, row.request)),
                _paragraphs("response", row.response and f"→ {row.response}", row.note),
                _paragraphs("gap", *gaps),
                _paragraphs("time", BEFORE_ALL) if row.is_initial else times,
            ]
            items.append(t'<li class="{row.outcome}">{parts}</li>')
        if self.overlap_note:
            items.append(t"<li>{_paragraphs('gap', self.overlap_note)}</li>")
        for strip in strip_rows(strips, self.until - self.start):
            label = _paragraphs("time", shortened(strip.label, LABEL_LINES * LABEL_COLUMNS))
            bars = self._narrow_bars(strip.intervals, t'style="fill:{strip.color}"')
            items.append(t'<li class="strip">{label}{bars}</li>')
        return html(t'<ul class="core-list">{items}</ul>')

    def _narrow_bars(self, intervals: Sequence[tuple[int, int | None]], attributes: Template) -> Html:
        span = self.until - self.start
        bars = EMPTY
        for start, end in intervals:
            left = max(start - self.start, 0) * 100 / span
            right = 100.0 if end is None else min(end - self.start, span) * 100 / span
            width = max(right - left, MIN_BAR_PERCENT)
            bars += html(t'<rect x="{min(left, 100 - width):.2f}" y="0" width="{width:.2f}" height="10" {attributes}/>')
        return html(t'<svg viewBox="0 0 100 10" preserveAspectRatio="none" aria-hidden="true">{bars}</svg>')

    def text_lines(self) -> list[str]:
        """Render the bars, the operations and their order for a terminal.

        ``=`` fills an interval, ``>`` is an unknown end, and a single ``|`` is an operation shorter than a column.
        """
        names = [row.title for row in self.rows]
        margin = max(map(len, names)) + 2

        def column(at: int) -> int:
            return min((at - self.start) * TEXT_WIDTH // (self.until - self.start), TEXT_WIDTH - 1)

        first = self.instant(self.start)
        last = self.instant(self.until)
        bars = [" " * margin + first.ljust(TEXT_WIDTH - len(last)) + last]
        details = []
        for row, name in zip(self.rows, names, strict=True):
            left = column(row.call)
            right = TEXT_WIDTH - 1 if row.end is None else column(row.end)
            bar = "|"
            if left != right:
                bar += "=" * (right - left - 1) + (">" if row.end is None else "|")
            if row.is_initial:
                details.append(f"{name}, {BEFORE_ALL}")
            else:
                bars.append(name.ljust(margin) + " " * left + bar)
                details.append(f"{name}, {self.instant(row.call)}{self._until(row)}")
            texts = (row.request, row.response and f"→ {row.response}", row.note)
            details += [f"    {visible(_abridged(row, text))}" for text in texts if text]

        for step in self.order[:MAX_ORDER_LINES]:
            before = self.rows[step.before].index
            after = self.rows[step.after].index
            details.append(f"#{before} returned {self.clock.duration(step.gap)} before #{after} was called.")
        if len(self.order) > MAX_ORDER_LINES:
            details.append(f"The bars show {len(self.order) - MAX_ORDER_LINES} more such pairs.")
        if self.overlap_note:
            details.append("All of these operations are concurrent.")
        if self.omitted:
            details.append(f"... and {self.omitted} more operations.")
        return [*bars, "", *details]


def contradiction_lines(rows: Sequence[Row], clock: Clock = NANOSECONDS) -> list[str]:
    """Return text lines that draw the contradicting operations ``rows`` in a terminal; [] if there are none."""
    return Contradiction(rows, clock).text_lines() if rows else []


def _abridged(row: Row, text: str) -> str:
    if row.is_essential or len(text) <= MAX_TEXT_CHARACTERS:
        return text
    half = MAX_TEXT_CHARACTERS // 2
    return f"{head(text, half)} … {tail(text, half)}"


def _paragraphs(css_class: str, *texts: str) -> Html:
    return html(t'<p class="{css_class}">{text}</p>' for text in texts if text)


# --- SVG ------------------------------------------------------------------------------------------------------------


WIDTH = 1080
"""The width of the drawing in SVG units; the page scales it."""

PLOT_LEFT = 412
"""Where the time axis starts. The labels are to its left."""

MARGIN_LEFT = 78
MARGIN_RIGHT = 146
"""Space inside the plot for the times next to the first and last bar."""

LABEL_COLUMNS = 56
"""Columns of the page's fixed-width font that fit into one line left of the plot."""

LABEL_LINES = 2
"""Lines for the request, and for the response. Longer text is truncated, and complete in the tooltip."""

LINE_HEIGHT = 18
BAR_HEIGHT = 20
STRIP_HEIGHT = 18
CHAR_WIDTH = 7.2
"""Width of one fixed-width character at the size of labels: 0.6 of 12 units, as in every common monospaced font."""

SMALL_CHAR_WIDTH = 6.6
"""The width of a character in the smaller font used for times."""

ARROW_SPACING = 19
"""Vertical distance between arrows that leave one operation: room for a line of text."""

MAX_LABELED_ARROWS = 10
"""With more arrows their labels would overlap, so only the plain text has them."""

MIN_BAR_WIDTH = 3.0
"""The minimum width of a bar, so that very short operations stay visible."""

EXPECTED_DECIMALS = 3
"""Decimals of a second for which the margins above are wide enough."""


def ticks_of(start: int, until: int, wanted: int) -> tuple[list[int], int]:
    """Return about ``wanted`` round axis ticks inside the window, and their spacing."""
    rough = max((until - start) / max(wanted, 1), 1)
    power = 10 ** floor(log10(rough))
    step = next(int(power * factor) for factor in (1, 2, 5, 10) if power * factor >= rough)
    first = ceil(start / step) * step
    return list(range(first, until + 1, step)), step


class _Drawing:
    def __init__(self, source: Contradiction, strips: Sequence[StripRow], id_prefix: str) -> None:
        self.id_prefix = id_prefix
        self.source = source
        self.strips = strips
        self.rows = source.rows
        self.clock = source.clock
        self.start = source.start
        self.until = source.until
        wider = max(source.decimals - EXPECTED_DECIMALS, 0) * SMALL_CHAR_WIDTH
        self.margins = MARGIN_LEFT + wider, MARGIN_RIGHT + wider
        self.parts: list[Template] = []

    def x(self, at: int) -> float:
        left, right = self.margins
        inside = WIDTH - PLOT_LEFT - left - right
        share = (at - self.start) / (self.until - self.start)
        return PLOT_LEFT + left + inside * min(max(share, 0.0), 1.0)

    def text(self, x: float, y: float, text: str, kind: str, anchor: str = "start") -> None:
        self.parts.append(t'<text x="{x:.1f}" y="{y:.1f}" class="{kind}" text-anchor="{anchor}">{text}</text>')

    def line(self, x0: float, y0: float, x1: float, y1: float, css_class: str) -> None:
        self.parts.append(t'<line x1="{x0:.1f}" y1="{y0:.1f}" x2="{x1:.1f}" y2="{y1:.1f}" class="{css_class}"/>')

    def svg(self) -> Html:
        top = 8 + STRIP_HEIGHT * len(self.strips)
        labels = [self.label(row) for row in self.rows]
        heights = [max(4, len(label)) * LINE_HEIGHT + 26 for label in labels]
        tops = [top + 6 + sum(heights[:i]) for i in range(len(heights))]
        bottom = tops[-1] + heights[-1]
        height = bottom + 40
        described = f"{len(self.rows)} conflicting operations, drawn to time scale"
        self.shades(top, bottom)
        self.axis(top, bottom)
        for position, strip in enumerate(self.strips):
            self.strip(8 + STRIP_HEIGHT * position, strip)
        middles = [y + heights[i] / 2 for i, y in enumerate(tops)]
        for y in tops[1:]:
            self.line(0, y, WIDTH, y, "rule")
        self.arrows(middles)  # beneath the bars and the times: an arrow may have to pass them
        for i, row in enumerate(self.rows):
            self.row(row, middles[i], labels[i])
        return html(
            t'<svg class="core" viewBox="0 0 {WIDTH} {height:.0f}" role="img" aria-label="{described}">'
            t'<defs><marker id="{self.id_prefix}head" viewBox="0 0 10 10" refX="9" refY="5" markerWidth="7" '
            t'markerHeight="7" orient="auto-start-reverse"><path d="M0 0.5 L10 5 L0 9.5 z" class="head"/></marker>'
            t'<pattern id="{self.id_prefix}hatch" width="7" height="7" patternUnits="userSpaceOnUse" '
            t'patternTransform="rotate(45)">'
            t'<line x1="0" y1="0" x2="0" y2="7" class="hatch"/></pattern></defs>{self.parts}</svg>'
        )

    def label(self, row: Row) -> list[tuple[str, str]]:
        """Return the lines of text to the left of an operation's bar, each with its CSS class."""
        lines = LABEL_LINES if row.response else 2 * LABEL_LINES
        request = wrapped(row.request, LABEL_COLUMNS, len(row.request) if row.is_essential else lines)
        response = wrapped(row.response and f"→ {row.response}", LABEL_COLUMNS, LABEL_LINES)
        response += wrapped(row.note, LABEL_COLUMNS, 1)
        return [(row.heading, "label"), *zip(request, repeat("request")), *zip(response, repeat("response"))]

    def row(self, row: Row, middle: float, label: list[tuple[str, str]]) -> None:
        tip = f"{row.title}: {row.request}" + (f" → {row.response}" if row.response else "")
        element_id = f"{self.id_prefix}core-{row.index}"
        self.parts.append(t'<g class="operation {row.outcome}" id="{element_id}"><title>{tip}</title>')
        for number, (text, css_class) in enumerate(label):
            self.text(0, middle + (number - len(label) / 2) * LINE_HEIGHT + 13, text, css_class)
        self.bar(row, middle)
        self.parts.append(t"</g>")

    def bar(self, row: Row, middle: float) -> None:
        if row.is_initial:
            self.text(PLOT_LEFT + 7, middle + 4, BEFORE_ALL, "time")
            return

        x0 = self.x(row.call)
        y = middle - BAR_HEIGHT / 2
        self.text(x0 - 7, middle + 4, self.source.instant(row.call), "time", "end")
        if row.end is None:
            x1 = WIDTH - 22
            slope = BAR_HEIGHT // 2 + 2
            self.parts.append(
                t'<path d="M{x1} {y:.1f} H{x0:.1f} V{y + BAR_HEIGHT:.1f} H{x1}" class="bar open"/>'
                t'<path d="M{x1} {y - 2:.1f} l14 {slope} l-14 {slope}" class="bar open"/>'
            )
            if row.timeout_at is not None:
                self.line(self.x(row.timeout_at), y, self.x(row.timeout_at), y + BAR_HEIGHT, "mark")
            self.text(x1, y - 6, OPEN_ENDED, "time over", "end")
            return

        width = max(self.x(row.end) - x0, MIN_BAR_WIDTH)
        rect = t'<rect x="{x0:.1f}" y="{y:.1f}" width="{width:.1f}" height="{BAR_HEIGHT}" rx="2"'
        self.parts.append(t'{rect} class="bar"/>')
        if row.outcome is DisplayOutcome.FAIL:
            self.parts.append(t'{rect} fill="url(#{self.id_prefix}hatch)"/>')
        if row.has_call:
            self.text(x0 + width + 7, middle + 4, self.source.format_end(row), "time")

    def arrows(self, middles: list[float]) -> None:
        order = self.source.order
        if self.source.overlap_note:
            x = WIDTH - 10
            first = middles[0] - BAR_HEIGHT / 2
            last = middles[-1] + BAR_HEIGHT / 2
            self.parts.append(t'<path d="M{x - 8} {first:.1f} H{x} V{last:.1f} H{x - 8}" class="arrow"/>')
            self.text(x, last + LINE_HEIGHT, self.source.overlap_note, "gap", "end")  # below the last end time

        leaving = dict.fromkeys(range(len(self.rows)), 0)
        for arrow in order:
            before = self.rows[arrow.before]
            after = self.rows[arrow.after]
            assert before.end is not None  # an operation without an end precedes nothing
            bar_end = max(self.x(before.end), self.x(before.call) + MIN_BAR_WIDTH)
            x0, x1 = bar_end - 1.5, self.x(after.call) + 1.5
            y0, y1 = middles[arrow.before] + BAR_HEIGHT / 2, middles[arrow.after] - BAR_HEIGHT / 2
            bend = y0 + 22 + ARROW_SPACING * leaving[arrow.before]
            leaving[arrow.before] += 1
            self.parts.append(
                t'<path d="M{x0:.1f} {y0:.1f} V{bend:.1f} H{x1:.1f} V{y1 - 1:.1f}" '
                t'class="arrow" marker-end="url(#{self.id_prefix}head)"/>'
            )
            if len(order) > MAX_LABELED_ARROWS:
                continue

            # The label goes above the arrow if it fits, or else on the side that has room.
            text = f"{self.clock.duration(arrow.gap)} later"
            text_width = columns(text) * CHAR_WIDTH + 12
            if x1 - x0 > text_width:
                self.text((x0 + x1) / 2, bend - 5, text, "gap", "middle")
            elif max(x0, x1) + text_width < WIDTH:
                self.text(max(x0, x1) + 8, bend + 12, text, "gap")
            else:
                self.text(min(x0, x1) - 8, bend + 12, text, "gap", "end")

    def strip(self, y: float, strip: StripRow) -> None:
        self.parts.append(t'<g style="fill:{strip.color}"><title>{strip.label}</title>')
        for start, end in strip.intervals:
            x0, x1 = self.band(start, end)
            size = t'width="{max(x1 - x0, MIN_BAR_WIDTH):.1f}" height="{STRIP_HEIGHT - 4}"'
            self.parts.append(t'<rect x="{x0:.1f}" y="{y + 3}" {size} rx="2"/>')
        self.parts.append(t"</g>")
        self.text(PLOT_LEFT - 10, y + 14, shortened(strip.label, LABEL_COLUMNS), "strip-name", "end")

    def shades(self, top: float, bottom: float) -> None:
        for strip in self.strips:
            if not strip.is_shade:
                continue
            for start, end in strip.intervals:
                x0, x1 = self.band(start, end)
                self.parts.append(
                    t'<rect x="{x0:.1f}" y="{top}" width="{max(x1 - x0, 1):.1f}" height="{bottom - top:.1f}" '
                    t'class="shade" style="fill:{strip.color}"/>'
                )

    def band(self, start: int, end: int) -> tuple[float, float]:
        """Return the x range of a fault or leader interval, clipped to the edges of the plot."""
        x0 = self.x(start) if start > self.start else float(PLOT_LEFT)
        x1 = self.x(end) if end < self.until else float(WIDTH)
        return x0, x1

    def axis(self, top: float, bottom: float) -> None:
        self.line(PLOT_LEFT, bottom, WIDTH, bottom, "axis")
        instants, step = ticks_of(self.start, self.until, 5)
        for tick in instants:
            x = self.x(tick)
            self.line(x, top, x, bottom + 5, "grid")
            self.text(x, bottom + 20, self.clock.instant(tick, max(0, 9 - floor(log10(step)))), "tick", "middle")
        self.text(0, bottom + 20, self.clock.axis, "tick")
