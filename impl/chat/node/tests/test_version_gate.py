"""Nodes of two releases in one cluster: each command waits until all members know it, with all that it holds."""

from __future__ import annotations

import pytest
import trio
from msgspec.structs import replace

from telegraft.harness.chat.replay.specified_log import commands_in
from telegraft.impl.chat.commands import (
    DECLARATIONS,
    SCHEMA_VERSION,
    CreateChat,
    Invite,
    MakeToken,
    Posted,
    Register,
    Send,
    SendAbout,
    SetRegistration,
)
from telegraft.impl.node.membership.cluster_clock import TIME_KIND, TIME_REQUEST_KIND
from telegraft.impl.node.membership.member_health import REPORT_KIND
from telegraft.impl.node.service import EARLIER_RELEASE, NotDone
from telegraft.impl.node.tests.chatting import BEFORE_ADOPTION, chatting, open_chat
from telegraft.impl.node.tests.replayed_log import assert_specified
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedCluster,
    ask,
    direct,
    losing,
)
from telegraft.spec import chat as spec


@pytest.mark.long
async def test_a_new_kind_of_a_command_waits_until_all_members_know_it(tmp_path, virtual_clock, monkeypatch):
    """Otherwise the members would carry it out by different rules, and their states would differ."""
    since = BEFORE_ADOPTION["schema"]
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "react", since)
    async with chatting(tmp_path, release=BEFORE_ADOPTION) as chat:
        leader = chat.leader
        earlier, other = chat.followers
        chat.cluster.machines[earlier].release = {"schema": since - 1}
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

        chat.cluster.machines[earlier].release = BEFORE_ADOPTION
        await chat.cluster.stop(earlier)
        await chat.cluster.start(earlier)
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
async def test_leader_logs_exactly_what_its_oldest_peer_can_read_throughout_an_upgrade(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, **QUIET)
    schema = 1
    for machine in cluster.machines.values():
        machine.release = {"format": 0, "schema": schema}
        machine.route = losing(TIME_KIND)  # those releases do not compare clocks

    def check_entry(_leader, entry):
        assert entry.payload[0] <= schema
        logged = commands_in(entry)[0]
        if isinstance(logged.command, spec.Invite):  # its rules have changed in two versions
            assert logged.rules_version == max(version for version in (0, 6, 7) if version <= schema)

    cluster.on_proposal(check_entry)
    async with cluster.running():
        chat = await open_chat(cluster)
        leader, upgraded, last = await cluster.by_role()
        assert (await leader.execute(Register("t", "bob", "hash"))).reason == EARLIER_RELEASE
        upgraded.release = None
        upgraded.route = direct
        upgraded.restart()

        for schema in (1, 2, 4, 5, 6, SCHEMA_VERSION):
            last.release = {"format": 0, "schema": schema} if schema < SCHEMA_VERSION else None
            last.restart()
            await trio.sleep(1)
            by_version = {
                2: Invite(chat.user, chat.chat, f"t{schema}", chat.user),
                4: SetRegistration(chat.user, True),
                6: CreateChat(chat.user, f"t{schema}", "chat", private=True),
                7: MakeToken(chat.user, "digest", "", True, 0, 0, scope="post"),
            }
            for via in (leader, upgraded):
                for version, command in by_version.items():
                    outcome = await via.execute(command)
                    assert isinstance(outcome, Exception) == (version > schema)
                    assert version <= schema or outcome.reason == EARLIER_RELEASE
                for more in ([], [by_version[6]]):
                    batch = [chat.new_message(), chat.new_message(), *more]
                    before = leader.node.status().last_index
                    outcomes = await via.node.execute_many(batch, timeout_s=2.0)
                    assert [*map(type, outcomes[:2])] == [Posted, Posted]
                    if via is leader and not more and schema in (1, SCHEMA_VERSION):
                        assert leader.node.status().last_index - before == (2 if schema == 1 else 1)
        await assert_specified(cluster)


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
