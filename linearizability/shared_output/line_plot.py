"""Draws line plots as SVG, for embedding in a page or as a standalone file.

Each line has its own marker shape and a name, so that nothing depends on color alone.
"""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from linearizability.shared_output.markup import Html, html
from linearizability.shared_output.palette import kind_colors

# Margins around the plot area.
LEFT = 52
TOP = 24
BOTTOM = 40

FILE_COLORS = ("#0072b2", "#009e73", "#d55e00", "#7b4fa3")
"""Line colors of a standalone file, which cannot use the page's palette."""


class Line(NamedTuple):
    """A named series of (x, y) points, from left to right."""

    name: str
    points: Sequence[tuple[float, float]]


class Axis(NamedTuple):
    """A plot axis. It spans from the first to the last of its labeled ``ticks``; ``scale`` transforms values."""

    ticks: Sequence[tuple[float, str]]
    scale: Callable[[float], float] = float
    unit: str = ""

    def at(self, value: float, start: float, end: float) -> float:
        """Return the coordinate of ``value`` if the axis runs from ``start`` to ``end``."""
        low = self.scale(self.ticks[0][0])
        high = self.scale(self.ticks[-1][0])
        return round(start + (self.scale(value) - low) / (high - low) * (end - start), 1)


def linear_axis(most: float, unit: str = "") -> Axis:
    """Return an axis from 0 to a round value at or above ``most``, in at most five steps."""
    step = 10 ** math.floor(math.log10(most)) if most > 0 else 1.0
    step = next(step * part for part in (0.2, 0.5, 1, 2) if most <= 5 * step * part)
    return Axis([(n * step, f"{n * step:,.6g}") for n in range(max(1, math.ceil(most / step)) + 1)], unit=unit)


def log_axis(values: Sequence[float], unit: str = "", multiples: Sequence[int] = (1,)) -> Axis:
    """Return a logarithmic axis that encloses ``values``, with ticks at these ``multiples`` of the powers of ten."""
    low = math.floor(math.log10(min(values)))
    high = math.ceil(math.log10(max(values)))
    ticks = [multiple * 10.0**power for power in range(low, high + 2) for multiple in multiples]
    ticks = ticks[sum(tick <= min(values) for tick in ticks[1:]) :]
    ticks = ticks[: max(2, 1 + sum(tick < max(values) for tick in ticks))]
    return Axis([(tick, f"{tick:,.10g}") for tick in ticks], math.log10, unit)


def figure(title: str, lines: Sequence[Line], x_axis: Axis, y_axis: Axis) -> Html:
    """Return an HTML figure as wide as a phone, in the page's colors, with a legend below."""
    colors = kind_colors(len(lines))
    legend = html(
        t'<li><svg viewBox="0 0 12 12" class="dot" style="fill:{colors[number]}">{_marker(number, 6, 6)}</svg>'
        t"{line.name}</li>"
        for number, line in enumerate(lines)
    )
    return html(
        t'<figure><figcaption>{title}</figcaption><svg viewBox="0 0 420 260" role="img" '
        t'aria-label="{title}">{_plot(lines, x_axis, y_axis, colors, 408, 260)}</svg>'
        t'<ul class="names">{legend}</ul></figure>'
    )


def svg_file(title: str, lines: Sequence[Line], x_axis: Axis, y_axis: Axis) -> str:
    """Return a standalone SVG document with a white background and each line's name at its end."""
    return html(
        t'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 360" role="img" font-family="sans-serif" '
        t'font-size="13"><title>{title}</title><rect width="720" height="360" fill="#ffffff"/>\n'
        t"{_plot(lines, x_axis, y_axis, FILE_COLORS, 540, 360, with_names=True)}\n</svg>\n"
    ).source


def _plot(
    lines: Sequence[Line],
    x_axis: Axis,
    y_axis: Axis,
    colors: Sequence[str],
    right: int,
    height: int,
    *,
    with_names: bool = False,
) -> Html:
    bottom = height - BOTTOM
    parts = [_text(LEFT, 14, y_axis.unit), _text((LEFT + right) / 2, height - 5, x_axis.unit, "middle")]

    for value, label in y_axis.ticks:
        y = y_axis.at(value, bottom, TOP)
        parts.append(html(t'<path class="grid" stroke="#ddd" d="M{LEFT} {y}H{right}"/>'))
        parts.append(_text(LEFT - 6, y + 4, label, "end"))
    for value, label in x_axis.ticks:
        x = x_axis.at(value, LEFT, right)
        parts.append(html(t'<path class="grid" stroke="#ddd" d="M{x} {TOP}V{bottom}"/>'))
        parts.append(_text(x, bottom + 18, label, "end" if x == right and not with_names else "middle"))

    for number, line in enumerate(lines):
        points = [(x_axis.at(x, LEFT, right), y_axis.at(y, bottom, TOP)) for x, y in line.points]
        color = colors[number % len(colors)]
        path = " ".join(f"{x},{y}" for x, y in points)
        stroke = t'<polyline points="{path}" style="fill:none;stroke:{color};stroke-width:2"/>'
        markers = [_marker(number, x, y) for x, y in points]
        name = [_text(x + 10, y + 4, line.name) for x, y in points[-1:] if with_names]
        parts.append(html(t'<g style="fill:{color}">{stroke}{markers}{name}</g>'))
    return html(parts)


def _text(x: float, y: float, text: str, anchor: str = "start") -> Html:
    return html(t'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}">{text}</text>')


def _marker(number: int, x: float, y: float) -> Html:
    shapes = (
        t'<circle cx="{x:g}" cy="{y:g}" r="3.2"/>',
        t'<rect x="{x - 3:g}" y="{y - 3:g}" width="6" height="6"/>',
        t'<path d="M{x:g} {y - 4:g}l4 7h-8z"/>',
        t'<path d="M{x:g} {y - 4:g}l4 4l-4 4l-4 -4z"/>',
    )
    return html(shapes[number % len(shapes)])
