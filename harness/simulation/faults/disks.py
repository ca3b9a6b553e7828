"""Defines the faults of disks and stored files."""

import errno
from functools import partial

import trio

from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.faults import file_damage
from telegraft.harness.simulation.faults.injection import (
    SYNCS,
    WRITES,
    FaultKinds,
    Injection,
)
from telegraft.harness.simulation.faults.storage_outages import move_directory


async def _slow_disk(injection: Injection) -> None:
    """Add latency to the disk of a running target, unless another fault already does."""
    machine = injection.target
    if machine.process is None or machine.extra_disk_latency_s:
        return

    extra_s = injection.random.choice((0.03, 0.15, 0.4))
    machine.extra_disk_latency_s = extra_s
    injection.supervisor.allow_delay(machine, injection.fault.duration_s + extra_s)
    try:
        disk_name = f"the disk of {injection.target_name}"
        await injection.sustain(f"{disk_name} takes up to {extra_s:g} s", f"{disk_name} is fast again")
    finally:
        machine.extra_disk_latency_s = 0.0


async def _hung_disk(injection: Injection) -> None:
    """Make the disk hang for the whole duration, even if the fault is canceled."""
    machine = injection.target
    now_s = trio.current_time()
    if machine.process is not None and machine.disk_hangs_until_s <= now_s:
        machine.disk_hangs_until_s = now_s + injection.fault.duration_s
        injection.supervisor.allow_delay(machine, injection.fault.duration_s)
        await injection.sustain(f"the disk of {injection.target_name} hangs for {injection.fault.duration_s:g} s")


async def _full_disk(injection: Injection, choices: tuple[str, ...] = ("log", "database", "log and database")) -> None:
    """Leave the target without disk space for its log, its database or both, as drawn from ``choices``."""
    target_name = injection.target_name
    machine = injection.target
    disk = injection.target.disk
    process = injection.target.process
    is_full_already = disk.capacity_bytes is not None or machine.is_database_full
    if process is None or not process.has_recovered or is_full_already:
        return

    def has_effect() -> bool:
        return disk.failures > 0 or process.node.raft.applier.is_blocked_by_full_disk

    files = injection.random.choice(choices)
    machine.is_database_full = "database" in files
    if "log" in files:
        disk.capacity_bytes = disk.used_bytes + injection.random.choice((0, 300))
        # Without copy-on-write, log writes keep succeeding until the preallocated segment is full.
        disk.copies_on_write = injection.random.random() < 0.8

    try:
        await injection.sustain(
            f"{target_name} has no space for its {files}", f"{target_name} has space again", has_effect
        )
    finally:
        # A crash may have replaced ``disk`` meanwhile, so this goes through the machine.
        machine.is_database_full = False
        machine.disk.capacity_bytes = None
        machine.disk.copies_on_write = False


async def _disk_error(injection: Injection, names: tuple[str, ...]) -> None:
    """Make one of the target's next few disk operations listed in ``names`` fail, and require that the node exits."""

    def fail(process: NodeProcess, operation: str) -> None:
        disk = injection.target.disk
        disk.capacity_bytes = None  # on a full disk, ENOSPC would hide the injected error
        injection.supervisor.expect_disk_error(process, operation)
        if operation == "sync_directory" and injection.random.random() < 0.5:
            raise OSError(errno.ENOSPC, "No space left on device")
        if operation in WRITES:
            disk.fail_nth_write(1)
        else:
            disk.fail_nth_sync(1)

    failed_operation = await injection.at_disk_operation(names, fail)
    await injection.sustain(f"{injection.target_name} fails its {failed_operation}")


KINDS: FaultKinds = {
    "slow-disk": _slow_disk,
    "hung-disk": _hung_disk,
    "moved-directory": move_directory,
    "full-disk": _full_disk,
    "full-database": partial(_full_disk, choices=("database",)),
    "failed-write": partial(_disk_error, names=WRITES),
    "failed-sync": partial(_disk_error, names=SYNCS),
    "damaged-log": file_damage.damage_log,
    "damaged-snapshot": file_damage.damage_snapshot,
    "rollback": file_damage.roll_back,
}
