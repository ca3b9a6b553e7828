"""The leader refuses membership changes that would leave no reachable quorum. Complete nodes in virtual time."""

import msgspec
import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.raft.messages import Member

pytestmark = pytest.mark.long


async def fail(cluster, node_id, how):
    if how == "partition":  # no connection breaks, so the leader is told nothing
        cluster.isolate(node_id)
    else:
        await cluster.stop(node_id)


async def refused(cluster, **change):
    with pytest.raises(NotDone) as refusal:
        await cluster.change(**change)
    return refusal.value


@sampled("False-stop-0", "True-partition-0", "False-partition-2")
@pytest.mark.parametrize(("how", "ago_s"), [("stop", 0), ("partition", 0), ("partition", 2)])
@pytest.mark.parametrize("forwarded", [False, True])
async def test_with_one_of_three_down_only_that_one_can_leave(how, ago_s, forwarded, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (dead, live) = chat.cluster, chat.followers
        through = cluster.nodes[live] if forwarded else chat.leader
        await fail(cluster, dead, how)
        await trio.sleep(ago_s)
        for change in ({"remove": [live]}, {"demote": [live]}, {"remove": [chat.leader_id]}):
            refusal = await refused(cluster, **change, through=through)
            assert refusal.reason == "no-quorum"
            assert f"behind: node {dead})" in refusal.detail
            assert "--force" in refusal.detail
        assert chat.leader.status().configuration_index == 0
        assert chat.leader.statistics().membership.refused == 3
        await cluster.change(remove=[dead], through=through)
        await chat.send(through, "still available")


async def test_slow_voter_that_answers_within_the_documented_second_counts(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        slow, other = chat.followers
        chat.cluster.isolate(slow)
        virtual_clock.call_later(0.8, chat.cluster.heal)
        await chat.cluster.change(remove=[other], through=chat.leader)


async def test_a_new_leader_counts_only_voters_that_answer_it(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await cluster.stop(chat.leader_id)
        leader = await cluster.leader()
        assert (await refused(cluster, remove=[leader.config.node_id])).reason == "no-quorum"
        await cluster.change(remove=[chat.leader_id])


async def test_a_new_leader_of_a_healthy_cluster_accepts_a_change_at_once(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        successor, other = chat.followers
        await chat.leader.transfer(successor, timeout_s=3)
        await chat.cluster.change(remove=[other], through=await chat.cluster.leader(among={successor}))


async def test_a_learner_that_has_just_failed_gets_no_vote_that_the_quorum_needs(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (dead, live) = chat.cluster, chat.followers
        await cluster.stop(dead)
        await cluster.join(4, votes=False)
        await cluster.settled()
        for change in ({"promote": [4]}, {"promote": [4], "remove": [live]}):
            cluster.isolate(4)
            refusal = await refused(cluster, **change)
            assert (refusal.reason, "node 4" in refusal.detail) == ("not-caught-up", True)
            cluster.heal()
            await trio.sleep(0.5)
        await cluster.change(promote=[4], remove=[dead])
        await chat.send(chat.leader, "still available")


async def test_a_change_of_several_voters_is_checked_as_a_whole(tmp_path, virtual_clock):
    async with chatting(tmp_path, 5) as chat:
        cluster, (first, second, live, _) = chat.cluster, chat.followers
        for node_id in (first, second):
            await cluster.stop(node_id)
        refusal = await refused(cluster, remove=[live])
        assert f"node {first}, node {second})" in refusal.detail
        await cluster.change(remove=[live, first])
        await chat.send(chat.leader, "with two of three")


async def test_a_voter_that_answers_but_cannot_store_entries_does_not_count(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (stalled, live) = chat.cluster, chat.followers
        cluster.machines[stalled].disk_delay_s = 20.0
        await chat.send(chat.leader, "stored by two")
        assert (await refused(cluster, remove=[live])).reason == "no-quorum"


async def test_an_isolated_leader_appends_no_change(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        chat.cluster.isolate(chat.leader_id)
        await refused(chat.cluster, remove=chat.followers[:1], through=chat.leader)
        assert chat.leader.status().configuration_index == 0


@pytest.mark.parametrize("how", ["stop", "partition"])
async def test_the_check_works_with_an_election_timeout_longer_than_the_request(how, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, election_ticks=100) as chat:
        cluster = chat.cluster
        for node_id in (2, 3):
            await cluster.join(node_id)
        await fail(cluster, 3, how)
        assert (await refused(cluster, remove=[2], timeout_s=1.5)).reason == "no-quorum"
        await cluster.change(remove=[3], timeout_s=1.5)


@pytest.mark.parametrize("forwarded", [False, True])
async def test_a_forced_change_is_made_and_commits_when_the_node_is_back(forwarded, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (dead, live) = chat.cluster, chat.followers
        stay = tuple(sorted((chat.leader_id, dead)))
        members = tuple(map(cluster.member, stay))
        await cluster.stop(dead)
        through = cluster.nodes[live] if forwarded else chat.leader
        with pytest.raises(OutcomeUnknown):
            await through.reconfigure(0, 0, members, stay, timeout_s=3, force=True)
        await cluster.start(dead)
        await trio.sleep(3)
        view = await cluster.nodes[dead].cluster(timeout_s=3)
        assert (tuple(member.node_id for member in view.members), view.changing) == (stay, False)


class ReleasedChange(msgspec.Struct, array_like=True):
    """The forwarded request as commit 70af380 defines it."""

    expected_index: int
    members: tuple[Member, ...]
    voters: tuple[int, ...]
    expected_term: int
