"""What a node knows about the releases of members that are down."""

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.chat.commands import SCHEMA_VERSION, Register, UserCreated
from telegraft.impl.node.membership.member_versions import OLDEST_PEER_SCHEMA
from telegraft.impl.node.tests.chatting import LAST_RELEASE
from telegraft.impl.node.tests.scripted_cluster import (
    DATA_DIR,
    QUIET,
    ScriptedCluster,
    ask,
)
from telegraft.impl.runtime.formats import FORMAT, OLDEST_PEER_FORMAT
from telegraft.impl.runtime.log_events import PEER_REFUSED
from telegraft.impl.storage.peer_pins import PeerVersion, Pins


async def restart(cluster, *node_ids):
    for node_id in node_ids:
        if node_id in cluster.nodes:
            await cluster.crash(node_id)
    for node_id in node_ids:
        await cluster.start(node_id)
    await cluster.settled()
    await trio.sleep(1.5)  # until the followers have connected to each other


def is_upgraded(cluster):
    """Return what all running nodes agree on."""
    (answer,) = {node.raft.versions.supports(FORMAT) for node in cluster.nodes.values()}
    has_same_schema = SCHEMA_VERSION == OLDEST_PEER_SCHEMA
    assert {node._versions.supports(SCHEMA_VERSION) for node in cluster.nodes.values()} == {answer or has_same_schema}
    return answer


def cluster_with(tmp_path, release):
    """Return a cluster whose node 3 announces another release."""
    cluster = ScriptedCluster(tmp_path, 3)
    cluster.machines[3].release = release
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("format_number", [0, OLDEST_PEER_FORMAT - 1])
async def test_peer_that_is_too_old_is_refused_with_the_reason_until_it_is_upgraded(
    tmp_path, virtual_clock, format_number
):
    cluster = cluster_with(tmp_path, {"format": format_number})
    with capture_logs() as logs:
        async with cluster.running():
            await trio.sleep(3)
            for node in (cluster.nodes[1], cluster.nodes[2]):
                assert node.statistics().peer_verifier.refused[3] > 1
                assert 3 not in {pin.node_id for pin in node.raft.peer_verifier.known()}

            cluster.machines[3].release = None
            await restart(cluster, 3)
            assert [len(node.raft.versions.members()) for node in cluster.nodes.values()] == [2, 2, 2]

    refusals = [line for line in logs if line["event"].startswith(PEER_REFUSED)]
    assert [line["peer"] for line in refusals] == [3, 3]
    assert all("before 0.11.0" in line["event"] and "stop node 3" in line["do"] for line in refusals)


@pytest.mark.long
async def test_old_member_that_is_down_holds_features_back_until_it_is_removed(tmp_path, virtual_clock):
    async with cluster_with(tmp_path, LAST_RELEASE).running() as cluster:
        await cluster.settled()
        await cluster.stop(3)
        await restart(cluster, 1, 2)
        await cluster.join(4, votes=False)
        await cluster.settled()
        assert not any(node.raft.versions.supports(FORMAT) for node in cluster.nodes.values())

        await cluster.change(remove=[3])
        await cluster.settled()
        assert is_upgraded(cluster)


@pytest.mark.long
@pytest.mark.parametrize("stored", [(), (PeerVersion(3, 1, 1, format=0, schema=1, has_program=False),)])
async def test_dead_member_with_a_stale_record_holds_back_only_what_is_newer_than_the_oldest_peer(
    tmp_path, virtual_clock, stored
):
    async with cluster_with(tmp_path, LAST_RELEASE).running() as cluster:
        await cluster.settled()
        await cluster.stop(3)
        for node_id in (1, 2):
            await cluster.stop(node_id)
        for node_id in (1, 2):
            Pins(cluster.machines[node_id].disk, DATA_DIR).set_versions(stored)
        await restart(cluster, 1, 2)

        assert not is_upgraded(cluster)
        assert all(node._versions.supports(OLDEST_PEER_SCHEMA) for node in cluster.nodes.values())
        assert isinstance(await ask(cluster.nodes[1], Register("t", "ann", "hash")), UserCreated)
        compared = await cluster.nodes[1].compare()
        assert list(compared.members.values()).count("confirmed") == 2


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [(LAST_RELEASE, None), (None, LAST_RELEASE)], ids=["up", "down"])
async def test_node_that_missed_a_change_of_release_learns_it_from_a_peer(tmp_path, virtual_clock, before, after):
    async with cluster_with(tmp_path, before).running() as cluster:
        await cluster.settled()
        await cluster.stop(1)
        cluster.machines[3].release = after
        await restart(cluster, 3)
        await cluster.stop(3)
        await restart(cluster, 1, 2)
        assert is_upgraded(cluster) == (not after)


async def test_members_that_never_connected_disable_no_feature(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3)
    cluster.isolate(3)
    async with cluster.running():
        await cluster.stop(3)
        await cluster.settled()
        cluster.format(4)
        await cluster.change(add=[4])
        assert is_upgraded(cluster)


HANDSHAKE_S = 1.5
"""The time in which running nodes connect with each other, and store what they have learned."""


async def install(machine, schema):
    machine.release = {"format": OLDEST_PEER_FORMAT, "schema": schema}
    machine.restart()
    await trio.sleep(HANDSHAKE_S)


async def missed_in_turn(first, second, changed):
    """The release changes twice while one peer is down, and then once while the other is."""
    with second.down():
        await install(changed, 2)
        await install(changed, 5)
    with first.paused():  # so that the member's own announcement arrives first
        await trio.sleep(HANDSHAKE_S)
    await trio.sleep(HANDSHAKE_S)
    with first.down():
        await install(changed, 4)
        changed.kill()


async def missed_while_cut_off(witness, unaware, changed):
    changed.kill()
    await trio.sleep(HANDSHAKE_S)
    with unaware.isolated():
        await install(changed, 4)
        changed.kill()
    witness.restart()


@pytest.mark.long
@pytest.mark.parametrize("history", [missed_in_turn, missed_while_cut_off])
async def test_peers_agree_on_the_last_release_of_a_member_that_is_down(history, tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 3, **QUIET).running() as cluster:
        first, second, changed = await cluster.by_role()
        await history(first, second, changed)
        await trio.sleep(HANDSHAKE_S)

        for machine, peer in ((first, second), (second, first)):
            versions = machine.raft.versions
            known = {member.node_id: (member.schema, member.has_program) for member in versions.members()}
            assert known == {peer.node_id: (SCHEMA_VERSION, False), changed.node_id: (4, False)}
            assert not versions.supports(FORMAT)
