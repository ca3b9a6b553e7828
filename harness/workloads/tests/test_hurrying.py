"""Clients that hurry, so that a member which is down misses many updates."""

import io
import json
from collections import Counter

import pytest
import trio

from telegraft.harness.checks.tests.support import MemoryStore
from telegraft.harness.faults.tests.support import system
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder

PHASE_S = 2


async def phases_of(store, pace="hurrying"):
    """Return the number of calls of each operation before, while and after the clients hurry."""
    history = io.BytesIO()
    params = system(model=store.model, clients=4, rate_per_client=5)
    clients = KeyedWorkload(
        params, Recorder(history, lanes=4), lambda lane: SystemCaller(store, SITES, lane), WORKLOADS[store.model]
    )

    async def phase():
        begin = history.tell()
        await trio.sleep(PHASE_S)
        records = map(json.loads, history.getvalue()[begin:].splitlines())
        return Counter(record["f"] for record in records if record["type"] == "invoke")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(clients.run)
        before = await phase()
        with getattr(clients, pace)():
            during = await phase()
        after = await phase()
        clients.stop()
    return before, during, after


async def test_hurrying_clients_send_updates_without_pauses_and_then_calm_down(autojump_clock):
    before, during, after = await phases_of(MemoryStore(delay_s=0.02))
    assert during["write"] > 5 * before["write"]
    assert during["read"] <= before["read"] * 1.2
    assert after.total() < 1.5 * before.total()


async def test_resting_clients_begin_no_operation_and_then_go_on(autojump_clock):
    before, during, after = await phases_of(MemoryStore(delay_s=0.02), "resting")
    assert not during
    assert after.total() > before.total() / 2


async def test_dequeues_keep_up_with_hurried_enqueues(autojump_clock):
    before, during, _ = await phases_of(MemoryStore("unordered-queue", delay_s=0.02))
    assert during.total() > 3 * before.total()
    assert during["dequeue"] / during.total() == pytest.approx(0.5, abs=0.2)


async def test_hurrying_clients_do_not_flood_a_cluster_that_refuses_them(autojump_clock):
    def refuse(*call):
        raise OSError("no leader")

    before, during, _ = await phases_of(MemoryStore(flaw=refuse, delay_s=0.02))
    assert during.total() < 1.5 * before.total()
