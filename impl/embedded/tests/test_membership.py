"""Adding, removing and replacing embedded nodes."""

import os
import shutil

import pytest
import trio

from telegraft.embedded import NotDone
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, retried, running
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long


async def roles(node):
    view = await retried(node.members)
    return {member.node_id: member.role for member in view.members}


@pytest.mark.parametrize(("new_id", "tls"), [(4, True), (3, False)])
async def test_replacement_of_a_dead_node_gets_the_state_and_the_vote(tmp_path, new_id, tls):
    async with running(tmp_path, tls=tls, snapshot_entries=3, keep_entries=0) as cluster:
        one = cluster.nodes[1]
        for item in "abc":
            await retried(one.execute, item, request_id=item)
        await cluster.stop(3)
        shutil.rmtree(tmp_path / "3")

        address = await cluster.join(new_id)
        for _ in range(2):  # a repetition changes nothing
            await one.replace_member(3, new_id, address)
            assert await roles(one) == {1: "voter", 2: "voter", new_id: "voter"}

        await cluster.stop(2)
        assert await retried(cluster.nodes[new_id].execute, "a", request_id="a") == 1
        assert await retried(cluster.nodes[new_id].execute, "d", request_id="d") == 4
        assert await retried((await cluster.start(2)).query) == list("abcd")  # with the original peers


async def test_node_under_repair_can_move_but_cannot_replace_another(tmp_path):
    async with running(tmp_path) as cluster:
        leader_id = await cluster.leader()
        leader = cluster.nodes[leader_id]
        node_id, other_id = sorted(cluster.nodes.keys() - {leader_id})
        for item in "abc":
            await retried(cluster.nodes[node_id].execute, item, request_id=item)
        await cluster.stop(node_id)
        for segment in (tmp_path / str(node_id)).glob("*.segment"):
            os.truncate(segment, 0)

        await cluster.start(node_id)
        with trio.fail_after(PATIENCE_S):
            while (await roles(leader))[node_id] != "learner":
                await trio.sleep(0.005)
        await cluster.stop(node_id)
        address = f"127.0.0.1:{free_port()}"
        node = await cluster.start(node_id, peers=cluster.peers | {node_id: address})

        with pytest.raises(NotDone, match="votes already"):
            await leader.replace_member(other_id, node_id, address)
        await leader.add_member(node_id, address, timeout_s=PATIENCE_S)
        assert await retried(node.query) == list("abc")
        assert (await roles(leader))[node_id] == "voter"


async def test_cluster_moves_to_another_node_through_a_learner(tmp_path):
    async with running(tmp_path, count=1) as cluster:
        one = cluster.nodes[1]
        await retried(one.execute, "kept", request_id="a")
        address = await cluster.join(2)
        await one.add_member(2, address, learner=True)
        assert await roles(one) == {1: "voter", 2: "learner"}
        await one.add_member(2, address)

        one = await cluster.restart(1, peers=cluster.peers | {2: address})
        await cluster.nodes[2].remove_member(1)
        assert await roles(cluster.nodes[2]) == {2: "voter"}
        assert await retried(cluster.nodes[2].query) == ["kept"]
        with pytest.raises(NotDone, match="node 1 is removed"):
            await one.wait_for(lambda _: False, timeout_s=PATIENCE_S)


async def test_unsuitable_change_is_refused_and_changes_nothing(tmp_path):
    async with running(tmp_path, count=1, version=2) as cluster:
        one = cluster.nodes[1]
        await retried(one.execute, "item", request_id="a")
        with pytest.raises(NotDone, match=r"no node 2 .* answers"):
            await one.add_member(2, f"127.0.0.1:{free_port()}", timeout_s=0.05)
        with pytest.raises(NotDone, match="node 2 was bootstrapped"):
            await one.add_member(2, await cluster.join(2, join=False, bootstrap=True))
        with pytest.raises(NotDone, match="node 3 runs version 1"):
            await one.add_member(3, await cluster.join(3, version=1))
        with pytest.raises(NotDone, match="node 9 is not one of the members"):
            await one.replace_member(9, 4, await cluster.join(4))
        with pytest.raises(NotDone, match="at least one voter"):
            await one.remove_member(1)
        with pytest.raises(ValueError, match="not an address"):
            await one.add_member(5, "nowhere")
        assert await roles(one) == {1: "voter"}


async def test_repeated_replacement_of_a_learner_gives_no_vote(tmp_path):
    async with running(tmp_path, count=1) as cluster:
        one = cluster.nodes[1]
        await one.add_member(2, await cluster.join(2), learner=True)
        address = await cluster.join(3)
        for _ in range(2):
            await one.replace_member(2, 3, address)
            assert await roles(one) == {1: "voter", 3: "learner"}
