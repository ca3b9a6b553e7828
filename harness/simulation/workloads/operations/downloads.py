"""Downloads backups in many pieces, slowly, and disturbs each download halfway.

A download that ends normally is the node's snapshot file, byte for byte. Any other ends with an error, and leaves
nothing held on the node.
"""

from __future__ import annotations

import errno
import os
from dataclasses import replace
from functools import partial
from pathlib import Path

import httpx2
import trio

from harness.simulation.disk import SimulatedDisk
from harness.simulation.faults.file_damage import snapshots_of
from harness.simulation.workloads.operations.operated_cluster import Account, OperatedCluster, OperatedMachine, dealt
from harness.simulation.workloads.workload import Workload
from impl.http import header_formats
from impl.node.backup_file import backup_draft
from impl.runtime import log_events
from impl.storage.errors import SnapshotDamaged

NEWEST = "/v1/cluster/snapshot"
FRESH = f"{NEWEST}?fresh=true"

DISTURBANCES = ("only headers", "abandoned", "newer snapshot", "file deleted", "full disk")

COVERAGE = tuple(f"backup download: {disturbance}" for disturbance in DISTURBANCES)


async def _download(machine: OperatedMachine, account: Account, disturbance: str) -> None:
    cluster = machine.cluster
    await cluster.send(account)
    response = await machine.open("HEAD" if disturbance == "only headers" else "GET", FRESH)
    cluster.expect("wrong-backup", "the status of a download", response.status_code, 200)
    file = snapshots_of(machine.disk)[-1]
    content = machine.disk.read_file(file)
    headers = {
        "Content-Length": str(len(content)),
        "Content-Type": "application/octet-stream",
        header_formats.SNAPSHOT_INDEX_HEADER: str(cluster.history.last_index),
        header_formats.SNAPSHOT_CONFIRMED_HEADER: "false",  # a sole voter has nobody to compare with
        header_formats.CLUSTER_HEADER: cluster.name,
    }
    cluster.expect("wrong-backup", "the headers", {name: response.headers.get(name) for name in headers}, headers)

    if disturbance in ("only headers", "abandoned"):
        await response.aclose()
        return
    if disturbance == "newer snapshot":
        await cluster.send(account)
        await machine.request("HEAD", FRESH)
    elif disturbance == "file deleted":
        cluster.expected_errors += [log_events.SNAPSHOT_LOST, "alarm raised snapshot-lost"]
        machine.disk.remove(file)
    else:
        with machine.without_space():
            await machine.execute(cluster.new_message(account), timeout_s=0.1)
            cluster.expect_refusal("a fresh backup on a full disk", await machine.request("GET", FRESH), "disk-full")
            newest = await machine.request("GET", NEWEST)
            cluster.expect("wrong-backup", "whether the last snapshot is sent instead", newest.content == content, True)

    try:
        result = "complete" if await response.aread() == content else "wrong"
    except (httpx2.ReadError, httpx2.RemoteProtocolError):
        result = "aborted"
    expected = "aborted" if disturbance == "file deleted" else "complete"
    cluster.expect("wrong-backup", f"a download ({disturbance})", result, expected)


def _check_saving(cluster: OperatedCluster, content: bytes) -> None:
    """Save a download on a disk that fails each operation in turn. Only a complete, durable backup may get its name."""
    file = Path("/chat.backup")

    def check_after_power_loss(disk: SimulatedDisk, *allowed: bytes | None) -> None:
        disk = disk.crash(cluster.random)
        found = disk.read_file(file) if file.name in disk.list_directory(file.parent) else None
        if found not in allowed:
            cluster.journal.fail("wrong-backup", "after a power loss, a saved backup is incomplete or missing")

    def observe(disk: SimulatedDisk, failing: int, number: int, *_: object) -> None:
        check_after_power_loss(disk, content, None)
        if number == failing:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    attempts = [(failing, content) for failing in range(1, 12)]  # the last ones are past the end
    for failing, received in (*attempts, (0, content[:-1])):
        disk = SimulatedDisk()
        disk.observe = partial(observe, disk, failing)
        try:
            with backup_draft(disk, file) as draft:
                draft.write(0, received)
        except (OSError, SnapshotDamaged):
            cluster.expect("wrong-backup", "the files of a failed backup", disk.list_directory(file.parent), [])
        else:
            check_after_power_loss(disk, content)


async def run_downloads(workload: Workload) -> None:
    """Each step is one download; five steps have all disturbances."""
    with OperatedCluster(workload, [61]) as cluster:
        cluster.limits = replace(cluster.limits, backup_piece_bytes=workload.random.randint(900, 1500))
        cluster.network.conditions = replace(cluster.network.conditions, window_bytes=2048)
        cluster.watch_files()
        cluster.start()
        (machine,) = cluster.members
        account = await cluster.create_user()
        for _ in range(4):
            await cluster.send(account, workload.random.randbytes(2000).hex())

        for disturbance in dealt(workload, DISTURBANCES):
            cluster.journal.note("operator", f"the operator downloads a backup: {disturbance}", machine.node_id)
            await _download(machine, account, disturbance)
            await trio.sleep(0.2)
            cluster.expect("leak", "the number of held snapshots", machine.node.raft.statistics().snapshots.held, 0)
            cluster.journal.coverage[f"backup download: {disturbance}"] += 1
        _check_saving(cluster, (await machine.request("GET", NEWEST)).content)
