"""Moves the data directory away under a running node, and says which alarms and exits a storage outage explains.

The directory is back before the next process starts, so no data is lost and the fault may hit any number of nodes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.runtime.scheduler import CURRENT_PROCESS
from impl.raft import Core
from impl.raft.events import Effects, Event, Persisted
from impl.runtime import log_events
from impl.storage.errors import SnapshotMissing

if TYPE_CHECKING:
    from harness.simulation.cluster.faults import Injection

_lost_directory: WeakSet[NodeProcess] = WeakSet()


async def move_directory(it: Injection) -> None:
    """Make all paths fail for a node, while its open files keep working. No write may count as durable meanwhile."""
    process = it.target.process
    disk = it.target.disk
    if process is None or process.server is None or disk.hides_paths is not None:
        return

    def check(_core: Core, event: Event, _effects: Effects) -> None:
        if type(event) is Persisted and not process.has_ended:
            it.journal.fail("log-durability", f"{it.name} acknowledges a write although its data directory is gone")

    _lost_directory.add(process)
    disk.hides_paths = lambda: CURRENT_PROCESS.get(None) is process
    process.node.raft.driver.on_step.append(check)
    try:
        await it.sustain(f"the data directory of {it.name} is moved away", f"the data directory of {it.name} is back")
    finally:
        disk.hides_paths = None
        process.node.raft.driver.on_step.remove(check)
        it.supervisor.allow_delay(it.target, 2 * it.cluster.limits.disk_check_s)


def explains(process: NodeProcess, message: str, fields: Mapping[str, Any]) -> bool:
    """Return whether a correct node may log this error. A slow disk or a pause explains none."""
    if fields.get("alarm") in ("disk-hung", "state-machine-hung"):
        return process.machine.disk_hangs_until_s > 0
    if fields.get("alarm") in ("files-missing", "snapshot-lost"):
        return process in _lost_directory
    return message == log_events.SNAPSHOT_LOST and process in _lost_directory


def explains_exit(process: NodeProcess, error: BaseException) -> bool:
    """Return whether a node stopped because it needed a file while its directory was away."""
    if process not in _lost_directory:
        return False
    return isinstance(error, FileNotFoundError | SnapshotMissing) or isinstance(error.__cause__, FileNotFoundError)
