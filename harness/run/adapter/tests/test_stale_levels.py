"""At a level that allows stale reads, a run waits for lagging replicas, and then tells lost writes from late ones."""

import json
import math
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.params.base import Checker
from telegraft.harness.run.tests.conclusion import codes, concluded
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table, recover_and_read, system_run
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.built_in_workloads import ListAppend, Mix
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder

pytestmark = pytest.mark.long

WORKLOAD_S = 1

both_models = pytest.mark.parametrize(
    ("model", "level"), [("list-append", "read-committed"), ("register", "sequential")]
)


class Replicas(Table):
    """After the workload, node 3 lacks its later writes. ``due(number)`` says when each arrives there."""

    patience_s = 30

    def __init__(self, model, due):
        super().__init__(model)
        self.due = due
        self.log = []
        self.workload_writes = 0
        self.began_s = trio.current_time()

    def workload(self):
        return ListAppend() if self.model == "list-append" else Mix({"read": 50, "write": 50}, "register")

    def shown(self, node, key):
        now_s = trio.current_time() - self.began_s
        late = range(self.workload_writes // 2, self.workload_writes) if node == 3 else ()
        hidden = {number for number in late if self.due(number - late[0]) > now_s}
        values = [(number in hidden, value) for number, (name, value) in enumerate(self.log) if name == key]
        return [value for is_hidden, value in values if not is_hidden]

    async def ask(self, node, f, key, value):
        await trio.sleep(0.002)
        if f == "write":
            return self.log.append((key, value))
        if f == "read":
            return [None, *self.shown(node, key)][-1]
        reply = []
        for step, name, element in value:
            if step == "append":
                self.log.append((name, element))
            reply.append([step, name, element if step == "append" else self.shown(node, name)])
        return reply


async def run_against(model, level, due, tmp_path):
    system = Replicas(model, due)
    generator = system.workload()
    checker = Checker(model=model, partition_by=generator.partition_by, options={"level": level})
    run = system_run(system, tmp_path, None, model=model, operations=generator.operations, faults=(), checker=checker)
    cluster = SimpleNamespace(nodes={}, serving=set(SITES), sites=SITES)
    with run.state.folder.history.open("wb") as stream:
        run.state.recorder = Recorder(stream, lanes=4, clock_ns=lambda: int(trio.current_time() * 1e9))
        workload = KeyedWorkload(
            run.state.params,
            run.state.recorder,
            lambda lane: SystemCaller(system, SITES, lane),
            generator,
            wait=run.clients._backlog_wait(generator),
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(workload.run)
            await trio.sleep(WORKLOAD_S)
            workload.stop()
        system.workload_writes = len(system.log)
        await recover_and_read(run, workload, cluster)

    check = check_history(run.state.folder.history, 60, model, checker.partition_by, checker.options)
    history = map(json.loads, run.state.folder.history.read_bytes().splitlines())
    return SimpleNamespace(
        record=concluded(run, check)[1],
        final_reads=sum("final?" in record for record in history),
        seconds=trio.current_time() - system.began_s,
    )


@both_models
async def test_replicas_that_are_complete_are_read_once(model, level, tmp_path, autojump_clock):
    done = await run_against(model, level, lambda number: 0, tmp_path)
    assert (done.record["history_verdict"], done.final_reads) == ("valid", 0)
    assert done.seconds < WORKLOAD_S + 1


async def test_a_lagging_replica_is_awaited_no_longer_than_needed(tmp_path, autojump_clock):
    done = await run_against("list-append", "read-committed", lambda number: 20, tmp_path)
    assert (done.record["history_verdict"], done.record.get("warnings")) == ("valid", None)
    assert 20 < done.seconds < 25


@both_models
async def test_writes_that_never_reach_a_replica_are_lost(model, level, tmp_path, autojump_clock):
    done = await run_against(model, level, lambda number: math.inf, tmp_path)
    assert done.record["verdict"] == "invalid"
    assert "lost-write" in done.record["violations"]
    assert done.seconds > 30


async def test_a_replica_that_is_still_catching_up_gives_no_verdict(tmp_path, autojump_clock):
    done = await run_against("list-append", "read-committed", lambda number: 2 * number, tmp_path)
    assert (done.record["verdict"], codes(done.record)[0]) == ("unknown", "still-catching-up")
