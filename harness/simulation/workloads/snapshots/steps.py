"""The workload ``snapshots``: takes, sends and reads snapshots under one disturbance at a time."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from itertools import islice
from pathlib import Path

import trio
from msgspec.structs import asdict

from harness.randomness import deck
from harness.simulation.cluster.machines import Machine, NodeProcess
from harness.simulation.cluster.plan import Plan
from harness.simulation.disk import PowerLost
from harness.simulation.faults.file_damage import snapshots_of
from harness.simulation.runtime.scheduler import ProcessEnded
from harness.simulation.workloads.snapshots.quiet_cluster import (
    FOLDER,
    PROMPT_S,
    QuietCluster,
    newest_file,
    newest_index,
    running,
)
from harness.simulation.workloads.workload import Workload
from impl.node.service import BackupView, NotDone, OutcomeUnknown
from impl.node.snapshots import SNAPSHOT_LOST
from impl.storage.snapshots import PART_SUFFIX

CHUNK_BYTES = 90
BLOCK_BYTES = 100
SNAPSHOT_ENTRIES = 6
ACTIVE_S = 0.6
STALLED_S = 1.0

CHUNK_S = 0.006
"""The most that a chunk takes: a read, a write and a round trip, and a step of a comparison in between."""

SNAPSHOT_S = 0.8
"""The most that a snapshot takes: two comparisons, which each wait for a heartbeat, and a repeated request for one."""

UNCONFIRMED = FOLDER.with_name(f"{FOLDER.name}.unconfirmed")

REPLACED = "damaged snapshot replaced during its transfer"

COVERAGE = (REPLACED,)


def quiet_plan(seed: int, steps: int, keep_entries: int) -> Plan:
    """Return a plan with the conditions on which the expectations of this workload rest."""
    return Plan(
        seed=seed,
        duration_s=0.0,
        clients=1,
        rate_per_client=0.1,
        options={
            "tick_ms": 50,
            "heartbeat_ticks": 4,
            "election_ticks": 10,
            "snapshot_entries": SNAPSHOT_ENTRIES,
            "keep_entries": keep_entries,
        },
        limits={
            "snapshot_chunk_bytes": CHUNK_BYTES,
            "snapshot_block_bytes": BLOCK_BYTES,
            "transfer_active_s": ACTIVE_S,
            "transfer_stalled_s": STALLED_S,
            "snapshot_pause_s": 0.3,
            "max_log_memory_bytes": 600,
            "segment_bytes": 64 * 1024,
        },
        workloads={"snapshots": steps},
    )


# --- transfers -------------------------------------------------------------------------------------------------------


async def _leave_behind(quiet: QuietCluster, *, later_entries: int = 0) -> None:
    """Let the leader compact entries that the follower lacks, and commit ``later_entries`` after its snapshot."""
    log = running(quiet.leader).node.raft.driver.core.log
    last_index = log.last_index
    with quiet.severed(quiet.follower):
        while log.base.index <= last_index or quiet.backlog(quiet.leader):
            running(quiet.leader).node.raft.on_loss(quiet.follower.node_id)
            await quiet.write_until_snapshot(quiet.leader)
            await trio.sleep(0.01)
        await quiet.write(later_entries)


def _check_bytes(quiet: QuietCluster, repeated_bytes: int) -> None:
    size_bytes = quiet.chunks[0][1].total_bytes
    received = sum(len(chunk.data) for _, chunk in quiet.chunks)
    detail = f"is sent {received} bytes for a snapshot of {size_bytes}"
    quiet.require(received <= size_bytes + repeated_bytes, "snapshot-transfer", quiet.follower, detail)


async def _transfer(quiet: QuietCluster, *, is_old: bool) -> None:
    """An undisturbed transfer waits for no timer and repeats nothing. An old snapshot is renewed for it."""
    follower = quiet.follower
    transfers = running(follower).node.raft.transfers
    before = transfers.statistics()
    await _leave_behind(quiet, later_entries=SNAPSHOT_ENTRIES - 1 if is_old else 1)
    if is_old:
        quiet.needs_snapshot.add(quiet.leader)
    await quiet.catch_up()

    _check_bytes(quiet, 0)
    began_s, first = quiet.chunks[0]
    duration_s = quiet.chunks[-1][0] - began_s
    detail = f"needs {duration_s:.3f} s for {len(quiet.chunks)} chunks"
    quiet.require(duration_s <= CHUNK_S * len(quiet.chunks), "snapshot-delay", follower, detail)
    quiet.require(quiet.backlog(follower) <= 1, "snapshot-transfer", follower, "gets a snapshot before a long log")

    await trio.sleep(PROMPT_S)
    after = transfers.statistics()
    counted = (after.received_chunks - before.received_chunks, after.received_bytes - before.received_bytes)
    received = (len(quiet.chunks), first.total_bytes)
    detail = f"counts {counted} chunks and bytes, but has received {received}"
    quiet.require(counted == received, "snapshot-transfer", follower, detail)
    quiet.require(len(snapshots_of(follower.disk)) == 1, "leak", follower, "keeps a snapshot that it has replaced")


async def _interrupt(quiet: QuietCluster) -> None:
    """A transfer resumes after a reset, and after a restart from the last whole block."""
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(2)
    quiet.note(quiet.follower, "has its connections reset")
    quiet.reset_connections(quiet.follower)

    await quiet.wait_for_chunks(8)
    with quiet.workload.supervisor.holding(quiet.follower):
        quiet.note(quiet.follower, "is killed")
        quiet.follower.kill()
    await quiet.catch_up()
    _check_bytes(quiet, 3 * CHUNK_BYTES + 2 * BLOCK_BYTES)


async def _damage_received_part(quiet: QuietCluster) -> None:
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(3)
    disk = quiet.follower.disk
    quiet.note(quiet.follower, "gets a flipped bit in the snapshot that it receives")
    for name in disk.list_directory(FOLDER):
        if name.endswith(PART_SUFFIX):
            disk.flip_bit(FOLDER / name, quiet.random.randrange(2 * CHUNK_BYTES), 0)
    await quiet.catch_up()
    _check_bytes(quiet, quiet.chunks[0][1].total_bytes)


async def _spoil_source(quiet: QuietCluster, *, chunks: int, removes: bool) -> None:
    snapshotter = running(quiet.leader).node.raft.snapshotter
    lost = snapshotter.statistics().lost
    await _leave_behind(quiet, later_entries=quiet.random.randint(0, 1))
    if chunks:
        await quiet.wait_for_chunks(chunks)
    quiet.spoil_snapshot(quiet.leader, removes=removes)

    await quiet.catch_up()
    _check_bytes(quiet, quiet.chunks[0][1].total_bytes + CHUNK_BYTES if chunks else 0)
    lost = snapshotter.statistics().lost - lost
    quiet.require(lost == 1, "snapshot-transfer", quiet.leader, f"has lost one snapshot, but counts {lost}")
    quiet.workload.journal.coverage[REPLACED] += 1


async def _spoil_source_without_quorum(quiet: QuietCluster) -> None:
    """The only follower that is up needs the lost snapshot, so nobody can confirm another."""
    alarms = running(quiet.leader).node.raft.alarms
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(1)
    quiet.may_lack_quorum = True
    with quiet.severed(quiet.bystander):
        quiet.spoil_snapshot(quiet.leader, removes=True)
        await quiet.wait_for(
            lambda: SNAPSHOT_LOST in alarms, quiet.leader, "report that it cannot replace its snapshot"
        )
        quiet.require(alarms.blocking is None, "snapshot-alarm", quiet.leader, "stops serving for a lost snapshot")


async def _write_during_transfer(quiet: QuietCluster) -> None:
    """A transfer that advances is not overtaken, however long it takes."""
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(1)
    latencies_s = quiet.cluster.network.extra_latency_s
    quiet.note(quiet.follower, "has slow links")
    latencies_s[quiet.follower.host] = 0.18
    await quiet.write(SNAPSHOT_ENTRIES)
    await trio.sleep(STALLED_S + PROMPT_S)
    del latencies_s[quiet.follower.host]
    quiet.workload.supervisor.allow_delay(quiet.follower, 0.4)
    await quiet.catch_up()
    _check_bytes(quiet, 0)


async def _stall_transfer(quiet: QuietCluster) -> None:
    """A member's full disk does not keep the leader from compacting its log."""
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(2)
    with quiet.without_space(quiet.follower):
        await quiet.write_until_snapshot(quiet.leader, STALLED_S + SNAPSHOT_S)


async def _change_leader(quiet: QuietCluster) -> None:
    await _leave_behind(quiet)
    await quiet.wait_for_chunks(quiet.random.randint(1, 3))
    quiet.needs_snapshot.update(quiet.cluster.machines.values())
    quiet.note(quiet.leader, "hands over its leadership")
    with running(quiet.leader).entered(), suppress(NotDone, OutcomeUnknown):
        await running(quiet.leader).node.raft.transfer(quiet.bystander.node_id, timeout_s=1.0)


# --- taking snapshots ------------------------------------------------------------------------------------------------


async def _lag_slightly(quiet: QuietCluster) -> None:
    """The leader keeps the few entries that a connected follower has not acknowledged."""
    await trio.sleep(ACTIVE_S)
    log = running(quiet.leader).node.raft.driver.core.log
    acknowledged = log.last_index
    with quiet.severed(quiet.follower):
        await quiet.write_until_snapshot(quiet.leader, SNAPSHOT_S)
        await trio.sleep(0.01)
    detail = f"compacts up to entry {log.base.index}, although a follower is only just behind, at {acknowledged}"
    quiet.require(log.base.index <= acknowledged, "compaction", quiet.leader, detail)


async def _fill_disk(quiet: QuietCluster) -> None:
    """A snapshot that does not fit is dropped, and tried again after a pause."""
    machine = quiet.follower
    snapshotter = running(machine).node.raft.snapshotter
    failed = snapshotter.statistics().failed
    with quiet.without_space(machine):
        await quiet.write(SNAPSHOT_ENTRIES - quiet.backlog(machine))
        await quiet.wait_for(lambda: snapshotter.statistics().failed > failed, machine, "count its failed snapshot")
        await trio.sleep(0.25)
    failed = snapshotter.statistics().failed - failed
    # It also tries in the rounds that each peer and the leader's timer ask for.
    quiet.require(failed <= 5, "needless-snapshot", machine, f"tries {failed} snapshots on a full disk without a pause")


# --- backups ---------------------------------------------------------------------------------------------------------


async def _back_up(
    quiet: QuietCluster,
    machine: Machine,
    *,
    fresh: bool,
    meanwhile: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> BackupView | None:
    """Read a backup and compare it with its file. Return None if the node refuses."""
    process = running(machine)
    quiet.workload.journal.note("operator", f"the operator backs up node {machine.node_id}", machine.node_id)
    with process.entered(), suppress(NotDone, PowerLost, ProcessEnded):
        async with process.node.raft.backup(fresh=fresh, timeout_s=5.0) as backup:
            files = [*machine.disk.files(FOLDER).values(), *machine.disk.files(UNCONFIRMED).values()]
            held = process.node.raft.snapshotter.statistics().held
            quiet.require(held == 1, "backup", machine, f"serves one backup, but counts {held}")

            data = await backup.read(0, CHUNK_BYTES)
            await meanwhile()
            data += await backup.read(CHUNK_BYTES, backup.view.size_bytes - CHUNK_BYTES)
            quiet.require(data in files, "backup", machine, "serves a backup that differs from its snapshot")
            return backup.view
    return None


async def _back_up_healthy(quiet: QuietCluster) -> None:
    """A backup survives the next snapshot. A fresh one is current and confirmed, and is reused while it is."""
    machine = quiet.random.choice((quiet.leader, quiet.follower))
    index = newest_index(machine)
    view = await _back_up(quiet, machine, fresh=False, meanwhile=partial(quiet.write_until_snapshot, machine))
    quiet.require(view and view.index == index, "backup", machine, f"has snapshot {index}, but serves {view}")

    await quiet.write(1)
    await quiet.catch_up()
    quiet.needs_snapshot.add(machine)
    for _ in range(2):
        view = await _back_up(quiet, machine, fresh=True)
        is_fresh = view and view.is_confirmed and view.index == quiet.workload.log.last_index
        quiet.require(is_fresh, "backup", machine, f"serves {view} as a fresh backup of a healthy cluster")
        quiet.needs_snapshot.clear()
    quiet.require(len(snapshots_of(machine.disk)) == 1, "leak", machine, "keeps a snapshot that nobody reads")


async def _back_up_spoiled(quiet: QuietCluster) -> None:
    """Damage is found although the file was verified before, and a download whose file vanishes is refused."""
    machine = quiet.follower
    await _back_up(quiet, machine, fresh=False)
    quiet.spoil_snapshot(machine, removes=False)
    damaged = machine.disk.read_file(newest_file(machine))
    view = await _back_up(quiet, machine, fresh=False)
    is_replaced = view and machine.disk.read_file(newest_file(machine)) != damaged
    quiet.require(is_replaced, "backup", machine, "does not replace its damaged snapshot for a backup")

    async def remove() -> None:
        await trio.sleep(PROMPT_S)
        quiet.spoil_snapshot(machine, removes=True)

    view = await _back_up(quiet, machine, fresh=False, meanwhile=remove)
    quiet.require(view is None, "backup", machine, "completes a backup whose file is gone")


async def _cancel(request: trio.CancelScope) -> None:
    request.cancel()
    await trio.lowlevel.checkpoint()


async def _back_up_alone(quiet: QuietCluster) -> None:
    """Without a majority, a backup is unconfirmed and kept apart. A full disk refuses it; a failing one is fatal."""
    machine = quiet.follower
    supervisor = quiet.workload.supervisor
    while not quiet.backlog(machine):
        await quiet.write(1)
    await quiet.catch_up()

    def fail_write(process: NodeProcess, operation: str, path: Path) -> None:
        if operation == "write" and path.parent == UNCONFIRMED:
            quiet.note(machine, "fails a write of its backup")
            supervisor.expect_disk_error(process, operation)
            raise OSError(errno.EIO, "Input/output error")

    with quiet.severed(machine), ExitStack() as stack:
        view = await _back_up(quiet, machine, fresh=True)
        is_current = view and not view.is_confirmed and view.index == quiet.workload.log.last_index
        quiet.require(is_current, "backup", machine, f"is alone, and serves {view} as a fresh backup")
        with quiet.without_space(machine):
            quiet.require(not await _back_up(quiet, machine, fresh=True), "backup", machine, "serves an old backup")
        with trio.CancelScope() as request:
            await _back_up(quiet, machine, fresh=True, meanwhile=partial(_cancel, request))
        quiet.require(not machine.disk.files(UNCONFIRMED), "leak", machine, "keeps an unconfirmed backup")

        process = running(machine)
        supervisor.on_disk_operation.append(fail_write)
        stack.callback(supervisor.on_disk_operation.remove, fail_write)
        await _back_up(quiet, machine, fresh=True)
        await quiet.wait_for(process.ended.is_set, machine, "exit")

    # What a crash would have left goes with the next snapshot.
    machine.disk.put(UNCONFIRMED / newest_file(machine).name, b"left over")
    await quiet.catch_up()
    await quiet.write_until_snapshot(machine)
    await quiet.wait_for(lambda: not machine.disk.files(UNCONFIRMED), machine, "remove an old backup", PROMPT_S)


STEPS: tuple[Callable[[QuietCluster], Awaitable[None]], ...] = (
    *(partial(_transfer, is_old=is_old) for is_old in (False, True)),
    *(partial(_spoil_source, chunks=chunks, removes=False) for chunks in (0, 2)),
    _spoil_source_without_quorum,
    _interrupt,
    _damage_received_part,
    _write_during_transfer,
    _stall_transfer,
    _change_leader,
    _lag_slightly,
    _fill_disk,
    _back_up_healthy,
    _back_up_spoiled,
    _back_up_alone,
)


def check_quiet_plan(plan: Plan) -> None:
    """Raise ``ValueError`` unless the plan is a ``quiet_plan``."""
    expected = quiet_plan(plan.seed, plan.workloads["snapshots"], plan.options.get("keep_entries", 0))
    for name, value in asdict(expected).items():
        if name not in ("theme", "variant", "timing_seed", "bug") and getattr(plan, name) != value:
            raise ValueError(f"the workload snapshots needs {name} to be {value!r}")


async def disturb_snapshots(workload: Workload) -> None:
    """Play shuffled rounds of all steps."""
    check_quiet_plan(workload.plan)
    quiet = QuietCluster(workload)
    workload.cluster.on_start.append(quiet.observe)
    await quiet.catch_up()
    await quiet.write_until_snapshot(quiet.leader)
    await quiet.settle()

    for step in islice(deck(workload.random, STEPS), workload.steps):
        await step(quiet)
        await quiet.settle()

    # All nodes must recover from what is left. New processes also have none of these snapshots in their counters.
    workload.cluster.on_start.remove(quiet.observe)
    for machine in workload.cluster.machines.values():
        with workload.supervisor.holding(machine):
            machine.kill()
