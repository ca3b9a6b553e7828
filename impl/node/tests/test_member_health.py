"""The leader's view of its members' health, and its log lines. Complete nodes in virtual time."""

import pytest
import trio
from structlog.testing import capture_logs

from impl.node.member_health import REPORT_KIND, REPORT_REQUEST_KIND
from impl.node.service import MemberHealth, NotDone, cluster_status
from impl.node.tests.chatting import chatting
from impl.runtime.version import version

DOWN, BACK = "peer is unreachable", "peer is reachable again"


async def members(node):
    return {one.node_id: one for one in (await node.cluster(timeout_s=4.0, confirm=True)).members}


def changes(logged):
    return [(line["event"], line["peer"]) for line in logged if line["event"] in (DOWN, BACK)]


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
        assert changes(logged) == [(DOWN, failed), (BACK, failed)]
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
        assert changes(logged) == [(DOWN, chat.leader_id)]


@pytest.mark.long
async def test_a_leader_without_a_quorum_gives_no_view_and_logs_whom_it_lost(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        with capture_logs() as logged:
            chat.cluster.isolate(chat.leader_id)
            with pytest.raises(NotDone, match="knows of no leader"):
                await members(chat.leader)
        assert set(changes(logged)) >= {(DOWN, peer) for peer in chat.followers}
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
async def test_a_member_of_an_earlier_release_is_reachable_with_unknown_details(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        old = chat.followers[0]
        assert (await members(chat.leader))[old].health.version
        await chat.cluster.stop(old)
        handlers = (await chat.cluster.start(old)).raft.on_broadcast
        del handlers[REPORT_REQUEST_KIND], handlers[REPORT_KIND]
        await trio.sleep(3)
        health = (await members(chat.leader))[old].health
        assert (health.state, health.applied_index, health.version) == ("healthy", None, None)


@pytest.mark.long
async def test_a_member_with_a_stalled_disk_is_lagging(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        slow = chat.followers[0]
        chat.cluster.machines[slow].disk_delay_s = 5.0
        await chat.send(chat.leader, "one entry is enough")
        await trio.sleep(2.5)
        states = {node_id: one.health.state for node_id, one in (await members(chat.leader)).items()}
        assert states == {1: "healthy", 2: "healthy", 3: "healthy", slow: "lagging"}
        chat.cluster.machines[slow].disk_delay_s = 0.0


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


@pytest.mark.long
async def test_a_full_disk_is_reported(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        full = chat.followers[0]
        chat.cluster.machines[full].disk.capacity_bytes = 0
        for number in range(40):
            await chat.send(chat.leader, f"{number} " + "x" * 3000)
        assert (await members(chat.leader))[full].health.state == "disk-full"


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
