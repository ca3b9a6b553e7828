"""A run says what it waited for, what it did not try, and how the system was set up."""

import html
import io
import json
import re
import signal
import subprocess
import sys

import pytest

from telegraft.harness.faults.tests.support import target
from telegraft.harness.report.page import contradiction_text, write_report
from telegraft.harness.report.recorded_run import read_run
from telegraft.harness.report.tests.fixtures import History
from telegraft.harness.report.tests.records import headline_text, verdict_record
from telegraft.harness.report.tests.test_last_screen import screen
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.verdict.hints import TryCrashImages
from telegraft.harness.verdict.remarks import Problem
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings

NEVER_SET_UP = """
import logging
from telegraft.harness.systems.tests.table_system import Table

logging.getLogger("driver").addHandler(logging.StreamHandler())

class Broken(Table):  # <b>
    set_up_first = True

    def set_up(self, sites):
        logging.getLogger("driver").warning("reconnecting")
        raise RuntimeError("the driver is too new")
"""


@pytest.mark.long
def test_a_run_that_is_hung_up_on_during_set_up_leaves_its_error_logs_and_configuration(tmp_path):
    adapter = tmp_path / "broken.py"
    adapter.write_text(NEVER_SET_UP)
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--system",
        adapter,
        "--nodes",
        "1",
    ]
    with subprocess.Popen(
        [*command, "--faults", "none", "--out", tmp_path],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    ) as harness:
        output = ""
        while "too new" not in output and (line := harness.stdout.readline()):
            output += line
        harness.send_signal(signal.SIGHUP)
        output += harness.stdout.read()

    folder = tmp_path / "latest"
    reason = json.loads((folder / "verdict.json").read_text())["reason"]
    assert reason.startswith("the run was interrupted while it was waiting: `set_up` of the adapter failed")
    assert "reconnecting" not in output
    assert "WARNING driver: reconnecting" in (folder / "client.log").read_text()

    adapter.unlink()
    page = write_report(folder).read_text()
    assert "sleep 60" in page
    assert "class Broken(Table):  # &lt;b&gt;" in page


@pytest.mark.parametrize(
    ("changes", "omits_power"),
    [({}, True), ({"lose_unsynced": True}, False), ({"faults": ("power-loss",)}, False)],
)
def test_a_valid_verdict_names_the_possible_families_that_were_not_tried(changes, omits_power, tmp_path):
    run = system_run(Table(), tmp_path, io.BytesIO(), nodes=1, **changes)
    not_tried = run.findings(VALID).faults_not_tried
    assert not {"disk-full", "partition", "corrupt-file"} & set(not_tried)

    record = verdict_record(PARAMS, findings(faults_not_tried=not_tried), run_dir="x", replay="y", duration_s=1)
    history = History()
    history.send(1, 2, 0, "hello", 1)
    for text in (headline_text(record), write_report(history.write(tmp_path, **record)).read_text()):
        assert f"Faults that were not tried: {', '.join(not_tried)}." in text
        assert ("--faults all,power-loss" in text) == omits_power


@pytest.mark.parametrize(
    ("changes", "families"),
    [({"nodes": 1}, {"crash-images", "start-errors"}), ({"nodes": 3}, {"crash-images"}), ({"tiers": {"db": 1}}, set())],
)
def test_images_suit_any_number_of_nodes_without_tiers(changes, families, tmp_path):
    run = system_run(Table(), tmp_path, io.BytesIO(), **changes)
    assert set(run.findings(VALID).faults_not_tried) & {"crash-images", "start-errors"} == families


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the tracer")
@pytest.mark.parametrize(
    ("changes", "options"),
    [
        ({}, "--faults crash-images --nodes 3"),
        ({"nodes": 1, "lose_unsynced": True}, "--faults crash-images --nodes 1 --lose-unsynced"),
        ({"faults": ()}, ""),
        ({"faults": ("crash-images",), "nodes": 1}, ""),
        ({"tiers": {"db": 1}}, ""),
    ],
)
def test_a_valid_run_with_ordinary_faults_names_crash_images_as_a_next_step(changes, options, tmp_path):
    run = system_run(Table(), tmp_path, io.BytesIO(), **changes)
    hints = [hint for hint in run.findings(VALID).hints if isinstance(hint, TryCrashImages)]
    assert len(hints) == bool(options)

    for problems in ([], [Problem(detail="a doubt")]) if options else ():
        found = findings(hints=hints, doubts=problems)
        record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
        history = History()
        history.send(1, 2, 0, "hello", 1)
        page = html.unescape(re.sub("<[^>]*>", "", write_report(history.write(tmp_path, **record)).read_text()))
        for text in (page, headline_text(record), "".join(screen(Result.model_validate(record)))):
            assert (f"small_system.py {options}" in text) == (not problems)


def test_the_report_draws_the_write_that_a_stale_read_saw(tmp_path):
    history = History()
    history.call(1, 2, 0, "write", {"key": "a", "value": 1}, None)
    history.call(3, 4, 0, "write", {"key": "a", "value": 2}, None)
    history.call(5, 6, 1, "read", {"key": "a"}, 1)
    check = check_history(history.write(tmp_path) / "history.jsonl", 60, "register", "key")
    assert (check.sources, check.core) == ([0], [2, 4])

    record = verdict_record(PARAMS, findings(history_check=check), run_dir="x", replay="y", duration_s=1)
    history.write(tmp_path, **record, system={"name": "store"})
    assert "#0 returned" in contradiction_text(tmp_path)


def test_the_leader_that_an_adapter_names_has_no_term(tmp_path):
    History().write(tmp_path, system={"name": "store"})
    with (tmp_path / "history.jsonl").open("wb") as stream:
        run = system_run(Table(), tmp_path, stream)
        run.system.observer(target().cluster, run.state.recorder).record_leader(2, 1)
    assert [leader.label for leader in read_run(tmp_path).leaders] == ["leader: node 2"]
