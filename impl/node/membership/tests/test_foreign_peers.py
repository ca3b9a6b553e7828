"""Clusters that share a name and addresses, but not a bootstrap."""

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.impl.chat.commands import CreateUser
from telegraft.impl.node.tests.chatting import OFTEN, chatting, open_chat
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask

MEET_S = 1.5
"""Every node dials each of its peers within this time."""


async def bootstrap(cluster, node_ids, members):
    """Give these nodes new disks, as initial members of a cluster of ``members``, and start them."""
    cluster.initial_members = members
    for node_id in node_ids:
        cluster.format(node_id, joins=False)
    await start(cluster, *node_ids)


async def start(cluster, *node_ids):
    for node_id in node_ids:
        await cluster.start(node_id)
    await trio.sleep(MEET_S)


async def stop_all(cluster):
    for node_id in cluster.nodes:
        await cluster.stop(node_id)


def with_alarm(cluster, name):
    return {node_id for node_id, node in cluster.nodes.items() if name in node.status().alarms}


def pinned_by(cluster, node_id):
    """Return the running nodes whose current directories a node knows."""
    known = {pin.directory_id for pin in cluster.nodes[node_id].raft.peer_verifier.known()}
    return {peer for peer, node in cluster.nodes.items() if node.raft.peer_verifier.directory_id in known}


@sampled("False-initial", "True-changed")
@pytest.mark.parametrize("has_changed", [False, True], ids=["initial membership", "changed and compacted"])
@pytest.mark.parametrize("keeps_running", [False, True])
@pytest.mark.long
async def test_single_node_and_peers_that_did_not_join_stay_apart(tmp_path, virtual_clock, has_changed, keeps_running):
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        cluster = chat.cluster
        if has_changed:
            cluster.format(4)
            await cluster.change(add=[4])
        sent = await chat.send_many(chat.leader, "a", 50 if has_changed else 1)
        await trio.sleep(0.5)
        assert bool(chat.leader.raft.driver.core.log.base.configuration_index) == has_changed
        if not keeps_running:
            await cluster.stop(1)
        await bootstrap(cluster, (2, 3), (1, 2, 3))
        await ask(cluster.nodes[2], CreateUser("t", "bob"))
        if not keeps_running:
            await start(cluster, 1)

        assert (pinned_by(cluster, 1), pinned_by(cluster, 2)) == ({1}, {2, 3})
        assert await chat.texts(cluster.nodes[1]) == sent
        assert with_alarm(cluster, "foreign-peer") == {1, 2, 3}
        assert "init --join" in cluster.nodes[1].status().alarms["foreign-peer"]

        for node_id in (2, 3):  # the advice
            await cluster.stop(node_id)
        await cluster.join(2)
        await trio.sleep(4.0)
        assert await chat.texts(cluster.nodes[2]) == sent
        assert not with_alarm(cluster, "foreign-peer")


@pytest.mark.long
async def test_leftover_nodes_of_an_earlier_cluster_do_not_stop_a_complete_one(tmp_path, virtual_clock):
    async with chatting(tmp_path, 5) as before:
        cluster = before.cluster
        await before.send_many(before.leader, "a", 20)
        await stop_all(cluster)
        await bootstrap(cluster, (1, 2, 3), (1, 2, 3))
        chat = await open_chat(cluster)
        cluster.joiners_know_peers = True
        await start(cluster, 4, 5)
        assert with_alarm(cluster, "foreign-peer") == {1, 2, 3, 4, 5}
        assert not with_alarm(cluster, "superseded")
        await chat.send(cluster.nodes[1], "still served")


@pytest.mark.long
async def test_second_bootstrap_of_former_members_does_not_stop_the_last_voter(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await cluster.change(remove=[2, 3])
        await trio.sleep(MEET_S)
        await stop_all(cluster)
        disk = cluster.machines[1].disk
        await bootstrap(cluster, (1, 2, 3), (1, 2, 3))

        await cluster.stop(1)
        cluster.format(1)  # for an empty database, which the node rebuilds
        cluster.machines[1].disk = disk
        await start(cluster, 1)
        assert with_alarm(cluster, "foreign-peer") == {1, 2, 3}
        await chat.send(cluster.nodes[1], "still served")


@pytest.mark.long
async def test_member_whose_log_is_rebuilt_from_extended_peers_is_not_foreign(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        cluster = chat.cluster
        await cluster.join(3)
        await chat.send(chat.leader, "kept")
        await cluster.settled()
        await cluster.stop(1)
        disk = cluster.machines[1].disk
        for name in disk.list_directory(DATA_DIR):
            if name.endswith(".segment"):
                disk.open_file(DATA_DIR / name).truncate(0)
        cluster.initial_members = (1, 2, 3)
        await start(cluster, 1)
        assert not with_alarm(cluster, "foreign-peer")
        await cluster.settled()
        assert await chat.texts(cluster.nodes[1]) == ["kept"]


@pytest.mark.long
async def test_joining_node_takes_nothing_from_a_cluster_that_has_not_added_it(tmp_path, virtual_clock):
    async with chatting(tmp_path) as other:
        cluster = other.cluster
        await cluster.stop(3)
        cluster.format(3)
        await start(cluster, 3)
        assert (pinned_by(cluster, 3), cluster.nodes[3].status().last_index) == ({3}, 0)

        await bootstrap(cluster, (4,), (4,))
        await cluster.change(add=[3], through=cluster.nodes[4])
        await trio.sleep(MEET_S)
        assert pinned_by(cluster, 3) == {3, 4}
        assert cluster.digests()[3] == cluster.digests()[4] != cluster.digests()[1]


@pytest.mark.long
async def test_initial_members_that_start_late_are_accepted_after_compaction(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 5, **OFTEN)
    cluster.partition({4, 5})
    async with cluster.running():
        chat = await open_chat(cluster)
        await cluster.join(6, votes=False)
        await chat.send_many(chat.leader, "a", 50)
        await trio.sleep(0.5)
        cluster.heal()
        await cluster.settled()
        assert not with_alarm(cluster, "foreign-peer")
