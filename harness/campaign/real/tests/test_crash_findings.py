"""What runs and campaigns show and keep of their crash images."""

import html
import io
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from rich.console import Console

from telegraft.harness.campaign.real.crash_findings import add_findings
from telegraft.harness.campaign.real.processes import RunOutcome, pack_images
from telegraft.harness.campaign.real.tests import fake_system
from telegraft.harness.checks.history_calls import contradiction_lines
from telegraft.harness.pytest_helpers.tests.test_run_evidence import LOST, outputs
from telegraft.harness.report.crash_findings import shown_findings
from telegraft.harness.report.crash_section import crash_section
from telegraft.harness.report.summary import details_text, headline_text, show
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result_keys import CrashFinding

START = f"sh {'long/' * 30}start.sh"
LOSS = {"anomaly": "lost-write", "state": "kill", "calls": ["openat <b> log"], "next_call": "write log", "start": START}
UNREADABLE = {"anomaly": "failed-restart", "cannot": "read its data", "state": "ext4", "lost": "index is empty"}


def keys(*findings, checked=5):
    outcome = {"states": ["kill"], "places": 5, "checked": checked, "findings": findings, "call_kinds": ["fsync wal"]}
    return {"crash_images": outcome, "core": [], "faults": {"crash-images": 1}}


class Store(fake_system.FakeSystem):
    def _record(self, *arguments):
        outcome = super()._record(*arguments)
        (outcome.folder / "crash-images/1/data").mkdir(parents=True)
        return outcome


@pytest.fixture(autouse=True)
def only_crash_images(monkeypatch):
    params = fake_system.params_of(1).model_copy(update={"faults": ("crash-images",), "nodes": 1})
    monkeypatch.setattr(fake_system, "params_of", lambda seed: params.model_copy(update={"seed": seed}))


def test_run_shows_each_finding_in_every_output():
    result = saved_result(verdict="invalid", reason="why", **keys(UNREADABLE, LOSS, checked=3))
    console = Console(file=io.StringIO(), width=60)
    show(result, HARNESS_RUN, console)
    page = crash_section(shown_findings(result), []).source
    assert "<b>" not in page
    for text in (console.file.getvalue(), details_text(result), html.unescape(page)):
        assert all(part in text for part in ("openat <b> log", "CRASH before write log", "index is empty", START))
        assert "crash-images 1" not in text

    headline = headline_text(result, HARNESS_RUN)
    assert headline.startswith("INVALID  The node cannot read its data after a power loss: index is empty.")
    assert "2 places were left" in headline


def test_page_offers_no_start_on_a_removed_image(tmp_path):
    assert (
        START not in crash_section(shown_findings(saved_result(verdict="invalid", **keys(LOSS)), tmp_path), []).source
    )


def test_campaign_shows_each_finding_once_and_keeps_its_image(tmp_path):
    store = Store(lambda *_: LOST, keys=lambda seed: keys(LOSS, UNREADABLE) if seed == 3 else keys(LOSS))
    summary = store.campaign(tmp_path, range(1, 4), keep_going=True, shrink_s=900)
    assert len(store.plans) == 3
    assert [finding.seeds for finding in summary.crash_findings] == [[1, 2, 3], [3]]
    assert [Path(folder, "crash-images").exists() for folder in summary.folders.values()] == [True, False, True]
    assert summary.counterexample.retest == "run 1..3"
    for output in outputs(summary):
        assert output.count("CRASH") == 2
        assert "nothing to remove" in output


def test_valid_campaign_counts_its_places(tmp_path):
    summary = Store(lambda *_: "valid", keys=lambda _: keys()).campaign(tmp_path, range(1, 3))
    assert all("fsync wal" in output and "compaction" in output for output in outputs(summary))
    assert "10 places" in summary.reason
    assert "all,power-loss" not in summary.reason


def test_campaign_claims_only_the_states_that_every_run_has_covered(tmp_path, monkeypatch):
    params = fake_system.params_of(1).model_copy(update={"lose_unsynced": True, "file_system": "ext4"})
    monkeypatch.setattr(fake_system, "params_of", lambda seed: params.model_copy(update={"seed": seed}))

    def covered(seed):
        result = keys()
        result["crash_images"]["states"] = ["kill", "ext4", "ext4-later", *["reordered"] * (seed != 2)]
        return result

    summary = Store(lambda *_: "valid", keys=covered).campaign(tmp_path, range(1, 4))
    assert "2 states of a power loss" in summary.reason
    assert "one was tried" not in summary.reason


def start_errors(*findings):
    outcome = {"start_errors": {"kinds": 4, "injected": 3}, "findings": findings}
    return {"crash_images": outcome, "core": [], "faults": {"start-errors": 1}}


def test_campaign_tells_failed_calls_apart_and_names_their_errors(tmp_path):
    findings = {seed: LOSS | {"start_fault": "EIO", "next_call": f"read {name}"} for seed, name in enumerate("aab", 1)}
    store = Store(lambda *_: LOST, keys=lambda seed: start_errors(findings[seed]))
    summary = store.campaign(tmp_path, range(1, 4), keep_going=True)
    assert [finding.seeds for finding in summary.crash_findings] == [[1, 2], [3]]
    assert all("EIO in read b" in output and "CRASH" not in output for output in outputs(summary))


def test_valid_campaign_counts_its_failed_calls_and_claims_no_crashes(tmp_path):
    summary = Store(lambda *_: "valid", keys=lambda _: start_errors()).campaign(tmp_path, range(1, 3))
    assert "6 of 8 kinds" in summary.reason
    assert "place" not in summary.reason


def test_remote_images_keep_their_empty_folders(tmp_path):
    (tmp_path / "there/crash-images/1/data/wal").mkdir(parents=True)
    RunOutcome(
        tmp_path / "here", saved_result(verdict="invalid"), crash_images=pack_images(tmp_path / "there")
    ).unpack()
    assert (tmp_path / "here/crash-images/1/data/wal").is_dir()


def test_power_loss_names_what_was_lost():
    lost = "snap was gone (4 bytes before, absent after)"
    finding = CrashFinding(state="posix", calls=["write wal (9 times)"], next_call="write wal", lost=lost, reason="x")
    claim = saved_result(verdict="invalid", **keys(finding)).violation.claim
    assert claim == "after a power loss between two calls of `write wal` (snap was gone), x"


def test_failed_restart_quotes_its_log():
    result = saved_result(verdict="invalid", **keys(UNREADABLE | {"log": ["in <module>"]}))
    assert "in <module>" in details_text(result)
    assert "in &lt;module&gt;" in crash_section(shown_findings(result), []).source


@pytest.mark.parametrize("added", [49, 50])
def test_proof_names_only_an_absent_element(tmp_path, added):
    records = []
    for index, (f, value, reply) in enumerate([("add", added, None), ("read", None, list(range(50)))]):
        call = {
            "type": "invoke",
            "index": index,
            "process": 0,
            "time": 0,
            "f": f,
            "value": {"key": "a", "value": value},
        }
        records += [call, call | {"type": "ok", "value": {"node": 1, "reply": reply}}]
    (tmp_path / "history").write_text("\n".join(map(json.dumps, records)))
    add, read = contradiction_lines(tmp_path / "history", [0, 1], {})
    assert add.endswith("acknowledged")
    assert read.endswith(f"50 elements, without {added}") == (added == 50)


@pytest.mark.parametrize(("state", "seeds"), [("kill", [[1, 3], [2]]), ("ext4", [[1, 2, 3]])])
def test_one_error_is_a_finding_for_each_place_of_a_kill(tmp_path, state, seeds):
    known = {}
    for seed, file in enumerate(["log-1", "index", "log-2"], 1):
        finding = UNREADABLE | {"state": state, "calls": [f"openat {file}"], "next_call": f"write {file}"}
        add_findings(
            known, SimpleNamespace(result=saved_result(verdict="invalid", **keys(finding)), folder=tmp_path), seed
        )
    assert [finding.seeds for alike in known.values() for finding in alike] == seeds
