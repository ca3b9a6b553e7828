"""``telegraft harness run --seeds`` and the test helper, from the options to real processes."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest
from typer.testing import CliRunner

from telegraft.harness.campaign.console import ProgressDisplay
from telegraft.harness.campaign.processes import NoResult, Notice
from telegraft.harness.campaign.real.processes import FORK_SERVER, NeverWorked, RunPlan, run_plans
from telegraft.harness.campaign.tests.support import DaskCluster, wait_until
from telegraft.harness.cli import harness_app
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.pytest_helpers.assertions import assert_valid_under_faults
from telegraft.harness.run.options import schedule_command
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.systems.tests import small_system

pytestmark = pytest.mark.long

STORE = small_system.__file__

NEVER_HEALTHY = """
from telegraft.harness.systems.tests import small_system

class NeverHealthy(small_system.SmallStore):
    def is_healthy(self, sites):
        return False
"""

WRONG_ROUTE = """
import os
from telegraft.harness.systems import NotDone
from telegraft.harness.systems.tests import small_system

class WrongRoute(small_system.SmallStore):
    def ask(self, connection, f, key, value):
        if f == "write":
            raise NotDone(f"status 404 in process {os.getpid()}")
        return super().ask(connection, f, key, value)
"""


@pytest.mark.parametrize(
    "options",
    [
        "--faults kill,partition --targets minority,all --fault-duration 1..2 --fault-ports client",
        "--unsynced-loss random --option bug=memory --nodes 5 --rate 3 --keep-going --no-shrink",
        "--schedule {schedule} --duration 12",
    ],
)
def test_the_repeat_command_runs_the_same_seeds_with_the_same_options(campaign_of, tmp_path, options):
    (schedule := tmp_path / "my faults.json").write_text('[{"family": "kill"}]')
    words = [word.format(schedule=schedule) for word in options.split()]
    first = campaign_of("--seeds", "5..50", "--system", STORE, *words)
    second = campaign_of(*shlex.split(first.command(first.seeds[:3]))[3:])
    seed = first.seeds[2]
    assert (second.seeds, second.params_of(seed)) == (first.seeds[:3], first.params_of(seed))
    assert (second.keep_going, second.shrink_s) == (first.keep_going, first.shrink_s)


@pytest.mark.parametrize(
    ("options", "family", "dropped"),
    [
        (f"--system {STORE} --unsynced-loss random --option bug=memory --nodes 5 --clients 3 --rate 4", "kill", {}),
        (f"--system {STORE} --lose-unsynced --unsynced-loss random --file-system ext4", "kill", {}),
        (f"--system {STORE} --faults kill,power-loss --unsynced-loss random --file-system ext4", "power-loss", {}),
        (f"--system {STORE} --fault-ports client --lose-unsynced", "partition", {"lose_unsynced": False}),
        (f"--system {STORE} --fault-ports client --targets all", "kill", {"fault_ports": (), "targets": ()}),
        ("--name demo --sessions --bug stale-read --duration 20", "pause", {"name": "run"}),
    ],
)
def test_the_command_that_tests_a_fix_keeps_every_option_that_applies(campaign_of, tmp_path, options, family, dropped):
    params = campaign_of("--seeds", "1", *options.split()).params_of(1)
    shrunk = params.with_schedule(fault for fault in draw_schedule(params).faults if fault.family == family)
    (schedule := tmp_path / "my schedule.json").write_bytes(draw_schedule(shrunk).encode())
    again = campaign_of(*shlex.split(schedule_command(shrunk, schedule, "1..20"))[3:])
    assert (again.seeds, again.params_of(1)) == (range(1, 21), shrunk.model_copy(update=dropped))


def test_minutes_draws_fresh_seeds(campaign_of):
    assert len({campaign_of("--minutes", "5").seeds[0] for _ in range(3)}) > 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--seeds 1..2 --seed 1", "cannot be combined"),
        ("--seeds 1..2 --minutes 5", "cannot be combined"),
        ("--seeds 5..2", "did you mean 2..5"),
        ("--minutes 0.5", "takes about 53 s"),
        ("--jobs 2", "require --seeds or --minutes"),
        ("--seeds 1 --scheduler nowhere", "expected an address"),
    ],
)
def test_wrong_options_are_usage_errors(tmp_path, options, message):
    result = CliRunner().invoke(harness_app, ["run", "--out", str(tmp_path), *options.split()])
    assert result.exit_code == 2
    assert message in re.sub(r"[\s│]+", " ", result.output)
    assert not list(tmp_path.iterdir())


def processes_using(folder):
    commands = [" ".join(process.info["cmdline"] or ()) for process in psutil.process_iter(["cmdline"])]
    return [command for command in commands if str(folder) in command]


def nodes_using(folder):
    return [line for line in processes_using(folder) if "small_store.py" in line]


def test_assert_valid_fails_with_the_path_of_the_report(tmp_path):
    options = {"bug": "cache"}
    with pytest.raises(AssertionError, match="INVALID: seed 1 failed") as failure:
        assert_valid_under_faults(small_system.SmallStore, options=options, out=tmp_path, duration=2, faults="none")
    report = Path(re.search(r"^report +(.+)$", str(failure.value), re.MULTILINE)[1])
    assert "Open this run" in report.read_text()
    assert not processes_using(tmp_path)


def test_ctrl_c_ends_parallel_runs_and_their_nodes(tmp_path):
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl",
        "harness",
        "run",
        "--system",
        STORE,
        "--out",
        str(tmp_path),
    ]
    command += ["--seeds", "1..9", "--jobs", "2", "--nodes", "1", "--duration", "600", "--faults", "none", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: len(nodes_using(tmp_path)) == 2)
        finally:
            process.send_signal(signal.SIGINT)
        summary = json.loads(process.communicate()[0])
    assert (process.returncode, summary["verdict"], summary["seeds"]) == (130, "unknown", 0)
    assert not processes_using(tmp_path)


def test_a_run_that_reaches_its_deadline_has_no_result_and_waits_for_no_earlier_one(tmp_path):
    adapter = tmp_path / "never_healthy.py"
    adapter.write_text(NEVER_HEALTHY)  # a run that has started would shorten its workload, and end in time
    params = params_of_system(str(adapter), "", [], {"seed": 1, "duration_s": 600, "nodes": 1, "faults": ()})
    plans = [RunPlan(params, tmp_path / str(limit_s), deadline=time.time() + limit_s) for limit_s in (120, 3)]
    try:
        with closing(run_plans(plans, 2)) as results:
            plan, result = next(results)
            assert not processes_using(plan.out)
    finally:
        FORK_SERVER.stop()
    assert plan is plans[1]
    assert not processes_using(tmp_path)
    assert isinstance(result, NoResult)
    assert "canceled at the time limit" in result.reason


def test_error_of_every_update_arrives_before_the_result_and_explains_the_deadline(tmp_path):
    adapter = tmp_path / "wrong_route.py"
    adapter.write_text(WRONG_ROUTE)
    params = params_of_system(str(adapter), "", [], {"seed": 1, "duration_s": 600, "nodes": 1, "faults": ()})
    notices = []

    def interrupt(notice):
        notices.append(notice)
        os.kill(int(notice.text.split()[-1]), signal.SIGTERM)  # as at a deadline, but never too early

    try:
        [(_, result)] = run_plans([RunPlan(params, tmp_path)], 1, interrupt)
    finally:
        FORK_SERVER.stop()
    assert [notice.subject for notice in notices] == ["write"]
    assert "status 404" in notices[0].text
    assert isinstance(result, NeverWorked)
    assert "status 404" in str(result.reason)


def test_notices_of_one_subject_are_printed_once(capsys):
    show = ProgressDisplay().notify
    for notice in (Notice("add", "seed 1"), Notice("add", "seed 2"), Notice("read", "seed 3")):
        show(notice)
    assert capsys.readouterr().err == "seed 1\nseed 3\n"


def test_without_a_terminal_progress_is_printed_at_least_every_half_minute(capsys, monkeypatch):
    now_s = 0
    monkeypatch.setattr("time.monotonic", lambda: now_s)
    line = ProgressDisplay()
    for now_s in range(70):
        line.repeat()
        if now_s == 30:
            line.show("1 seed")
    assert capsys.readouterr().err == "[0:20] no run has ended yet\n[0:30] 1 seed\n[0:50] 1 seed\n"


def test_a_dask_worker_executes_a_run_and_sends_back_its_files(tmp_path):
    options = ["--system", STORE, "--seeds", "1", "--nodes", "1", "--duration", "2", "--faults", "none", "--json"]
    with ExitStack() as exit_stack:
        cluster = DaskCluster(tmp_path, exit_stack)
        cluster.start_worker("worker")
        cluster.wait_for_log("Register worker", 1)
        options += ["--scheduler", cluster.address, "--out", str(tmp_path / "runs")]
        result = CliRunner().invoke(harness_app, ["run", *options])
    assert result.exit_code == 0, result.output
    folder = Path(json.loads(result.stdout)["folders"]["1"])
    assert json.loads((folder / "verdict.json").read_text())["operations"]["read"]["ok"] > 0
    assert all((folder / name).is_file() for name in ("history.jsonl", "report.html", "nodes/1.log"))
    assert "Receive client connection" in (tmp_path / "scheduler.log").read_text()
    assert not nodes_using(tmp_path)


def test_assert_valid_rejects_invalid_arguments(tmp_path):
    with pytest.raises(ValueError, match="consecutive seeds"):
        assert_valid_under_faults(STORE, seeds=range(1, 9, 2), out=tmp_path)
    with pytest.raises(ValueError, match="expected a dictionary"):
        assert_valid_under_faults(STORE, options=["bug=cache"], out=tmp_path)
    with pytest.raises(ValueError, match=r"^invalid fault duration 4\.\.2;"):
        assert_valid_under_faults(STORE, fault_duration=(4, 2), out=tmp_path)
    with pytest.raises(ValueError, match="top level of a module"):
        assert_valid_under_faults(type("Local", (), {"__qualname__": "test.Local"}), out=tmp_path)


def test_assert_valid_runs_seed_1_by_default(monkeypatch):
    def run(command, **_):
        return subprocess.CompletedProcess(command, 0, json.dumps({"command": command}))

    monkeypatch.setattr(subprocess, "run", run)
    assert "--seeds=1" in assert_valid_under_faults(STORE, seeds=None, minutes=None)["command"]
