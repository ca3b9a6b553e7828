"""Nodes compare their clocks, report skew, and use no time that a majority contradicts."""

import pytest
import trio

from impl.chat.commands import CreateUser
from impl.node.cluster_clock import CLOCK_SKEW, TIME_KIND
from impl.node.service import NotDone
from impl.node.tests.chatting import chatting, open_chat
from impl.node.tests.scripted_cluster import ScriptedCluster, ask

YEAR_MS = 365 * 24 * 3_600_000
ALARM_S = 2


def alarmed(cluster):
    return [node_id for node_id, node in cluster.nodes.items() if CLOCK_SKEW in node.raft.alarms]


@pytest.mark.parametrize("error_ms", [5 * YEAR_MS, 100 * YEAR_MS, -60_000, -50 * YEAR_MS])
async def test_leader_whose_clock_jumps_keeps_the_true_time_and_reports_skew(error_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        machine = chat.cluster.machines[chat.leader_id]
        machine.clock_ahead_ms = error_ms
        assert await chat.date_error_s(chat.leader) == 0
        await trio.sleep(ALARM_S)
        assert await chat.date_error_s(chat.leader) == 0
        assert alarmed(chat.cluster) == [chat.leader_id]
        assert chat.leader.statistics().clock_offset_ms == pytest.approx(error_ms, abs=50)

        machine.clock_ahead_ms = 0
        await trio.sleep(0.5)
        assert alarmed(chat.cluster) == []


@pytest.mark.long
@pytest.mark.parametrize("error_ms", [5 * YEAR_MS, -YEAR_MS])
@pytest.mark.parametrize("running", [(1, 2, 3), (1, 2)], ids=["majority", "two-that-disagree"])
async def test_leader_that_starts_with_a_wrong_clock_dates_its_first_write_truly(
    error_ms, running, tmp_path, virtual_clock
):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        for node_id in (1, 2, 3):
            await cluster.stop(node_id)
        cluster.machines[1].clock_ahead_ms = error_ms
        for node_id in running:
            await cluster.start(node_id)
        await cluster.settled()
        await cluster.nodes[1].transfer(1, timeout_s=3)

        assert await chat.date_error_s(cluster.nodes[1]) == 0
        await trio.sleep(ALARM_S)
        assert alarmed(cluster) == ([1] if 3 in running else [1, 2])


@pytest.mark.long
async def test_two_nodes_that_come_to_disagree_continue_the_agreed_time(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        await trio.sleep(3)  # so that the wrong clock does not precede the log
        chat.cluster.machines[chat.leader_id].clock_ahead_ms = -3000
        assert await chat.date_error_s(chat.leader) == 0


@pytest.mark.long
async def test_three_clocks_that_all_disagree_give_the_middle_time(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        chat.cluster.machines[chat.leader_id].clock_ahead_ms = YEAR_MS
        chat.cluster.machines[chat.followers[0]].clock_ahead_ms = 60_000
        await trio.sleep(0.5)
        assert await chat.date_error_s(chat.leader) == 60


@pytest.mark.long
async def test_leader_stamps_nothing_until_it_has_compared_clocks(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3)
    cluster.on_start.append(lambda process: process.node.raft.on_broadcast.update({TIME_KIND: lambda *_: None}))
    async with cluster.running():
        leader = await cluster.leader()
        with pytest.raises(NotDone, match="comparing its clock"):
            await ask(leader, CreateUser("t", "bob"), timeout_s=0.2)

        leader.raft.on_broadcast[TIME_KIND] = leader.raft.clock.receive_report
        assert await (await open_chat(cluster)).date_error_s(leader) == 0


@pytest.mark.long
async def test_late_and_malformed_answers_are_not_taken_for_skew(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        clock = chat.leader.raft.clock
        held = []
        chat.leader.raft.on_broadcast[TIME_KIND] = lambda *answer: held.append(answer)
        clock.ask_all()
        await trio.sleep(3)

        assert {source for source, _ in held[:2]} == set(chat.followers)
        for source, body in held[:2]:
            clock.receive_report(source, body)
            clock.receive_report(source, body[:-1])
            clock.receive_request(source, b"")
        assert clock.offset_ms == 0
