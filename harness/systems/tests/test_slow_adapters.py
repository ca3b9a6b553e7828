"""A slow adapter gets the time that it needs, and a quick one still leaves a silent node soon."""

import io
import math
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.checks.history.failed_calls import describe_failures
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.saved_runs.run_folder import create, load_params
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.tests.scripted_system import SITES, SMALL, params_for
from telegraft.harness.systems.tests.table_system import Table, system_run, waits_of
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import ADAPTER

NODES = dict.fromkeys(SITES, SimpleNamespace(state="up", crashed=""))
CLUSTER = SimpleNamespace(sites=SITES, nodes=NODES, serving=set(SITES), node_ids=tuple(SITES))


class Slow(Table):
    def __init__(self, connect_s=0, other_s=0, silent=()):
        super().__init__()
        self.rows = {}
        self.connect_s = connect_s
        self.other_s = other_s
        self.silent = silent

    async def connect(self, site):
        await trio.sleep(math.inf if site.node in self.silent else self.connect_s)
        return SimpleNamespace(node="the library's own attribute")

    async def ask(self, *arguments):
        await trio.sleep(self.other_s)
        return await super().ask(*arguments)

    async def leader(self, sites):
        await trio.sleep(self.other_s)
        return 2

    is_healthy = leader


class Forgetful(Table):
    async def connect(self, site):
        await trio.sleep(0.01)


async def read(caller, node=None, timeout_s=2.5):
    return await caller.call("read", {"key": "a"}, node=node, timeout_s=timeout_s)


@pytest.mark.parametrize(("connect_s", "timeout_s"), [(1.2, 2.5), (2.3, 2.5), (9, 10)])
async def test_a_connect_that_fits_the_operation_timeout_succeeds(connect_s, timeout_s, autojump_clock):
    caller = SystemCaller(Slow(connect_s), SITES, 0)
    assert (await read(caller, 1, timeout_s)).outcome == "ok"
    await read(caller, None, timeout_s)
    assert (await read(caller, None, timeout_s)).outcome == "ok"


async def test_a_client_leaves_a_silent_node_within_one_operation(autojump_clock):
    done = await read(SystemCaller(Slow(silent={1}), SITES, 0))
    assert (done.outcome, done.value["node"]) == ("ok", 2)


@pytest.mark.parametrize(
    ("system", "advice"),
    [
        (Slow(connect_s=3), "`connect` timed out after 2.5 s; if it needs longer, raise `operation_timeout_s`"),
        (Slow(other_s=3), "`ask` timed out after 2.5 s; if it needs longer, raise `operation_timeout_s`"),
        (Forgetful(), "returned None"),
    ],
)
async def test_a_call_that_never_succeeds_is_reported_with_its_remedy(system, advice, tmp_path, autojump_clock):
    with (tmp_path / "history").open("wb") as history:
        await read(RecordedCaller(SystemCaller(system, SITES, 0), Recorder(history, lanes=1), 0))
    assert advice in next(describe_failures(tmp_path / "history", ["read"], ADAPTER)).sentence(HARNESS_RUN)


@pytest.mark.parametrize(("faults", "waited_s", "is_named"), [(0, 1, True), (1, 1, False), (1, 9, True)])
async def test_an_interruption_names_a_wait_unless_it_is_a_brief_recovery(
    faults, waited_s, is_named, tmp_path, autojump_clock
):
    system = Table()
    system.is_healthy_again = False
    run = system_run(system, tmp_path, io.BytesIO())
    run.state.supervisor.is_interrupted = True
    for _ in range(faults):
        run.state.recorder.ledger.start("kill", "kill of node 1")
    with trio.move_on_after(waited_s):
        await waits_of(run, CLUSTER).why_unhealthy()
    assert ("returned False" in run.state.progress.obstacle) == is_named


async def test_a_slow_health_check_and_a_slow_leader_query_get_their_answers(tmp_path, autojump_clock):
    run = system_run(Slow(other_s=7), tmp_path, io.BytesIO())
    assert await waits_of(run, CLUSTER).why_unhealthy() == ""
    observer = run.system.observer(CLUSTER, run.state.recorder)
    with trio.move_on_after(30):
        await observer.run()
    assert observer.leader() == 2


async def test_final_operations_that_each_fit_the_timeout_all_finish(autojump_clock):
    system = Slow(connect_s=10, other_s=30)
    params = ChatParams(seed=1, clients=1, operation_timeout_s=45)
    recorder = Recorder(io.BytesIO(), lanes=1)
    workload = KeyedWorkload(params, recorder, lambda lane: SystemCaller(system, SITES, lane), MIXES["register"])
    assert await workload.wait_for_progress() == ""
    assert await workload.read_everything() == ""


def test_the_adapters_operation_timeout_is_saved_for_a_replay(tmp_path):
    adapter = tmp_path / "slow.py"
    adapter.write_text(f"{SMALL.read_text()}\nSmallStore.operation_timeout_s = 9\n")
    params = params_for(adapter, faults=())
    assert load_params(create(tmp_path, params, draw_schedule(params)).path).operation_timeout_s == 9
