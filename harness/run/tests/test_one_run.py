"""What a run has observed reaches its exit code, its verdict and the codes of its doubts."""

import json
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes import disks as disk_findings
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import Failure
from telegraft.harness.cluster.tracer.messages import TracerSettings, UnjudgedFile
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.ledger import Unreached
from telegraft.harness.message import as_message
from telegraft.harness.run.one_run import conclude
from telegraft.harness.run.tests.conclusion import (
    check_in,
    codes,
    concluded,
    fail_with,
    give_cluster,
    idle_run,
    set_course,
    unmet,
)
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import MIN_UPDATES
from telegraft.harness.verdict.findings import NotReached
from telegraft.harness.verdict.remarks import HARNESS_RUN, Problem
from telegraft.harness.verdict.tests.sample_findings import FAILED_RESTART
from telegraft.harness.workloads.recorder import Recorder

PARAMS = PluginParams(seed=1, duration_s=5, faults=("pause",), state_machine="kv.py")


def give_finding(run, finding):
    check = Check(run.state)
    check.judge = lambda history: [finding]
    run.checks.append(check)


def inject_pause(run, *, updates=MIN_UPDATES, took_effect=True, is_read=True, unreached=None):
    ledger = run.state.recorder.ledger
    entry = ledger.start("pause", "pause of node 1", pauses=(1,))
    entry.took_effect = took_effect
    for _ in range(updates):
        ledger.acknowledge([("add", "key")], ledger.tick())
    if unreached:
        give_finding(run, NotReached(entry, unreached))
    ledger.healed(entry)
    if is_read:
        ledger.acknowledge([("read", "key")], ledger.tick())


@pytest.fixture
def run(tmp_path):
    """A valid run with one tested pause."""
    run = idle_run(PARAMS, tmp_path, PARAMS.kinds)
    inject_pause(run)
    return run


def disk(*, problem="", has_seen_writes=True, hiding=0, harmless=0, **settings):
    disk = TracedDisk(TracerSettings("data", "control", **settings))
    disk.status.problem = problem
    disk.status.has_seen_writes = has_seen_writes
    disk.unjudged = [UnjudgedFile(f"file-{n}", "outside", n < hiding) for n in range(hiding + harmless)]
    return disk


def give_disk(run, traced):
    run.state.cluster.nodes[1] = SimpleNamespace(traced_disk=traced, first_commands=[["serve"]])


def interrupt(run, obstacle):
    run.state.supervisor.is_interrupted = True
    run.state.progress.obstacle = obstacle


def give_nemesis(run, problems=(), notes=()):
    run.state.nemesis = SimpleNamespace(problems=list(problems), notes=list(notes), started={})


@pytest.mark.parametrize(
    ("happen", "exit_code", "doubts"),
    [
        (lambda run: None, 0, []),
        (lambda run: give_disk(run, disk()), 0, []),
        (lambda run: inject_pause(run, unreached=Unreached("a gateway")), 0, []),
        (lambda run: check_in(run, Restarts)._found.append(FAILED_RESTART), 1, []),
        (
            lambda run: run.state.supervisor.doubts.append(Problem(detail="why")),
            3,
            [{"code": "problem", "detail": "why"}],
        ),
        (
            lambda run: run._note_crash(Failure(2, as_message("exited with 9"))),
            3,
            [{"code": "node-crashed", "node": 2, "detail": "exited with 9"}],
        ),
        (lambda run: give_nemesis(run, ["still down"]), 3, [{"code": "fault-not-healed", "detail": "still down"}]),
        (
            lambda run: inject_pause(run, unreached=Unreached("a daemon", doubt="it ran on")),
            3,
            [{"code": "server-not-reached", "detail": "it ran on"}],
        ),
        (lambda run: set_course(run.state, liveness="no write"), 3, [{"code": "no-progress", "detail": "no write"}]),
        (
            lambda run: interrupt(run, obstacle="no leader"),
            130,
            [{"code": "interrupted", "obstacle": "no leader"}],
        ),
    ],
)
def test_an_observation_sets_the_exit_code_and_the_stored_doubts(run, happen, exit_code, doubts):
    happen(run)
    found, record = concluded(run)
    assert (found, record["coded_doubts"]) == (exit_code, doubts)
    assert record["verdict"] == {0: "valid", 1: "invalid"}.get(exit_code, "unknown")


@pytest.mark.parametrize(
    ("verdict", "exit_code", "doubts"), [("invalid", 1, []), ("unknown", 3, ["history-undecided"])]
)
def test_the_check_of_the_history_sets_the_exit_code(run, verdict, exit_code, doubts):
    found, record = concluded(run, HistoryCheck(verdict, "why"))
    assert (found, record["verdict"], codes(record)) == (exit_code, verdict, doubts)
    assert (record["history_verdict"], record["history_reason"]) == (verdict, "why")


@pytest.mark.parametrize(
    ("pause", "doubts", "note"),
    [
        ({"updates": MIN_UPDATES - 1}, ["too-few"], None),
        ({"took_effect": False}, ["faults-missed", "too-few"], None),
        ({"is_read": False}, ["faults-missed", "too-few"], "no read succeeded after it had healed"),
        ({"unreached": Unreached("a gateway")}, ["faults-missed", "too-few"], "a gateway"),
    ],
)
def test_a_run_whose_only_fault_tested_too_little_is_unknown(pause, doubts, note, tmp_path):
    run = idle_run(PARAMS, tmp_path, PARAMS.kinds)
    inject_pause(run, **pause)
    give_nemesis(run, notes=["a note"])
    exit_code, record = concluded(run)
    assert (exit_code, codes(record)) == (3, doubts)
    assert record["fault_notes"] == ([f"pause of node 1 (untested: {note})"] if note else []) + ["a note"]


@pytest.mark.parametrize("changes", [0, 1])
def test_the_leader_changes_that_the_observer_saw_are_counted(changes, tmp_path):
    run = idle_run(PARAMS.model_copy(update={"duration_s": 30.0}), tmp_path, PARAMS.kinds)
    inject_pause(run)
    run.state.observer = SimpleNamespace(leader_changes=changes, leader_problem="", split_terms=[])
    assert unmet(concluded(run)[1]) == ([] if changes else ["leader changes"])


async def test_a_run_without_nodes_ends_with_a_doubt(run, autojump_clock):
    node = SimpleNamespace(crashed="exit code 9", traced_disk=None, first_commands=[])
    give_cluster(run, Cluster({1: node}))
    with trio.fail_after(60), pytest.raises(NodeFailed) as raised:
        await run._end_when_all_exited()
    fail_with(run, raised.value)
    run._note_crash(Failure(1, as_message("exit code 9")))
    _, record = concluded(run)
    assert record["coded_doubts"][0] == {"code": "all-nodes-exited", "detail": "exit code 9"}
    assert codes(record) == ["all-nodes-exited", "node-crashed"]
    assert (record["problems"], record["crashes"]) == ([record["reason"]], ["exit code 9"])


async def test_a_node_that_does_not_start_after_the_faults_is_a_doubt(run):
    async def start():
        raise NodeFailed("no port")

    run.state.cluster.start = start
    run.faults.execute = AsyncMock()
    run.clients = AsyncMock(activity="working", connected=nullcontext, stop=lambda: None)
    run.clients.final_reads.return_value = False
    run.clients.scripted_families = ()
    await run.use_clients()
    assert concluded(run)[1]["coded_doubts"] == [{"code": "node-unusable", "detail": "no port"}]


def test_a_failure_of_the_harness_leaves_its_traceback_in_the_file_that_the_doubt_names(run):
    fail_with(run, KeyError(7))
    [doubt] = concluded(run)[1]["coded_doubts"]
    assert doubt["code"] == "harness-failed"
    assert "KeyError: 7" in (run.state.folder.path / doubt["file"]).read_text()


@pytest.mark.parametrize(
    ("second", "output"),
    [
        ({}, ""),
        ({"problem": "io_uring"}, "node 2: --lose-unsynced is not supported for this program: io_uring"),
        ({"problem": "io_uring", "loses_unsynced": False}, "node 2: a disk fault is not supported"),
        ({"problem": "io_uring", "hiding": 1, "only_aims": True}, ""),
        ({"harmless": 2}, ""),
        ({"hiding": 1, "harmless": 2}, "roll back file-0 of node 2 (outside), which could hide a lost write"),
        ({"hiding": 3}, "file-2 of node 2 (outside), which"),
        ({"hiding": 5}, "file-2 of node 2 (outside) and 2 more files, which"),
        ({"has_seen_writes": False}, ""),
    ],
)
def test_one_disk_that_could_hide_a_lost_write_is_a_problem(second, output):
    problems = disk_findings.problems({1: disk(), 2: disk(**second)}, has_operations=True)
    assert [output in str(problem) for problem in problems] == ([True] if output else [])


@pytest.mark.parametrize(
    ("changes", "has_operations", "output"),
    [
        ({}, True, "had no effect"),
        ({}, False, ""),
        ({"loses_unsynced": False}, True, ""),
        ({"problem": "io_uring"}, True, "io_uring"),
    ],
)
def test_a_power_loss_needs_a_write_to_a_traced_disk(run, changes, has_operations, output):
    give_disk(run, disk(has_seen_writes=False, **changes))
    if not has_operations:
        run.state.recorder.tallies.clear()
    doubts = [doubt for doubt in concluded(run)[1]["coded_doubts"] if doubt["code"] != "too-few"]
    assert [doubt["code"] for doubt in doubts] == (["disk-not-tracked"] if output else [])
    assert all(output in doubt["detail"] for doubt in doubts)


@pytest.mark.parametrize(("report", "exit_code"), [("none", 1), ("written", 1), ("failed", 1), ("interrupted", 130)])
def test_the_verdict_is_stored_before_the_report_and_again_with_its_outcome(run, report, exit_code, monkeypatch):
    seen = []

    def write_report(folder):
        seen.append(json.loads(run.state.folder.verdict.read_text())["verdict"])
        if report != "written":
            raise OSError("disk full") if report == "failed" else KeyboardInterrupt
        return "report.html"

    monkeypatch.setattr("telegraft.harness.report.page.write_report", write_report)
    give_disk(run, disk())
    done = conclude(run, HistoryCheck("invalid", "a write was lost"), HARNESS_RUN, report=report != "none")
    record = json.loads(run.state.folder.verdict.read_text())
    assert (done.exit_code, record) == (exit_code, done.record)
    assert seen == ([] if report == "none" else ["invalid"])
    assert ("report" in record, "report_error" in record) == (report == "written", report in ("failed", "interrupted"))
    assert record["command_lines"] == {"1": [["serve"]]}
    assert record["headline"][0] == "INVALID  Not linearizable: a write was lost."


@pytest.mark.parametrize(("cause", "output"), [("signal", "was interrupted"), ("hang", "finish within 90 s")])
async def test_a_check_that_does_not_end_is_unknown(run, cause, output, monkeypatch, autojump_clock):
    async def run_process(command, **options):
        if cause == "signal":
            run.state.supervisor._step.cancel()
        await trio.sleep_forever()

    monkeypatch.setattr(trio, "run_process", run_process)
    run.state.machine.move_on_after = trio.move_on_after
    run.state.time_scale = 1
    await trio.sleep(5)
    exit_code, record = concluded(run, await run.check_history())
    assert (exit_code, codes(record)) == (3, ["history-undecided"])
    assert output in record["reason"]


async def test_a_checker_that_dies_is_unknown(run, monkeypatch):
    async def run_process(command, **options):
        return subprocess.CompletedProcess(command, -9, b"", b"out of memory")

    monkeypatch.setattr(trio, "run_process", run_process)
    assert codes(concluded(run, await run.check_history())[1]) == ["history-undecided"]


@pytest.mark.long
async def test_the_checker_process_gets_the_model_the_key_and_the_options_of_the_run(tmp_path):
    checker = {"model": "register", "partition_by": "key", "options": {"initial": "5"}}
    params = SystemParams(seed=1, adapter="none", model="register", operations=("read",), checker=checker)
    run = idle_run(params, tmp_path, adapter=Table())
    calls = [("write", "a", 1, None), ("read", "b", None, 5), ("read", "a", None, 5)]
    with run.state.folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        for f, key, value, reply in calls:
            request = {"key": key, "value": value}
            recorder.invoke(0, f, request)
            recorder.complete(0, "ok", {"request": request, "reply": reply, "node": 1})

    found = await run.check_history()
    assert (found.verdict, found.core) == ("invalid", [0, 4])  # the read of the other key is right
    assert concluded(run, found)[0] == 1
