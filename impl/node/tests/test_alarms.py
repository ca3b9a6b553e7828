"""What an alarm does to a node and to the cluster's health. Complete nodes in virtual time."""

import pytest
import trio

from telegraft.impl.api.schemas.response_builders import cluster_health
from telegraft.impl.chat.commands import Send
from telegraft.impl.node import alarms
from telegraft.impl.node.alarms import Action, AlarmKind
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting

BLOCKING = AlarmKind("broken", Action.FIX, "Check it", stops_service=True)
ADVISORY = AlarmKind("worn", Action.FIX, "Check it", stops_service=False)


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [False, True])
async def test_a_node_out_of_service_refuses_requests_and_does_not_lead(is_leader, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        node = chat.leader if is_leader else chat.cluster.nodes[chat.followers[0]]
        subscriber = node.subscriptions.subscribe(chat.user, position=0)
        node.raft.alarms.activate(BLOCKING, "replace it")

        sends = [Send(chat.user, chat.chat, text, text) for text in "ab"]
        for command in (sends[0], chat.query):
            with pytest.raises(NotDone, match="out of service: replace it"):
                await node.execute(command, timeout_s=1, consistency="stale")
        assert [error.reason for error in await node.execute_many(sends, timeout_s=1)] == ["broken"] * 2
        assert (node.status().refuses_reads, subscriber.end_reason) == ("broken", "no-leader")

        await trio.sleep(3)
        leader = await chat.cluster.leader()
        assert leader is not node
        await chat.send(leader, "later")
        node.raft.alarms.clear(BLOCKING)
        assert await chat.texts(node) == ["later"]


@pytest.mark.long
@pytest.mark.parametrize(("kind", "status"), [(BLOCKING, "unavailable"), (ADVISORY, "degraded")])
async def test_a_cluster_is_unavailable_if_all_nodes_are_out_of_service(kind, status, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        for node in chat.cluster.nodes.values():
            node.raft.alarms.activate(kind, "replace it")
        await trio.sleep(2)
        health = cluster_health(await chat.leader.cluster(timeout_s=4.0))
        assert health.status == status
        detail = f"replace it. Action: fix the machine. Check it {alarms.SEE_MANUAL}"
        assert [member.alarms for member in health.members] == [{kind.name: detail}] * 3


@pytest.mark.long
async def test_nodes_whose_directories_vanish_just_after_a_write_keep_running(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await chat.send(chat.leader, "last")
        await trio.sleep(0.2)
        for machine in chat.cluster.machines.values():
            machine.disk.hides_paths = lambda: True
        await trio.sleep(10)
        assert [node.status().refuses_reads for node in chat.cluster.nodes.values()] == ["files-missing"] * 3
