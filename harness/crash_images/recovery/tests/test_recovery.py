"""Verdicts of runs in which the nodes exit, come back empty, or the adapter crashes."""

import io
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.workloads.chat import ChatWorkload
from telegraft.harness.chat.workloads.client_calls import failed
from telegraft.harness.chat.workloads.tests.spec_service import SpecifiedService
from telegraft.harness.cli import harness_app
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.tests.support import target
from telegraft.harness.run.adapter.final_reads import FinalReads
from telegraft.harness.run.system_under_test import Clients
from telegraft.harness.run.tests.conclusion import idle_run
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.clusters.bypass_detection import Bypass
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.system import NotDone, Site
from telegraft.harness.systems.tests.table_system import VALID, Table, recover_and_read, system_run
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.verdict.decide import decide
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.keyed_workload import PROGRESS_KEY, KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder


async def damaged_run(system, damage, tmp_path):
    """Use the system for a second, damage it, and check its recovery. Returns the run."""
    history = io.BytesIO()
    run = system_run(system, tmp_path, history, model=system.model)
    sites = {node: Site(node, tmp_path / str(node), {}, {}) for node in (1, 2, 3)}
    for site in sites.values():
        site.directory.mkdir()
        (site.directory / "data").write_text("rows")
    nodes = dict.fromkeys(sites, SimpleNamespace(state="up", crashed=""))
    cluster = SimpleNamespace(sites=sites, nodes=nodes, serving=set(sites))
    await system.set_up(sites)
    workload = KeyedWorkload(
        run.state.params, run.state.recorder, lambda n: SystemCaller(system, sites, n), MIXES[system.model]
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(workload.run)
        await trio.sleep(1)
        workload.stop()
    vars(system).update(damage)
    await recover_and_read(run, workload, cluster)
    run.state.folder.history.write_bytes(history.getvalue())
    return run


async def recovered(system, damage, tmp_path):
    """Return a damaged run that makes no progress, and its history's verdict."""
    run = await damaged_run(system, damage, tmp_path)
    assert run.state.course.liveness
    return run, check_history(run.state.folder.history, 60, system.model, run.state.params.partition_by).verdict


@pytest.mark.long
@pytest.mark.parametrize(
    ("damage", "verdict", "set_ups"),
    [
        ({"rows": None}, "invalid", 3),
        ({"rows": None, "is_healthy_again": False}, "invalid", 3),
        ({"rows": {}, "is_healthy_again": False}, "invalid", 1),
        ({"rows": {}, "refuses": ("write",)}, "invalid", 1),
        ({"refuses": ("write",)}, "valid", 1),
        ({"refuses": ("read", "write")}, "valid", 2),
    ],
)
async def test_lost_data_is_found_without_progress(damage, verdict, set_ups, tmp_path, autojump_clock):
    system = Table()
    _, found = await recovered(system, damage, tmp_path)
    assert (found, system.set_ups) == (verdict, set_ups)


class PartlyServing(Table):
    """Refuses the operations for which ``is_refused(node, f, key)`` is true."""

    is_refused = None

    async def ask(self, connection, f, key, value):
        if self.is_refused and self.is_refused(connection, f, key):
            raise NotDone("unavailable")
        return await super().ask(connection, f, key, value)


@pytest.mark.long
@pytest.mark.parametrize(
    ("damage", "output"),
    [
        ({}, "all is explained"),
        ({"is_healthy_again": False}, "the cluster did not recover"),
        ({"is_refused": lambda node, f, key: (node, f) == (3, "write")}, "no write through node 3"),
        ({"is_refused": lambda node, f, key: (node, f) == (2, "read")}, "no read through node 2"),
        ({"is_refused": lambda node, f, key: node == 1 and key != PROGRESS_KEY}, "could not be read through every"),
        ({"is_refused": lambda node, f, key: node == 3 and key != PROGRESS_KEY}, "could not be read through every"),
    ],
)
async def test_run_is_valid_only_if_each_step_of_the_recovery_succeeds(damage, output, tmp_path, autojump_clock):
    run = await damaged_run(PartlyServing(), damage, tmp_path)
    word, reason = decide(run.findings(VALID), [])
    assert word == ("unknown" if damage else "valid")
    assert output in reason


@pytest.mark.long
async def test_final_reads_no_longer_count_if_a_second_recovery_fails(tmp_path, autojump_clock, monkeypatch):
    async def recover_twice(self, recover=FinalReads._recover_and_read):
        await recover(self)
        assert self._run.course.has_read_everything
        self._system.is_healthy_again = False
        await recover(self)

    monkeypatch.setattr(FinalReads, "_recover_and_read", recover_twice)
    run = await damaged_run(Table(), {}, tmp_path)
    assert "did not recover" in str(run.state.course.liveness)
    assert not run.state.course.has_read_everything


class Creating(Table):
    """Its ``set_up`` is CREATE TABLE, which fails if the table exists."""

    async def set_up(self, sites):
        if self.rows is not None:
            raise LookupError("the table exists")
        self.rows = {}


class Recreating(Table):
    """Its ``set_up`` is DROP TABLE and CREATE TABLE, which also ends an outage."""

    async def set_up(self, sites):
        self.rows, self.refuses = {}, ()
        for site in sites.values():
            (site.directory / "data").write_text("rows" if self.set_ups == 0 else "")
        self.set_ups += 1


class Hanging(Recreating):
    """Its third ``set_up`` has not dropped the table yet when the harness stops waiting."""

    async def set_up(self, sites):
        if self.set_ups == 2:
            await trio.sleep_forever()
        await super().set_up(sites)


@pytest.mark.long
@pytest.mark.parametrize("model", MIXES)
async def test_a_lost_table_is_invalid_if_set_up_refuses_to_replace_one(model, tmp_path, autojump_clock):
    _, verdict = await recovered(Creating(model), {"rows": None}, tmp_path)
    assert verdict == "invalid"


@pytest.mark.long
@pytest.mark.parametrize("system", [*map(Recreating, MIXES), Hanging()], ids=[*MIXES, "hanging"])
async def test_data_that_set_up_deletes_is_not_lost_by_the_system(system, tmp_path, autojump_clock):
    mix = MIXES[system.model]
    run, verdict = await recovered(system, {"refuses": tuple(mix.weights)}, tmp_path)
    assert verdict == "valid"
    word, reason = decide(run.findings(VALID), [])
    assert word == "unknown"
    assert "`set_up` may delete data" in reason
    assert [(tmp_path / folder / "data").read_text() for folder in ("1", "1.before-set-up")] == ["", "rows"]


async def test_a_chat_that_comes_back_empty_and_refuses_all_logins_is_invalid(tmp_path, autojump_clock):
    before, after, history = SpecifiedService(), SpecifiedService(), io.BytesIO()
    is_wiped = False

    async def call(f, request, **options):
        if is_wiped and f != "create_user":
            return failed("fail", request, "no-session", "", 0, 0)
        return await (after if is_wiped else before).caller_of(0).call(f, request, **options)

    params = ChatParams(seed=1, clients=1)
    workload = ChatWorkload(params, Recorder(history, lanes=1), lambda lane: SimpleNamespace(call=call))
    await workload.set_up()
    is_wiped = True
    assert await workload.read_everything()
    (tmp_path / "history.jsonl").write_bytes(history.getvalue())
    assert check_history(tmp_path / "history.jsonl", 60, "chat").verdict == "invalid"


class Exiting(Clients):
    """Idle clients, whose nodes exit a second after each of their first ``exits`` starts."""

    exits, reached_the_end = 0, False

    @asynccontextmanager
    async def connected(self):
        cluster = self.state.cluster

        async def exit_soon():
            await trio.sleep(1)
            for number, node in cluster.nodes.items():
                node.state, node.crashed = "down", f"node {number} exited unexpectedly"

        async def start():
            for node in cluster.nodes.values():
                node.state, node.crashed = "up", ""
            if self.exits:
                self.exits -= 1
                nursery.start_soon(exit_soon)

        async with trio.open_nursery() as nursery:
            cluster.start = start
            await start()
            yield

    async def run(self): ...

    def stop(self): ...

    async def final_reads(self):
        await trio.sleep(60)
        self.reached_the_end = True
        return True

    async def check_history(self): ...


@pytest.mark.parametrize("exits", [1, 2])
async def test_nodes_that_all_exit_are_restarted_once_and_then_the_run_ends(exits, tmp_path, autojump_clock):
    run = idle_run(ChatParams(seed=1, duration_s=600, faults=()), tmp_path)
    run.system.clients = lambda state, restarts: Exiting(state, [])
    run.use(target().cluster)
    run.state.observer.run = trio.sleep_forever
    run.clients.exits = exits

    async def use_nodes():
        async with run._watched():
            await run.use_clients()

    run._attempt = use_nodes
    await run.test_cluster()
    assert run.state.course.duration_s < 2
    assert run.clients.reached_the_end == (exits == 1)
    if exits == 2:
        output = "all nodes exited, so the run ended early: node 1 exited unexpectedly"
        assert decide(run.findings(VALID), []) == ("unknown", output)


def test_bypasses_are_named_unless_their_port_is_declared_uncut(tmp_path):
    system = Table()
    system.uncut = ("gossip",)
    run = system_run(system, tmp_path, io.BytesIO())
    seen = {Bypass(2, 1, "gossip"), Bypass(0, 1, "UDP port 7"), Bypass(0, 1, "UDP port 8"), Bypass(2, 1, "UDP port 8")}
    sites = {1: Site(1, Path(), {"gossip": 7, "peer": 8}, {})}
    nodes = {1: SupervisedNode(1, tmp_path / "log", list)}
    run.use(SystemCluster(nodes, SimpleNamespace(bypasses=seen), sites, sites))
    word, reason = decide(run.findings(VALID), [])
    assert word == "unknown"
    assert "did not affect it: node 2 to node 1 (UDP port 8). " in reason


def test_lose_unsynced_without_any_write_is_unknown(tmp_path):
    run = system_run(Table(), tmp_path, io.BytesIO(), lose_unsynced=True)
    links = SimpleNamespace(bypasses=set(), has_client_traffic=True)
    node = SupervisedNode(1, tmp_path / "log", list)
    node.traced_disk = TracedDisk(TracerSettings(tmp_path, tmp_path / "disk"))
    run.use(SystemCluster({1: node}, links, {}, {}))
    run.state.recorder.invoke(0, "write", {"key": "a"})
    word, reason = decide(run.findings(VALID), [])
    assert word == "unknown"
    assert reason.startswith("--lose-unsynced had no effect: no write")


CRASHING = """
import sys
from telegraft.harness.systems.tests.table_system import Table

class Crashing(Table):
    def close(self, connection): ...

    def {}(self, *arguments):
        {}
"""


@pytest.mark.parametrize(
    "text", ["raise SystemExit(0)", CRASHING.format("__init__", "sys.exit(1)"), CRASHING.format("missing", "1 / 0")]
)
def test_an_adapter_that_crashes_before_the_run_is_a_usage_error(text, tmp_path):
    adapter = tmp_path / "crashing.py"
    adapter.write_text(text)
    assert CliRunner().invoke(harness_app, ["run", "--system", str(adapter), "--out", str(tmp_path)]).exit_code == 2
