"""Reads and damages the snapshots of complete nodes."""

import pytest

from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import OFTEN
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER

SELDOM = {**OFTEN, "snapshot_entries": 100_000}
"""Settings under which a node takes a snapshot when it must, and else none."""


async def download(node, *, fresh=True):
    """A backup, as it comes: where it ends, and its bytes."""
    async with node.backup(fresh=fresh, timeout_s=3.0) as reader:
        content = b""
        while chunk := await reader.read(len(content), 1000):
            content += chunk
        assert len(content) == reader.view.size_bytes
        return reader.view.index, content


def damage(cluster, node):
    """Flip a bit in the middle of the newest snapshot of a node."""
    newest = node.raft.snapshots.newest
    cluster.machines[node.config.node_id].disk.flip_bit(newest.path, newest.size_bytes // 2, 3)


def files(cluster, node):
    """Of the snapshots of a node, complete or not."""
    return cluster.machines[node.config.node_id].disk.list_directory(node.config.data_dir / SNAPSHOTS_FOLDER)


async def fails_cleanly(chat, node, text):
    with pytest.raises((NotDone, OutcomeUnknown)):
        await chat.send(node, text, timeout_s=0.1)
