"""Subscribers on a follower get a message before the next heartbeat; without subscribers there is no polling."""

import pytest
import trio

from telegraft.impl.node.tests.chatting import chatting, readable
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

HEARTBEAT = {"heartbeat_ticks": 50, "election_ticks": 150}
"""Two a second."""


@pytest.mark.usefixtures("everywhere")
async def test_a_subscriber_at_a_follower_does_not_wait_for_a_heartbeat(tmp_path, virtual_clock):
    async with chatting(tmp_path, **HEARTBEAT) as chat:
        node = chat.cluster.nodes[chat.followers[0]]
        subscriber = node.subscriptions.subscribe(chat.user, position=node.subscriptions.last_id)
        await subscriber.read()
        for number in range(5):
            await chat.send(chat.leader, f"{number}")
            acknowledged = trio.current_time()
            await readable(subscriber)
            assert trio.current_time() - acknowledged < DEFAULT_LIMITS.max_batch_delay_s, "it waits for no batch either"
            assert [event.message.text for event in await subscriber.read()] == [f"{number}"]
        subscriber.close()


@pytest.mark.long
async def test_a_follower_without_subscribers_asks_nothing(tmp_path, virtual_clock):
    async with chatting(tmp_path, **HEARTBEAT) as chat:
        followers = [chat.cluster.nodes[node_id] for node_id in chat.followers]
        before = [node.statistics().reads for node in followers]
        await chat.send_many(chat.leader, "", 5)
        await chat.cluster.settled()
        assert [node.statistics().reads for node in followers] == before
