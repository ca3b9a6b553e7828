"""Runs with fake nodes: failures that occur after the last phase still affect the verdict."""

import io
import socket
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from telegraft.harness.chat.clients import ChatUnderTest
from telegraft.harness.chat.cluster import Cluster, Node
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from telegraft.harness.cluster.network.links import Links, dedicated_routes
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.one_run import write_report
from telegraft.harness.run.phases import Run
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.run.supervisor import NoNodeLeft
from telegraft.harness.run.tests.conclusion import check_in, concluded, fail_with, idle_run, set_course
from telegraft.harness.saved_runs.run_folder import create
from telegraft.harness.systems.clusters import system_cluster
from telegraft.harness.systems.tests import small_system
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide, doubts_about
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.verdict.remarks import HARNESS_RUN, Problem
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.tests.sample_findings import FAILED_RESTART
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.harness.workloads.recorded_calls import SetUpFailed

NOWHERE = ("127.0.0.1", 1)


async def stopped(manner: str, folder: Path, monkeypatch: pytest.MonkeyPatch, http=NOWHERE) -> Run:
    """A run with nodes that behave in this manner, of which only the start and the stop are carried out."""

    async def prepare(directory: Path, **options: Any) -> Cluster:
        command = [sys.executable, "-P", "-m", "telegraft.harness.cluster.tests.fake_node", manner]
        ids = (1, 2)
        nodes = {i: Node(i, http, http, directory / "x", directory / f"{i}.log", directory / "d", command) for i in ids}
        links = Links(dedicated_routes(dict.fromkeys(ids, NOWHERE), dict.fromkeys(ids, NOWHERE)))
        await links.open()
        return Cluster(nodes, links)

    monkeypatch.setattr("telegraft.harness.chat.nodes.prepare", prepare)
    run = idle_run(ChatParams(seed=1), folder)
    run._watched = nullcontext
    run.use_clients = AsyncMock()
    await run.test_cluster()
    return run


@pytest.mark.parametrize("interrupted", ["", "before", "within"])
def test_an_interrupted_report_costs_the_report_and_not_the_verdict(
    interrupted: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def enter(phase: str) -> None:
        if interrupted == "before":
            raise KeyboardInterrupt

    def write(run_dir: Path) -> Path:
        if interrupted == "within":
            raise KeyboardInterrupt
        return run_dir / "report.html"

    monkeypatch.setattr("telegraft.harness.report.page.write_report", write)
    params = ChatParams(seed=1)
    folder = create(tmp_path, params, draw_schedule(params))
    result = Result(verdict="valid")
    assert write_report(folder, result, enter) is not bool(interrupted)
    record = result.record()
    assert record["verdict"] == "valid"
    output = f"interrupted; to write it: telegraft harness report {folder.path}" if interrupted else None
    assert record.get("report_error") == output


def doubts(run: Run) -> str:
    found = doubts_about(run.findings(HistoryCheck("valid", "all is explained")), [])
    return "\n".join(f"{doubt.code}: {doubt.sentence(HARNESS_RUN)}" for doubt in found)


@pytest.mark.parametrize(
    ("error", "doubt"),
    [
        (NodeFailed("no port"), "node-unusable: no port"),
        (SetUpFailed("no table"), "set-up-failed: no table"),
        (FaultUnsupported("no tracer"), "fault-unsupported: no tracer"),
        (AdapterError("no reply"), "adapter-mistake: no reply"),
        (KeyError(7), "harness-failed: the harness failed (KeyError: 7): see harness-error.txt in the run folder"),
    ],
)
async def test_an_error_that_ends_a_run_is_a_doubt_with_its_own_code(error, doubt, tmp_path, monkeypatch):
    async def fail(self, instruments, resources):
        raise error

    monkeypatch.setattr(ChatUnderTest, "prepare", fail)
    run = idle_run(ChatParams(seed=1), tmp_path)
    await run.test_cluster()
    assert doubts(run).startswith(doubt)


class IdleObserver(StatusObserver):
    async def run(self) -> None: ...


OBSERVATIONS = {
    "nothing": (lambda run: None, "valid", "all is explained"),
    "new leader": (lambda run: run.state.observer.record_leader(2, term=5), "valid", "all is explained"),
    "second leader": (lambda run: run.state.observer.record_leader(2, term=4), "invalid", "1 and 2 both led term 4"),
    "failed restart": (lambda run: check_in(run, Restarts)._found.append(FAILED_RESTART), "invalid", "cannot restart"),
    "crash": (lambda run: run.state.crashes.append(NodeCrashed(detail="node 2 exited")), "unknown", "node 2 exited"),
    "problem": (lambda run: run.state.supervisor.doubts.append(Problem(detail="no table")), "unknown", "no table"),
    "failed healing": (lambda run: run.state.nemesis.problems.append("node 3 is down"), "unknown", "node 3 is down"),
    "no node left": (lambda run: fail_with(run, NoNodeLeft("exit code 9")), "unknown", "all nodes exited"),
    "no progress": (lambda run: set_course(run.state, liveness="no write"), "unknown", "no write"),
    "signal": (lambda run: setattr(run.state.supervisor, "is_interrupted", True), "unknown", "interrupted"),
}
"""What happens to a run in which node 1 leads term 4, then the verdict and a part of its reason."""


@pytest.mark.parametrize("subject", ["chat", "adapter"])
@pytest.mark.parametrize("observation", OBSERVATIONS)
async def test_each_observation_of_a_run_reaches_its_verdict(subject: str, observation: str, tmp_path: Path) -> None:
    if subject == "chat":
        run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    else:
        run = system_run(Table(), tmp_path, io.BytesIO(), faults=())
    run.state.nemesis = SimpleNamespace(problems=[], notes=[], started={})
    run.state.observer = IdleObserver((1, 2, 3), run.state.recorder)
    run.state.observer.record_leader(1, term=4)

    observe, expected, output = OBSERVATIONS[observation]
    observe(run)
    word, reason = decide(run.findings(VALID), [])
    assert word == expected
    assert output in reason


async def test_a_check_that_fails_before_the_stop_does_not_silence_the_others(tmp_path):
    class Broken(Check):
        async def before_stop(self):
            raise KeyError(7)

    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    earlier = check_in(run, Restarts).before_stop = AsyncMock()
    run.checks.append(Broken(run.state))
    with pytest.raises(KeyError):
        await run._stop()
    earlier.assert_awaited_once()


def test_a_doubt_from_explain_is_an_error_and_is_not_dropped(tmp_path):
    class Late(Check):
        def explain(self, findings):
            yield Problem(detail="no table")

    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    run.checks.append(Late(run.state))
    with pytest.raises(TypeError, match="only `judge` may yield"):
        run.findings(VALID)


@pytest.mark.long
async def test_nodes_that_exit_cleanly_leave_no_doubt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert doubts(await stopped("good", tmp_path, monkeypatch)) == ""


@pytest.mark.long
async def test_an_unclean_exit_is_a_doubt_in_the_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    output = doubts(await stopped("untidy", tmp_path, monkeypatch))
    assert "node-crashed: node 1 did not exit cleanly after SIGTERM (exit code 3)" in output
    assert "node 2 did not exit cleanly after SIGTERM (exit code 3)" in output


@pytest.mark.long
@pytest.mark.parametrize(("manner", "is_taken", "starts"), [("failing", True, 2), ("broken", False, 1)])
async def test_start_is_retried_only_if_a_port_is_taken_whatever_the_node_prints(
    manner, is_taken, starts, tmp_path, monkeypatch
):
    with socket.create_server(("127.0.0.1", *free_ports(1))) as other_program:
        address = other_program.getsockname()
        if not is_taken:
            other_program.close()
        run = await stopped(manner, tmp_path, monkeypatch, address)
    assert (run.state.folder.path / "1.log").read_text().count("error: ") == starts
    assert "node 1 exited unexpectedly (exit code 1)" in doubts(run)


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="--system requires Linux")
async def test_another_system_whose_port_is_taken_runs_on_other_ports(tmp_path, monkeypatch):
    params = params_of_system(small_system.__file__, "", [], {"seed": 1, "nodes": 2, "duration_s": 2, "faults": ()})
    run = idle_run(params, tmp_path)

    ports = free_ports(16)
    attempts = iter([ports[:8], ports[8:]])
    monkeypatch.setattr(system_cluster, "free_ports", lambda count: next(attempts))
    with socket.socket() as other_program:
        other_program.bind(("127.0.0.1", ports[0]))
        await run.test_cluster()
    assert (run.state.supervisor.doubts, run.state.crashes) == ([], [])
    assert run.state.recorder.operations_succeeded > 0
    assert "already in use" in (run.state.folder.path / "nodes-first-attempt/1.log").read_text()


@pytest.mark.skipif(sys.platform != "linux", reason="--system requires Linux")
async def test_the_verdict_has_the_version_of_a_system_whose_cluster_cannot_be_created(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.harness.run.adapter.nodes.prepare", AsyncMock(side_effect=NodeFailed("no image")))
    run = idle_run(params_of_system(small_system.__file__, "", [], {"seed": 1}), tmp_path)
    run.system.adapter.version = "v2"
    await run.test_cluster()

    _, record = concluded(run)
    assert (record["verdict"], record["system"]["version"]) == ("unknown", "v2")
