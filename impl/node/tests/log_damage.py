"""Damages the log of a simulated node, and checks its repair."""

import trio

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.faults.file_damage import (
    segments_of,
)


def flip_text(disk, text=b"early3"):
    path = next(path for path in segments_of(disk) if text in disk.read_file(path))
    disk.flip_bit(path, disk.read_file(path).index(text), 0)


def files_of(machine):
    """Return the content of every file in a node's data directory, by its path there."""
    folder = machine.database_dir
    files = {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}
    return files | machine.disk.tree(DATA_DIR)


def alarms(cluster):
    return {node_id: [*node.status().alarms] for node_id, node in cluster.nodes.items() if node.status().alarms}


async def assert_repaired(chat, texts):
    await trio.sleep(2)
    await chat.cluster.settled()
    assert alarms(chat.cluster) == {}
    for node in chat.cluster.nodes.values():
        assert await chat.texts(node) == texts
