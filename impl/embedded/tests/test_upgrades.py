"""Restarts and rolling upgrades with changed code."""

import shutil
import time
from importlib import import_module
from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.embedded import NotDone, OutcomeUnknown, Refused, ReplayMismatch, StateMachineError
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running
from telegraft.impl.runtime.formats import OLDEST_PEER_FORMAT
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long


class Stricter(Journal):
    def apply(self, command):
        if len(command) > 5:
            raise Refused("too long")
        return super().apply(command)


class Stamps(Journal):
    def apply(self, command, context):
        return context.version, context.time_ms


def miscount(machine):
    """Make a running replica return other results for the same states."""
    machine.apply = lambda command: -Journal.apply(machine, command)


async def test_new_validation_keeps_a_command_after_a_clean_stop_and_stops_the_node_after_a_crash(tmp_path):
    async with alone(tmp_path / "clean") as node:
        await retried(node.execute, "marmalade", request_id="a")
        shutil.copytree(tmp_path / "clean", tmp_path / "killed")  # the files at the instant of the acknowledgment
    async with alone(tmp_path / "clean", Stricter()) as node:
        assert await retried(node.query) == ["marmalade"]

    served = []
    with pytest.raises(ReplayMismatch, match=r"command 'marmalade' .* refuses it \(too long\)"):
        async with alone(tmp_path / "killed", Stricter(), snapshot_entries=1, keep_entries=0) as node:
            served.append(await retried(node.query))
    assert not served
    async with alone(tmp_path / "killed") as node:
        assert await retried(node.query) == ["marmalade"]


async def test_version_takes_effect_with_the_last_member_and_then_excludes_older_code(tmp_path):
    started_ms = time.time_ns() // 10**6
    stamps = []
    async with running(tmp_path, machine=Stamps) as cluster:
        one = await cluster.restart(1, version=2)
        await cluster.restart(2, version=3)
        stamps.append(await retried(one.execute, None))
        await cluster.stop(3)  # it still counts
        stamps.append(await retried(one.execute, None))
        three = await cluster.start(3, version=2)
        stamps.append(await retried(three.execute, None))
        await retried(three.query)

        await cluster.stop(3)
        with pytest.raises(StateMachineError, match="written under version 2"):
            async with alone(tmp_path / "3", Stamps(), node_id=3, peers=cluster.peers, tick_ms=10) as three:
                await retried(three.query)

    assert [version for version, _ in stamps] == [1, 1, 2]
    times_ms = [started_ms, *(time_ms for _, time_ms in stamps), time.time() * 1000]
    assert times_ms == sorted(times_ms)


async def test_result_of_an_outvoted_leader_is_never_returned(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        miscount(cluster.machines[leader])
        with capture_logs() as lines:
            assert await retried(cluster.nodes[leader].execute, "jam", request_id="a") == 1
            assert await retried(cluster.nodes[leader].query) == ["jam"]
        assert cluster.machines[leader].restored
        assert any("command 'jam'" in line.get("detail", "") for line in lines if line["log_level"] == "error")


async def test_nothing_is_served_while_two_voters_disagree_and_the_third_is_down(tmp_path):
    async with running(tmp_path) as cluster:
        await cluster.stop(3)
        await retried(cluster.nodes[1].query)
        leader = cluster.nodes[await cluster.leader()]
        miscount(cluster.machines[2])
        with pytest.raises(OutcomeUnknown):
            await leader.execute("jam", request_id="a", timeout_s=0.5)
        await leader.wait_for_status(lambda status: "results-disputed" in status.alarms, timeout_s=PATIENCE_S)
        with pytest.raises(NotDone, match=r"command 'jam' .*node 1 against 2"):
            await cluster.nodes[1].execute("tea")
        for node in cluster.nodes.values():
            with pytest.raises(NotDone):
                await node.query(timeout_s=0.1)

        await cluster.start(3)
        assert await retried(cluster.nodes[1].execute, "jam", request_id="a") == 1
        await leader.wait_for_status(lambda status: not status.alarms, timeout_s=PATIENCE_S)


async def test_joining_node_with_other_results_stops(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    joining = alone(tmp_path / "2", Stricter(), node_id=2, peers={2: address}, bootstrap=False, join=True)
    catch_ups = []

    async def join():
        async with joining as two:
            catch_ups.append(two._member.raft.driver.catch_up)
            await one.add_member(2, address)
            await trio.sleep(PATIENCE_S)

    async with alone(tmp_path / "1", tick_ms=10) as one:
        await retried(one.execute, "marmalade", request_id="a")
        with pytest.raises(ReplayMismatch, match="command 'marmalade'"):
            await join()
        assert catch_ups[0].backlog, "a last response without a backlog would get the stopped node a vote"
        assert await retried(one.query) == ["marmalade"]


async def test_node_that_is_too_old_is_not_added(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.impl.node.node.FORMAT", OLDEST_PEER_FORMAT - 1)
    address = f"127.0.0.1:{free_port()}"
    joining = alone(tmp_path / "2", node_id=2, peers={2: address}, bootstrap=False, join=True)
    async with alone(tmp_path / "1", tick_ms=10) as one, joining:
        with pytest.raises(NotDone, match=r"before 0\.11\.0: upgrade it"):
            await one.add_member(2, address)


async def test_documented_lock_service_survives_a_node_replacement_and_a_rolling_upgrade(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).resolve().parents[3] / "docs/examples")
    upgraded = {"machine": import_module("lock_v2").LocksV2, "version": 2}

    async def execute(node_id, request_id, **command):
        return await retried(cluster.nodes[node_id].execute, command, request_id=request_id)

    async def check_owner(stage):
        for node_id, node in cluster.nodes.items():
            assert await retried(node.query, "door") == lease
            with pytest.raises(Refused, match="held by ada"):
                await execute(node_id, f"{stage} {node_id}", acquire="door", owner="bob", ttl_ms=1000)
            assert not node.status().alarms

    async with running(tmp_path, machine=import_module("lock").Locks) as cluster:
        lease = await execute(1, "first", acquire="door", owner="ada", ttl_ms=3_600_000)  # version 2 would refuse it
        await cluster.stop(3)
        shutil.rmtree(tmp_path / "3")
        address = await cluster.join(4)
        await cluster.nodes[1].replace_member(3, 4, address)
        await check_owner("replaced")

        for node_id in (1, 2, 4):
            with pytest.raises(Refused, match="unknown command"):
                await execute(1, f"early {node_id}", renew="door", token=lease["token"], ttl_ms=1)
            peers = {4: address} if node_id == 4 else cluster.peers
            await cluster.restart(node_id, peers=peers, bootstrap=False, **upgraded)
            await check_owner(f"upgraded {node_id}")

        await execute(4, "shorten", renew="door", token=lease["token"], ttl_ms=1)
        await trio.sleep(0.01)
        successor = await execute(2, "expired", acquire="door", owner="bob", ttl_ms=1000)
        assert successor["token"] == lease["token"] + 1
