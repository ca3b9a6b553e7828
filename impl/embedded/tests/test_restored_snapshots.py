"""A node neither serves nor saves a state that differs from the one of which its snapshot was taken."""

import json
from contextlib import AsyncExitStack

import pytest
import trio
from msgspec import msgpack
from structlog.testing import capture_logs

from telegraft.embedded import ReplayMismatch, backup_directory, recover
from telegraft.impl.embedded.replica import Replica
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, alone, retried, running
from telegraft.impl.embedded.tests.test_replica import Echo, apply, command, new_command, replica_of
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.transport.tests.endpoints import free_port


class Tickets:
    last = 0

    def __init__(self):
        self.holders = {}

    def apply(self, name):
        self.last += 1
        self.holders[name] = self.last
        return self.last

    def query(self, _):
        return self.last

    def snapshot(self):
        return json.dumps([self.holders, self.last]).encode()

    def restore(self, snapshot):
        self.holders, self.last = json.loads(snapshot)

    def state_digest(self):
        return self.holders, self.last


class RestoresLess(Tickets):
    def restore(self, snapshot):
        self.holders, _ = json.loads(snapshot)


class SavesLess(Tickets):
    def snapshot(self):
        return json.dumps([self.holders, 0]).encode()


class Forgetful(Echo):
    def restore(self, snapshot):
        pass


def files_of(folder):
    """The lock file names the last process."""
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file() and file.name != "lock"}


async def back_up_all(cluster, name):
    for node in cluster.nodes.values():
        await retried(node.query)  # so that none needs another's snapshot
    for node_id, node in cluster.nodes.items():
        await retried(node.backup, cluster.folder / f"{name} {node_id}")


async def assert_stops(folder, machine, **options):
    with pytest.raises(ReplayMismatch, match=r"After restore\(\).*check_results=False"):
        async with alone(folder, machine, **options):
            pass


@pytest.mark.long
async def test_faulty_restore_stops_each_node_and_changes_no_file(tmp_path):
    async with running(tmp_path, machine=RestoresLess, keep_entries=0) as cluster:
        await retried(cluster.nodes[1].execute, "ada", request_id="a")
        await back_up_all(cluster, "backup")

        for node_id in cluster.peers:  # in turn, so that two wrong nodes could outvote the third
            await cluster.stop(node_id)
            folder = tmp_path / str(node_id)
            files = files_of(folder)
            await assert_stops(folder, RestoresLess(), node_id=node_id, peers=cluster.peers)
            with pytest.raises(ReplayMismatch):
                backup_directory(RestoresLess(), folder, tmp_path / "wrong")
            with pytest.raises(ReplayMismatch):
                recover(RestoresLess(), [folder], tmp_path / "wrong")
            assert files_of(folder) == files

        nodes = [await cluster.start(node_id, machine=Tickets) for node_id in cluster.peers]
        assert await retried(nodes[0].execute, "bob", request_id="b") == 2
    assert not (tmp_path / "wrong").exists()


@pytest.mark.long
async def test_faulty_restore_of_a_received_snapshot_stops_only_the_receiver(tmp_path):
    joining = {"node_id": 2, "peers": {2: f"127.0.0.1:{free_port()}"}, "bootstrap": False, "join": True}

    async def join():
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(alone(tmp_path / "2", RestoresLess(), **joining))
            await one.add_member(2, joining["peers"][2], learner=True)
            await trio.sleep(PATIENCE_S)

    async with alone(tmp_path / "1", Tickets(), tick_ms=10, keep_entries=0) as one:
        await retried(one.execute, "ada", request_id="a")
        await retried(one.backup, tmp_path / "backup")
        with pytest.raises(ReplayMismatch, match=r"After restore\(\), node 2"):
            await join()
        async with alone(tmp_path / "2", Tickets(), tick_ms=10, **joining) as two:
            assert await retried(two.query) == 1


@pytest.mark.long
async def test_what_a_faulty_snapshot_has_left_is_accepted_until_the_next_snapshot(tmp_path):
    async with running(tmp_path, machine=SavesLess) as cluster:
        await retried(cluster.nodes[1].execute, "ada", request_id="a")
        await back_up_all(cluster, "faulty")
        for node_id in cluster.peers:
            await cluster.stop(node_id)
        await assert_stops(tmp_path / "1", Tickets(), peers=cluster.peers)

        with capture_logs() as lines:
            for node_id in cluster.peers:
                await cluster.start(node_id, machine=Tickets, check_results=False)
        assert sum("check_results=False accepts" in line["event"] for line in lines) == 3
        await back_up_all(cluster, "accepted")

        for node_id in cluster.peers:
            await cluster.restart(node_id, machine=Tickets)
        assert await retried(cluster.nodes[1].execute, "bob", request_id="b") == 1


@pytest.mark.parametrize("layout", [None, command, new_command])
def test_snapshot_of_each_layout_has_the_hash(layout):
    source = replica_of()
    source.machine.applied.append("initial")
    if layout:
        apply(source, layout("r", "jam"))
    assert replica_of(source=source).machine.applied == source.machine.applied
    with pytest.raises(ReplayMismatch):
        replica_of(Forgetful(), source=source)


def test_snapshot_of_format_12_has_no_hash_to_check():
    source = replica_of()
    apply(source, command("r", "jam"))
    *fields, _ = msgpack.decode(source.open_snapshot().data)
    assert Replica(Forgetful(), source._config, RealDisk(), [msgpack.encode(fields)], Base()).applied_index == 1
