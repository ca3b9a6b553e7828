"""Controls a node's disk faults: full, slow, hung or failing.

A control file holds the active faults; a missing file means none. Overlapping faults heal independently. The node's
tracer applies them to its syncs (``telegraft.harness.cluster.tracer.tracer_main``). A system with
``Capabilities.disk_faults`` simulates the first three itself, as Telegraft does in
``telegraft.harness.chat.faulty_disk``.
"""

from collections.abc import Hashable
from pathlib import Path

import msgspec


class DiskState(msgspec.Struct, frozen=True):
    """The faults that are active on a node's disk. The default is a healthy disk."""

    full: bool = False
    slow_ms: int = 0  # added to every sync
    hung: bool = False
    failing: bool = False  # syncs fail with EIO
    failing_file: int | None = None  # selects one of the files that the node syncs, whose syncs fail
    allows_retry: bool = False  # the retry of a failed sync succeeds; a sync that would save what it skipped hangs


HEALTHY_DISK = DiskState()


def read_state(path: Path) -> DiskState:
    """Return the faults in a control file."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=DiskState)
    except FileNotFoundError:
        return HEALTHY_DISK


class DiskControl:
    """Injects faults into one node's disk by writing them to a control file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._held: dict[Hashable, DiskState] = {}

    @property
    def state(self) -> DiskState:
        """The combination of all active faults, with the longest sync delay."""
        held = [HEALTHY_DISK, *self._held.values()]
        return DiskState(
            full=any(state.full for state in held),
            slow_ms=max(state.slow_ms for state in held),
            hung=any(state.hung for state in held),
            failing=any(state.failing for state in held),
            failing_file=next((state.failing_file for state in held if state.failing_file is not None), None),
            allows_retry=any(state.allows_retry for state in held),
        )

    def hold(self, holder: Hashable, state: DiskState) -> None:
        """Apply the disk faults in ``state`` until ``release`` is called with the same key, ``holder``."""
        self._held[holder] = state
        self._write()

    def release(self, holder: Hashable) -> None:
        """End the disk faults that ``hold`` applied under the key ``holder``, if there are any."""
        if self._held.pop(holder, None) is not None:
            self._write()

    def _write(self) -> None:
        fresh = self.path.with_name(f".{self.path.name}.new")
        fresh.write_bytes(msgspec.json.encode(self.state))
        fresh.replace(self.path)
