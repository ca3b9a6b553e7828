"""A benchmark result with its target, and the tables that all ``telegraft bench`` commands print."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec
import rich.table
from rich.console import Console
from rich.text import Text

Sense: TypeAlias = Literal["at least", "at most", "below"]

PIPE_WIDTH = 200
"""Line width when printing to a file or pipe: enough for every table."""

TEXT_COLUMNS = ("figure", "workload", "errors", "")
"""Headings of the left-aligned columns. All others hold numbers."""


class Figure(msgspec.Struct, frozen=True):
    """One measured value, and its target if it has one."""

    name: str
    value: float
    unit: str  # "entries/s", "ms", ...; empty for a ratio
    sense: Sense = "at most"
    target: float | None = msgspec.field(default=None, name="bound")
    detail: str = ""  # the method, or the values behind a ratio

    @property
    def met(self) -> bool | None:
        """Whether the value meets the target; None if there is no target."""
        if self.target is None:
            return None
        if self.sense == "at least":
            return self.value >= self.target
        return self.value < self.target if self.sense == "below" else self.value <= self.target

    def to_json(self) -> dict[str, Any]:
        return {**msgspec.to_builtins(self), "met": self.met}


class Table(NamedTuple):
    """Formatted results, and the notes to print below them."""

    headings: Sequence[str]
    rows: Sequence[Sequence[str | Text]]
    notes: Sequence[str] = ()

    def print(self) -> None:
        console = Console(highlight=False, markup=False)
        if not console.is_terminal:
            console.width = max(console.width, PIPE_WIDTH)
        table = rich.table.Table(box=None, pad_edge=False)
        for heading in self.headings:
            table.add_column(
                heading, justify="left" if heading in TEXT_COLUMNS else "right", no_wrap=heading == "workload"
            )
        for row in self.rows:
            table.add_row(*row)
        console.print(*([table] if self.rows else []), *self.notes, sep="\n")


def summary(figures: Sequence[Figure]) -> str:
    """Return one line that counts the targets and names those that are not met."""
    targets = sum(figure.met is not None for figure in figures)
    missed = [figure.name for figure in figures if figure.met is False]
    if not missed:
        return f"all {targets} targets are met"
    return f"{len(missed)} of {targets} targets are NOT MET: {'; '.join(missed)}"


def figure_table(figures: Sequence[Figure]) -> Table:
    """Return a table of the figures with their targets, and the summary below."""
    rows: list[list[str | Text]] = [
        [
            Text.assemble(figure.name, (figure.detail and f"\n  {figure.detail}", "dim")),
            f"{format_number(figure.value)} {figure.unit}".strip(),
            "" if figure.target is None else f"{figure.sense} {format_number(figure.target)}",
            {True: Text("met", "green"), False: Text("NOT MET", "bold red"), None: Text()}[figure.met],
        ]
        for figure in figures
    ]
    return Table(("figure", "measured", "target", ""), rows, ["", summary(figures)])


def format_number(value: float | None) -> str:
    """Format a value with about three significant digits; None as ``?``."""
    if value is None:
        return "?"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"
