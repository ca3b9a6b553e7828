"""A Unix socket between two nodes makes the faults between them untested."""

import pytest

from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.setup.shared_sockets import SharedSockets, find
from telegraft.harness.checks.tests.support import beside, check_of, cluster_of, invalid, merged, outcome, share_file
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.verdict import doubts


@pytest.fixture
def cluster(monkeypatch):
    """Node 1 has accepted a connection from node 2."""
    monkeypatch.setattr(socket_owners, "unix_connections", lambda pid: {7: "/db.sock"} if pid == 2 else {})
    monkeypatch.setattr(socket_owners, "unix_listeners", lambda pid: {pid: "/db.sock"})
    monkeypatch.setattr(socket_owners, "descriptors", lambda pids: {7: 3} if pids == [1] else {})
    cluster = cluster_of(2)
    for number, node in cluster.nodes.items():
        node.pids = [number]
        node.all_pids = node.pids.copy
    return cluster


def test_socket_is_found_unless_it_is_scratch_or_another_process_serves_it(cluster):
    assert find(cluster.nodes, [], {}) == doubts.SocketShared(path="/db.sock", client=2, server=1, node_names={})
    assert find(cluster.nodes, ["*.sock"], {}) is None
    cluster.nodes[1].pids[0] = 3
    assert find(cluster.nodes, [], {}) is None


@pytest.mark.parametrize(
    ("own_network", "family", "writers", "is_doubt"),
    [
        (True, "partition", (), True),
        (False, "partition", (), False),
        (True, "kill", (), False),
        (True, "partition", (1, 2), False),
    ],
)
async def test_socket_voids_faults_between_nodes_and_excuses_nothing(
    cluster, autojump_clock, own_network, family, writers, is_doubt
):
    check = check_of(SharedSockets, cluster)
    check.system.own_network = own_network
    files = beside(check, DataFiles)
    files.scratch = []
    share_file(files, *writers)
    fault = check.run.recorder.ledger.start(family, "a fault")
    fault.took_effect = True
    await check.during_workload()
    assert outcome(check, invalid()) == ("invalid socket-shared" if is_doubt else "invalid")
    assert (fault in merged(check, invalid()).unreached) == is_doubt
