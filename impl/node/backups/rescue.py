"""Saves the state of a node whose files are gone, from its memory and its open files.

The operator asks for that by creating a folder in the data directory. An HTTP request would not do: a node that is out
of service cannot authenticate anyone, and an embedded node has no HTTP server.
"""

from contextlib import closing
from pathlib import Path
from typing import Any, Protocol

import structlog
import trio

from telegraft.impl.node.alarms import FILES_MISSING, Alarms
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.state_machine import SnapshotAbandoned, SnapshotSource, StateMachine
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.repair.safety_copies import RESCUE_FOLDER
from telegraft.impl.storage.snapshots import SnapshotStore

RETRY_S = 10.0

log = structlog.get_logger()


class RescuedNode(Protocol):
    """The parts of a node that a rescue uses."""

    config: NodeConfig
    limits: Limits
    identity: Identity
    alarms: Alarms
    driver: Driver
    applier: Applier[Any]
    run_blocking: RunBlocking


async def rescue_on_request(node: RescuedNode, disk: Disk, snapshots: SnapshotStore) -> None:
    """Background task: while files are missing, write a backup into the rescue folder if that exists and is empty."""
    folder = node.config.data_dir / RESCUE_FOLDER
    errors: tuple[type[Exception], ...] = (OSError, StorageError, SnapshotAbandoned, *node.applier.storage_errors)
    alarms_changed = Wakeup()
    node.alarms.on_change.append(alarms_changed.notify)

    def capture(machine: StateMachine) -> SnapshotSource | Exception:
        try:
            return machine.open_snapshot()
        except errors as error:  # raising it in the applier would stop the node
            return error

    async def save() -> None:
        state = await node.applier.between_batches(capture)
        if isinstance(state, Exception):
            raise state
        with closing(state):
            store = SnapshotStore(disk, folder, node.identity)
            base = node.driver.core.base_at(state.applied_index)
            saved = await node.run_blocking(store.save, base, state.write_to)
        log.warning("rescued the state into a backup", file=str(saved.path), index=saved.base.index)

    while True:
        while FILES_MISSING not in node.alarms:
            await alarms_changed.wait()
        if await node.run_blocking(_is_empty_folder, disk, folder):
            try:
                await save()
            except errors as error:
                log.error("the rescue failed; will retry", error=str(error))
                await trio.sleep(RETRY_S)
        await trio.sleep(node.limits.disk_check_s)


def _is_empty_folder(disk: Disk, path: Path) -> bool:
    try:
        return not disk.list_directory(path)
    except OSError:
        return False
