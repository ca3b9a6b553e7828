"""The harness's end of a disk that is full, slow or hung on command; ``harness.chat.faulty_disk`` is the node's end.

The present faults of a disk stand in a small file, the *control file*. No file means no faults. Several faults may hold
the same disk, and each stays in force when another one heals.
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

    def and_also(self, other: DiskState) -> DiskState:
        """Both at once: the slower of two slow disks counts."""
        return DiskState(self.full or other.full, max(self.slow_ms, other.slow_ms), self.hung or other.hung)


IN_ORDER = DiskState()


class DiskControl:
    """The harness's end of one node's disk."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._held: dict[Hashable, DiskState] = {}

    @property
    def state(self) -> DiskState:
        """All present faults together."""
        state = IN_ORDER
        for held in self._held.values():
            state = state.and_also(held)
        return state

    def hold(self, holder: Hashable, state: DiskState) -> None:
        """Give the disk these faults until ``holder`` releases it."""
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
