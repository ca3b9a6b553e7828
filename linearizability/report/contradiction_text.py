"""The contradiction as plain text: for terminals, logs and issues.

Theory of operation
-------------------
The same rows as in ``drawing``, to the same true time scale, in a terminal of 100 columns: a bar per operation, then
each operation in words, then their order in time. ``=`` fills an interval; ``>`` is an unknown end. An operation
shorter than a column is a single ``|``. Hostile texts are made visible as everywhere (``text``).
"""

from __future__ import annotations

from collections.abc import Sequence

from linearizability.report.contradiction_rows import ROWS_MAX, Row, precedences, window_of
from linearizability.report.formatting import visible
from linearizability.report.time_format import NANOSECONDS, Clock

WIDTH = 60
"""Columns of the time axis: with its labels it fits a terminal of 100 columns."""


def as_text(rows: Sequence[Row], clock: Clock = NANOSECONDS) -> list[str]:
    """The drawing and the words, as lines of at most about 100 columns but for long texts; [] without rows."""
    if not rows:
        return []
    drawn = rows[:ROWS_MAX]
    start, until = window_of(drawn)
    decimals = clock.decimals_for(until - start)
    names = [f"#{row.index} {visible(row.name)}" for row in drawn]
    margin = max(map(len, names)) + 2

    def column(at: int) -> int:
        return min((at - start) * WIDTH // (until - start), WIDTH - 1)

    first, last = clock.instant(start, decimals), clock.instant(until, decimals)
    out = [" " * margin + first.ljust(WIDTH - len(last)) + last]
    for row, name in zip(drawn, names, strict=True):
        begins = column(row.call)
        ends = WIDTH - 1 if row.end is None else column(row.end)
        inner = "=" * max(ends - begins - 1, 0)
        bar = "|" if ends == begins else "|" + inner + (">" if row.end is None else "|")
        out.append(name.ljust(margin) + " " * begins + bar)
    out.append("")
    for row, name in zip(drawn, names, strict=True):
        called = clock.instant(row.call, decimals)
        ended = "open" if row.end is None else f"{clock.instant(row.end, decimals)} ({_lasted(row, clock)})"
        out.append(f"{name}, {called} to {ended}")
        out.append(f"    {visible(row.asked)}")
        if row.answered:
            out.append(f"    → {visible(row.answered)}")
        if row.note:
            out.append(f"    {visible(row.note)}")
    order = precedences(drawn)
    out += [
        f"#{drawn[step.before].index} had ended {clock.duration(step.gap)} before #{drawn[step.after].index} was asked."
        for step in order
    ]
    if not order and 1 < len(rows) <= ROWS_MAX:
        out.append("All of them overlap in time.")
    if len(rows) > ROWS_MAX:
        out.append(f"... and {len(rows) - ROWS_MAX} more operations.")
    return out


def _lasted(row: Row, clock: Clock) -> str:
    return clock.duration((row.end or row.call) - row.call)
