"""No assigned id carries into the bits of the group number, whatever the leaders' clocks say."""

import pytest

from telegraft.impl.chat.commands import MAX_LINK_CHATS, RegisterByLink, Send
from telegraft.impl.chat.node.id_clock import TOLERANCE_MS
from telegraft.impl.chat.snowflake import SEQUENCE_MAX, decode
from telegraft.impl.node.requests.request_routing import RETRIED
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting

BATCH = 500


async def batch(chat, node, name):
    sends = [Send(chat.user, chat.chat, f"{name}-{number}", "x") for number in range(BATCH)]
    return [reply.message_id for reply in await node.execute_many(sends, timeout_s=3.0)]


async def new_leader(chat):
    await chat.cluster.settled()
    await chat.cluster.stop(chat.leader_id)
    return await chat.cluster.leader()


@pytest.mark.long
@pytest.mark.parametrize("changes_leader", [False, True])
async def test_ids_keep_their_group_while_the_clock_is_behind_them(changes_leader, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await chat.cluster.set_clocks(TOLERANCE_MS)
        ids = await batch(chat, chat.leader, "ahead")
        await chat.cluster.set_clocks(0)
        leader = await new_leader(chat) if changes_leader else chat.leader
        while len(ids) <= SEQUENCE_MAX + 1:
            ids += await batch(chat, leader, len(ids))
    assert ids == sorted(set(ids))
    assert {decode(one).group for one in ids} == {0}


@pytest.mark.long
async def test_a_new_leader_continues_after_the_entries_that_it_has_not_applied(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        monkeypatch.setattr(follower.raft.applier, "take", lambda *_, **__: None)
        await chat.cluster.set_clocks(TOLERANCE_MS)
        ids = await batch(chat, chat.leader, "ahead")
        await chat.cluster.set_clocks(0)
        assert follower.raft.machine.last_id < ids[0]
        assert follower._stamper.stamp(Send(chat.user, chat.chat, "next", "x")) > ids[-1]


async def test_registration_by_link_reserves_an_id_for_each_join(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        user_id = chat.leader._stamper.stamp(RegisterByLink("t", "bob", "hash", "link"))
        assert chat.leader._stamper.stamp(Send(chat.user, chat.chat, "next", "x")) > user_id + MAX_LINK_CHATS


async def test_stamping_waits_until_a_received_snapshot_is_loaded(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, snapshot_entries=5, keep_entries=0) as chat:
        await chat.send_many(chat.leader, "m", 8)
        await chat.cluster.settled()
        follower = chat.cluster.nodes[chat.followers[0]]
        with monkeypatch.context() as patch:
            patch.setattr(follower.raft.machine.progress, "applied_index", 0)
            with pytest.raises(NotDone, match="loading a snapshot") as refused:
                follower._stamper.stamp(Send(chat.user, chat.chat, "next", "x"))
        assert refused.value.reason in RETRIED
