"""Every output gives the same counts, and only tested faults count as survived."""

import io
import re

import pytest
from rich.console import Console

from telegraft.harness.campaign import report as campaign_report
from telegraft.harness.campaign.real.report import detail_lines
from telegraft.harness.campaign.real.summary import Summary
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import History
from telegraft.harness.report.tests.records import show, verdict_record
from telegraft.harness.verdict.counts import totals_sentence
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings
from telegraft.harness.workloads.recorder import Tally

OUTCOMES = {"tested": 1, "untested": 1, "missed": 1}
SPLIT = "(1 tested, 1 untested, 1 missed)"


def report_text(folder, **record):
    history = History()
    history.send(1, 2, 0, "hello", 1)
    history.call(3, 4, 0, "send", {}, {"type": "rejected"})
    for at_ms in (5, 7, 9):
        history.fault(at_ms, "start", "kill", [1])
        history.fault(at_ms + 1, "end", "kill", [1])
    return re.sub(r"(<[^>]*>)+", " ", write_report(history.write(folder, **record)).read_text())


def test_the_terminal_the_report_and_ci_reports_agree_with_the_verdict(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.harness.verdict.decide.MIN_SUCCEEDED", 2)
    operations = {"send": Tally(ok=2, rejected=1)}
    found = findings(operations=operations, kinds=(), faults={"kill": 3}, fault_outcomes={"kill": OUTCOMES})
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    terminal = io.StringIO()
    show(record, Console(file=terminal, width=120))
    assert f"operations 2 (2 ok, 0 fail, 0 unknown) faults kill 3 {SPLIT}" in " ".join(terminal.getvalue().split())
    assert (
        totals_sentence(Result.model_validate(record))
        == f"2 operations (2 ok, 0 fail, 0 unknown) and 3 faults {SPLIT}."
    )

    page = report_text(tmp_path, **record)
    for text in ("despite 1 fault.", "operations 2 ok 2 ok, rejected 1", "all 2 2 1 0 0", f"faults 3 {SPLIT}"):
        assert text in page


@pytest.mark.parametrize(("notes", "claim"), [([], "despite 3 faults"), (["x (missed: y)"], "despite 2 faults")])
def test_a_folder_of_an_earlier_release_does_not_claim_its_missed_faults(notes, claim, tmp_path):
    assert claim in report_text(tmp_path, faults={"kill": 3}, fault_notes=notes)


def test_a_campaign_claims_only_its_tested_faults():
    summary = Summary(first_seed=1, verdict="valid", seeds=1, faults=3, fault_outcomes=OUTCOMES)
    assert f"3 {SPLIT}" in "".join(detail_lines(summary, report=False))
    assert "despite 1 fault." in campaign_report.render(summary, "campaign", "campaign", ("time", 1), "")
