"""The few operations that cannot all be true, for narrow screens: one below the other, as wide as the screen is.

Theory of operation
-------------------
The rows are those of ``drawing``, and the page shows one of the two. The text stands above each interval, so it wraps
and nothing is cut. The intervals share one time axis, to scale. Instead of an arrow, a line of text says how long after
the end of another operation this one was called. Faults and leaders stand below.
"""

from __future__ import annotations

from collections.abc import Sequence

from linearizability.report.contradiction_rows import ROWS_MAX, Row, precedences, window_of
from linearizability.report.fault_intervals import Strip
from linearizability.report.formatting import escaped
from linearizability.report.time_format import NANOSECONDS, Clock

LEAST_SHARE = 1.0
"""The least width of an interval, in percent of the axis, so that short ones stay visible."""


def listed(rows: Sequence[Row], strips: Sequence[Strip] = (), clock: Clock = NANOSECONDS) -> str:
    """The operations as a list with their intervals; empty without any. ``strips``: faults and leaders during that
    time."""
    if not rows:
        return ""
    drawn = rows[:ROWS_MAX]
    start, until = window_of(drawn)
    decimals = clock.decimals_for(until - start)
    order = precedences(drawn)
    parts = []
    for position, row in enumerate(drawn):
        after = [
            f"asked {clock.duration(step.gap)} after #{drawn[step.before].index} had ended"
            for step in order
            if step.after == position
        ]
        if row.end is None:
            when = f"{clock.instant(row.call, decimals)}; may happen at any later time"
        else:
            lasted = clock.duration(row.end - row.call)
            when = f"{clock.instant(row.call, decimals)} to {clock.instant(row.end, decimals)} ({lasted})"
        parts.append(
            f'<li class="{row.ending.value}">'
            + _lines("who", row.who)
            + _lines("asked", row.asked)
            + _lines("answered", f"→ {row.answered}" if row.answered else "", row.note)
            + _lines("gap", *after)
            + _interval(row.call, row.end, start, until, "bar" if row.end is not None else "bar open")
            + _lines("time", when)
            + "</li>"
        )
    if not order and 1 < len(rows) <= ROWS_MAX:
        which = "both" if len(rows) == 2 else "all"
        parts.append(f'<li><p class="gap">at the same time, and not {which} true</p></li>')
    parts += [
        f'<li class="strip">{_lines("time", strip.words)}'
        f"{_interval(strip.start, strip.end, start, until, strip.slot_class)}</li>"
        for strip in strips
    ]
    return f'<ul class="core-list">{"".join(parts)}</ul>'


def _lines(kind: str, *texts: str) -> str:
    return "".join(f'<p class="{kind}">{escaped(text)}</p>' for text in texts if text)


def _interval(begins: int, ends: int | None, start: int, until: int, kind: str) -> str:
    """A bar on the shared axis, in percent of its length."""
    left = max(begins - start, 0) * 100 / (until - start)
    right = 100.0 if ends is None else min(ends - start, until - start) * 100 / (until - start)
    wide = max(right - left, LEAST_SHARE)
    bar = f'<rect x="{min(left, 100 - wide):.2f}" y="0" width="{wide:.2f}" height="10" class="{kind}"/>'
    return f'<svg viewBox="0 0 100 10" preserveAspectRatio="none" aria-hidden="true">{bar}</svg>'
