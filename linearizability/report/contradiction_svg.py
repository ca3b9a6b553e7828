"""The few operations that cannot all be true, drawn to true time scale.

Theory of operation
-------------------
Each operation has a row: on the left the client, the request and the reply, on the right its interval. All rows share
one time axis and nothing is stretched: a gap that looks long was long. An operation too short to be seen keeps a
visible minimum width, and its true length is written beside it.

*Arrows* state real-time order, which is what the contradiction rests on: an arrow runs from the end of one operation
to the start of another that was called only afterwards, with the time between them. If all operations overlap, their
replies contradict each other without any order, and a bracket says so instead.

The drawing is made here, as SVG inside the page: it needs no script, it prints, and it is the same bytes every time.
Text is never measured: labels have a column of their own and are wrapped by counted characters, so they cannot collide
with intervals whatever the font. ``narrow`` shows the same on narrow screens, ``plain_text`` in terminals.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, floor, log10

from linearizability.report.contradiction_rows import ROWS_MAX, Row, precedences, window_of
from linearizability.report.fault_intervals import Strip
from linearizability.report.formatting import columns, escaped, shortened, wrapped
from linearizability.report.outcome_symbols import Ending
from linearizability.report.time_format import NANOSECONDS, Clock

WIDTH = 1080
"""Units of the drawing; the page scales it."""

PLOT_LEFT = 412
"""The beginning of the time axis: the labels stand to its left."""

MARGIN_LEFT = 78
MARGIN_RIGHT = 146
"""Room inside the plot on both sides, for the times written beside the first and the last interval."""

LABEL_COLUMNS = 56
"""Columns of the page's fixed-width font that fit into one line left of the plot."""

LABEL_LINES = 2
"""Lines for the question and lines for the answer: a longer text is cut, and complete in the tooltip."""

LINE = 18
BAR = 20
STRIP = 18
CHAR = 7.2
"""Width of one fixed-width character at the size of labels: 0.6 of 12 units, as in every common monospaced font."""

SMALL_CHAR = 6.6
"""The same at the size of times."""

BEND_APART = 19
"""The distance between the arrows that leave one operation: a line of text fits in."""

ARROWS_WITH_WORDS = 10
"""The labels of more arrows would overlap; ``plain_text`` has them all."""

MIN_BAR = 3.0
"""The least width of a bar, so that very short operations stay visible."""

EXPECTED_DECIMALS = 3
"""Decimals of a second for which the margins above are wide enough."""


def ticks_of(start: int, until: int, wanted: int) -> tuple[list[int], int]:
    """Round instants inside the window, and the distance between them."""
    rough = max((until - start) / max(wanted, 1), 1)
    power = 10 ** floor(log10(rough))
    step = next(int(power * factor) for factor in (1, 2, 5, 10) if power * factor >= rough)
    first = ceil(start / step) * step
    return list(range(first, until + 1, step)), step


def draw(rows: Sequence[Row], strips: Sequence[Strip] = (), clock: Clock = NANOSECONDS) -> str:
    """The SVG of these operations; empty without any. ``strips``: faults and leaders during that time."""
    return _Drawing(rows, strips, clock).svg() if rows else ""


class _Drawing:
    def __init__(self, rows: Sequence[Row], strips: Sequence[Strip], clock: Clock) -> None:
        self.rows = rows[:ROWS_MAX]
        self.is_whole = len(rows) <= ROWS_MAX
        self.strips = strips
        self.clock = clock
        self.start, self.until = window_of(self.rows)
        self.decimals = clock.decimals_for(self.until - self.start)
        wider = max(self.decimals - EXPECTED_DECIMALS, 0) * SMALL_CHAR
        self.margins = MARGIN_LEFT + wider, MARGIN_RIGHT + wider
        self.parts: list[str] = []

    def x(self, at: int) -> float:
        left, right = self.margins
        inside = WIDTH - PLOT_LEFT - left - right
        share = (at - self.start) / (self.until - self.start)
        return PLOT_LEFT + left + inside * min(max(share, 0.0), 1.0)

    def instant(self, at: int) -> str:
        return self.clock.instant(at, self.decimals)

    def text(self, x: float, y: float, words: str, kind: str, anchor: str = "start") -> None:
        self.parts.append(
            f'<text x="{x:.1f}" y="{y:.1f}" class="{kind}" text-anchor="{anchor}">{escaped(words)}</text>'
        )

    def svg(self) -> str:
        top = 8 + STRIP * len(self.strips)
        labels = [self.label(row) for row in self.rows]
        heights = [max(4, 1 + len(question) + len(answer)) * LINE + 26 for question, answer in labels]
        tops = [top + 6 + sum(heights[:i]) for i in range(len(heights))]
        bottom = tops[-1] + heights[-1]
        height = bottom + 40
        described = f"{len(self.rows)} operations that cannot all be true, drawn to time scale"
        self.shades(top, bottom)
        self.axis(top, bottom)
        for position, strip in enumerate(self.strips):
            self.strip(8 + STRIP * position, strip)
        middles = [y + heights[i] / 2 for i, y in enumerate(tops)]
        for y in tops[1:]:
            self.parts.append(f'<line x1="0" y1="{y:.1f}" x2="{WIDTH}" y2="{y:.1f}" class="rule"/>')
        self.arrows(middles)  # beneath the bars and the times: an arrow may have to pass them
        for i, row in enumerate(self.rows):
            self.row(row, middles[i], *labels[i])
        return (
            f'<svg class="core" viewBox="0 0 {WIDTH} {height:.0f}" role="img" aria-label="{escaped(described)}">'
            '<defs><marker id="head" viewBox="0 0 10 10" refX="9" refY="5" markerWidth="7" markerHeight="7" '
            'orient="auto-start-reverse"><path d="M0 0.5 L10 5 L0 9.5 z" class="head"/></marker>'
            '<pattern id="hatch" width="7" height="7" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">'
            '<line x1="0" y1="0" x2="0" y2="7" class="hatch"/></pattern></defs>' + "".join(self.parts) + "</svg>"
        )

    def label(self, row: Row) -> tuple[list[str], list[str]]:
        if not row.answered:
            return wrapped(row.asked, LABEL_COLUMNS, 2 * LABEL_LINES), wrapped(row.note, LABEL_COLUMNS, 1)
        question = wrapped(row.asked, LABEL_COLUMNS, LABEL_LINES)
        answer = wrapped("→ " + row.answered, LABEL_COLUMNS, LABEL_LINES)
        return question, answer + wrapped(row.note, LABEL_COLUMNS, 1)

    def row(self, row: Row, middle: float, question: list[str], answer: list[str]) -> None:
        lines = 1 + len(question) + len(answer)
        y = middle - lines * LINE / 2 + 13
        full = f"#{row.index} {row.name}: {row.asked}" + (f" → {row.answered}" if row.answered else "")
        self.parts.append(
            f'<g class="operation {row.ending.value}" id="core-{row.index}"><title>{escaped(full)}</title>'
        )
        self.text(0, y, row.who, "who")
        for line in question:
            y += LINE
            self.text(0, y, line, "asked")
        for line in answer:
            y += LINE
            self.text(0, y, line, "answered")
        self.bar(row, middle)
        self.parts.append("</g>")

    def bar(self, row: Row, middle: float) -> None:
        x0, y = self.x(row.call), middle - BAR / 2
        self.text(x0 - 7, middle + 4, self.instant(row.call), "time", "end")
        if row.end is None:
            x1 = WIDTH - 22
            gave_up = self.x(row.gave_up) if row.gave_up is not None else x1
            self.parts.append(
                f'<path d="M{x1} {y:.1f} H{x0:.1f} V{y + BAR:.1f} H{x1}" class="bar open"/>'
                f'<path d="M{x1} {y - 2:.1f} l14 {BAR / 2 + 2:.1f} l-14 {BAR / 2 + 2:.1f}" class="bar open"/>'
            )
            if row.gave_up is not None:
                self.parts.append(
                    f'<line x1="{gave_up:.1f}" x2="{gave_up:.1f}" y1="{y:.1f}" y2="{y + BAR:.1f}" class="mark"/>'
                )
            self.text(x1, y - 6, "may happen at any later time", "time over", "end")
            return
        width = max(self.x(row.end) - x0, MIN_BAR)
        self.parts.append(f'<rect x="{x0:.1f}" y="{y:.1f}" width="{width:.1f}" height="{BAR}" rx="2" class="bar"/>')
        if row.ending is Ending.FAIL:
            self.parts.append(
                f'<rect x="{x0:.1f}" y="{y:.1f}" width="{width:.1f}" height="{BAR}" rx="2" class="hatched"/>'
            )
        lasted = self.clock.duration(row.end - row.call)
        self.text(x0 + width + 7, middle + 4, f"{self.instant(row.end)} ({lasted})", "time")

    def arrows(self, middles: list[float]) -> None:
        order = precedences(self.rows)
        if not order and len(self.rows) > 1 and self.is_whole:  # with rows left out, the order is not fully known
            x = WIDTH - 10
            first, last = middles[0] - BAR / 2, middles[-1] + BAR / 2
            self.parts.append(f'<path d="M{x - 8} {first:.1f} H{x} V{last:.1f} H{x - 8}" class="arrow"/>')
            which = "both" if len(self.rows) == 2 else "all"
            self.text(x - 8, (first + last) / 2, f"at the same time, and not {which} true", "gap", "end")
        leaving = dict.fromkeys(range(len(self.rows)), 0)
        for arrow in order:
            before, after = self.rows[arrow.before], self.rows[arrow.after]
            assert before.end is not None  # an operation without an end precedes nothing
            bar_end = max(self.x(before.end), self.x(before.call) + MIN_BAR)
            x0, x1 = bar_end - 1.5, self.x(after.call) + 1.5
            y0, y1 = middles[arrow.before] + BAR / 2, middles[arrow.after] - BAR / 2
            bend = y0 + 22 + BEND_APART * leaving[arrow.before]
            leaving[arrow.before] += 1
            self.parts.append(
                f'<path d="M{x0:.1f} {y0:.1f} V{bend:.1f} H{x1:.1f} V{y1 - 1:.1f}" '
                'class="arrow" marker-end="url(#head)"/>'
            )
            if len(order) > ARROWS_WITH_WORDS:
                continue
            words = f"{self.clock.duration(arrow.gap)} later"
            needs = columns(words) * CHAR + 12
            if x1 - x0 > needs:
                self.text((x0 + x1) / 2, bend - 5, words, "gap", "middle")
            elif max(x0, x1) + needs < WIDTH:
                self.text(max(x0, x1) + 8, bend + 12, words, "gap")
            else:
                self.text(min(x0, x1) - 8, bend + 12, words, "gap", "end")

    # Faults and leaders during that time, as strips above and shades behind.

    def strip(self, y: float, strip: Strip) -> None:
        x0, x1 = self.band(strip.start, strip.end)
        self.parts.append(
            f'<g class="strip {strip.slot_class}"><title>{escaped(strip.words)}</title>'
            f'<rect x="{x0:.1f}" y="{y + 3}" width="{max(x1 - x0, MIN_BAR):.1f}" height="{STRIP - 4}" rx="2"/></g>'
        )
        self.text(PLOT_LEFT - 10, y + 14, shortened(strip.words, LABEL_COLUMNS), "strip-name", "end")

    def shades(self, top: float, bottom: float) -> None:
        for strip in self.strips:
            if strip.is_shade:
                x0, x1 = self.band(strip.start, strip.end)
                self.parts.append(
                    f'<rect x="{x0:.1f}" y="{top}" width="{max(x1 - x0, 1):.1f}" height="{bottom - top:.1f}" '
                    f'class="shade {strip.slot_class}"/>'
                )

    def band(self, start: int, end: int) -> tuple[float, float]:
        """The ends of a band. One that extends beyond the window runs through the margin to the edge of the plot."""
        x0 = self.x(start) if start > self.start else float(PLOT_LEFT)
        x1 = self.x(end) if end < self.until else float(WIDTH)
        return x0, x1

    def axis(self, top: float, bottom: float) -> None:
        self.parts.append(f'<line x1="{PLOT_LEFT}" y1="{bottom:.1f}" x2="{WIDTH}" y2="{bottom:.1f}" class="axis"/>')
        instants, step = ticks_of(self.start, self.until, 5)
        for tick in instants:
            x = self.x(tick)
            self.parts.append(f'<line x1="{x:.1f}" y1="{top}" x2="{x:.1f}" y2="{bottom + 5:.1f}" class="grid"/>')
            self.text(x, bottom + 20, self.clock.instant(tick, max(0, 9 - floor(log10(step)))), "tick", "middle")
        self.text(0, bottom + 20, self.clock.axis, "tick")
