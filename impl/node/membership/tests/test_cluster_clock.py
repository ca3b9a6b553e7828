"""Nodes compare their clocks, report skew, and use no time that a majority contradicts."""

import pytest
import trio

from telegraft.impl.chat.commands import CreateUser
from telegraft.impl.node.alarms import CLOCK_SKEW
from telegraft.impl.node.membership.cluster_clock import ANSWER_TIMEOUT_MS, TIME_KIND
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting, open_chat
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedCluster,
    ask,
    direct,
    losing,
    until,
)

YEAR_MS = 365 * 24 * 3_600_000
ALARM_S = 2

CHECK_S = 0.7
"""The longest time between two looks of a ``QUIET`` node at its clock."""


def alarmed(cluster):
    return [node_id for node_id, node in cluster.nodes.items() if CLOCK_SKEW in node.raft.alarms]


@pytest.mark.long
@pytest.mark.parametrize("error_ms", [5 * YEAR_MS, 100 * YEAR_MS, -60_000, -50 * YEAR_MS])
async def test_leader_whose_clock_jumps_keeps_the_true_time_and_reports_skew(error_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        machine = chat.cluster.machines[chat.leader_id]
        machine.clock_ahead_ms = error_ms
        assert await chat.date_error_s(chat.leader) == 0
        await trio.sleep(ALARM_S)
        assert await chat.date_error_s(chat.leader) == 0
        assert alarmed(chat.cluster) == [chat.leader_id]
        assert chat.leader.status().role == "leader"
        assert await chat.texts(chat.leader)
        assert chat.leader.statistics().clock_offset_ms == pytest.approx(error_ms, abs=50)

        machine.clock_ahead_ms = 0
        await trio.sleep(0.5)
        assert alarmed(chat.cluster) == []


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


def offsets_ms(*machines):
    return pytest.approx([machine.raft.statistics().clock_offset_ms for machine in machines], abs=50)


async def assert_no_alarm(cluster, duration_s):
    with trio.move_on_after(duration_s):
        await until(lambda: alarmed(cluster))
    assert alarmed(cluster) == []


@pytest.mark.long
async def test_skew_is_reported_only_if_it_exceeds_a_second_and_lasts_for_one(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, follower, other = await chat.cluster.by_role()
        for sign in (1, -1):
            leader.clock_ahead_ms = sign * 900
            await assert_no_alarm(chat.cluster, 2.0)
            assert offsets_ms(leader, follower, other) == [sign * 900, 0, 0]

            leader.clock_ahead_ms = sign * 1100
            await assert_no_alarm(chat.cluster, 0.9)
            await until(lambda: alarmed(chat.cluster) == [leader.node_id], 3 * CHECK_S)
            assert await chat.date_error_s(leader.node) == 0
            leader.clock_ahead_ms = 0
            await until(lambda: not alarmed(chat.cluster), CHECK_S)


@pytest.mark.long
async def test_link_that_is_slower_than_the_tolerated_skew_raises_no_alarm(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, follower, other = await chat.cluster.by_role()
        chat.cluster.network.extra_latency_s[follower.host] = 1.2
        follower.clock_ahead_ms = 400
        await assert_no_alarm(chat.cluster, 4.4)
        del chat.cluster.network.extra_latency_s[follower.host]
        await assert_no_alarm(chat.cluster, 3.0)
        assert offsets_ms(leader, follower, other) == [0, 400, 0]


@pytest.mark.long
@pytest.mark.parametrize("error_ms", [5 * YEAR_MS, -YEAR_MS])
async def test_leader_that_starts_with_a_wrong_clock_dates_its_first_write_truly(error_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        *peers, wrong = await chat.cluster.by_role()
        for peer in peers:
            peer.route = losing(TIME_KIND)
        wrong.clock_ahead_ms = error_ms
        wrong.restart()
        await chat.cluster.by_role()
        await wrong.node.transfer(wrong.node_id, timeout_s=3)

        for peer in peers:
            peer.route = direct
        assert await chat.date_error_s(wrong.node) == 0
        await until(lambda: alarmed(chat.cluster) == [wrong.node_id], 1 + 3 * CHECK_S)


@pytest.mark.long
@pytest.mark.parametrize("error_ms", [3_600_000, -3_600_000])
async def test_two_running_voters_that_disagree_keep_the_true_time_across_a_restart(error_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        wrong, right, absent = await chat.cluster.by_role()
        absent.kill()
        await trio.sleep(CHECK_S)
        wrong.clock_ahead_ms = error_ms
        for restarted in ((), (wrong, right)):
            for machine in restarted:
                machine.restart()
            if await chat.cluster.by_role() == [right, wrong]:
                await wrong.node.transfer(wrong.node_id, timeout_s=3)
            assert await chat.date_error_s(wrong.node) == 0
            await until(lambda: len(alarmed(chat.cluster)) == 2, 1 + 3 * CHECK_S)
            assert offsets_ms(wrong, right) == [error_ms, 0]


@pytest.mark.long
async def test_clock_of_a_silent_peer_counts_for_a_while_and_then_the_closer_one(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, follower, silent = await chat.cluster.by_role()
        with silent.paused():
            leader.clock_ahead_ms = -60_000
            follower.clock_ahead_ms = 20_000
            await trio.sleep(ANSWER_TIMEOUT_MS / 1000 - 1)
            assert await chat.date_error_s(leader.node) == 0
            await trio.sleep(2 + 3 * CHECK_S)
            assert await chat.date_error_s(leader.node) == 20
