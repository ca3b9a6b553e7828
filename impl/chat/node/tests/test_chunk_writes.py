"""Chunks enter the log a few at a time, and messages pass those that wait."""

import pytest
import trio

from impl.chat.commands import CHUNK_BYTES, BeginUpload, Granted, PutChunk
from impl.chat.node.chunk_writes import PACING_S
from impl.node import reasons
from impl.node.service import NotDone
from impl.node.tests.chatting import chatting
from impl.node.tests.scripted_cluster import ask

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


@pytest.mark.parametrize("other_request", [None, "send", "read"])
async def test_chunks_are_paced_only_after_another_request(tmp_path, virtual_clock, other_request):
    async with chatting(tmp_path, 1) as chat:
        await trio.sleep(PACING_S)
        if other_request == "send":
            await chat.post()
        if other_request == "read":
            await chat.texts(chat.leader)

        async with trio.open_nursery() as nursery:
            outcomes = await start_chunks(chat, nursery, timeout_s=3.0)
            await trio.sleep(CHUNKS / 2 * CHUNK_BYTES / chat.leader.raft.limits.paced_upload_bytes_per_s)
            assert len(outcomes) == pytest.approx(CHUNKS / 2 if other_request else CHUNKS, abs=1)
