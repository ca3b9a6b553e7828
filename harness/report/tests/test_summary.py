"""The headline of an invalid run: the anomaly, a brief reason, counts by kind, and the faults at that time."""

import io
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from linearizability import HistoryError, Verdict
from linearizability.report.violation_counts import count_by_class
from telegraft.harness.chat.oracle import chat_model
from telegraft.harness.chat.oracle.tests.chat_histories import WIDE, perturbed, simulate
from telegraft.harness.chat.oracle.tests.chat_script import ANN, BOB, CHAT, Script, item, items, judged, request
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import ALICE, GENERAL, History
from telegraft.harness.report.tests.records import headline, headline_text, show, verdict_record
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.verdict.violations import Loss, OtherViolation, TwoLeaders
from telegraft.harness.workloads.recorder import Tally


def counts(script: Script) -> dict[str, int]:
    return count_by_class(chat_model(), script.operations, judged(script.operations))


@pytest.mark.long
def test_every_duplicate_is_counted_once_however_many_rules_it_breaks() -> None:
    script = Script()
    for number in range(125):  # the same transaction at up to 26 positions
        script.write(20 + 2 * number, 21 + 2 * number, "send", ANN, f"again-{number % 5}", 6 + number)
    script.read(500, 501, ANN, items(1, 4), 4)
    script.read(502, 503, BOB, items(1, 3), 3)
    assert list(counts(script).items()) == [("duplicate", 120), ("stale-read", 2)]
    assert judged(script.operations).reason == (
        f"duplicate in chat {CHAT}: transaction 'again-0' was applied twice, as message 6 and as message 11 "
        "(send #7, send #12)"
    )


def test_deleting_one_copy_of_a_duplicate_is_not_counted_as_a_lost_write() -> None:
    script = Script()
    script.write(20, 21, "send", ANN, "t4", 6)
    script.read(22, 23, ANN, [*items(1, 5), item(6, txn_id="t4", text="text of t4")], 6)
    delete = request("send_about", ANN, "d") | {"kind": "delete", "seq": 4, "remark": ""}
    script.ok(24, 25, "send_about", delete, type="posted", seq=7, message_id=str(CHAT + (7 << 20)), as_of=7)
    assert chat_model().count_violations(script.operations) == {"duplicate": 1}


@pytest.mark.parametrize("reason", ["not-a-member", "unknown-user"])
def test_a_rejection_on_an_outdated_state_is_a_stale_read(reason: str) -> None:
    script = Script()
    for at in (20, 22, 24):
        asked = {"actor": str(BOB), "chat": str(CHAT), "after": 0, "limit": 10}
        script.ok(at, at + 1, "read", asked, type="rejected", reason=reason, as_of=0)
    assert judged(script.operations).anomaly == "stale-read"
    assert counts(script) == {"stale-read": 1}  # a lower bound: only the replay finds these, and it ends at the first


@pytest.mark.parametrize("is_acknowledged", [False, True])
def test_a_write_that_is_first_missed_and_then_replaced_is_a_lost_write(is_acknowledged: bool) -> None:
    script = Script()
    script.read(20, 21, ANN, items(1, 4), 4)
    other = item(5, author=str(ANN), txn_id="t9", text="text of t9", message_id=str(CHAT + (9 << 20)))
    if is_acknowledged:
        script.write(22, 23, "send", ANN, "t9", 5, message_id=other["message_id"])
    else:
        script.lost(22, "send", request("send", ANN, "t9"))
    script.read(30, 31, ANN, [*items(1, 4), other], 5)
    assert judged(script.operations).anomaly == "lost-write"
    assert counts(script) == {"lost-write": 1}


@pytest.mark.long
def test_violations_are_counted_only_in_invalid_histories() -> None:
    found = 0
    for seed in range(8):
        valid = simulate(seed, replace(WIDE, operations=60, users=4))
        assert not chat_model().count_violations(valid)
        falsified = perturbed(valid, random.Random(seed))
        if chat_model().count_violations(falsified):
            found += 1
            assert judged(falsified).verdict is Verdict.INVALID
    assert found >= 4


@pytest.mark.parametrize(
    ("start_ms", "end_ms", "active", "sentence"),
    [
        (40, 50, [], "No fault had started yet."),
        (25, 50, ["pause of [2]"], "The violation occurred during: pause of [2]."),
        (22, 25, [], "No fault was active at the violation. Last healed: pause of [2]."),
    ],
)
def test_a_run_with_another_system_names_and_counts_stale_reads_and_gives_the_faults(
    tmp_path: Path, start_ms: int, end_ms: int, active: list[str], sentence: str
) -> None:
    history = History()
    calls: list[tuple[int, str, dict[str, Any], Any]] = [
        (10, "write", {"key": "a", "value": 1}, None),
        (20, "write", {"key": "a", "value": 2}, None),
        (30, "read", {"key": "a"}, 1),
        (60, "read", {"key": "a"}, 1),
    ]
    for at, f, asked, reply in calls:
        history.call(at, at + 1, 0, f, asked, reply)
    history.fault(start_ms, "start", "pause", [2])
    history.fault(end_ms, "end", "pause", [2])
    found = check_history(history.write(tmp_path) / "history.jsonl", 60, "register", "key")
    assert (found.violations, found.active_faults, found.fault_context) == ({"stale-read": 2}, active, sentence)


RECORD: dict[str, Any] = {
    "verdict": "invalid",
    "class": "duplicate",
    "reason": "duplicate in chat 7: 'Hi. There' was applied twice. Shown by send #1; send #3",
    "core": [0, 2],
    "faults": {"kill": 2, "pause": 0},
}


def test_headline_states_the_verdict_and_its_cause() -> None:
    more = {"violations": {"duplicate": 1250, "time-travel": 1}, "fault_context": "No fault had started yet."}
    assert headline(RECORD | more) == [
        "INVALID  Duplicate message in operations #0 and #2.",
        "in chat 7: 'Hi. There' was applied twice",
        "Found at least 1,250 duplicate messages, 1 non-monotonic read.",
        "No fault had started yet.",
    ]
    assert headline(RECORD) == headline(RECORD | more)[:2], "an earlier release stored neither"
    unknown = RECORD | {"verdict": "unknown", "reason": "no progress"}
    assert headline(unknown) == ["UNKNOWN  The run is inconclusive: no progress."]


def test_a_violation_without_operations_does_not_claim_to_know_the_faults() -> None:
    record = RECORD | {"class": "", "anomaly": "read-marker-regression", "core": [], "reason": "it went back"}
    assert headline(record) == [
        "INVALID  Read marker regression: it went back.",
        "The time of the violation is not known. Faults in this run: kill 2.",
    ]


def test_the_headline_for_ci_reports_is_one_line_of_sentences() -> None:
    assert headline_text(RECORD | {"violations": {"duplicate": 2}}) == (
        "INVALID  Duplicate message in operations #0 and #2. In chat 7: 'Hi. There' was applied twice. "
        "Found at least 2 duplicate messages."
    )


@pytest.mark.parametrize(("lost", "anomaly"), [("", "stale-read"), ("2 of 9 adds are missing", "lost-write")])
def test_the_terminal_has_the_whole_reason_once_and_the_title_of_verdict_json(lost: str, anomaly: str) -> None:
    history_check = HistoryCheck("invalid", "why. A caveat", core=[1], violations={"stale-read": 3, "lost-write": 2})
    losses = [Loss(anomaly="lost-write", detail=lost)] if lost else []
    findings = Findings(history_check, {}, {}, 0, violations=losses)
    record = verdict_record(ChatParams(seed=1), findings, run_dir="x", replay="y", duration_s=5) | {"lost": lost}
    show(record, Console(file=(terminal := io.StringIO()), width=300))
    assert (record["anomaly"], record["violations"]["lost-write"]) == (anomaly, 2)
    assert terminal.getvalue().lower().startswith(f"invalid  {anomaly.replace('-', ' ')}")
    assert [terminal.getvalue().lower().count(part) for part in ("why", "a caveat")] == [1, 1]


def test_the_report_has_the_same_headline_and_names_a_direct_chat_by_its_users(tmp_path: Path) -> None:
    history, bob = History(), "7312440118900000003"
    for at, (name, user) in enumerate([("alice", ALICE), ("bob", bob)]):
        history.call(at, at + 0.5, 0, "create_user", {"username": name}, {"type": "user_created", "user_id": user})
    opened = {"type": "chat_created", "chat_id": GENERAL, "as_of": 1}
    history.call(3, 4, 0, "open_direct", {"actor": ALICE, "user_id": bob, "txn_id": "d"}, opened)
    core = [history.send(5, 6, 0, "x", 2), history.send(7, 8, 0, "x", 3)]
    history.fault(9, "start", "kill", [1])
    told = {"reason": f"duplicate in chat {GENERAL}: applied twice", "core": core, "violations": {"duplicate": 125}}
    page = write_report(history.write(tmp_path, **RECORD | told)).read_text()
    assert (
        "<span>Violation: duplicate message.</span></h1>"
        '<p class="more">In the direct chat of alice and bob: applied twice.</p>'
        '<p class="more">Found at least 125 duplicate messages.</p><p class="more">No fault had started yet.</p>'
    ) in page
    assert page.count("applied twice") == 1
    assert "#None" not in page


def test_a_damaged_record_is_quoted_as_json() -> None:
    script = Script()
    script.write(20, 21, "send", ANN, "t6", 6, as_of=None)
    with pytest.raises(HistoryError, match="field 'as_of' must be a non-negative integer, not null"):
        judged(script.operations)


def test_verdict_json_counts_the_violations_of_the_history_and_of_the_other_checks() -> None:
    history_check = HistoryCheck(
        "invalid", "why", core=[1], violations={"stale-read": 3}, active_faults=["kill -9 of node 1"]
    )
    findings = Findings(
        history_check,
        {},
        {"kill": 1},
        0,
        violations=[
            OtherViolation(anomaly="read-marker-regression", detail="it went back"),
            TwoLeaders(term=2, nodes=[1, 2]),
            TwoLeaders(term=5, nodes=[1, 2]),
        ],
    )
    record = verdict_record(ChatParams(seed=1), findings, run_dir="x", replay="y", duration_s=5)
    assert (record["class"], record["anomaly"]) == ("not-linearizable", "stale-read")
    assert record["violations"] == {"stale-read": 3, "read-marker-regression": 1, "election-safety": 2}
    assert record["active_faults"] == ["kill -9 of node 1"]
    assert headline(record)[0] == "INVALID  Stale read in operation #1."


@pytest.mark.parametrize(("gap_ns", "began"), [(304_000, "17.987304 s"), (7, "17.987000007 s"), (10**6, "17.988 s")])
def test_different_instants_print_differently(gap_ns: int, began: str) -> None:
    script, at = Script(), 17_987_000_000
    script.write(20, 21, "send", ANN, "last", 6)
    script.read(22, 23, ANN, items(1, 5), 5)
    *earlier, write, read = script.operations
    reason = judged([*earlier, replace(write, ret=at), replace(read, call=at + gap_ns, ret=2 * at)]).reason
    assert f"which began at {began}" in reason
    assert " 0.000 ms" not in reason


@pytest.mark.parametrize("has_leader", [True, False])
def test_the_summary_has_the_reports_outcomes_and_leaves_leader_changes_to_it(has_leader: bool, tmp_path: Path) -> None:
    found = Findings(HistoryCheck("valid", "fine"), {}, {}, 0)
    record = verdict_record(ChatParams(seed=1), found, run_dir="x", replay="y", duration_s=1)
    show(record | {"has_leader": has_leader}, Console(file=(stream := io.StringIO()), width=200))
    assert "\nleader changes" not in stream.getvalue()
    history = History()
    history.send(5, 6, 0, "x", 2)
    page = write_report(history.write(tmp_path, **record, has_leader=has_leader)).read_text()
    assert ("<dt>leader changes</dt>" in page) == has_leader
    assert "0 fail, 0 unknown" in stream.getvalue()


def screen(history_check: HistoryCheck, **more: Any) -> list[str]:
    """Return what a run with many kinds of operations prints on a terminal of 80 columns."""
    tallies = {f"kind {number}": Tally(ok=200, fail=1) for number in range(17)}
    findings = Findings(history_check, tallies, {}, 0)
    record = verdict_record(ChatParams(seed=1, faults=()), findings, run_dir="x", replay="y", duration_s=1)
    show(record | {"report": "x/report.html"} | more, Console(file=(stream := io.StringIO()), width=80))
    return stream.getvalue().splitlines()


def test_a_valid_run_prints_its_verdict_its_totals_and_its_report_on_one_screen() -> None:
    coverage = {f"Command{number}": {"checked": 1, "rejected": 0} for number in range(81)}
    lines = screen(HistoryCheck("valid", "fine"), coverage=coverage, fault_notes=["node 1 lost a page " * 9] * 9)
    assert len(lines) <= 12
    assert lines[0].startswith("VALID")
    assert "3,417 (3,400 ok, 17 fail, 0 unknown)" in "".join(lines)
    assert lines[-1].split() == ["report", "x/report.html"]


@pytest.mark.parametrize("verdict", ["invalid", "unknown"])
def test_a_run_with_a_long_explanation_ends_with_its_result(verdict: Any) -> None:
    lines = screen(HistoryCheck(verdict, "node 1 is wrong" + "\na line of its log" * 30))
    assert lines[0].endswith(": node 1 is wrong.")
    assert lines[-2:] == [lines[0], "report: x/report.html"]


def test_the_report_of_a_valid_run_has_its_timeline_before_any_table(tmp_path: Path) -> None:
    history = History()
    history.send(5, 6, 0, "x", 2)
    page = write_report(history.write(tmp_path, verdict="valid")).read_text()
    assert page.index('id="lanes"') < page.index("<table")
