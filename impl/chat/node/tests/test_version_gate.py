"""Nodes of two releases in one cluster: each command waits until all members know it, with all that it holds."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from impl.chat.commands import DECLARATIONS, SCHEMA_VERSION, Posted, Send, SendAbout
from impl.node.node import Node
from impl.node.service import EARLIER_RELEASE, NotDone
from impl.node.tests.chatting import chatting
from impl.node.tests.scripted_cluster import ask


@pytest.mark.long
async def test_a_new_kind_of_a_command_waits_until_all_members_know_it(tmp_path, virtual_clock, monkeypatch):
    """Otherwise the members would carry it out by different rules, and their states would differ."""
    introduce = Node.introduce

    def as_before(node, peer):
        hello = introduce(node, peer)
        return hello if node.config.node_id != earlier else replace(hello, schema=SCHEMA_VERSION - 1)

    monkeypatch.setattr(Node, "introduce", as_before)
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "react", SCHEMA_VERSION)
    earlier = 0
    async with chatting(tmp_path) as chat:
        leader = chat.leader
        earlier, other = chat.followers
        await chat.cluster.stop(earlier)
        await chat.cluster.start(earlier)
        await chat.cluster.settled()
        text = await chat.send(leader, "tea?")

        def about(txn_id, kind):
            return SendAbout(chat.user, chat.chat, txn_id, kind, text.seq, "yes")

        for node in (leader, chat.cluster.nodes[other]):
            with pytest.raises(NotDone, match=f"node {earlier} runs an earlier release"):
                await ask(node, about("r", "react"))
        assert isinstance(await ask(leader, about("a", "reply")), Posted)
        sends = [Send(chat.user, chat.chat, "b", "milk?"), about("c", "react"), about("d", "reply")]
        done, refused, also_done = await leader.execute_many(sends, timeout_s=3.0)
        assert [type(done), type(also_done)] == [Posted, Posted]
        assert refused.reason == EARLIER_RELEASE

        upgraded, earlier = earlier, 0
        await chat.cluster.stop(upgraded)
        await chat.cluster.start(upgraded)
        await chat.cluster.settled()
        assert isinstance(await ask(leader, about("r", "react")), Posted)
        assert [type(outcome) for outcome in await leader.execute_many(sends, timeout_s=3.0)] == [Posted] * 3


async def test_a_kind_that_no_member_knows_never_enters_the_log(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        text = await chat.send(chat.leader, "tea?")
        unknown = SendAbout(chat.user, chat.chat, "t", "pin", text.seq, "")
        last = chat.leader.status().last_index
        for node in chat.cluster.nodes.values():
            with pytest.raises(NotDone) as refused:
                await ask(node, unknown)
            assert refused.value.reason == EARLIER_RELEASE
            (outcome,) = await node.execute_many([unknown], timeout_s=3.0)
            assert isinstance(outcome, NotDone)
        assert chat.leader.status().last_index == last
