"""Embedded nodes with damaged files are repaired, or recovered from the intact parts of all logs."""

import shutil

import pytest

from telegraft.embedded import ConfigError, StorageError, backup_directory, recover, restore
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long

ITEMS = [f"item {number}" for number in range(6)]


async def write(cluster, items=ITEMS):
    for item in items:
        await retried(cluster.nodes[1].execute, item, request_id=item[:10])
    for node in cluster.nodes.values():
        assert await retried(node.query) == items


def damage(directory, item):
    (segment,) = directory.glob("*.segment")
    segment.write_bytes(segment.read_bytes().replace(item.encode(), item.upper().encode()))


async def test_damaged_node_finds_peers_that_have_all_moved_and_can_then_move_too(tmp_path):
    async with running(tmp_path) as cluster:

        async def move(node_id, through):
            address = f"127.0.0.1:{free_port()}"
            await cluster.stop(node_id)
            await cluster.start(node_id, peers=cluster.peers | {node_id: address})
            await retried(cluster.nodes[through].add_member, node_id, address)
            assert await retried(cluster.nodes[node_id].query) == ITEMS

        await write(cluster)
        await move(2, through=1)
        await move(3, through=1)
        await cluster.stop(1)
        damage(tmp_path / "1", ITEMS[0])
        node = await cluster.start(1)
        assert "fenced" in node.status().alarms
        await node.wait_for_status(lambda status: not status.alarms, timeout_s=PATIENCE_S)
        assert node.status().membership == "voter"
        await move(1, through=2)


async def test_node_without_its_snapshot_fetches_one_and_keeps_its_log(tmp_path):
    items = [f"{number:10}" * 10_000 for number in range(3)]
    async with running(tmp_path, keep_entries=0) as cluster:
        await cluster.stop(3)
        await write(cluster, items)
        for node_id, node in cluster.nodes.items():
            await retried(node.backup, tmp_path / f"backup-{node_id}")
        assert await retried((await cluster.start(3)).query) == items  # from a snapshot, so no segment has them
        await cluster.stop(3)
        shutil.rmtree(tmp_path / "3" / "snapshots")

        node = await cluster.start(3)
        assert await retried(node.query) == items
        assert node.status().incarnation == 1


@pytest.mark.parametrize(("lost_on_second", "kept"), [(4, 6), (1, 1)])
async def test_recovery_joins_damaged_logs_and_reports_what_none_has(tmp_path, lost_on_second, kept):
    async with running(tmp_path, 2) as cluster:
        await write(cluster)
    directories = [tmp_path / "1", tmp_path / "2"]
    damage(directories[0], ITEMS[1])
    damage(directories[1], ITEMS[lost_on_second])
    with pytest.raises(StorageError, match="partial copy"):
        backup_directory(Journal(), directories[0], tmp_path / "backup")

    recovered = recover(Journal(), directories, tmp_path / "backup")
    assert bool(recovered.losses) == (kept < len(ITEMS))
    assert all(" UTC) are lost" in loss for loss in recovered.losses)
    restore(tmp_path / "backup", node_id=1, peers={1: "127.0.0.1:1"}, data_dir=tmp_path / "new", same_name=True)
    async with alone(tmp_path / "new") as node:
        assert await retried(node.query) == ITEMS[:kept]


async def test_recovery_refuses_directories_of_two_clusters(tmp_path):
    directories = [tmp_path / "a", tmp_path / "b"]
    for directory in directories:
        async with alone(directory) as node:
            await retried(node.execute, directory.name)
    with pytest.raises(ConfigError, match="different clusters"):
        recover(Journal(), directories, tmp_path / "backup")
