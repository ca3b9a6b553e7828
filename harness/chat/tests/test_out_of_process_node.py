"""A node whose state machine has a process of its own: which one it is, and what the fault ``kill`` does to it."""

import os
import tempfile
import tomllib
from pathlib import Path

import pytest
import trio
import trio.testing

from telegraft.harness.chat.system import prepare
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.registry import FAMILIES
from telegraft.impl.client.client import Client


@pytest.fixture
def short():
    """A folder whose path leaves room for that of a socket."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        yield Path(folder)


@pytest.mark.parametrize(("below", "expected"), [(".", {3}), ("long" * 20, set())])
async def test_one_node_is_out_of_process_if_its_socket_path_fits(below, expected, short):
    cluster = await prepare(short / below, nodes=3, name="demo", out_of_process_node=3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    configs = {i: tomllib.loads(node.config_path.read_text()) for i, node in cluster.nodes.items()}
    assert {i for i, config in configs.items() if config.get("chat_process") == "child"} == expected
    assert {i for i, node in cluster.nodes.items() if node.is_out_of_process} == expected


@pytest.mark.long
async def test_a_kill_hits_the_process_as_well_as_its_node(short, monkeypatch):
    killed, kill = [], os.kill

    def noted(pid, number):
        killed.append(pid)
        kill(pid, number)

    cluster = await prepare(short, nodes=1, name="demo", out_of_process_node=1)
    node = cluster.nodes[1]
    plan = FaultPlan(0, 0, 0, "kill", "one", "leader", 1, (1,), reset=False)
    fault = FAMILIES["kill"].prepare(plan, Target(cluster, lambda: 1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        try:
            await cluster.start()
            first = node.process.pid
            monkeypatch.setattr(os, "kill", noted)
            await fault.start()
            await fault.heal()
            assert killed[0] == first
            assert len(killed) == 2
            assert node.process.pid not in killed
            async with Client(cluster.client_urls(), timeout_s=60) as client:
                await client.create_user("ann")
            (again,) = node.state_machines()
            assert again not in killed
            assert (node.state, node.failures) == ("up", [])
        finally:
            await cluster.stop()
            nursery.cancel_scope.cancel()
