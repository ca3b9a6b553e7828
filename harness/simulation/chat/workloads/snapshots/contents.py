"""The workload ``snapshot-contents``: compares snapshots with the state that the committed log gives at their index.

It only observes, for the plan's duration. Each step is a snapshot that a node has taken or is about to install.
"""

from contextlib import closing
from functools import partial

import trio

from telegraft.harness.simulation.chat.machines import ChatProcess
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import IN_MEMORY
from telegraft.impl.chat.store.snapshots import SnapshotUnusable, decode_footer, decode_header, read_blocks
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Compact, Effects, Event
from telegraft.impl.storage.errors import SnapshotDamaged
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshot_file import payload
from telegraft.impl.storage.snapshots import snapshot_name

COMPARED = "snapshot compared with the committed log"

COVERAGE = (COMPARED,)


async def compare_contents(workload: Workload) -> None:
    if not workload.log.is_specified:
        return
    digests: list[tuple[int, int, str]] = []  # with the index and the node

    def read_snapshot(process: ChatProcess, _: Core, event: Event, effects: Effects) -> None:
        base = event.snapshot if type(event) is Compact else effects.restore
        if base is None or len(digests) >= workload.steps or process.has_ended or process.machine.may_have_forgotten:
            return
        disk = process.machine.disk
        path = DATA_DIR / SNAPSHOTS_FOLDER / snapshot_name(base)
        if disk.hides_paths is not None or not disk.exists(path):
            return  # a newer one has replaced it already

        try:
            first, *_rows, last = read_blocks(payload(disk, path))
            state_index = decode_header(first).applied_index
            digest = decode_footer(last).digest
        except (SnapshotDamaged, SnapshotUnusable, ValueError) as error:  # ValueError: fewer than two blocks
            detail = f"snapshot {base.index} of node {process.node_id} cannot be decoded: {error}"
            workload.journal.fail("snapshot-content", detail)
            return

        if state_index != base.index:
            detail = f"snapshot {base.index} of node {process.node_id} has the state after entry {state_index}"
            workload.journal.fail("snapshot-content", detail)
        digests.append((base.index, process.node_id, digest))

    def observe(process: ChatProcess) -> None:
        workload.journal.observe(process.node.raft.driver.on_step, partial(read_snapshot, process))

    for process in workload.cluster.processes():
        observe(process)
    workload.journal.observe(workload.cluster.on_start, observe)
    await trio.sleep(workload.plan.duration_s)
    if not workload.cluster.has_wrong_row:
        _compare_with_replay(workload, digests)


def _compare_with_replay(workload: Workload, digests: list[tuple[int, int, str]]) -> None:
    entries = workload.log.entries
    expected = ""
    with closing(ChatStateMachine.open(IN_MEMORY)) as machine:
        for index, node_id, digest in sorted(digests):
            if index > len(entries):
                return
            if index > machine.applied_index:
                machine.apply(entries[machine.applied_index : index])
                expected = machine.digest()
            workload.journal.coverage[COMPARED] += 1
            if digest != expected:
                detail = f"snapshot {index} of node {node_id} differs from the state that the committed log gives"
                workload.journal.fail("snapshot-content", detail)
