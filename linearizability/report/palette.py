"""Assigns color slots to fault families, operation kinds and nodes.

The colors are CSS variables (``--fault-0`` ...), so that SVG and canvas drawings agree in light and dark mode. The
palette is color-blind safe, and labels, shapes and patterns repeat every meaning.
"""

from __future__ import annotations

from collections.abc import Iterable

SLOTS = 8
"""Colors per palette: as many as can be distinguished side by side."""

FAMILY_SLOTS = {
    "kill": 0, "pause": 1, "partition": 2, "client-link": 3,
    "disk-full": 4, "disk-slow": 5, "disk-hung": 6, "membership": 7,
}  # fmt: skip
"""Fixed slots, so that a family has the same color in every report."""

SHARED_SLOTS = {"partial-partition": 4, "slow-link": 5, "rolling-restart": 6}
"""Families that reuse the colors of disk faults in runs without those."""


def family_slots(families: Iterable[str]) -> dict[str, int]:
    """Return the color slot of each family. Families without a fixed slot take the free ones, by name."""
    present = sorted(set(families))
    slots = {family: FAMILY_SLOTS[family] for family in present if family in FAMILY_SLOTS}
    slots |= {family: slot for family, slot in SHARED_SLOTS.items() if family in present and slot not in slots.values()}
    free = [slot for slot in reversed(range(SLOTS)) if slot not in slots.values()] or list(range(SLOTS))
    for position, family in enumerate([family for family in present if family not in slots]):
        slots[family] = free[position % len(free)]
    return slots


def node_slots(nodes: Iterable[str]) -> dict[str, int]:
    """Return the color slot of each node, in order of their names."""
    return {node: position % SLOTS for position, node in enumerate(sorted(set(nodes), key=lambda n: (len(n), n)))}


SPREAD = (4, 5, 2, 7, 0, 6, 3, 1)
"""The order in which slots are assigned, so that the first few colors are far apart."""


def kind_slots(count: int) -> list[int]:
    """Return a color slot for each of ``count`` operation kinds."""
    return [SPREAD[position % SLOTS] for position in range(count)]
