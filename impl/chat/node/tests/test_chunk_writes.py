"""Chunks enter the log a few at a time, and messages pass those that wait."""

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat.commands import (
    CHUNK_BYTES,
    BeginUpload,
    FindSession,
    Granted,
    ListPushSubscriptions,
    MayOperate,
    Page,
    PutChunk,
)
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long

CHUNKS = 24


async def start_chunks(chat, nursery, timeout_s):
    """Put all chunks of a new upload at once, through all nodes. Return the list that collects their outcomes."""
    begun = await ask(chat.leader, chat.signed(BeginUpload(chat.user, chat.chat, "t-file", "a", CHUNKS * CHUNK_BYTES)))
    nodes = [*chat.cluster.nodes.values()]
    outcomes = []

    async def put(number):
        chunk = chat.signed(PutChunk(chat.user, chat.chat, begun.file_id, number, bytes(CHUNK_BYTES)))
        try:
            outcomes.append(await nodes[number % len(nodes)].execute(chunk, timeout_s=timeout_s))
        except Exception as error:
            outcomes.append(error)

    for number in range(CHUNKS):
        nursery.start_soon(put, number)
    return outcomes


@sampled("True")
@pytest.mark.parametrize("logs_in", [False, True])
async def test_message_passes_waiting_chunks_and_all_of_them_are_stored(tmp_path, virtual_clock, logs_in):
    async with chatting(tmp_path, logs_in=logs_in) as chat:
        async with trio.open_nursery() as nursery:
            outcomes = await start_chunks(chat, nursery, timeout_s=3.0)
            while not outcomes:
                await trio.sleep(0.001)
            await chat.post()
            assert len(outcomes) < CHUNKS / 3

            while len(outcomes) < CHUNKS:
                await chat.post()
                assert chat.leader.statistics().writes.waiting <= 2
                await trio.sleep(0.002)
        assert {type(outcome) for outcome in outcomes} == {Granted}


async def test_chunk_that_times_out_while_waiting_is_not_done_and_frees_its_place(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        before = chat.leader.status().last_index + 1  # with the entry that begins the upload
        async with trio.open_nursery() as nursery:
            outcomes = await start_chunks(chat, nursery, timeout_s=0.05)
        await chat.cluster.settled()
        refusals = [outcome.reason for outcome in outcomes if isinstance(outcome, NotDone)]
        assert set(refusals) == {reasons.OVERLOADED}
        assert chat.leader.status().last_index - before == CHUNKS - len(refusals)

        async with trio.open_nursery() as nursery:
            outcomes = await start_chunks(chat, nursery, timeout_s=3.0)
        assert {type(outcome) for outcome in outcomes} == {Granted}


async def chunks_beside(chat, request):
    """Return the share of the chunks that is stored in the time that pacing allows for a third of them."""
    async with trio.open_nursery() as nursery:
        outcomes = await start_chunks(chat, nursery, timeout_s=3.0)
        await trio.sleep(0.001)  # so that all chunks wait before the first request
        with trio.move_on_after(CHUNKS / 3 * CHUNK_BYTES / chat.leader.raft.limits.paced_upload_bytes_per_s):
            while True:
                await request()
                await trio.sleep(0.02)
        return len(outcomes) / CHUNKS


@pytest.mark.parametrize("other_request", ["send", "send at a follower", "read"])
async def test_waiting_chunks_are_paced_beside_other_requests(tmp_path, virtual_clock, other_request):
    async with chatting(tmp_path) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        requests = {
            "send": chat.post,
            "send at a follower": lambda: ask(follower, chat.new_message()),
            "read": lambda: chat.texts(chat.leader),
        }
        await trio.sleep(1)
        assert await chunks_beside(chat, requests[other_request]) == pytest.approx(1 / 3, abs=0.1)


async def test_pacing_ends_soon_after_the_last_request(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await chat.post()
        async with trio.open_nursery() as nursery:
            outcomes = await start_chunks(chat, nursery, timeout_s=3.0)
            await trio.sleep(0.15)
            assert len(outcomes) < CHUNKS / 3
            await trio.sleep(0.45)
            assert len(outcomes) == CHUNKS


async def test_authentication_and_idle_subscribers_cause_no_pacing(tmp_path, virtual_clock):
    async def stay_idle():
        for command in (FindSession(chat.session), MayOperate(0), ListPushSubscriptions(Page(0, 1))):
            await ask(chat.leader, command)
        subscriber = chat.leader.subscriptions.subscribe(chat.user, session_id=chat.session, position=0)
        await subscriber.check()
        subscriber.close()

    async with chatting(tmp_path, 1, logs_in=True) as chat:
        await trio.sleep(1)
        assert await chunks_beside(chat, stay_idle) == 1
