"""The workload ``snapshot-pace``: a sole voter commits one entry at a time, and is restarted now and then.

Nothing can delay its snapshots, so each must come with exactly the entry that makes it due: by count or by size, and
for a large state only once the log has grown in proportion. The log then keeps as many entries as the options allow.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from harness.simulation.checks.liveness import Liveness
from harness.simulation.cluster.machines import Machine
from harness.simulation.workloads.snapshots.quiet_cluster import PROMPT_S, newest_file, newest_index, running
from harness.simulation.workloads.workload import Workload
from impl.chat.commands import UseSession
from impl.chat.store.logical_state import NEVER_AN_ID
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Entry

LOG_PER_SNAPSHOT = 2
"""How many times larger than a large snapshot the log grows."""

STEPS_PER_RESTART = 19


def _size(entries: Sequence[Entry]) -> int:
    return sum(len(entry.payload) for entry in entries)


async def pace_snapshots(workload: Workload) -> None:
    """Does nothing unless the plan has one undisturbed node."""
    plan = workload.plan
    is_disturbed = plan.faults or plan.limits or plan.visits or plan.out_of_process or plan.disk_latency_s > 0.005
    if plan.voters + plan.learners > 1 or is_disturbed:
        return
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


async def _write(workload: Workload, machine: Machine, *, may_be_late: bool) -> None:
    process = running(machine)
    raft = process.node.raft
    config = raft.config
    before = newest_index(machine)
    state_bytes = machine.disk.file_size(newest_file(machine)) if before else 0
    earlier_base = raft.driver.core.log.base.index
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
