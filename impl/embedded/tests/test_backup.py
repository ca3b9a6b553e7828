"""Backups of embedded nodes, and clusters that are restored from them."""

import errno
from pathlib import Path

import pytest
import trio

from telegraft.embedded import CannotRestore, StorageError, backup_directory, restore
from telegraft.impl.embedded.backup import _write_file
from telegraft.impl.embedded.tests.clusters import Cluster, Journal, alone, retried, running
from telegraft.impl.storage.disk import RealDisk

pytestmark = pytest.mark.long

CHAT_BACKUP = Path(__file__).resolve().parents[3] / "harness/tests/released/format_1/chat.backup"
PEERS = {1: "127.0.0.1:1"}


def test_backup_does_not_replace_a_file_whose_lookup_fails(tmp_path):
    class FailingLookups(RealDisk):
        def file_id(self, path):
            raise OSError(errno.EIO, "Input/output error")

    file = tmp_path / "backup"
    file.write_bytes(b"earlier")
    with pytest.raises(OSError, match="Input/output error"):
        _write_file(FailingLookups(), file, [CHAT_BACKUP.read_bytes()])
    assert file.read_bytes() == b"earlier"


async def test_restored_cluster_has_the_state_and_the_responses_of_a_followers_backup(tmp_path):
    file = tmp_path / "backup"
    async with running(tmp_path / "old", count=2) as old:
        leader = await old.leader()
        await retried(old.nodes[leader].execute, "saved", request_id="a")
        await old.nodes[3 - leader].backup(file)
        await retried(old.nodes[leader].execute, "lost", request_id="b")
        with pytest.raises(FileExistsError):
            await old.nodes[leader].backup(file)

    async with trio.open_nursery() as nursery:
        new = Cluster(tmp_path, nursery, 2, {"cluster": "new", "bootstrap": False})
        for node_id in new.peers:
            restore(file, node_id=node_id, peers=new.peers, data_dir=tmp_path / str(node_id), cluster="new")
            await new.start(node_id)
        assert await retried(new.nodes[1].execute, "saved", request_id="a") == 1
        await retried(new.nodes[1].execute, "next", request_id="c")
        assert await retried(new.nodes[2].query) == ["saved", "next"]
        nursery.cancel_scope.cancel()


async def test_backup_of_a_stopped_node_holds_its_log_and_only_an_intact_one_is_restored(tmp_path):
    file = tmp_path / "backup"
    async with running(tmp_path, count=1) as cluster:
        await retried(cluster.nodes[1].execute, "logged", request_id="a")
        with pytest.raises(StorageError, match="in use"):
            backup_directory(Journal(), tmp_path / "1", file)
    backup_directory(Journal(), tmp_path / "1", file)

    (tmp_path / "cut").write_bytes(file.read_bytes()[:-9])
    causes = {
        file: "same_name",
        tmp_path / "cut": "damaged",
        tmp_path / "no": "cannot be read",
        CHAT_BACKUP: "the chat",
    }
    for unusable, cause in causes.items():
        with pytest.raises(CannotRestore, match=cause):
            restore(unusable, node_id=1, peers=PEERS, data_dir=tmp_path / "new")
        assert not (tmp_path / "new").exists()
    with pytest.raises(CannotRestore, match="not empty"):
        restore(file, node_id=1, peers=PEERS, data_dir=tmp_path / "1", same_name=True)

    restore(file, node_id=1, peers=PEERS, data_dir=tmp_path / "new", same_name=True)
    async with alone(tmp_path / "new", bootstrap=False) as node:
        assert await retried(node.query) == ["logged"]
