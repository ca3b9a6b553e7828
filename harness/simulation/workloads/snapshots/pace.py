"""The workload ``snapshot-pace``: a sole voter commits one entry at a time, and is restarted now and then.

Nothing can delay its snapshots, so each must come with exactly the entry that makes it due: by count or by size, and
for a large state only once the log has grown in proportion. The log then keeps as many entries as the options allow.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import trio

from harness.simulation.checks.liveness import Liveness
from harness.simulation.cluster.machines import Machine
from harness.simulation.cluster.plan import Plan
from harness.simulation.workloads.snapshots.quiet_cluster import PROMPT_S, newest_file, newest_index, running
from harness.simulation.workloads.workload import Workload
from impl.chat.commands import UseSession
from impl.chat.store.logical_state import NEVER_AN_ID
from impl.node.service import NotDone
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Entry

LOG_PER_SNAPSHOT = 2
"""How many times larger than a large snapshot the log grows."""

STEPS_PER_RESTART = 19


def _size(entries: Sequence[Entry]) -> int:
    return sum(len(entry.payload) for entry in entries)


def check_pace_plan(plan: Plan) -> None:
    """Raise ``ValueError`` unless the plan has one undisturbed node."""
    is_disturbed = plan.faults or plan.limits or plan.visits or plan.out_of_process or plan.disk_latency_s > 0.005
    if plan.voters + plan.learners > 1 or is_disturbed:
        raise ValueError(
            "the workload snapshot-pace needs one node, a fast disk, and no faults, limits, visits or other process"
        )


async def pace_snapshots(workload: Workload) -> None:
    plan = workload.plan
    check_pace_plan(plan)
    machine = workload.cluster.machines[1]
    liveness = Liveness(workload.cluster, workload.journal)
    await trio.sleep(plan.duration_s + 1)  # until the clients have stopped

    # Entries that arrive while a snapshot is written are not counted by size, so the first one may be late.
    first = newest_index(machine)
    for step in range(1, workload.steps + 1):
        if step % STEPS_PER_RESTART == 0:
            with workload.supervisor.holding(machine):
                workload.journal.note("fault", "node 1 is killed", 1)
                machine.kill()
            await liveness.wait_until_settled(lambda: [1])
            await trio.sleep(PROMPT_S)
        await _write(workload, machine, may_be_late=0 < first == newest_index(machine))
    if workload.steps > STEPS_PER_RESTART:
        await _lose_snapshot_on_full_disk(workload, machine)


async def _write(workload: Workload, machine: Machine, *, may_be_late: bool) -> None:
    process = running(machine)
    raft = process.node.raft
    config = raft.config
    before = newest_index(machine)
    state_bytes = machine.disk.file_size(newest_file(machine)) if before else 0
    earlier_base = raft.driver.core.log.base.index
    taken = raft.snapshotter.statistics().taken
    with process.entered():
        await process.node.execute(UseSession(NEVER_AN_ID), timeout_s=1.0)
    await trio.sleep(PROMPT_S)

    entries = workload.log.entries
    since = entries[before:]
    is_long = len(since) >= config.snapshot_entries or _size(since) >= config.snapshot_bytes
    is_in_proportion = _size(since) + ENTRY_OVERHEAD_BYTES * len(since) >= LOG_PER_SNAPSHOT * state_bytes
    is_due = is_long and (state_bytes <= config.snapshot_bytes or is_in_proportion)
    situation = f"{len(since)} entries of {_size(since)} bytes after one of {state_bytes} bytes"
    if newest_index(machine) == before:
        if is_due and not may_be_late:
            workload.journal.fail("snapshot-delay", f"node 1 takes no snapshot {situation}")
        return
    if not is_due:
        workload.journal.fail("needless-snapshot", f"node 1 takes a snapshot only {situation}")

    allowed = entries[earlier_base:]
    while len(allowed) > config.keep_entries or _size(allowed) > config.snapshot_bytes:
        del allowed[0]
    kept = len(entries) - raft.driver.core.log.base.index
    if kept != len(allowed):
        workload.journal.fail("compaction", f"node 1 keeps {kept} entries before its snapshot, not {len(allowed)}")
    if not 0 < raft.snapshotter.statistics().last_seconds < PROMPT_S:
        workload.journal.fail("snapshot-delay", "node 1 reports a wrong duration for its snapshot")

    with process.entered():
        async with raft.backup(fresh=True, timeout_s=1.0) as backup:
            if backup.view.is_confirmed or backup.view.index != len(entries):
                workload.journal.fail("backup", f"node 1 is alone at entry {len(entries)}, but serves {backup.view}")
    taken = raft.snapshotter.statistics().taken - taken
    if taken != 1:
        workload.journal.fail("needless-snapshot", f"node 1 counts {taken} snapshots of entry {len(entries)}")


async def _lose_snapshot_on_full_disk(workload: Workload, machine: Machine) -> None:
    """A backup finds the loss. The node then makes one attempt after each pause, until the disk has space again."""
    if not newest_index(machine):
        return
    process = running(machine)
    raft = process.node.raft
    pause_s = raft.limits.snapshot_pause_s
    pauses = workload.random.randint(1, 2)

    workload.journal.note("fault", "node 1 loses its snapshot, and has no space for another", 1)
    machine.may_have_forgotten = True
    machine.disk.put(newest_file(machine), None)
    machine.disk.capacity_bytes = machine.disk.used_bytes
    with process.entered(), suppress(NotDone):
        async with raft.backup(fresh=False, timeout_s=1.0):
            workload.journal.fail("backup", "node 1 serves a backup, but can have no snapshot")
    await trio.sleep((pauses + 0.5) * pause_s)

    reported = raft.snapshotter.statistics()
    attempts = 2 + pauses  # one for the backup, and one at once
    if (reported.lost, reported.failed, reported.newest_index, reported.newest_bytes) != (1, attempts, 0, 0):
        detail = f"node 1 must have tried {attempts} times to replace its only snapshot, but reports {reported}"
        workload.journal.fail("snapshot-delay", detail)

    machine.disk.capacity_bytes = None
    await trio.sleep(pause_s)
    if not newest_index(machine):
        workload.journal.fail("snapshot-delay", f"node 1 has had space for {pause_s:g} s, but takes no snapshot")
