"""Whole runs with crash images of a cluster."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.crash_images.tests.brief_search import LOAD, interrupt_in_recovery, run_search, running
from telegraft.harness.systems.service.tests.conftest import flags as flags
from telegraft.harness.systems.service.tests.local_service import PROGRAM

pytestmark = pytest.mark.long

STORE = [sys.executable, "-I", "-S", str(Path(__file__).with_name("replicated_store.py"))]
CHAT = Path(__file__).with_name("half_installing_chat.py")
POWER = "--lose-unsynced"


@pytest.fixture
def cluster(flags):
    def cluster(bugs, *options, model="register", patience_s=10):
        text = f'command = {json.dumps([*STORE, model, *bugs.split()])}\nport = 8000\nmodel = "{model}"\n{PROGRAM}\n'
        text += f"has_leader = true\nfault_s = [0.2, 0.3]\npatience_s = {patience_s}\n"
        return flags(text, "--faults=crash-images", "--nodes=3", *LOAD, *options)

    return cluster


@sampled("interrupted")
@pytest.mark.parametrize("search", ["complete", "interrupted"])
def test_bug_in_the_installation_of_a_snapshot_names_the_member_and_keeps_its_files(cluster, tmp_path, search):
    with running(cluster("trims-first", patience_s=3), stderr=subprocess.PIPE) as run:
        assert any("found failed-restart" in line for line in run.stderr)
        if search == "interrupted":
            run.send_signal(signal.SIGINT)
        run.communicate()
    record = json.loads((tmp_path / "latest/verdict.json").read_text())
    assert record["verdict"] == "invalid", record["reason"]
    [finding] = record["crash_images"]["findings"]
    assert (finding["state"], finding["cannot"]) == ("kill", "restart")
    assert finding["node"] in (2, 3)
    assert f"node {finding['node']} cannot restart" in finding["reason"]
    assert "but the snapshot ends at" in finding["error"]
    assert list(finding["calls_by_node"]) == ["1", "2", "3"]
    assert any("log.new to log" in call for call in finding["calls_by_node"][str(finding["node"])])

    assert (tmp_path / "latest" / finding["folder"] / "start.sh").exists()
    files = tmp_path / "latest" / finding["folder"] / "data" / str(finding["node"])
    snapshot = json.loads((files / "snapshot").read_text()) if (files / "snapshot").exists() else []
    assert int((files / "log").read_text()) > len(snapshot)


@sampled("set-options1")
@pytest.mark.parametrize(
    ("model", "options"),
    [
        ("register", [POWER]),
        *((model, []) for model in ("set", "unordered-queue", "list-append", "eventual-set")),
    ],
)
def test_correct_cluster_is_valid_and_has_installed_a_snapshot(cluster, tmp_path, model, options):
    record = run_search(cluster("", *options, model=model, patience_s=30))
    assert record["verdict"] == "valid", record["reason"]
    images = record["crash_images"]
    assert images["checked"] == images["places"] - images["unsteady"] >= 8
    assert any("snapshot.new to snapshot" in call for call in images["call_kinds"])
    assert images["missed_updates"] > 30
    assert not (tmp_path / "latest/crash-images").exists()


@sampled("register")
@pytest.mark.parametrize("model", ["register", "unordered-queue", "eventual-set"])
def test_missing_sync_is_found_only_in_a_power_loss(cluster, model):
    record = run_search(cluster("unsynced", POWER, *sized(["--fail-fast"], []), model=model, patience_s=6))
    assert record["verdict"] == "invalid", record["reason"]
    states = {finding["state"] for finding in record["crash_images"]["findings"]}
    assert states
    assert "kill" not in states


def test_campaign_finds_the_bug_in_the_installation(cluster):
    options = sized(["--seeds=1", "--fail-fast", "--no-shrink"], ["--seeds=1..2"])
    flags = [flag for flag in cluster("trims-first", *options, "--fixed-shape") if flag != "--seed=1"]
    record = run_search(flags)
    assert record["verdict"] == "invalid", record
    assert "but the snapshot ends at" in json.dumps(record)


def test_interrupted_search_without_a_finding_is_unknown(cluster, tmp_path):
    interrupt_in_recovery(cluster(""), tmp_path / "latest/nodes/3.recovery.txt")
    assert json.loads((tmp_path / "latest/verdict.json").read_text())["verdict"] == "unknown"
    assert sorted(path.parent.name for path in (tmp_path / "latest").rglob("log")) == ["1", "2", "3"]


def test_chat_that_cannot_complete_an_installation_is_found(tmp_path):
    options = ["--nodes=3", "--faults=crash-images", "--seed=1", "--no-report"]
    options += sized(["--duration=5", "--clients=4", "--rate=2", "--fail-fast"], ["--duration=10"])
    record = run_search([f"--system={CHAT}", f"--out={tmp_path}", *options], f"{__package__}.{CHAT.stem}")
    assert record["verdict"] == "invalid", record["reason"]
    finding = record["crash_images"]["findings"][0]
    assert (finding["state"], finding["cannot"]) == ("kill", "restart")
    assert "the log reaches the snapshot" in " ".join([finding["error"], *finding["log"]])
    assert any("snap" in call for call in finding["calls_by_node"][str(finding["node"])])
