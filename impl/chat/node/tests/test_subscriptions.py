"""Subscribers of a complete node."""

import pytest
import trio

from telegraft.impl.chat.subscriptions.subscriber import Ended
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

pytestmark = pytest.mark.long


async def test_a_node_that_loses_its_leader_ends_its_subscriptions(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        connected, isolated = chat.followers
        staying, leaving = (
            chat.cluster.nodes[one].subscriptions.subscribe(chat.user, position=0) for one in (connected, isolated)
        )
        await staying.read()
        await leaving.read()
        chat.cluster.isolate(isolated)
        await trio.sleep(2 * DEFAULT_LIMITS.leaderless_s)
        assert await staying.read() == []
        with pytest.raises(Ended, match="no-leader"):
            await leaving.read()
