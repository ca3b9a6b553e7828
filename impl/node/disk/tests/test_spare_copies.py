"""A node starts with a damaged ``identity`` or ``pins`` file if, and only if, the spare copy is intact."""

import pytest

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.storage.errors import LogDamaged

pytestmark = pytest.mark.long


DAMAGES = (
    lambda disk, file: disk.flip_bit(file, 30, 0),
    lambda disk, file: disk.open_file(file).truncate(0),
    lambda disk, file: disk.remove(file),
)


@pytest.mark.parametrize("name", ["identity", "pins"])
async def test_damaged_file_is_restored_unless_its_copy_is_damaged_too(tmp_path, virtual_clock, name):
    async with ScriptedCluster(tmp_path, 2).running() as cluster:
        await cluster.settled()
        known = cluster.nodes[1].raft.peer_verifier.known()
        for node_id in (1, 2):  # so that no peer can supply the content
            await cluster.stop(node_id)
        machine = cluster.machines[1]
        files = DATA_DIR / name, DATA_DIR / f"{name}.copy"
        content = machine.disk.read_file(files[0])

        for damage in DAMAGES:
            for file in files:
                damage(machine.disk, file)
                assert (await cluster.start(1)).raft.peer_verifier.known() == known
                await cluster.crash(1)
                assert machine.disk.read_file(file) == content

        for file in files:
            machine.disk.flip_bit(file, 30, 0)
        with pytest.raises(LogDamaged, match=f"{name} is damaged.*telegraft doctor"):
            await cluster.start(1)
