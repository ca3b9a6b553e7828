"""Nodes of two releases in one cluster: each command waits until all members know it, with all that it holds."""

import pytest
import trio
from msgspec.structs import replace

from telegraft.harness.chat.replay.specified_log import commands_in
from telegraft.impl.chat.commands import (
    DECLARATIONS,
    RULES_VERSIONS,
    SCHEMA_VERSION,
    Posted,
    Send,
    SendAbout,
    UseSession,
)
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.membership.cluster_clock import TIME_KIND, TIME_REQUEST_KIND
from telegraft.impl.node.membership.member_health import REPORT_KIND
from telegraft.impl.node.reasons import EARLIER_RELEASE
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting, open_chat
from telegraft.impl.node.tests.replayed_log import assert_specified
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedCluster,
    ask,
)

FORMER_RULES, NEWEST_RULES = RULES_VERSIONS[-2:]


@pytest.fixture
def earlier(monkeypatch):
    """What a peer without the newest rules announces. The gate expects such peers even if the last release has them."""
    monkeypatch.setattr("telegraft.impl.chat.node.version_gate.OLDEST_PEER_SCHEMA", NEWEST_RULES - 1)
    return {"schema": NEWEST_RULES - 1}


@pytest.mark.long
async def test_a_new_kind_of_a_command_waits_until_all_members_know_it(tmp_path, virtual_clock, monkeypatch, earlier):
    """Otherwise the members would carry it out by different rules, and their states would differ."""
    since = SCHEMA_VERSION
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "react", since)
    async with chatting(tmp_path, release=earlier) as chat:
        leader = chat.leader
        text = await chat.send(leader, "tea?")

        def about(txn_id, kind):
            return SendAbout(chat.user, chat.chat, txn_id, kind, text.seq, "yes")

        for node in chat.cluster.nodes.values():
            with pytest.raises(NotDone, match=r"node \d runs an earlier release"):
                await ask(node, about("r", "react"))
        assert isinstance(await ask(leader, about("a", "reply")), Posted)
        sends = [Send(chat.user, chat.chat, "b", "milk?"), about("c", "react"), about("d", "reply")]
        done, refused, also_done = await leader.execute_many(sends, timeout_s=3.0)
        assert [type(done), type(also_done)] == [Posted, Posted]
        assert refused.reason == EARLIER_RELEASE

        for node_id in chat.followers:
            chat.cluster.machines[node_id].release = None
            await chat.cluster.stop(node_id)
            await chat.cluster.start(node_id)
        await chat.cluster.settled()
        assert isinstance(await ask(leader, about("r", "react")), Posted)
        assert [type(outcome) for outcome in await leader.execute_many(sends, timeout_s=3.0)] == [Posted] * 3


async def test_a_kind_that_no_member_knows_never_enters_the_log(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        text = await chat.send(chat.leader, "tea?")
        unknown = SendAbout(chat.user, chat.chat, "t", "unknown", text.seq, "")
        last = chat.leader.status().last_index
        for node in chat.cluster.nodes.values():
            with pytest.raises(NotDone) as refused:
                await ask(node, unknown)
            assert refused.value.reason == EARLIER_RELEASE
            (outcome,) = await node.execute_many([unknown], timeout_s=3.0)
            assert isinstance(outcome, NotDone)
        assert chat.leader.status().last_index == last


@pytest.mark.long
async def test_leader_logs_exactly_what_its_oldest_peer_can_read_during_an_upgrade(tmp_path, virtual_clock, earlier):
    cluster = ScriptedCluster(tmp_path, 3, **QUIET)
    for machine in cluster.machines.values():
        machine.release = earlier

    rules = []
    cluster.on_proposal(lambda _, entry: rules.append((entry.payload[0], commands_in(entry)[0].rules_version)))
    async with cluster.running():
        chat = await open_chat(cluster)
        leader, *followers = await cluster.by_role()
        for follower, wanted in zip(followers, (FORMER_RULES, NEWEST_RULES), strict=True):
            assert max(schema for schema, _ in rules) <= earlier["schema"]
            follower.release = None
            follower.restart()
            await trio.sleep(1)
            assert leader.node._versions.rules_version() == wanted
            await follower.execute(UseSession(NEVER_AN_ID))
        assert rules[-1] == (NEWEST_RULES, NEWEST_RULES)
        assert isinstance(await leader.execute(chat.new_message()), Posted)
        await assert_specified(cluster)


@pytest.mark.long
async def test_a_member_of_an_earlier_release_does_not_bring_former_rules_back(tmp_path, virtual_clock, earlier):
    async with chatting(tmp_path, 2, **QUIET) as chat:
        leader, follower = await chat.cluster.by_role()
        await leader.execute(UseSession(NEVER_AN_ID))
        follower.release = earlier
        follower.restart()
        await trio.sleep(1)
        assert [member.schema for member in leader.raft.versions.members()] == [earlier["schema"]]
        assert leader.node._versions.rules_version() == NEWEST_RULES


@pytest.mark.long
async def test_leader_refuses_or_ignores_the_messages_of_a_later_release(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, **QUIET) as chat:
        leader, follower = await chat.cluster.by_role()
        requests = follower.raft.requests
        for number in (TIME_REQUEST_KIND, TIME_KIND, REPORT_KIND):
            requests.notify(leader.node_id, number, b"\x90")

        kind = replace(follower.raft.writes.kind, encode=lambda _: bytes([SCHEMA_VERSION + 1]))
        refusal = await follower.call(requests.run_on_leader, kind, chat.new_message(), trio.current_time() + 2)
        assert refusal.reason == EARLIER_RELEASE
        await chat.post()
