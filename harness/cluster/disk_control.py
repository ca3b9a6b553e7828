"""Controls a node's disk faults (full, slow, hung), which ``harness.chat.faulty_disk`` applies inside the node.

A control file holds the active faults; a missing file means none. Overlapping faults heal independently.
"""

from __future__ import annotations

from collections.abc import Hashable
from pathlib import Path

import msgspec


class DiskState(msgspec.Struct, frozen=True):
    """The faults that are active on a node's disk: full, slow or hung. The default is a healthy disk."""

    full: bool = False
    slow_ms: int = 0  # added to every sync
    hung: bool = False


HEALTHY_DISK = DiskState()


class DiskControl:
    """Injects faults into one node's disk by writing them to a control file, which the node reads."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._held: dict[Hashable, DiskState] = {}

    @property
    def state(self) -> DiskState:
        """The combination of all active faults, with the longest sync delay."""
        held = [HEALTHY_DISK, *self._held.values()]
        return DiskState(any(s.full for s in held), max(s.slow_ms for s in held), any(s.hung for s in held))

    def hold(self, holder: Hashable, state: DiskState) -> None:
        """Apply the disk faults in ``state`` until ``release`` is called with the same key, ``holder``."""
        self._held[holder] = state
        self._write()

    def release(self, holder: Hashable) -> None:
        """End the disk faults that ``hold`` applied under the key ``holder``, if there are any."""
        if self._held.pop(holder, None) is not None:
            self._write()

    def _write(self) -> None:
        fresh = self._path.with_name(f".{self._path.name}.new")
        fresh.write_bytes(msgspec.json.encode(self.state))
        fresh.replace(self._path)
