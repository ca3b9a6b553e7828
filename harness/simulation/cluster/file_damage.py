"""Defines the faults that damage a node's log or snapshot, or roll its data directory back.

After each of them the cluster must repair the node unaided, so all ordinary checks apply. The cases in which repair is
impossible are in ``harness.simulation.checks.lost_history``.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

import trio

from harness.simulation.cluster.damaged_node import aim_at_damaged_node
from harness.simulation.cluster.machines import DATA_DIR, Machine, NodeProcess
from harness.simulation.disk import SimulatedDisk
from harness.simulation.runtime.scheduler import wait_out
from impl.node.log_guard import FENCED, LOG_DIVERGED, LOG_END_LOST
from impl.node.snapshots import SNAPSHOT_LOST
from impl.runtime import log_events
from impl.storage.codec import FRAME_MAGIC, first_sequence_of
from impl.storage.initialization import SNAPSHOTS_FOLDER
from impl.storage.log_replacement import FOLDER_PREFIX
from impl.storage.sync_marker import SYNC_MARKER_FILE

if TYPE_CHECKING:
    from harness.simulation.cluster.faults import Injection


def segments_of(disk: SimulatedDisk) -> list[Path]:
    return [DATA_DIR / name for name in disk.list_directory(DATA_DIR) if first_sequence_of(name) is not None]


def snapshots_of(disk: SimulatedDisk) -> list[Path]:
    folder = DATA_DIR / SNAPSHOTS_FOLDER
    if folder.name not in disk.list_directory(DATA_DIR):
        return []
    return [folder / name for name in disk.list_directory(folder) if "." not in name]  # unfinished ones have a suffix


def damage_file(disk: SimulatedDisk, path: Path, random: Random, *, may_remove: bool) -> str:
    """Durably flip a bit of a file, truncate it or remove it, and describe that."""
    size_bytes = max(len(disk.read_file(path).rstrip(b"\0")), 1)
    header_bytes = min(size_bytes, 32)  # a uniform offset would seldom hit the header
    offset = random.randrange(random.choice((size_bytes, size_bytes, header_bytes)))

    draw = random.random()
    if draw < 0.3 and may_remove:
        disk.remove(path)
        disk.sync_directory(path.parent)
        return f"{path.name} is missing"
    if draw > 0.8 or not disk.file_size(path):
        file = disk.open_file(path)
        file.truncate(offset)
        file.sync()
        return f"{path.name} is cut off at byte {offset}"
    disk.flip_bit(path, offset, random.randrange(8))
    return f"byte {offset} of {path.name} has a flipped bit"


def flip_last_write(disk: SimulatedDisk, random: Random) -> str:
    """Flip a bit in the last frame of the newest segment, and describe that."""
    path = segments_of(disk)[-1]
    data = disk.read_file(path).rstrip(b"\0")
    offset = random.randrange(max(data.rfind(FRAME_MAGIC), 0), len(data))
    disk.flip_bit(path, offset, random.randrange(8))
    return f"byte {offset} of {path.name}, in its last write, has a flipped bit"


def erase_log_end(disk: SimulatedDisk, random: Random) -> str:
    """Remove the newest segment or zero its last frames, which leaves a well-formed shorter log, and describe that."""
    # The operating system has written the marker back. If a power loss takes that too, nothing shows the damage.
    disk.open_file(DATA_DIR / SYNC_MARKER_FILE).sync()
    disk.sync_directory(DATA_DIR)

    path = segments_of(disk)[-1]
    data = disk.read_file(path).rstrip(b"\0")
    frame_offsets = [frame.start() for frame in re.finditer(re.escape(FRAME_MAGIC), data)]
    if not frame_offsets or random.random() < 0.3:
        disk.remove(path)
        disk.sync_directory(path.parent)
        return f"its newest segment {path.name} is missing"
    offset = random.choice(frame_offsets[-3:])
    disk.zero_from(path, offset)
    return f"{path.name} is zeroed from byte {offset}"


class DirectoryCopy:
    """The files of a machine at one moment, as in a snapshot of a virtual machine's disk."""

    def __init__(self, machine: Machine, random: Random) -> None:
        self._machine = machine
        self._disk = machine.disk.crash(random)
        self._files = {file.name: file.read_bytes() for file in self._state_files()}

    def _state_files(self) -> list[Path]:
        return [file for file in sorted(self._machine.database_dir.iterdir()) if file.suffix != ".jsonl"]

    def restore(self) -> None:
        """Kill the node, and put the copy in place of its files."""
        machine = self._machine
        machine.kill()
        self._disk.capacity_bytes = machine.disk.capacity_bytes
        self._disk.copies_on_write = machine.disk.copies_on_write
        machine.disk = self._disk
        for file in self._state_files():
            file.unlink()
        for name, content in self._files.items():
            (machine.database_dir / name).write_bytes(content)


def explains(process: NodeProcess, message: str, fields: Mapping[str, Any]) -> bool:
    """Return whether these faults, or a tear that looks like damage, explain an error in a node's log."""
    machine = process.machine
    if fields.get("alarm") in (FENCED.name, LOG_END_LOST.name):
        was_repaired = any(name.startswith(FOLDER_PREFIX) for name in machine.disk.list_directory(DATA_DIR))
        return machine.may_have_forgotten or was_repaired
    if fields.get("alarm") == LOG_DIVERGED.name:
        return machine.may_diverge
    is_snapshot_lost = fields.get("alarm") == SNAPSHOT_LOST.name or message == log_events.SNAPSHOT_LOST
    return is_snapshot_lost and machine.may_have_forgotten


def _is_repairable(it: Injection) -> bool:
    """Return whether the target runs, and every committed entry has had a second copy."""
    return it.target.node_id in it.cluster.nodes and not it.cluster.had_sole_voter


async def damage_log(it: Injection) -> None:
    """Crash a node and damage its log, if the other nodes can repair that."""
    aim_at_damaged_node(it)
    if not _is_repairable(it):
        return
    with it.supervisor.holding(it.target):
        crash = it.random.choice((Machine.kill, Machine.power_off))
        was_disk_full = it.target.disk.failures > 0
        crash(it.target)
        it.target.may_have_forgotten = True
        disk = it.target.disk

        # A power loss or a full disk can leave the sync marker behind. An erased end is then an unnoticed rollback.
        is_marker_current = crash is Machine.kill and not was_disk_full
        if is_marker_current and it.random.random() < 0.5:
            damage = erase_log_end(disk, it.random)
        elif it.random.random() < 0.4:
            damage = flip_last_write(disk, it.random)
        else:
            segments = segments_of(disk)
            path = it.random.choice(segments)
            may_remove = path == segments[0] or path != segments[-1]
            damage = damage_file(disk, path, it.random, may_remove=may_remove)
        await it.sustain(f"{it.name} crashes, and {damage}")


async def damage_snapshot(it: Injection) -> None:
    aim_at_damaged_node(it)
    if not _is_repairable(it) or not snapshots_of(it.target.disk):
        return
    with it.supervisor.holding(it.target):
        it.target.kill()
        it.target.may_have_forgotten = True
        damage = damage_file(it.target.disk, snapshots_of(it.target.disk)[-1], it.random, may_remove=True)
        await it.sustain(f"{it.name} is killed, and {damage}")


async def roll_back(it: Injection) -> None:
    """Copy a stopped node's files, and put them back once all other nodes have recorded its next run."""
    aim_at_damaged_node(it)
    machine = it.target
    if not _is_repairable(it):
        return
    with it.supervisor.holding(machine):
        machine.kill()
        copy = DirectoryCopy(machine, it.random)
        it.journal.note("fault", f"{it.name} is killed, and its files are copied", machine.node_id)

    copied_disk = (machine.incarnation, machine.rollbacks)
    await trio.sleep(it.fault.duration_s)
    await wait_out(lambda: not _is_known_to_all(it), math.inf)

    is_same_disk = copied_disk == (machine.incarnation, machine.rollbacks)  # not replaced or rolled back meanwhile
    if _is_repairable(it) and is_same_disk:
        with it.supervisor.holding(machine):
            copy.restore()
            machine.may_have_forgotten = True
            machine.rollbacks += 1
            await it.sustain(f"{it.name} is killed, and its files are rolled back to the copy")


def _is_known_to_all(it: Injection) -> bool:
    """Return whether all other nodes are running and have recorded the target's current run."""
    nodes = it.cluster.nodes
    if len(nodes) < len(it.cluster.machines):
        return False
    target = nodes.pop(it.target.node_id).raft
    marks = [node.raft.log_guard.stored.marks.get(it.target.node_id) for node in nodes.values()]
    return all(mark is not None and mark.run_id == target.run_id for mark in marks)
