"""One quick test each of forks and of asyncio, which change between versions of Python.

Keep them in the default tier: it is the only one that the gate runs on the newest Python. ``test_blocking`` and
``test_backends`` have the other cases.
"""

import asyncio
from random import Random

import pytest

from telegraft import Client, SyncClient
from telegraft.impl.client.tests.forking import FORK_WARNING, in_child, open_streams
from telegraft.impl.client.tests.threaded import PATIENCE_S, PATIENT


@pytest.mark.long
@pytest.mark.filterwarnings(FORK_WARNING)
def test_forked_children_share_no_transaction_id_or_connection(nodes):
    def child():
        inherited = len(open_streams())
        with ann:
            return inherited, ann.send(nodes.chat, "same").seq

    with SyncClient(nodes.urls, user_id=nodes.service.ann, rng=Random(1), **PATIENT) as ann:
        ann.send(nodes.chat, "same")
        (connection,) = open_streams()
        assert [in_child(child), in_child(child)] == [(0, 4), (0, 5)]
        assert ann.send(nodes.chat, "same").seq == 6
        assert open_streams() == [connection]


def test_asyncio_client_and_subscription_are_opened_used_and_closed_in_different_tasks(nodes):
    async def main():
        await asyncio.create_task(ann.__aenter__())
        events = await asyncio.create_task(ann.events().__aenter__())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(events), 0.01)
        await asyncio.create_task(ann.send(nodes.chat, "hello"))
        event = await asyncio.wait_for(anext(events), PATIENCE_S)
        await asyncio.create_task(events.aclose())
        await asyncio.create_task(ann.__aexit__(None, None, None))
        return event

    ann = Client(nodes.urls, user_id=nodes.service.ann)
    assert asyncio.run(main()).message.text == "hello"
