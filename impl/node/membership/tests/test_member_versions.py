"""What a node knows about the releases of members that are down."""

from __future__ import annotations

import pytest
import trio
from msgspec.structs import replace

from telegraft.impl.chat.commands import SCHEMA_VERSION
from telegraft.impl.node.membership.member_versions import LAST_UNRECORDED_SCHEMA, MemberVersions
from telegraft.impl.node.node import Node
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedCluster,
)
from telegraft.impl.runtime.formats import FORMAT, FORMAT_6


@pytest.fixture
def old(monkeypatch):
    """The schema version of each node that acts like an earlier release: it neither announces nor records formats."""
    schemas = {}
    introduce = Node.introduce
    record = MemberVersions.record

    def introduce_by_release(node, peer):
        hello = introduce(node, peer)
        if hello.source in schemas:
            return replace(hello, schema=schemas[hello.source], format=0, versions=())
        return hello

    async def record_by_release(versions, hello):
        if hello.target not in schemas:
            await record(versions, hello)

    monkeypatch.setattr(Node, "introduce", introduce_by_release)
    monkeypatch.setattr(MemberVersions, "record", record_by_release)
    return schemas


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
    (answer,) = {node.raft.versions.supports(FORMAT_6) for node in cluster.nodes.values()}
    assert not answer or all(node.supports_schema(SCHEMA_VERSION) for node in cluster.nodes.values())
    return answer


@pytest.mark.long
async def test_old_member_that_is_down_holds_features_back_until_it_is_removed(tmp_path, virtual_clock, old):
    old[3] = 5
    async with ScriptedCluster(tmp_path, 3).running() as cluster:
        await cluster.settled()
        await cluster.stop(3)
        await restart(cluster, 1, 2)
        await cluster.join(4, votes=False)
        await cluster.settled()
        assert not is_upgraded(cluster)
        assert not any(node.supports_schema(6) for node in cluster.nodes.values())

        await cluster.change(remove=[3])
        await cluster.settled()
        assert is_upgraded(cluster)


@pytest.mark.long
@pytest.mark.parametrize("schema", [5, LAST_UNRECORDED_SCHEMA])
async def test_member_that_is_down_throughout_an_upgrade_counts_as_the_release_before(
    tmp_path, virtual_clock, old, schema
):
    old.update(dict.fromkeys((1, 2, 3), schema))
    async with ScriptedCluster(tmp_path, 3).running() as cluster:
        await cluster.settled()
        await cluster.stop(3)
        for node_id in (1, 2):
            del old[node_id]
            await restart(cluster, node_id)
        assert not is_upgraded(cluster)
        for node in cluster.nodes.values():
            assert node.supports_schema(schema)
            assert not node.supports_schema(schema + 1)


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [({3: 5}, {}), ({}, {3: 5})], ids=["upgrade", "downgrade"])
async def test_node_that_missed_a_change_of_release_learns_it_from_a_peer(tmp_path, virtual_clock, old, before, after):
    old.update(before)
    async with ScriptedCluster(tmp_path, 3).running() as cluster:
        await cluster.settled()
        await cluster.stop(1)
        old.clear()
        old.update(after)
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
        assert not cluster.nodes[1].raft.versions.peer_supports(3, FORMAT_6)
        assert cluster.nodes[1].raft.versions.peer_supports(2, FORMAT_6)


HANDSHAKE_S = 1.5
"""The time in which running nodes connect with each other, and store what they have learned."""


async def install(machine, schema):
    machine.release = {"format": 0, "schema": schema}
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
            assert versions.peer_supports(peer.node_id, FORMAT)
            assert not versions.peer_supports(changed.node_id, FORMAT)
            assert not versions.supports(FORMAT)
