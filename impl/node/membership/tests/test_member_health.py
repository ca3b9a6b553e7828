"""The leader's view of its members' health, and its log lines. Complete nodes in virtual time."""

from contextlib import contextmanager

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.dev.sizes import sampled
from telegraft.impl.node.membership.member_health import REPORT_KIND
from telegraft.impl.node.service import MemberHealth, NotDone, cluster_status
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.monitoring import assert_true_metrics, readiness
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedMachine,
    losing,
    until,
)
from telegraft.impl.runtime.log_events import PEER_REACHABLE, PEER_UNREACHABLE
from telegraft.impl.runtime.version import version


async def members(node):
    return {one.node_id: one for one in (await node.cluster(timeout_s=4.0, confirm=True)).members}


def changes(logged):
    return [(line["event"], line["peer"]) for line in logged if line["event"] in (PEER_UNREACHABLE, PEER_REACHABLE)]


async def fail(cluster, node_id, how):
    if how == "stop":
        await cluster.stop(node_id)
    elif how == "partition":
        cluster.isolate(node_id)
    else:  # like a paused process, whose kernel keeps the connections open
        cluster.drop_messages_of(node_id)


@pytest.mark.long
async def test_an_idle_cluster_is_healthy_through_any_node(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await trio.sleep(3)
        for node in chat.cluster.nodes.values():
            for member in (await members(node)).values():
                health = member.health
                assert (health.state, health.reachable, health.version) == ("healthy", True, version())
                assert (member.behind, health.applied_index) == (0, chat.leader.status().applied_index)
                assert health.last_contact_ms < 100
        assert len(chat.leader.statistics().members) == 3
        assert chat.cluster.nodes[chat.followers[0]].statistics().members == {}


@pytest.mark.long
@sampled("False", "stop")
@pytest.mark.parametrize("how", ["stop", "partition", "pause"])
@pytest.mark.parametrize("is_learner", [False, True])
async def test_a_failure_shows_at_once_and_is_logged_once(how, is_learner, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (failed, other) = chat.cluster, chat.followers
        with capture_logs() as logged:
            if is_learner:
                failed = (await cluster.join(4, votes=False)).config.node_id
            await trio.sleep(1.5)
            applied = cluster.nodes[failed].status().applied_index
            await fail(cluster, failed, how)
            member = (await members(cluster.nodes[other]))[failed]
            assert (member.health.state, member.health.reachable, member.behind) == ("unreachable", False, 1)
            await trio.sleep(5)
            health = chat.leader.statistics().members[failed]
            assert (health.state, health.applied_index, health.version) == ("unreachable", applied, version())
            assert 5000 <= health.last_contact_ms < 6500
            cluster.heal()
            if how == "stop":
                await cluster.start(failed)
            await trio.sleep(4)
        assert changes(logged) == [(PEER_UNREACHABLE, failed), (PEER_REACHABLE, failed)]
        assert {one.health.state for one in (await members(chat.leader)).values()} == {"healthy"}


@pytest.mark.long
async def test_a_member_that_failed_before_the_election_is_unreachable(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        with capture_logs() as logged:
            await chat.cluster.stop(chat.leader_id)
            member = (await members(await chat.cluster.leader()))[chat.leader_id]
            await trio.sleep(4)
        assert member.health == MemberHealth("unreachable", reachable=False)
        assert member.behind > 0
        assert changes(logged) == [(PEER_UNREACHABLE, chat.leader_id)]


@pytest.mark.long
async def test_a_leader_without_a_quorum_gives_no_view_and_logs_whom_it_lost(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        with capture_logs() as logged:
            chat.cluster.isolate(chat.leader_id)
            with pytest.raises(NotDone, match="knows of no leader"):
                await members(chat.leader)
        assert set(changes(logged)) >= {(PEER_UNREACHABLE, peer) for peer in chat.followers}
        assert chat.leader.statistics().members == {}


async def test_a_transfer_and_a_removal_log_no_failure(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        successor, other = chat.followers
        with capture_logs() as logged:
            await chat.leader.transfer(successor, timeout_s=3)
            await chat.cluster.change(remove=[other], through=await chat.cluster.leader(among={successor}))
            await chat.cluster.stop(other)
            await trio.sleep(4)
        assert changes(logged) == []


@pytest.mark.long
async def test_a_lagging_member_does_not_look_healthy_to_a_new_leader(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        slow, successor = chat.followers
        chat.cluster.machines[slow].disk_delay_s = 0.3
        chat.cluster.drop_messages_of(slow)
        await chat.send(chat.leader, "missed")
        await trio.sleep(3)
        missed = chat.leader.status().commit_index
        await chat.leader.transfer(successor, timeout_s=3)
        leader = await chat.cluster.leader(among={successor})
        chat.cluster.heal()
        seen = set()
        for _ in range(300):
            await trio.sleep(0.01)
            member = (await leader.cluster(timeout_s=1.0)).members[slow - 1]
            seen.add((member.match_index < missed, member.health.state))
        assert seen == {(True, "unreachable"), (True, "lagging"), (False, "healthy")}


@pytest.mark.parametrize(
    ("members", "changing", "status"),
    [
        ("voter:healthy learner:healthy", False, "healthy"),
        ("voter:healthy learner:healthy", True, "degraded"),
        ("voter:healthy learner:unreachable learner:unreachable", False, "degraded"),
        ("voter:healthy voter:lagging voter:unreachable", False, "degraded"),
        ("voter:unknown", False, "degraded"),
        ("voter:healthy voter:unreachable learner:healthy", False, "unavailable"),
        ("voter:healthy voter:disk-full voter:disk-full", False, "unavailable"),
        ("voter:healthy joining:healthy leaving:unreachable", True, "unavailable"),
    ],
)
def test_cluster_status_follows_the_roles_and_states_of_its_members(members, changing, status):
    assert cluster_status([member.split(":") for member in members.split()], changing=changing) == status


NOTICE_S = 5.0
"""A member has a second to answer, and two checks, a second apart, confirm its state."""


def setting(name, value):
    @contextmanager
    def fault(machine):
        before = getattr(machine, name)
        setattr(machine, name, value)
        yield
        setattr(machine, name, before)

    return fault


def unhealthy(leader):
    """Return the states that a leader exports as metrics, without making it ask its members."""
    states = {node_id: health.public_state for node_id, health in leader.raft.statistics().members.items()}
    return {node_id: state for node_id, state in states.items() if state != "healthy"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "state", "alarms", "ready"),
    [
        (ScriptedMachine.isolated, "unreachable", [], "disconnected"),
        (setting("disk_delay_s", 4.0), "lagging", [], "ready"),
        (setting("is_database_full", True), "disk-full", [], "disk-full"),
        (setting("clock_ahead_ms", 60_000), "alarm", ["clock-skew"], "ready"),
        (ScriptedMachine.without_identity, "out-of-service", ["files-missing"], "files-missing"),
    ],
)
async def test_a_fault_shows_in_health_and_metrics_until_it_ends(fault, state, alarms, ready, tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, target, other = await chat.cluster.by_role()
        await leader.node.compare()
        await trio.sleep(2.5)  # until the leader has stopped asking for reports
        with fault(target):
            if not alarms:  # an alarm must show in an idle cluster too
                await chat.post()
                await trio.sleep(0.7)  # until each member has tried to commit that to its database
                await chat.post()
            await until(lambda: unhealthy(leader) == {target.node_id: state}, NOTICE_S)

            await trio.sleep(0.4)  # until a heartbeat has brought the commit index
            with trio.fail_after(1.8):
                view = (await leader.http("GET", "/v1/cluster/health")).json()
            assert view["status"] == "degraded"
            for machine in (leader, target, other):
                shown = view["members"][machine.node_id - 1]
                status = machine.node.status()
                assert (shown["state"], [*shown["alarms"]]) == (
                    (state, alarms) if machine is target else ("healthy", [])
                )
                assert (shown["url"], shown["version"]) == (machine.url, version())
                assert shown["applied_index"] == status.applied_index
                assert shown["comparison"]["age_ms"] == pytest.approx(status.comparison.age_ms, abs=20)

            await assert_true_metrics(leader)
            await assert_true_metrics(target)
            await trio.sleep(1)
            assert await readiness(target) == ready
        await chat.cluster.settled()
        await until(lambda: not unhealthy(leader), NOTICE_S)


@pytest.mark.long
async def test_heartbeats_show_that_a_member_without_reports_is_lagging(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, slow, _ = await chat.cluster.by_role()
        slow.route = losing(REPORT_KIND)
        slow.disk_delay_s = 2 * NOTICE_S
        await chat.post()
        await until(lambda: unhealthy(leader) == {slow.node_id: "lagging"}, NOTICE_S)
