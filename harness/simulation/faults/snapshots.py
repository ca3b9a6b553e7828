"""Defines the faults that cause a snapshot transfer, and those that strike the running nodes during one."""

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.faults import network
from telegraft.harness.simulation.faults.file_damage import choose_target
from telegraft.harness.simulation.faults.injection import FaultKinds, Injection
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshots import PART_SUFFIX

SPOILED = "spoiled-snapshot"


async def _leave_behind(injection: Injection) -> None:
    """Keep a node down until the leader has discarded entries that it lacks, or for the fault's duration."""
    cluster = injection.cluster
    node = cluster.nodes.get(injection.target.node_id)
    if node is None:
        return

    def can_follow() -> bool:
        leader = cluster.leader()
        return leader is None or leader.raft.driver.core.log.base.index <= node.raft.driver.core.log.last_index

    with injection.supervisor.holding(injection.target):
        injection.target.kill()
        injection.strike(f"{injection.target_name} is killed")
        await wait_out(can_follow, injection.fault.duration_s)


async def _sever_bystander(injection: Injection) -> None:
    """Sever a node other than the target and the leader, which may then depend on the target for its quorum."""
    bystanders = [machine for machine in injection.others() if machine.node_id != injection.cluster.leader_id()]
    if bystanders:
        injection.target = bystanders[0]
        await network.KINDS["sever"](injection)


async def _leave_no_space(injection: Injection) -> None:
    """Keep the target's files from growing. Its log goes on until the preallocated segment is full."""
    target = injection.target
    if target.node_id not in injection.cluster.nodes or target.disk.capacity_bytes is not None:
        return

    name = injection.target_name
    target.disk.capacity_bytes = target.disk.used_bytes + injection.random.choice((0, 200))
    try:
        await injection.sustain(f"{name} has no space for a snapshot", f"{name} has space again")
    finally:
        target.disk.capacity_bytes = None


async def _damage_received_part(injection: Injection) -> None:
    disk = injection.target.disk
    folder = DATA_DIR / SNAPSHOTS_FOLDER
    for name, content in disk.files(folder).items():
        if name.endswith(PART_SUFFIX) and content:
            disk.flip_bit(folder / name, injection.random.randrange(len(content)), 0)
            injection.strike(f"{injection.target_name} gets a flipped bit in the snapshot that it receives")


async def _spoil_snapshot(injection: Injection) -> None:
    """Remove the snapshot of a running node, or flip a bit in it, if the other nodes can repair that."""
    if not await choose_target(injection):
        return

    target = injection.target
    raft = injection.cluster.nodes[target.node_id].raft
    snapshot = raft.snapshots.newest
    if snapshot is None or not target.disk.exists(snapshot.path):
        return
    if raft.applier.applied_index < snapshot.base.index or raft.alarms.blocking is not None:
        return  # a node stops if it cannot read the snapshot that is to replace its state

    target.note_damage(may_fence=False)
    target.damaged_snapshot = snapshot.path
    if injection.random.random() < 0.5:
        target.disk.put(snapshot.path, None)
        damage = "loses"
    else:
        target.disk.flip_bit(snapshot.path, injection.random.randrange(target.disk.file_size(snapshot.path)), 0)
        damage = "gets a flipped bit in"
    injection.strike(f"{injection.target_name} {damage} its snapshot")


KINDS: FaultKinds = {
    "left-behind": _leave_behind,
    "severed-bystander": _sever_bystander,
    "no-snapshot-space": _leave_no_space,
    "damaged-transfer": _damage_received_part,
    SPOILED: _spoil_snapshot,
}
