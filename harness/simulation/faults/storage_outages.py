"""Moves the data directory away under a running node, and says which alarms and exits a storage outage explains.

The directory is back before the next process starts, so no data is lost and the fault may hit any number of nodes.
"""

from collections.abc import Mapping
from typing import Any
from weakref import WeakSet

from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Persisted
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.errors import SnapshotMissing

_lost_directory: WeakSet[NodeProcess] = WeakSet()


async def move_directory(injection: Injection) -> None:
    """Simulate moving the data directory of a running node: its paths fail, but its open files keep working.

    The run fails if the node reports a write as durable while the directory is away.
    """
    process = injection.target.process
    disk = injection.target.disk
    if process is None or not process.has_recovered or disk.hides_paths is not None:
        return

    @injection.journal.guarded
    def forbid_durable_write(_core: Core, event: Event, _effects: Effects) -> None:
        if type(event) is Persisted and not process.has_ended:
            injection.journal.fail(
                "log-durability", f"{injection.target_name} acknowledges a write although its data directory is gone"
            )

    _lost_directory.add(process)
    disk.hides_paths = lambda: CURRENT_PROCESS.get(None) is process
    process.node.raft.driver.on_step.append(forbid_durable_write)
    try:
        directory = f"the data directory of {injection.target_name}"
        await injection.sustain(f"{directory} is moved away", f"{directory} is back")
    finally:
        disk.hides_paths = None
        process.node.raft.driver.on_step.remove(forbid_durable_write)
        injection.supervisor.allow_delay(injection.target, 2 * injection.cluster.limits.disk_check_s)


def explains(process: NodeProcess, message: str, fields: Mapping[str, Any]) -> bool:
    """Return whether an error that a node has logged is expected after a hung disk or a moved data directory."""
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
