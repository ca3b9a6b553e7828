"""The calls that begin during a pause show whether it has stopped the server behind a node's port."""

import io

import pytest
import trio

from telegraft.harness.checks.setup.paused_calls import PausedCalls
from telegraft.harness.checks.setup.signal_reach import SignalReach
from telegraft.harness.faults.ledger import Unreached
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.tests.support import plan, target
from telegraft.harness.run.tests.conclusion import check_in
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.workloads.recorded_calls import Completion

STALLED = ("write", 0.5, 2.0, "ok")
SERVED = ("write", 0.5, 0.1, "ok")


class Scripted:
    async def call(self, f, request, *, node, timeout_s):
        await trio.sleep(request["lasts_s"])
        return Completion(request["outcome"], {"node": node})


async def call_later(caller, node, f, delay_s, lasts_s, outcome):
    await trio.sleep(delay_s)
    await caller.call(f, {"lasts_s": lasts_s, "outcome": outcome}, node=node, timeout_s=5)


@pytest.mark.parametrize(
    ("pauses", "is_silenced"),
    [
        pytest.param([[STALLED]], True, id="stalled"),
        pytest.param([[("write", 0.5, 0.1, "fail")]], True, id="refused by the gateway"),
        pytest.param([[STALLED, ("read", 0.5, 0.1, "ok")]], True, id="read from a cache"),
        pytest.param([[STALLED, ("write", 0.01, 0.01, "ok")]], True, id="served while stopping"),
        pytest.param([[STALLED], []], True, id="one pause without calls"),
        pytest.param([[STALLED, SERVED]], False, id="served"),
        pytest.param([[SERVED], [STALLED]], False, id="served in another pause"),
        pytest.param([[]], False, id="no calls"),
    ],
)
async def test_node_is_silenced_if_calls_stall_and_no_update_is_served(pauses, is_silenced, autojump_clock):
    paused = PausedCalls()
    caller = paused.watching(Scripted(), reads=("read",))
    for calls in pauses:
        async with trio.open_nursery() as nursery:
            paused.node_changed(1, "paused")
            nursery.start_soon(call_later, caller, 2, *SERVED)
            for call in calls:
                nursery.start_soon(call_later, caller, 1, *call)
            await trio.sleep(1)
            paused.node_changed(1, "up")
    assert paused.silenced_nodes() == ([1] if is_silenced else [])


@pytest.mark.parametrize(
    ("lasts_s", "doubt", "outcome"), [(60, "", "tested"), (0.01, "", "untested"), (60, "an engine", "untested")]
)
async def test_pause_behind_a_gateway_is_tested_if_it_stalls_calls(lasts_s, doubt, outcome, tmp_path, autojump_clock):
    run = system_run(Table(), tmp_path, io.BytesIO())
    check = check_in(run, SignalReach)
    caller = check.watching(Scripted(), reads=())
    faulted = target()
    node = faulted.cluster.nodes[2]

    class Gateway:
        def state_changed(self):
            if node.state != "paused":
                return None
            nursery.start_soon(call_later, caller, 2, "write", 0.6 * pause.duration_ms / 1000, lasts_s, "ok")
            return Unreached("the reason", doubt)

    check._nodes = {2: Gateway()}
    node.on_state_change = lambda state: run._node_changed(node, state)
    pause = plan("pause", "one")
    ledger = run.state.recorder.ledger
    ledger.acknowledge([("add", "x")], ledger.tick())
    async with trio.open_nursery() as nursery:
        await Nemesis(Schedule(seed=1, duration_s=5, faults=(pause,)), faulted, run.state.recorder).run()
    ledger.acknowledge([("read", "x")], ledger.tick())

    assert run.findings(VALID).count("pause", outcome) == 1
