"""Defines the faults that damage a node's log or snapshot, or roll its data directory back.

Each waits until the cluster can spare the node. The cluster must then repair it unaided, so all ordinary checks apply.
``checks.lost_history`` has a case in which that is impossible.
"""

import math
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any

import trio

from telegraft.harness.simulation.cluster.machines import DATA_DIR, Machine, NodeProcess
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.faults.damaged_node import aim_at_damaged_node
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import DIVERGED, FENCED, LOG_DIVERGED, LOG_END_LOST, SNAPSHOT_LOST
from telegraft.impl.node.disk.state_marker import UNVERIFIED
from telegraft.impl.node.integrity.rebuild import NO_STATE
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.codec import FRAME_MAGIC, first_sequence_of
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE


def segments_of(disk: SimulatedDisk) -> list[Path]:
    return [DATA_DIR / name for name in disk.list_directory(DATA_DIR) if first_sequence_of(name) is not None]


def snapshots_of(disk: SimulatedDisk) -> list[Path]:
    folder = DATA_DIR / SNAPSHOTS_FOLDER
    if folder.name not in disk.list_directory(DATA_DIR):
        return []
    return [folder / name for name in disk.list_directory(folder) if "." not in name]  # unfinished ones have a suffix


def lacks_intact_snapshot(machine: Machine) -> bool:
    """Return whether a fault has damaged a machine's snapshot, and no later one has taken its place."""
    damaged = machine.damaged_snapshot
    return damaged is not None and all(path <= damaged for path in snapshots_of(machine.disk))


def damage_file(disk: SimulatedDisk, path: Path, random: Random, *, may_remove: bool) -> str:
    """Durably flip a bit in a file, truncate the file or remove it. Return a description of the damage."""
    content = disk.read_file(path).rstrip(b"\0")  # trailing zeros are preallocated space
    size_bytes = max(len(content), 1)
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
    """Flip a bit in the last frame of the newest log segment. Return a description of the damage."""
    path = segments_of(disk)[-1]
    data = disk.read_file(path).rstrip(b"\0")
    offset = random.randrange(max(data.rfind(FRAME_MAGIC), 0), len(data))
    disk.flip_bit(path, offset, random.randrange(8))
    return f"byte {offset} of {path.name}, in its last write, has a flipped bit"


def erase_log_end(disk: SimulatedDisk, random: Random) -> str:
    """Remove the newest log segment or zero its last frames. Return a description of the damage.

    What remains is a well-formed, shorter log.
    """
    # Only the sync marker tells the node that its log was longer, so the marker must survive a later power loss.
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
        self._files = {file.relative_to(machine.database_dir): file.read_bytes() for file in self._state_files()}

    def _state_files(self) -> list[Path]:
        paths = sorted(self._machine.database_dir.rglob("*"))
        return [path for path in paths if path.is_file() and path.suffix != ".jsonl"]

    def restore(self) -> None:
        """Kill the node, and replace its files with this copy."""
        machine = self._machine
        machine.kill()

        # A full-disk fault may have begun or ended since the copy was made.
        self._disk.capacity_bytes = machine.disk.capacity_bytes
        self._disk.copies_on_write = machine.disk.copies_on_write
        machine.disk = self._disk

        for file in self._state_files():
            file.unlink()
        for name, content in self._files.items():
            (machine.database_dir / name).parent.mkdir(parents=True, exist_ok=True)
            (machine.database_dir / name).write_bytes(content)


def explains(process: NodeProcess, message: str, fields: Mapping[str, Any]) -> bool:
    """Return whether an error that a node has logged is expected after file damage, a rollback or a torn write."""
    machine = process.machine
    if fields.get("alarm") in (FENCED.name, LOG_END_LOST.name):
        return machine.may_be_fenced
    if fields.get("alarm") == DIVERGED.name:
        return machine.may_have_forgotten and fields.get("detail", "").startswith((NO_STATE, UNVERIFIED))
    if fields.get("alarm") == LOG_DIVERGED.name:
        return machine.may_diverge
    is_snapshot_lost = fields.get("alarm") == SNAPSHOT_LOST.name or message == log_events.SNAPSHOT_LOST
    return is_snapshot_lost and machine.may_have_forgotten


def _is_repairable(injection: Injection) -> bool:
    """Return whether the target is running, and no node has ever been able to commit entries alone."""
    return injection.target.node_id in injection.cluster.nodes and not injection.cluster.had_sole_voter


async def choose_target(injection: Injection) -> bool:
    """Aim a fault, and wait until the cluster can spare its target. Return whether the fault may strike."""
    model = injection.cluster.fault_model
    if not model.spreads_damage:
        aim_at_damaged_node(injection)
    await wait_out(lambda: not model.can_spare(injection.target), math.inf)
    return _is_repairable(injection)


async def damage_log(injection: Injection) -> None:
    """Crash a node and damage its log, if the other nodes can repair that."""
    if not await choose_target(injection):
        return

    target = injection.target
    random = injection.random
    with injection.supervisor.holding(target):
        crash = random.choice((Machine.kill, Machine.power_off))
        was_disk_full = target.disk.failures > 0
        crash(target)
        target.note_damage(may_fence=True)
        disk = target.disk

        # A node detects an erased log end by its sync marker, which may be stale after a power loss or a full disk.
        is_marker_current = crash is Machine.kill and not was_disk_full
        if is_marker_current and random.random() < 0.5:
            damage = erase_log_end(disk, random)
        elif random.random() < 0.4:
            damage = flip_last_write(disk, random)
        else:
            segments = segments_of(disk)
            path = random.choice(segments)
            # Removing the newest of several segments would erase the log's end, which is the first case above.
            may_remove = path == segments[0] or path != segments[-1]
            damage = damage_file(disk, path, random, may_remove=may_remove)
        await injection.sustain(f"{injection.target_name} crashes, and {damage}")


async def damage_snapshot(injection: Injection, *, further_damage: Callable[[], str] | None = None) -> None:
    """Kill a node and damage its newest snapshot, if the other nodes can repair that.

    ``further_damage`` is called while the node is down, and describes what it has done.
    """
    if not await choose_target(injection) or not snapshots_of(injection.target.disk):
        return

    target = injection.target
    with injection.supervisor.holding(target):
        target.kill()
        target.note_damage(may_fence=False)
        target.damaged_snapshot = snapshots_of(target.disk)[-1]
        damage = damage_file(target.disk, target.damaged_snapshot, injection.random, may_remove=True)
        if further_damage is not None:
            damage += f", and {further_damage()}"
        await injection.sustain(f"{injection.target_name} is killed, and {damage}")


async def roll_back(injection: Injection) -> None:
    """Copy a node's files, let the node run on, and then restore the outdated copy."""
    if not await choose_target(injection):
        return

    machine = injection.target
    with injection.supervisor.holding(machine):
        machine.kill()
        copy = DirectoryCopy(machine, injection.random)
        injection.journal.note("fault", f"{injection.target_name} is killed, and its files are copied", machine.node_id)

    disk_version = (machine.incarnation, machine.rollbacks)
    await trio.sleep(injection.fault.duration_s)
    await wait_out(lambda: not _may_roll_back(injection), math.inf)

    is_same_disk = disk_version == (machine.incarnation, machine.rollbacks)  # not replaced or rolled back meanwhile
    if _is_repairable(injection) and is_same_disk:
        with injection.supervisor.holding(machine):
            copy.restore()
            machine.note_damage(may_fence=True)
            machine.rollbacks += 1
            await injection.sustain(f"{injection.target_name} is killed, and its files are rolled back to the copy")


def _may_roll_back(injection: Injection) -> bool:
    """Return whether the cluster can notice and repair a rollback of the target now."""
    cluster = injection.cluster
    if any(machine.rollbacks and machine.awaits_repair for machine in cluster.machines.values()):
        return False  # the target is a witness of that rollback
    return cluster.fault_model.can_spare(injection.target) and _is_known_to_all(injection)


def _is_known_to_all(injection: Injection) -> bool:
    """Return whether all other nodes are running and have recorded the target's current run and repair."""
    nodes = dict(injection.cluster.nodes)
    if len(nodes) < len(injection.cluster.machines):
        return False
    target = nodes.pop(injection.target.node_id).raft
    marks = [node.raft.log_guard.stored.marks.get(injection.target.node_id) for node in nodes.values()]
    known = target.log_guard.incarnations
    current = (target.run_id, known.current, known.reclaims_vote)
    return all(mark is not None and (mark.run_id, mark.incarnation, mark.reclaims_vote) == current for mark in marks)
