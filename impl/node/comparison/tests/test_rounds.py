"""Rounds of comparison begin on time, wait no longer than they must, and accuse no member that cannot take part."""

from contextlib import contextmanager

import pytest
import trio
from msgspec.structs import replace

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import Action, AlarmKind
from telegraft.impl.node.comparison.rounds import (
    ASK_S,
    COMPARISON_KIND,
    IDLE_PAUSE_RATIO,
    MIN_PAUSE_RATIO,
    MIN_PEER_TIMEOUT_S,
    OPERATOR_ATTEMPTS,
    PAUSE_RATIO,
    PEER_TIMEOUT_RATIO,
    ComparisonStatistics,
)
from telegraft.impl.node.integrity.tests.summing_cluster import (
    DELIVERY_S,
    PERIOD_S,
    SLACK_S,
    SNAPSHOT_ENTRIES,
    Busy,
    Exports,
    summing,
)
from telegraft.impl.node.tests.scripted_cluster import altering, delaying, direct, losing, until

pytestmark = pytest.mark.long

EXPORT_S = 0.1
PEER_TIMEOUT_S = MIN_PEER_TIMEOUT_S + PEER_TIMEOUT_RATIO * EXPORT_S


@contextmanager
def taking(duration_s):
    began_s = trio.current_time()
    yield
    assert duration_s - 0.05 <= trio.current_time() - began_s <= duration_s + SLACK_S


def delaying_digests(target, delay_s):
    def alter(message):
        is_delayed = b"index_sum" in message.body and message.target == target.node_id
        return [(delay_s if is_delayed else 0.0, message)]

    return altering([COMPARISON_KIND], alter)


async def next_full_round(machine):
    rounds = len(machine.state.verified_s)
    await until(lambda: len(machine.state.verified_s) > rounds)
    await trio.sleep(DELIVERY_S)


@pytest.mark.parametrize(
    ("export_s", "has_write", "pause_s"),
    [(0.0, True, PERIOD_S), (0.09, True, 0.09 * PAUSE_RATIO), (0.025, False, 0.025 * IDLE_PAUSE_RATIO)],
    ids=["cheap", "costly", "idle"],
)
async def test_pause_grows_with_the_cost_of_an_export_and_is_reported(
    export_s, has_write, pause_s, tmp_path, virtual_clock
):
    async with summing(tmp_path) as (cluster, leader, _, _):
        comparisons = leader.raft.comparisons
        await cluster.slow_down(export_s)
        with taking(pause_s):
            if has_write:
                await cluster.write()
            await trio.sleep(2)
            before = comparisons.statistics()
            last = comparisons.last()
            await next_full_round(leader)

        assert (before.interval_s, before.age_s, last.age_ms / 1000) == pytest.approx((pause_s, 2, 2), abs=0.05)
        after = comparisons.statistics()
        assert (after.rounds - before.rounds, after.seconds - before.seconds) == pytest.approx((1, export_s))
        assert (comparisons.last().result, comparisons.last().index) == ("confirmed", leader.state.applied_index)


async def test_restarted_node_is_compared_once_as_soon_as_its_peers_may_export_again(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, follower, _):
        pause_s = MIN_PAUSE_RATIO * EXPORT_S
        await cluster.slow_down(EXPORT_S)
        sent = []
        follower.route = altering([COMPARISON_KIND], lambda message: sent.append(message) or direct(message))
        with taking(pause_s):
            follower.kill()
            await cluster.start(follower.node_id)
            assert follower.raft.comparisons.statistics() == ComparisonStatistics(0, 0.0, PERIOD_S, 0.0)
            await next_full_round(leader)

        await trio.sleep(pause_s + SLACK_S)
        assert len(follower.state.verified_s) == 1
        assert len(sent) <= pause_s / ASK_S + 1


async def test_comparison_through_any_node_confirms_all_amid_writes(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, *machines):
        for machine in machines:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cluster.write, SNAPSHOT_ENTRIES - 1)
                await trio.sleep(0.003 * machine.node_id)
                with taking(0):
                    assert await machine.compare() == {}
            await cluster.recover()


async def test_member_that_cannot_take_part_is_neither_awaited_nor_accused(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, follower, absent):

        async def assert_unconfirmed():
            for asker in (leader, follower):
                with taking(0):
                    assert await asker.compare() == {absent: "unconfirmed"}

        for absent.exports in (Exports(busy_at="open"), Exports(method="another release's")):
            await assert_unconfirmed()
        absent.exports = Exports()
        absent.raft.alarms.activate(AlarmKind("broken", Action.FIX, "Check it", stops_service=True), "")
        await assert_unconfirmed()
        assert (await absent.compare()).reason == "broken"
        absent.kill()
        await trio.sleep(SLACK_S)
        await assert_unconfirmed()


async def test_requested_comparison_is_repeated_a_few_times_while_a_member_abandons_its_export(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, follower, _):
        rounds = follower.raft.comparisons.statistics().rounds
        follower.exports.abandons = OPERATOR_ATTEMPTS + 2
        with taking((OPERATOR_ATTEMPTS - 1) * ASK_S):
            assert await leader.compare() == {follower: "unconfirmed"}
        with taking(2 * ASK_S):
            assert await leader.compare() == {}
        await trio.sleep(DELIVERY_S)
        assert follower.raft.comparisons.statistics().rounds == rounds + 1


async def test_member_that_is_still_in_two_earlier_rounds_is_compared_a_little_later(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, follower, _):
        leader.route = delaying_digests(follower, 2 * ASK_S)
        for _ in range(4):
            with taking(0):
                assert await leader.compare() == {}


async def test_silent_peer_and_unreadable_request_are_awaited_for_a_limited_time(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, follower, _):
        await cluster.slow_down(EXPORT_S)
        follower.route = losing(COMPARISON_KIND)
        with taking(PEER_TIMEOUT_S):
            assert await leader.compare() == {follower: "unconfirmed"}

        await trio.sleep(SLACK_S)
        follower.route = altering([COMPARISON_KIND], lambda message: direct(replace(message, body=b"\xc1")))
        with taking(PEER_TIMEOUT_S):
            assert (await follower.compare()).reason == reasons.NO_LEADER


async def test_peers_that_have_been_late_are_awaited_for_longer(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, *followers):
        for delay_s in (0.75 * MIN_PEER_TIMEOUT_S, 2 * MIN_PEER_TIMEOUT_S):
            for follower in followers:
                follower.route = delaying(COMPARISON_KIND, delay_s)
            with taking(delay_s):
                assert await leader.compare() == {}
            assert leader.raft.comparisons.last().result == "confirmed"


async def test_node_without_a_leader_refuses_a_comparison_at_once(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, follower, other):
        with leader.down(), other.down():
            await until(lambda: not follower.raft.status().leader_id)
            with taking(0):
                assert (await follower.compare()).reason == reasons.NO_LEADER


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_full_round_that_a_snapshots_round_overtakes_counts_only_if_it_found_damage(
    is_damaged, tmp_path, virtual_clock
):
    async with summing(tmp_path) as (cluster, leader, follower, _):
        if is_damaged:
            follower.damage("verify")
        leader.route = delaying_digests(follower, SLACK_S)
        assert await leader.compare() == ({follower: "diverged"} if is_damaged else {})
        await trio.sleep(DELIVERY_S)

        leader.route = direct
        await cluster.write(SNAPSHOT_ENTRIES)
        await trio.sleep(SLACK_S + ASK_S)
        assert len(follower.rebuilds) == is_damaged
        assert follower.raft.comparisons.last().index >= SNAPSHOT_ENTRIES


async def test_export_error_that_is_not_damage_stops_the_node_and_does_not_count_against_its_state(
    tmp_path, virtual_clock
):
    async with summing(tmp_path) as (_, leader, follower, _):
        follower.may_exit = True
        follower.exports.busy_at = "export"
        with taking(MIN_PEER_TIMEOUT_S):
            assert await leader.compare() == {follower: "unconfirmed"}
        assert isinstance(follower.exit_error, Busy)
