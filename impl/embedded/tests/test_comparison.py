"""Embedded replicas compare their states, whether or not their snapshots are canonical."""

import json
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from telegraft.embedded import SET_ASIDE_FILE, Refused, open_node
from telegraft.impl.embedded.tests.clusters import retried
from telegraft.impl.node.disk import eraser
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long

PATIENCE_S = 60


class Total:
    def __init__(self, limit=100, padding=0):
        self.value = 0
        self.limit = limit
        self.padding = padding

    def apply(self, amount):
        if amount > self.limit:
            raise Refused("too much")
        self.value += amount

    def query(self, _):
        return self.value

    def snapshot(self):
        return b"%d" % self.value + b" " * self.padding

    def restore(self, snapshot):
        self.value = json.loads(snapshot)

    def state_digest(self):
        return b"%d" % self.value


@asynccontextmanager
async def compared(folder, machines):
    """Run a cluster, and add 15. With the leader's first entry and the receipt, that makes a snapshot due."""
    peers = {node_id: f"127.0.0.1:{free_port()}" for node_id in (1, 2, 3)}
    options = {"peers": peers, "bootstrap": True, "snapshot_entries": 3}
    async with AsyncExitStack() as stack:
        nodes = [
            await stack.enter_async_context(open_node(machine, node_id=n, data_dir=folder / str(n), **options))
            for n, machine in zip(peers, machines, strict=True)
        ]
        await until_all_have_answered(nodes[0])
        await retried(nodes[0].execute, 15, request_id=nodes[0].status().run_id)
        yield nodes


async def until_all_have_answered(node):
    """A leader invites only members that have answered it. If only two compare and they differ, neither wins."""
    with trio.fail_after(PATIENCE_S):
        while not all(member.health.reachable for member in (await retried(node.members)).members):
            await trio.sleep(0.02)


async def until(condition):
    with trio.fail_after(PATIENCE_S):
        while not condition():
            await trio.sleep(0.02)


async def assert_third_is_rebuilt(folder, machines, set_aside):
    async with compared(folder, machines) as nodes:
        copy = folder / "3" / SET_ASIDE_FILE
        await until(lambda: copy.exists() and not any(node.status().alarms for node in nodes))
        assert await retried(nodes[2].query) == 15
        assert copy.read_bytes() == set_aside


async def test_replica_that_refuses_what_the_majority_applies_is_rebuilt(tmp_path):
    await assert_third_is_rebuilt(tmp_path, [Total(), Total(), Total(limit=1)], b"0")


async def test_replica_with_another_state_digest_is_rebuilt(tmp_path):
    machines = [Total(padding=padding) for padding in (2, 1, 0)]
    machines[2].value = 1
    await assert_third_is_rebuilt(tmp_path, machines, b"16")


async def test_state_that_was_set_aside_is_listed_and_then_erased(tmp_path, monkeypatch):
    monkeypatch.setattr(eraser, "HOUR_S", 2 / 720)
    async with compared(tmp_path, [Total(), Total(), Total(limit=1)]) as nodes:
        await until(lambda: [copy.cause for copy in nodes[2].status().safety_copies] == ["state-repair"])
        await until(lambda: not nodes[2].status().safety_copies)
        assert not [*tmp_path.glob(f"*/{SET_ASIDE_FILE}"), *tmp_path.glob("*/set-aside/*")]


async def test_replicas_with_differing_snapshot_bytes_store_their_own_without_an_alarm(tmp_path):
    async with compared(tmp_path, [Total(padding=padding) for padding in range(3)]) as nodes:
        await until(lambda: len([*tmp_path.glob("*/snapshots/*[0-9]")]) == 3)
        assert not any(node.status().alarms for node in nodes)
        assert [await node.query(timeout_s=PATIENCE_S) for node in nodes] == [15] * 3
        assert not [*tmp_path.glob(f"*/{SET_ASIDE_FILE}")]


async def test_state_digest_that_returns_text_is_compared(tmp_path):
    class TotalWithText(Total):
        def state_digest(self):
            return hex(self.value)

    machines = [TotalWithText(), TotalWithText(), TotalWithText()]
    machines[2].value = 1
    await assert_third_is_rebuilt(tmp_path, machines, b"16")


async def test_node_with_a_relative_data_dir_serves_after_the_program_changes_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    peers = {1: f"127.0.0.1:{free_port()}"}
    async with open_node(Total(), node_id=1, peers=peers, data_dir="data", bootstrap=True) as node:
        await node.execute(5)
        monkeypatch.chdir(tmp_path / "data")
        await node.execute(5)
        assert await node.query() == 10
