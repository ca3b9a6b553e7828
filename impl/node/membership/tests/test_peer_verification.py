"""Which peers a node accepts while two incarnations of one node are running."""

from collections.abc import Awaitable, Callable
from itertools import product
from random import Random
from typing import Any

import pytest
import structlog.testing
import trio
import trio.testing
from msgspec.structs import replace

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.node.membership import peer_verification as admission_module
from telegraft.impl.node.membership.peer_verification import (
    REMOVE_ADVICE,
    REPLACE_ADVICE,
    STOP_ONE_ADVICE,
    UNKNOWN,
    MemberAt,
    PeerVerifier,
    PeerVerifierStatistics,
)
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.directories import DATA_DIR, empty_disk, run_blocking
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.raft.messages import AppendEntriesResponse, Configuration, Member
from telegraft.impl.runtime.formats import FORMAT
from telegraft.impl.storage.identity import Identity as Owner
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.transport.framing import WIRE_VERSION, Hello, WireMessage
from telegraft.impl.transport.links import LINGER_S
from telegraft.impl.transport.tcp import Identity, NotAdmitted, TcpNetwork

OLD, PRESENT = 1, 7
"""Incarnations of node 3."""


def peer_verifier(node_id: int, incarnation: int = 1) -> PeerVerifier:
    owner = Owner("tea", node_id, incarnation=incarnation)
    return PeerVerifier(owner, f"{node_id}-{incarnation}", Pins(empty_disk(), DATA_DIR), run_blocking)


def hello(incarnation: int, configuration_index: int = 0, **fields: Any) -> Hello:
    presented = {"source": 3, "target": 1, "run_id": f"r{incarnation}", "format": FORMAT, **fields}
    directory_id = f"{presented['source']}-{incarnation}"
    return Hello(
        WIRE_VERSION,
        "tea",
        incarnation=incarnation,
        directory_id=directory_id,
        configuration_index=configuration_index,
        **presented,
    )


def group(index: int, *incarnations_of_3: int) -> tuple[int, Configuration]:
    """The configuration of the entry ``index``: node 1, and node 3 as one of its incarnations or not at all."""
    members = (Member(1), *(Member(3, incarnation) for incarnation in incarnations_of_3))
    return index, Configuration(members, tuple(member.node_id for member in members))


@pytest.mark.parametrize("first", [OLD, PRESENT])
async def test_of_two_incarnations_the_one_with_the_newer_configuration_is_accepted(first):
    """Node 1 was away while node 3 was replaced: its own configuration still names the old one."""
    presented = {OLD: hello(OLD, 49, expects=1), PRESENT: hello(PRESENT, 52, expects=1)}
    here = group(40, OLD)
    one = peer_verifier(1)
    await one.admit(presented[first], *here)
    await one.admit(presented[PRESENT], *here)
    for _ in range(2):
        with pytest.raises(NotAdmitted):
            await one.admit(presented[OLD], *here)
        await one.admit(presented[PRESENT], *here)
    assert one.statistics().refused == {3: 2}


async def test_a_new_incarnation_is_accepted_before_its_addition_commits():
    """It knows no configuration yet, and the old one has seen the one that removed it."""
    one = peer_verifier(1)
    await one.admit(hello(OLD, 50, expects=1), *group(50))
    with pytest.raises(NotAdmitted):
        await one.admit(hello(PRESENT), *group(50))
    await one.admit(hello(PRESENT), *group(51, PRESENT))
    with pytest.raises(NotAdmitted):
        await one.admit(hello(OLD, 50, expects=1), *group(51, PRESENT))


@pytest.mark.parametrize(
    ("refused", "advice", "known"),
    [
        (
            replace(hello(PRESENT, 52), directory_id="formatted again"),
            REPLACE_ADVICE,
            {"known_directory_id": f"3-{PRESENT}"},
        ),
        (replace(hello(8), directory_id=""), REPLACE_ADVICE, {"known_directory_id": ""}),
        (
            hello(9, source=4, expects=9),
            STOP_ONE_ADVICE,
            {"expected_incarnation": 9},
        ),
        (
            hello(OLD, 40, expects=1),
            REMOVE_ADVICE,
            {"known_incarnation": PRESENT},
        ),
    ],
)
async def test_an_operator_learns_once_why_a_peer_is_refused(refused, advice, known):
    one = peer_verifier(1)
    await one.admit(hello(PRESENT, 52, expects=1), *group(52, PRESENT))
    with structlog.testing.capture_logs() as logged:
        for _ in range(2):
            with pytest.raises(NotAdmitted):
                await one.admit(refused, *group(52, PRESENT))
    (said,) = logged
    assert (said["log_level"], said["do"]) == ("error", advice.format(node_id=refused.source))
    assert known.items() <= said.items()
    assert (said["peer"], said["incarnation"]) == (refused.source, refused.incarnation)
    assert one.statistics() == PeerVerifierStatistics(1, {refused.source: 2}, superseded=False)


async def test_not_every_refused_directory_is_logged(monkeypatch):
    monkeypatch.setattr(admission_module, "MAX_REMEMBERED_WARNINGS", 2)
    one = peer_verifier(1)
    with structlog.testing.capture_logs() as logged:
        for incarnation in range(10, 15):
            with pytest.raises(NotAdmitted):
                await one.admit(hello(incarnation, 40, expects=1), *group(52, PRESENT))
    assert len(logged) == 2


async def test_pins_reported_by_a_peer_are_recorded_except_those_of_this_node():
    one = peer_verifier(1)
    pins = (Pin(2, 1, "2-1"), Pin(1, 2, "of another incarnation"), Pin(1, 1, "1-1"))
    await one.admit(hello(PRESENT, pins=pins))
    assert one.known() == (Pin(3, PRESENT, f"3-{PRESENT}"), Pin(2, 1, "2-1"), Pin(1, 1, "1-1"))


async def test_a_node_knows_the_present_incarnation_by_the_cluster(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        leader = await cluster.leader()
        await cluster.join(3, votes=False)
        with pytest.raises(NotAdmitted):
            await leader.raft.admit(hello(OLD, 1))
        answer = leader.raft.introduce(3)
        assert answer.expects == cluster.nodes[3].status().incarnation
        assert answer.configuration_index == leader.status().configuration_index
        await leader.raft.admit(cluster.nodes[3].raft.introduce(1))


@pytest.mark.long
async def test_a_restored_cluster_refuses_the_nodes_of_its_predecessor(tmp_path, virtual_clock):
    """Under the same name, and after any number of changes; the restored group has no node 4."""
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        for left, node_id in product((3, 4), (1, 2)):
            with pytest.raises(NotAdmitted):
                await cluster.nodes[node_id].raft.admit(hello(9, 1000, source=left, target=node_id, expects=9))
            assert cluster.nodes[node_id].status().membership == "voter"
        await cluster.stop(3)
        await cluster.start(3)
        await cluster.settled()
        await cluster.stop(2)
        await chat.send(await cluster.leader(), "with 1 and 3")


@pytest.mark.long
async def test_nodes_that_were_removed_while_they_were_cut_off_learn_it(tmp_path, virtual_clock, monkeypatch):
    """Their streams outlast it, so nobody dials anew: the leader, a follower, and a learner, which asks nobody."""
    monkeypatch.setattr("telegraft.impl.transport.tcp.KEEPALIVE_OPTIONS", ())
    async with ScriptedCluster(tmp_path, 5, seed=1).running() as cluster:
        cluster.joiners_know_peers = True
        leader = (await cluster.leader()).config.node_id
        await cluster.join(6, votes=False)
        await cluster.settled()
        gone = {leader, leader % 5 + 1, 6}
        for node_id in gone:
            cluster.isolate(node_id)
        stay = set(cluster.nodes) - gone
        await trio.sleep(2.0)
        await cluster.change(remove=gone, through=await cluster.leader(among=stay))
        await trio.sleep(2 * LINGER_S)
        assert [cluster.nodes[node_id].status().membership for node_id in gone].count("removed") == 0
        cluster.heal()
        await trio.sleep(1.0)
        assert {cluster.nodes[node_id].status().membership for node_id in gone} == {"removed"}


async def test_a_replaced_process_learns_its_status_and_does_not_disturb_its_successor():
    """Over real connections, where a node id has one stream at a time."""
    ports = dict(zip([(1, 1), (3, PRESENT), (3, OLD)], free_ports(3), strict=True))
    into, received = trio.open_memory_channel[WireMessage](1000)
    one, old = peer_verifier(1), peer_verifier(3, OLD)

    async def admit_to_one(presented: Hello):
        await one.admit(presented, *group(52, PRESENT))

    async def admit_to_old(presented: Hello):
        await old.admit(presented, *group(49, OLD))

    def network(
        node_id: int, incarnation: int, peer: tuple[int, int], let_in: Callable[[Hello], Awaitable[None]]
    ) -> TcpNetwork:
        def introduce(target: int) -> Hello:
            if node_id == 1:
                return hello(1, 52, source=1, target=target, expects=PRESENT)
            return hello(incarnation, 49, reply_to=f"127.0.0.1:{ports[node_id, incarnation]}")

        return TcpNetwork(
            Identity("tea", node_id, f"r{incarnation}"),
            ("127.0.0.1", ports[node_id, incarnation]),
            {peer[0]: ("127.0.0.1", ports[peer])},
            into.send,
            lambda _: None,
            Random(incarnation),
            admit=let_in,
            introduce=introduce,
        )

    listener = network(1, 1, (3, PRESENT), admit_to_one)
    present, returned = (
        network(3, PRESENT, (1, 1), peer_verifier(3, PRESENT).admit),
        network(3, OLD, (1, 1), admit_to_old),
    )
    async with trio.open_nursery() as nursery:
        for node in (listener, present, returned):
            await nursery.start(node.run)
        with trio.fail_after(60):
            while not present.statistics().links[1].connected or old.reported == UNKNOWN:
                await trio.sleep(0.005)
            sent = 0
            while returned.statistics().links[1].connections < 4:
                assert present.send(AppendEntriesResponse(0, 3, 1, 1, True, sent, 0, 0, 1, PRESENT))
                assert await received.receive() == AppendEntriesResponse(0, 3, 1, 1, True, sent, 0, 0, 1, PRESENT)
                sent += 1
        assert present.statistics().links[1].connections == 1
        assert old.reported == MemberAt(52, PRESENT)
        assert listener.statistics().refused_streams >= 3
        nursery.cancel_scope.cancel()
