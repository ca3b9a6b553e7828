"""The colour slots of fault families, kinds of operations and nodes.

The colours themselves are CSS variables (``--fault-0`` ...), light and dark, so that drawings made here and drawings
made in the browser agree. The slots are those of a palette that people with any common colour blindness can tell
apart; no meaning rests on colour alone: families have labelled strips, outcomes have shapes and patterns.
"""

from __future__ import annotations

from collections.abc import Iterable

SLOTS = 8
"""Colours per palette: as many as can be told apart side by side."""

FAMILY_SLOTS = {
    "kill": 0, "pause": 1, "partition": 2, "client-link": 3,
    "disk-full": 4, "disk-slow": 5, "disk-hung": 6, "membership": 7,
}  # fmt: skip
"""A family keeps its colour from one report to the next."""

SHARED_SLOTS = {"partial-partition": 4, "slow-link": 5, "rolling-restart": 6}
"""Families of runs that have no faults of disks, and take their colours."""


def family_slots(families: Iterable[str]) -> dict[str, int]:
    """Family -> colour slot; families without a fixed one take the free slots, by name."""
    present = sorted(set(families))
    slots = {family: FAMILY_SLOTS[family] for family in present if family in FAMILY_SLOTS}
    slots |= {family: slot for family, slot in SHARED_SLOTS.items() if family in present and slot not in slots.values()}
    free = [slot for slot in reversed(range(SLOTS)) if slot not in slots.values()] or list(range(SLOTS))
    for position, family in enumerate([family for family in present if family not in slots]):
        slots[family] = free[position % len(free)]
    return slots


def node_slots(nodes: Iterable[str]) -> dict[str, int]:
    """Node -> colour slot, in the order of the nodes' names."""
    return {node: position % SLOTS for position, node in enumerate(sorted(set(nodes), key=lambda n: (len(n), n)))}


SPREAD = (4, 5, 2, 7, 0, 6, 3, 1)
"""The order in which slots are taken: the colours of a few kinds are far apart."""


def kind_slots(count: int) -> list[int]:
    """A colour slot for each of ``count`` kinds of operations."""
    return [SPREAD[position % SLOTS] for position in range(count)]
