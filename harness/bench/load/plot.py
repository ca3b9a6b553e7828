"""Lines in an SVG, drawn for a box that is as wide as a telephone: larger screens show several side by side.

Each line has marks of its own shape and is named in the key below, so that no meaning rests on colour. The colours are
those of the project's pages (``linearizability/report/assets/style.css``).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from linearizability.report.formatting import escaped

WIDTH, HEIGHT = 420, 260
LEFT, RIGHT, TOP, BOTTOM = 52, 12, 24, 34

SLOTS = (4, 5, 2, 7, 0, 6, 3, 1)
"""Colours, in an order in which neighbours differ."""


class Line(NamedTuple):
    """Points from left to right, as (x, y)."""

    name: str
    points: Sequence[tuple[float, float]]


class Axis(NamedTuple):
    """``ticks`` are the values that are written, with their words; the first and the last are the ends. ``place`` makes
    a value proportional to its place."""

    ticks: Sequence[tuple[float, str]]
    place: Callable[[float], float] = float

    def at(self, value: float, start: float, end: float) -> float:
        """The place of a value between those of the ends of the axis."""
        low, high = self.place(self.ticks[0][0]), self.place(self.ticks[-1][0])
        return round(start + (self.place(value) - low) / (high - low) * (end - start), 1)


def linear(most: float) -> Axis:
    """From 0 to a round value at or above ``most``, in at most five steps."""
    step = 10 ** math.floor(math.log10(most)) if most > 0 else 1.0
    step = next(step * part for part in (0.2, 0.5, 1, 2) if most <= 5 * step * part)
    return Axis([(number * step, f"{number * step:,.6g}") for number in range(max(1, math.ceil(most / step)) + 1)])


def decades(values: Sequence[float]) -> Axis:
    """Logarithmic, from the power of ten below all values to that above them."""
    low, high = math.floor(math.log10(min(values))), math.ceil(math.log10(max(values)))
    return Axis([(10.0**power, f"{10.0**power:,g}") for power in range(low, max(high, low + 1) + 1)], math.log10)


def drawn(title: str, lines: Sequence[Line], across: Axis, up: Axis, unit: str) -> str:
    """One figure as HTML. ``unit`` is that of the upright axis."""
    bottom, right = HEIGHT - BOTTOM, WIDTH - RIGHT
    parts = [f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escaped(title)}">']
    parts.append(f'<text x="{LEFT}" y="12">{escaped(unit)}</text>')
    for value, words in up.ticks:
        y = up.at(value, bottom, TOP)
        parts.append(f'<path class="grid" d="M{LEFT} {y}H{right}"/>')
        parts.append(f'<text x="{LEFT - 6}" y="{y + 4:g}" text-anchor="end">{escaped(words)}</text>')
    for value, words in across.ticks:
        x = across.at(value, LEFT, right)
        anchor = "end" if x > right - 10 else "middle"
        parts.append(f'<text x="{x}" y="{bottom + 18}" text-anchor="{anchor}">{escaped(words)}</text>')
    for number, line in enumerate(lines):
        places = [(across.at(x, LEFT, right), up.at(y, bottom, TOP)) for x, y in line.points]
        path = " ".join(f"{x},{y}" for x, y in places)
        parts.append(f'<g class="line-{number % len(SLOTS)}"><polyline points="{path}"/>')
        parts += [mark(number, x, y) for x, y in places]
        parts.append("</g>")
    key = "".join(
        f'<li><svg viewBox="0 0 12 12" class="dot line-{number % len(SLOTS)}">{mark(number, 6, 6)}</svg>'
        f"{escaped(line.name)}</li>"
        for number, line in enumerate(lines)
    )
    return (
        f'<figure><figcaption>{escaped(title)}</figcaption>{"".join(parts)}</svg><ul class="names">{key}</ul></figure>'
    )


def mark(number: int, x: float, y: float) -> str:
    """The mark of a line by its number."""
    shapes = (
        f'<circle cx="{x:g}" cy="{y:g}" r="3.2"/>',
        f'<rect x="{x - 3:g}" y="{y - 3:g}" width="6" height="6"/>',
        f'<path d="M{x:g} {y - 4:g}l4 7h-8z"/>',
        f'<path d="M{x:g} {y - 4:g}l4 4l-4 4l-4 -4z"/>',
    )
    return shapes[number % len(shapes)]
