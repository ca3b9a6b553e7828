"""Controls a node's disk faults (full, slow, hung), which ``harness.chat.faulty_disk`` applies inside the node.

A control file holds the active faults; a missing file means none. Overlapping faults heal independently.
"""

from __future__ import annotations

from collections.abc import Hashable
from pathlib import Path

import msgspec


class DiskState(msgspec.Struct, frozen=True):
    """The faults of a disk; none by default."""

    full: bool = False
    slow_ms: int = 0  # added to every sync
    hung: bool = False

    def combine(self, other: DiskState) -> DiskState:
        """Combine two states, keeping the longer sync delay."""
        return DiskState(self.full or other.full, max(self.slow_ms, other.slow_ms), self.hung or other.hung)


HEALTHY_DISK = DiskState()


class DiskControl:
    """Writes the control file of one node's disk."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._held: dict[Hashable, DiskState] = {}

    @property
    def state(self) -> DiskState:
        """The combination of all active faults."""
        state = HEALTHY_DISK
        for held in self._held.values():
            state = state.combine(held)
        return state

    def hold(self, holder: Hashable, state: DiskState) -> None:
        """Apply these faults until ``holder`` releases them."""
        self._held[holder] = state
        self._write()

    def release(self, holder: Hashable) -> None:
        """End the faults of ``holder``, if it holds any."""
        if self._held.pop(holder, None) is not None:
            self._write()

    def _write(self) -> None:
        fresh = self._path.with_name(f".{self._path.name}.new")
        fresh.write_bytes(msgspec.json.encode(self.state))
        fresh.replace(self._path)
