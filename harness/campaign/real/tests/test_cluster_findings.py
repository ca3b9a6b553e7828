"""What runs and campaigns say about the crash images of a cluster."""

import html
import io
import json
from types import SimpleNamespace

import pytest
from rich.console import Console

from telegraft.harness.campaign.real.crash_findings import add_findings
from telegraft.harness.campaign.real.tests import fake_system
from telegraft.harness.campaign.real.tests.test_crash_findings import Store
from telegraft.harness.pytest_helpers.tests.test_run_evidence import LOST, outputs
from telegraft.harness.report.crash_findings import announcement, coverage
from telegraft.harness.report.page import write_report
from telegraft.harness.report.recorded_run import read_run
from telegraft.harness.report.scope import CHECK_COMMAND
from telegraft.harness.report.summary import details_text, headline_text, show
from telegraft.harness.report.tests.fixtures import MS, History
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict.hints import SyncSuspected
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result_keys import CrashFinding, CrashOutcome
from telegraft.harness.verdict.violations import OtherViolation, TwoLeaders

BROKEN = {
    "anomaly": "failed-restart",
    "cannot": "rejoin",
    "error": "node 2 has no <b> snapshot",
    "reason": "node 2 cannot rejoin. Its error:\nno <b> snapshot",
    "state": "kill",
    "node": 2,
    "place_node": 1,
    "calls": ["fsync wal"],
    "last_call": "fsync wal",
    "next_call": "write wal",
    "calls_by_node": {1: ["fsync wal"], 2: ["openat <b> snapshot"], 3: []},
    "down": [3],
    "log": ["the end"],
    "folder": "crash-images/1",
}
KILLS = {"faults": {"kill": 3, "crash-images": 1}, "fault_outcomes": {"kill": {"tested": 3}}, "core": []}
VALID = "fter a kill of all nodes at each of 5 places, the cluster recovered, and every node served a correct history"


def keys(*findings, **changes):
    outcome = {"nodes": 3, "states": ["kill"], "places": 5, "checked": 5, "findings": findings, "missed_updates": 6000}
    outcome |= {"call_kinds": ["rename <b> snapshot", "fsync wal"], "rare_calls": ["rename <b> snapshot"]}
    commands = {str(node): [["db", "--id", str(node)]] for node in (1, 2, 3)}
    found = {"coded_violations": [CrashFinding(**finding).violation for finding in findings]} if findings else {}
    return {"crash_images": outcome | changes, "command_lines": commands, **found, **KILLS}


def screen(result):
    console = Console(file=io.StringIO(), width=1000)
    show(result, HARNESS_RUN, console)
    return " ".join(console.file.getvalue().split())


def every_output(folder, verdict, record):
    """Return the terminal's summary, the text of CI reports, and the page."""
    history = History()
    history.send(1, 2, 0, "hello", 1)
    history.add(90_000, "cluster", "info", "end-of-run", {})
    history.write(folder, verdict=verdict)
    result = saved_result(verdict=verdict, **record)
    (folder / "verdict.json").write_text(json.dumps(result.record()))
    page = write_report(folder).read_text()
    assert " <b> " not in page
    page = page.replace("<code>", "`").replace("</code>", "`")  # as the other outputs mark code
    for_ci = f"{headline_text(result, HARNESS_RUN)} {details_text(result)}"
    return [" ".join(text.split()) for text in (screen(result), for_ci, html.unescape(page))]


@pytest.fixture(autouse=True)
def only_crash_images(monkeypatch):
    params = fake_system.params_of(1).model_copy(update={"faults": ("kill", "crash-images")})
    monkeypatch.setattr(fake_system, "params_of", lambda seed: params.model_copy(update={"seed": seed}))


def test_finding_names_the_broken_member_the_place_and_the_calls_of_all(tmp_path):
    texts = every_output(tmp_path, "invalid", keys(BROKEN))
    for text in texts:
        assert "Node 2 cannot rejoin after a kill of all nodes" in text
        assert "killed at one instant, while node 1 was between `fsync wal` and `write wal`. Node 3 was already" in text
        assert "fsync wal >>> CRASH before write wal" in text
        assert "Last file calls of node 2, the broken member" in text
        assert "openat <b> snapshot >>> CRASH" in text
        assert text.count(">>> ALREADY DOWN") == 1
        assert "the node's" not in text
        assert "harness shrink" not in text
    for text in texts[1:]:
        assert all(part in text for part in ("a cluster of 3 nodes", "node 3 was `db --id 3`", "End of node2.log"))


@pytest.mark.parametrize(
    ("changes", "lead"),
    [
        ({"node": 0, "cannot": "write"}, "the cluster cannot write after a kill of all nodes while node 1"),
        ({"node": 0, "anomaly": "lost-write"}, "lost write after a kill of all nodes while node 1"),
        ({"state": "ext4"}, "node 2 cannot rejoin after a power loss on all nodes while node 1"),
        ({"next_call": ""}, "of all nodes when the last file call of node 1 was `fsync wal`"),
        ({"node": 0, "place_node": 0, "next_call": ""}, "of all nodes at the end of the workload"),
    ],
)
def test_headline(changes, lead):
    assert lead in CrashFinding(**BROKEN | changes).violation.opening[0]


def test_announcement_is_one_bounded_line():
    line = announcement(CrashFinding(**BROKEN).violation)
    assert line.startswith("found failed-restart: after a kill of all nodes while node 1 was between")
    assert line.endswith("node 2 cannot rejoin. Its error: no <b> snapshot")
    assert len(announcement(CrashFinding(**BROKEN | {"reason": "x" * 9999}).violation)) < 500


def test_valid_run_lists_the_rare_calls_and_counts_the_real_kills(tmp_path):
    terminal, for_ci, page = texts = every_output(tmp_path, "valid", keys())
    for text in texts:
        assert all(part in text for part in (VALID, "rename <b> snapshot", "missed 6,000", "make snapshots frequent"))
    assert "faults kill 3 " in terminal
    assert all(part in terminal for part in ("races that have no place", "Not tried: power loss"))
    assert "beside 3 faults" in for_ci
    assert "<dt>faults</dt><dd>3</dd>" in page
    assert 'id="faults"' in page


def test_charts_end_before_the_search(tmp_path):
    every_output(tmp_path, "valid", keys())
    assert read_run(tmp_path).end == 2 * MS


def test_valid_verdict_claims_a_history_and_power_losses_only_if_it_has_checked_them():
    assert "history" not in screen(saved_result(verdict="valid", guarantee=CHECK_COMMAND, **keys()))
    outcome = CrashOutcome(nodes=3, states=["kill", "ext4", "posix"], checked=2)
    assert "2 states of a power loss on all nodes" in coverage(outcome)


def test_violation_of_the_real_kills_is_shown_beside_a_finding():
    found = [CrashFinding(**BROKEN).violation, TwoLeaders(term=4, nodes=[1, 2])]
    assert "both led term 4" in screen(saved_result(verdict="invalid", **keys(BROKEN) | {"coded_violations": found}))


@pytest.mark.parametrize("record", [KILLS, keys()])
def test_violation_of_the_real_kills_gets_their_hints_but_no_advice_to_shrink(record):
    found = [OtherViolation(anomaly="lost-write", detail="gone", at_s=1)]
    result = saved_result(
        verdict="invalid", coded_violations=found, active_faults=["kill"], unsynced_writes_lost=1, **record
    )
    result.suspect_syncs()
    assert result.hint_sentences(HARNESS_RUN, SyncSuspected)
    assert "harness shrink" not in screen(result)


def test_campaign_merges_a_bug_whichever_member_it_broke(tmp_path):
    at_own_place = BROKEN | {"place_node": 2, "last_call": "openat snapshot"}
    findings = [
        at_own_place,
        at_own_place | {"node": 3, "place_node": 3, "error": "node 3 has no <b> snapshot", "next_call": "read"},
        BROKEN,
        at_own_place | {"last_call": "openat index"},
        BROKEN | {"error": "another"},
    ]
    known = {}
    for seed, finding in enumerate(findings, 1):
        add_findings(
            known, SimpleNamespace(result=saved_result(verdict="invalid", **keys(finding)), folder=tmp_path), seed
        )
    assert [finding.seeds for alike in known.values() for finding in alike] == [[1, 2, 3], [4], [5]]


def test_campaign_shows_the_calls_of_each_member(tmp_path):
    summary = Store(lambda *_: LOST, keys=lambda _: keys(BROKEN)).campaign(tmp_path, range(1, 3), keep_going=True)
    for output in outputs(summary):
        assert output.count("node 2, the broken member") == 1
        assert "can be started again from its image" in output
        assert "Planned times" not in output


def test_campaign_says_how_to_shrink_a_violation_of_the_kills_alone(tmp_path):
    summary = Store(lambda *_: LOST, keys=lambda _: KILLS).campaign(tmp_path, range(1, 2), shrink_s=900)
    assert all("search for it with --faults kill" in output for output in outputs(summary))


def test_valid_campaign_sums_its_runs(tmp_path):
    store = Store(lambda *_: "valid", keys=lambda seed: keys(missed_updates=900 // seed, rare_calls=[f"rare{seed}"]))
    summary = store.campaign(tmp_path, range(1, 3))
    assert VALID.replace("5", "10") in summary.reason
    _, page = texts = outputs(summary)
    for text in texts:
        assert all(part in text for part in ("rare1", "rare2", "missed 900", "at 10 places, beside 6 real kills"))
    assert 'id="faults"' in page
