"""Arranges the faults and leaders around a contradiction in a few rows, however many there are."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

MAX_STRIP_ROWS = 5
"""More rows would push the operations off the screen."""

MIXED_COLOR = "var(--soft)"
"""The color of a row whose strips have different ones."""

RESOLUTION = 300
"""Strips of one row are joined if they are closer than this fraction of the time window: about two pixels."""


class Strip(NamedTuple):
    """A labeled time interval, drawn above the operations, in which a fault was active or a node was the leader."""

    color: str
    label: str
    start: int
    end: int
    is_shade: bool  # whether it shades the rows beneath
    family: str = ""  # strips of one family share a row if there are too many


class StripRow(NamedTuple):
    """One row of strips. Its ``intervals`` are sorted and disjoint."""

    color: str
    label: str
    intervals: Sequence[tuple[int, int]]
    is_shade: bool


def strip_rows(strips: Sequence[Strip], span: int) -> list[StripRow]:
    """Return a row for each strip, or else for each family, with the last families in one row if necessary.

    ``span`` is the length of the time window.
    """
    if len(strips) <= MAX_STRIP_ROWS:
        return [_row([strip], strip.label, span) for strip in strips]

    by_family = defaultdict[str, list[Strip]](list)
    for strip in strips:
        by_family[strip.family].append(strip)
    families = list(by_family.values())
    own_rows = len(families) if len(families) <= MAX_STRIP_ROWS else MAX_STRIP_ROWS - 1

    rows = [_row(family, _label(family), span) for family in families[:own_rows]]
    others = [strip for family in families[own_rows:] for strip in family]
    if others:
        rows.append(_row(others, f"{len(others):,} other faults, listed under Faults", span))
    return rows


def _label(family: Sequence[Strip]) -> str:
    return family[0].label if len(family) == 1 else f"{len(family):,} × {family[0].family}"


def _row(strips: Sequence[Strip], label: str, span: int) -> StripRow:
    intervals: list[tuple[int, int]] = []
    for start, end in sorted((strip.start, strip.end) for strip in strips):
        if intervals and start - intervals[-1][1] <= span // RESOLUTION:
            joined_start, joined_end = intervals[-1]
            intervals[-1] = joined_start, max(joined_end, end)
        else:
            intervals.append((start, end))

    is_one_color = len({strip.color for strip in strips}) == 1
    color = strips[0].color if is_one_color else MIXED_COLOR
    return StripRow(color, label, intervals, any(strip.is_shade for strip in strips))
