"""Transfers and membership changes succeed through any node, and are refused if they need a member that has failed."""

from functools import partial

import pytest
import trio

from telegraft.impl.api.schemas.response_builders import cluster_health
from telegraft.impl.node.membership.own_membership import MEMBERSHIP_LOST_MESSAGES
from telegraft.impl.node.reasons import NO_PLACE
from telegraft.impl.node.service import OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.monitoring import assert_true_metrics, readiness
from telegraft.impl.node.tests.scripted_cluster import QUIET, capture_node_logs, until

pytestmark = pytest.mark.long


async def change(machine, voters=None, *, timeout_s=10.0, force=False):
    """Request the present configuration, with other voters if they are given."""
    core = machine.raft.driver.core
    request = (core.configuration_index, 0, core.configuration.members, voters or core.configuration.voters)
    return await machine.call(machine.node.reconfigure, *request, timeout_s=timeout_s, force=force)


def state_of(member, leader):
    return leader.raft.statistics().members[member.node_id].public_state


async def test_transfer_through_any_node_causes_exactly_one_election(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        for position, names_target in ((0, True), (1, True), (2, True), (1, False), (2, False)):
            machines = await chat.cluster.by_role()
            term = machines[0].node.status().term
            target = machines[1].node_id if names_target else 0
            response = await machines[position].http("POST", "/v1/cluster/transfer", json={"target": target})
            assert response.json() == {"target": target}

            leader, *_ = await chat.cluster.by_role()
            assert leader.node.status().term == term + 1
            assert target in (0, leader.node_id)


async def test_leader_hands_over_each_time_it_is_out_of_service_and_cannot_be_made_to_lead(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        machine, *_ = await chat.cluster.by_role()
        for _ in range(2):
            with machine.without_identity():
                await until(lambda: chat.cluster.leader_id() not in (0, machine.node_id))
                await chat.post()
                leader = chat.cluster.machines[chat.cluster.leader_id()]
                refusal = await leader.call(leader.node.transfer, machine.node_id, timeout_s=5.0)
                assert refusal.reason == "transfer-failed"
            await until(lambda leader=leader: state_of(machine, leader) == "healthy")
            await leader.node.transfer(machine.node_id, timeout_s=2.0)
            assert (await chat.cluster.by_role())[0] is machine


async def test_only_requests_that_need_an_unreachable_member_are_refused(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, failed, other = await chat.cluster.by_role()
        failed.kill()
        view = (await other.http("GET", "/v1/cluster/health")).json()
        voters = (leader.node_id, failed.node_id)
        request = {
            "expected_index": view["configuration_index"],
            "expected_term": view["configuration_term"],
            "members": [{name: member[name] for name in ("node_id", "incarnation")} for member in view["members"]],
            "voters": voters,
        }
        # A forced change skips the check of the quorum. Its wrong term keeps this one from stopping the cluster.
        forced = request | {"force": True, "expected_term": view["term"] + 1}
        for route, body, reason in (
            ("changes", request, "no-quorum"),
            ("changes", forced, "configuration-changed"),
            ("transfer", {"target": failed.node_id}, "transfer-failed"),
        ):
            assert (await other.http("POST", f"/v1/cluster/{route}", json=body)).json()["reason"] == reason

        # These leave no time for a heartbeat.
        assert (await change(leader, voters, timeout_s=0.06)).reason == "no-quorum"
        assert await change(leader, timeout_s=0.06) == leader.node.status().commit_index
        await assert_true_metrics(leader)


async def test_change_that_no_follower_can_store_is_unknown_and_blocks_the_next(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, first, second = await chat.cluster.by_role()
        with first.without_space(), second.without_space():
            assert isinstance(await change(leader, timeout_s=0.5, force=True), OutcomeUnknown)
            assert (await change(leader, force=True)).reason == "change-in-progress"
            assert cluster_health(await first.node.cluster(timeout_s=4.0, confirm=True)).status == "unavailable"
            assert state_of(first, leader) == state_of(second, leader) == "disk-full"


async def test_leader_that_is_cut_off_amid_requests_steps_down_and_is_not_ready(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, *_ = await chat.cluster.by_role()
        with leader.isolated():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(change, leader, timeout_s=2.2, force=True))
                await leader.call(leader.node.cluster, timeout_s=2.2, confirm=True)
            assert await readiness(leader) == "disconnected"
            await assert_true_metrics(leader)


async def assert_outsider(machine, membership):
    await until(lambda: machine.node.status().membership == membership)
    refusals = [
        await machine.call(machine.node.cluster, timeout_s=1.0),
        await machine.call(machine.node.transfer, 0, timeout_s=1.0),
        await machine.call(machine.node.compare),
        await change(machine),
    ]
    assert {refusal.reason for refusal in refusals} == {NO_PLACE}
    assert await readiness(machine) != "ready"


async def test_learner_serves_only_while_it_is_a_member_and_is_promoted_only_while_it_is_healthy(
    tmp_path, virtual_clock
):
    async with chatting(tmp_path, 2, **QUIET) as chat:
        cluster = chat.cluster
        leader, _ = await cluster.by_role()
        cluster.format(3)
        await cluster.start(3)
        learner = cluster.machines[3]
        await assert_outsider(learner, "waiting")
        assert (await change(leader, (1, 2, 3))).reason == "bad-change"

        cluster.network.extra_latency_s[learner.host] = 0.05
        await cluster.change(add=[3])
        assert (await leader.http("GET", "/v1/cluster")).json()["members"][-1]["reachable"]
        del cluster.network.extra_latency_s[learner.host]
        await cluster.settled()
        await assert_true_metrics(learner)
        assert await readiness(learner) == "ready"

        with learner.without_identity():
            await until(lambda: state_of(learner, leader) == "out-of-service")
            assert (await change(leader, (1, 2, 3))).reason == "not-caught-up"
        with capture_node_logs() as lines:
            with learner.down():
                assert (await change(leader, (leader.node_id, 3), timeout_s=0.2)).reason == "not-caught-up"
                await cluster.change(remove=[3])
            await trio.sleep(2)
            await assert_outsider(learner, "removed")
        assert sum(line["event"].startswith(MEMBERSHIP_LOST_MESSAGES["removed"]) for line in lines) == 1
