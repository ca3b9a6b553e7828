"""Captures that take longer than a command's timeout and than an election timeout."""

import time

import pytest
import trio

from telegraft.impl.embedded.tests.clusters import Journal, retried, running

pytestmark = pytest.mark.long

ELECTION_TICKS = 100
CAPTURE_S = 3


class Slow(Journal):
    is_large = False
    is_capturing = False
    captures = 0

    def snapshot(self):
        if self.is_large:
            self.captures += 1
            self.is_capturing = True
            time.sleep(CAPTURE_S)
            self.is_capturing = False
        return super().snapshot()


def silence_during_captures(node, machine):
    """Hold back the node's messages, as a capture does that keeps the GIL."""
    network = node._member.network
    deliver = network._deliver

    async def deliver_later(message):
        while machine.is_capturing:
            await trio.sleep(0.01)
        await deliver(message)

    network._deliver = deliver_later


async def test_long_capture_fails_no_request_causes_no_election_and_is_followed_by_a_pause(tmp_path):
    async def use(node_id, node):
        await node.execute(node_id, timeout_s=CAPTURE_S / 2)
        assert node_id in await node.query(timeout_s=CAPTURE_S / 2)

    async with running(tmp_path, machine=Slow, election_ticks=ELECTION_TICKS, snapshot_entries=6) as cluster:
        for node_id, node in cluster.nodes.items():
            await retried(node.query)
            silence_during_captures(node, cluster.machines[node_id])
        term = cluster.nodes[1].status().term
        for machine in cluster.machines.values():
            machine.is_large = True

        for _ in range(10):  # so that several snapshots become due
            async with trio.open_nursery() as nursery:
                for node_id, node in cluster.nodes.items():
                    nursery.start_soon(use, node_id, node)

        assert sorted(await retried(cluster.nodes[1].query)) == sorted([1, 2, 3] * 10)
        assert {node.status().term for node in cluster.nodes.values()} == {term}
        assert all(1 <= machine.captures <= 2 for machine in cluster.machines.values())


async def test_digest_of_one_node_does_not_hold_its_election_timer(tmp_path, monkeypatch):
    monkeypatch.setattr(f"{__name__}.CAPTURE_S", 0.2)
    async with running(tmp_path, machine=Slow) as cluster:
        follower_id = await cluster.leader() % 3 + 1
        follower = cluster.nodes[follower_id]
        await retried(follower.query)
        cluster.machines[follower_id].is_large = True
        await follower.digest()
        assert not follower._member.raft.captures.holds_clock()
