"""A client that moves to a node which lags behind its position. Complete nodes in virtual time."""

from contextlib import closing, nullcontext, suppress

import pytest
import trio

from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("bug", "repeated"), [(None, 0), ("stale-read", 6)])
async def test_only_a_stale_first_read_moves_the_position_back(bug, repeated, tmp_path, virtual_clock):
    async def poll(node):
        nonlocal position
        with closing(node.subscriptions.subscribe(chat.user, position=position)) as subscriber, suppress(NotDone):
            received.extend(event.message.text for event in await subscriber.read())
            position = subscriber.position

    async with chatting(tmp_path) as chat:
        await trio.sleep(1)
        position = chat.leader.subscriptions.last_id
        received = []
        lagging_id = chat.followers[0]
        chat.cluster.drop_messages_of(lagging_id)
        texts = await chat.send_many(chat.leader, "text", 6)

        with injected(BUGS[bug]) if bug else nullcontext():
            for node in (chat.leader, chat.cluster.nodes[lagging_id], chat.leader):
                await poll(node)
        assert sorted(received) == sorted(texts + texts[:repeated])
