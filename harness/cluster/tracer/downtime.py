"""Finds what an adapter or a fault has changed in a node's directory between a plain kill and the next start."""

import stat
import time

from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss, wait_for_tick
from telegraft.harness.cluster.tracer.files.open_file import OpenFile


class Downtime:
    """Remembers the directory of a node that has just gone down. Methods raise ``OSError``."""

    def __init__(self, power: PowerLoss) -> None:
        self._before = power.scan()
        self._number = power.next_number()
        wait_for_tick(time.time_ns())  # from then on, a write gives its file another modification time

    def make_changes_durable(self, power: PowerLoss) -> None:
        """Sync what has changed since. What the node itself has left unsynced stays at risk."""
        after = power.scan()
        power.save_names_after(self._number)
        modified_ns = {entry.file: entry.modified_ns for entry in self._before.values()}
        written = {
            path
            for path, entry in after.items()
            if stat.S_ISREG(entry.mode) and modified_ns.get(entry.file) != entry.modified_ns
        }
        if written:
            power.finish_sync(power.begin_sync({OpenFile(path): None for path in sorted(written)}))
