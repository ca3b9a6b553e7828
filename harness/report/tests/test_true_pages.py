"""A run's page shows its crash, the end of a leader and all evidence, and its commands have the folder's path."""

import io
import json
import re
import subprocess
from html import unescape
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from linearizability.report.tests.fixtures import checked, data_of
from telegraft.harness.chat.observer import Observer
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.report import evidence_section
from telegraft.harness.report.page import write_report
from telegraft.harness.report.recorded_run import read_run
from telegraft.harness.report.tests.fixtures import MS, History
from telegraft.harness.run.adapter.observer import SystemObserver
from telegraft.harness.run.tests.conclusion import concluded, idle_run
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.verdict.violations import OtherViolation
from telegraft.harness.workloads.recorder import Recorder

STORED = "runs/run/20260101T120000Z-7"


def run_with_image(folder: Path) -> Path:
    """Write a run whose only finding is a lost add."""
    history = History()
    history.call(1, 2, 0, "add", {"key": "k", "value": 1}, None)
    finding = {"anomaly": "lost-write", "reason": "it is gone", "state": "kill", "next_call": "write data"}
    finding |= {"folder": "crash-images/1", "start": f"sh {STORED}/crash-images/1/start.sh"}
    keys = {"verdict": "invalid", "run_dir": STORED, "replay": f"telegraft harness replay {STORED} --out runs"}
    history.write(folder, system={"name": "store"}, crash_images={"findings": [finding]}, **keys)

    history.add(3, "cluster", "info", "crash", {"proof": [0, 3]})
    history.call(5, 6, 10**7, "read", {"key": "k"}, [])
    image = history.write(folder / "crash-images/1")
    (image / "data").mkdir()
    (image / "start.sh").write_text("echo started")
    return folder


def test_the_timeline_has_the_crash_and_the_read_that_proves_the_loss(tmp_path):
    page = write_report(run_with_image(tmp_path)).read_text()
    checked(page)
    data = data_of(page)
    assert [(fault["family"], fault["start"], fault["end"]) for fault in data["faults"]] == [("crash", 3 * MS, 5 * MS)]
    assert [data["operations"]["index"][position] for position in data["core"]] == [0, 3]
    assert data["lanes"][data["operations"]["lane"][-1]] == "recovery"


def test_without_the_history_of_the_image_the_timeline_has_that_of_the_run(tmp_path):
    (run_with_image(tmp_path) / "crash-images/1/history.jsonl").unlink()
    assert data_of(write_report(tmp_path).read_text())["operations"]["index"] == [0]


@pytest.mark.long
def test_the_commands_of_a_copied_run_have_its_new_path(tmp_path):
    folder = run_with_image(tmp_path / "Ann's copy")
    page = unescape(write_report(folder).read_text())
    assert STORED not in page
    start = re.search(r'<code id="start-1">(.*?)</code>', page)[1]
    assert subprocess.check_output(["sh", "-c", start], text=True) == "started\n"


@pytest.mark.parametrize(
    ("command", "moved"),
    [
        ("replay runs/run/7 --out runs", "replay copy --out runs"),
        ("run --schedule '/my home/runs/run/7/schedule.json'", "run --schedule copy/schedule.json"),
        ("replay ../runs/run/7", "replay copy"),
        ("run --seed 7 --system runs/run/7.2/a.py", "run --seed 7 --system runs/run/7.2/a.py"),
    ],
)
def test_only_paths_in_the_folder_are_moved(command, moved, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert Relocation("/my home/runs/run/7", Path("copy")).command(command) == moved


def test_a_folder_that_has_not_moved_keeps_its_path_through_a_link(tmp_path, monkeypatch):
    (tmp_path / "disk/run/7").mkdir(parents=True)
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path("runs").symlink_to(tmp_path / "disk")
    Path("runs/latest").symlink_to("run/7")
    assert Relocation("runs/run/7", Path("runs/latest")).command("replay runs/run/7") == "replay runs/run/7"


@pytest.mark.long
def test_the_name_of_a_folder_is_not_taken_for_an_option(tmp_path, monkeypatch):
    folder = run_with_image(tmp_path / "-copy")
    monkeypatch.chdir(tmp_path)
    start = re.search(r'<code id="start-1">(.*?)</code>', unescape(write_report(folder).read_text()))[1]
    assert subprocess.check_output(["sh", "-c", start], text=True) == "started\n"


def test_the_evidence_keeps_the_backticks_in_the_name_of_a_folder(tmp_path):
    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    concluded(run)
    folder = run.state.folder.path.copy(tmp_path / "`copy`")
    (folder / "history.jsonl").touch()
    (folder / "listeners.jsonl").touch()
    entry = evidence_section._entry(read_run(folder), OtherViolation(anomaly="wrong-delivery", detail="twice"))
    assert "`copy`/listeners.jsonl" in entry.source


def observed_run(tmp_path, steps):
    """Record one step per second. Each is a node, and the term that it leads or else "down"."""
    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    run.checks = []
    with run.state.folder.history.open("wb") as stream:
        run.state.recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
        run.state.observer = Observer(SimpleNamespace(node_ids=[1, 2]), run.state.recorder)
        for node, term in steps:
            if term == "down":
                run._node_changed(SimpleNamespace(node_id=node, has_exited=True), "down")
            else:
                run.state.observer.record_leader(node, term)
        run.state.recorder.end()
    return run


def test_the_strip_of_a_leader_ends_when_it_goes_down(tmp_path):
    run = observed_run(tmp_path, [(1, 1), (2, "down"), (1, "down"), (1, "down"), (2, 2)])
    run.state.folder.verdict.write_text(json.dumps({"verdict": "valid"}))
    leaders = data_of(write_report(run.state.folder.path).read_text())["leaders"]
    assert [(each["node"], each["start"] / 1e9, each["end"] / 1e9) for each in leaders] == [("1", 1, 2), ("2", 3, 4)]


def test_two_leaders_of_a_term_are_shown_with_the_time_of_each(tmp_path):
    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    with run.state.folder.history.open("wb") as stream:
        run.state.observer = Observer(SimpleNamespace(node_ids=[1, 2]), Recorder(stream, lanes=1))
        run.state.observer.record_leader(1, 4)
        run.state.observer.record_leader(2, 4)
    concluded(run)
    page = write_report(run.state.folder.path).read_text()
    assert re.findall(r"<code>at [^,]+, node (\d) reported that it led term 4", page) == ["1", "2"]


def test_each_class_that_the_banner_of_a_chat_run_counts_is_drawn(tmp_path):
    history = History()
    history.send(1, 2, 0, "a", 2)
    history.send(3, 4, 0, "b", 3)
    history.read(5, 6, 1, [], 1)
    request = {"actor": "1", "chat": "2", "txn_id": "t", "text": "c"}
    history.call(7, 8, 0, "send", request, {"type": "posted", "seq": 5, "message_id": "990", "as_of": 4})
    run = idle_run(ChatParams(seed=1, faults=()), tmp_path)
    (history.write(tmp_path / "calls") / "history.jsonl").copy(run.state.folder.history)

    _, record = concluded(run, check_history(run.state.folder.history, 60, "chat"))
    _, *further = record["violations"]
    assert further
    assert [example["anomaly"] for example in record["examples"]] == further
    assert 'id="example-1-core-' in write_report(run.state.folder.path).read_text()


async def test_a_leader_without_terms_has_a_new_strip_after_its_restart(autojump_clock):
    node = SimpleNamespace(state="up")
    stream = io.BytesIO()
    params = SimpleNamespace(operation_timeout_s=1, has_leader=True)
    system = Table("set")
    system.leader = AsyncMock(return_value=1)  # as its peers may say while it is down
    observer = SystemObserver(
        SimpleNamespace(node_ids=[1], nodes={1: node}, sites={}), system, params, Recorder(stream, lanes=1), 1
    )

    async def recorded():
        with trio.move_on_after(5):
            await observer.run()
        return [json.loads(line)["f"] for line in stream.getvalue().splitlines()]

    await recorded()
    node.state = "down"
    observer.record_down(1)
    assert await recorded() == ["leader", "leader-down"]
    node.state = "up"
    assert await recorded() == ["leader", "leader-down", "leader"]
