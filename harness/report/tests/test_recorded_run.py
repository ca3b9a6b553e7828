"""Reading a run folder: operations, lanes, faults and leaders; and errors with file and line."""

import json
from pathlib import Path

import pytest

from linearizability.report.outcome_symbols import DisplayOutcome
from telegraft.harness.report.page import statements, write_report
from telegraft.harness.report.recorded_run import RecordedRun, read_run
from telegraft.harness.report.tests.fixtures import MS, History
from telegraft.harness.saved_runs.saved_verdict import ReportError


def test_outcomes_and_latencies_are_read_from_the_history(tmp_path: Path) -> None:
    history = History()
    history.send(10, 14, 0, "hello", 1)
    request = {"actor": "1", "chat": "2"}
    rejected = {"type": "rejected", "reason": "not-a-member", "as_of": 1}
    history.call(20, 21, 0, "list_members", request, rejected)
    history.add(30, 0, "invoke", "join", request)
    history.add(31, 0, "fail", "join", {"request": request, "error": "no-leader", "detail": "election"})
    history.add(40, 0, "invoke", "leave", request)
    history.add(90, 0, "info", "leave", {"request": request, "error": "timeout"})
    history.add(95, 2, "invoke", "join", request)
    run = read_run(history.write(tmp_path))
    outcomes = [
        DisplayOutcome.OK,
        DisplayOutcome.REJECTED,
        DisplayOutcome.FAIL,
        DisplayOutcome.UNKNOWN,
        DisplayOutcome.UNKNOWN,
    ]
    assert [run.outcome(op) for op in run.operations] == outcomes
    assert [run.end_time(op) for op in run.operations] == [14 * MS, 21 * MS, 31 * MS, 90 * MS, None]
    assert [run.response_text(op) for op in run.operations[2:]] == [
        "not done: no-leader, election",
        "outcome unknown: timeout",
        "outcome unknown: no response before the end of the history",
    ]


def test_kinds_are_listed_in_the_order_of_the_commands_whatever_came_first(tmp_path: Path) -> None:
    history = History()
    for at, kind in enumerate(("zap", "read", "cas", "send", "join")):
        history.call(2 * at, 2 * at + 1, 0, kind, {}, {})
    assert read_run(history.write(tmp_path)).kinds == ["join", "send", "read", "cas", "zap"]


def lanes(run: RecordedRun) -> dict[int | str, str]:
    return {process: run.lanes[lane] for process, lane in run.lane_of.items()}


def test_a_client_keeps_its_lane_under_new_process_numbers(tmp_path: Path) -> None:
    history = History()
    for process, at in ((0, 1), (1, 2)):
        history.add(at, process, "invoke", "list_chats", {"actor": "1"})
        history.add(at + 5, process, "info", "list_chats", {"error": "timeout"})
    for process, at in ((3, 10), (2, 11)):  # in the other order: the remainder decides, not the time
        history.add(at, process, "invoke", "list_chats", {"actor": "1"})
    history.add(20, 5, "invoke", "list_chats", {"actor": "1"})  # the client of 1 and 3 abandoned its operation
    folder = history.write(tmp_path)
    clients = {0: "client 0", 1: "client 1", 2: "client 0", 3: "client 1", 5: "client 1"}
    assert lanes(read_run(folder)) == clients
    (folder / "params.json").unlink()
    assert lanes(read_run(folder)) == clients, "the numbers tell how many there are"


def test_each_pinned_writer_has_a_lane_of_its_own(tmp_path: Path) -> None:
    history = History()
    for process in (0, 1, 2, 6, 8, 10):  # with 2 clients and 3 writers per node, a caller's numbers are 8 apart
        history.add(process, process, "invoke", "list_chats", {"actor": "1"})
    run = read_run(history.write(tmp_path, pinned_writers=3))
    assert run.lanes == ("client 0", "client 1", "writer 1.1", "writer 1.3")
    assert run.lane_of == {0: 0, 1: 1, 2: 2, 6: 3, 8: 0, 10: 2}


def test_faults_are_paired_by_family_kind_and_nodes(tmp_path: Path) -> None:
    history = History()
    history.fault(10, "start", "kill", [1])
    history.fault(20, "start", "kill", [2])
    history.fault(30, "end", "kill", [1])
    history.fault(35, "start", "kill", [1])
    history.fault(40, "start", "partition", [2], kind="halves")
    history.fault(50, "end", "partition", [2], kind="one-way")  # was never started
    history.send(1, 60, 0, "x", 1)
    run = read_run(history.write(tmp_path))
    spans = [(fault.family, fault.nodes, fault.start // MS, fault.end and fault.end // MS) for fault in run.faults]
    assert spans == [
        ("kill", ("1",), 10, 30),
        ("kill", ("2",), 20, None),
        ("kill", ("1",), 35, None),
        ("partition", ("2",), 40, None),
        ("partition", ("2",), 50, 50),
    ]
    assert run.faults[1].end_or(run.end) == 60 * MS


def test_a_leader_interval_ends_when_the_leader_changes(tmp_path: Path) -> None:
    history = History()
    for at, node, term in ((5, 1, 2), (6, 1, 2), (9, 3, 3)):
        history.add(at, "cluster", "info", "leader", {"node": node, "term": term})
    history.send(1, 20, 0, "x", 1)
    run = read_run(history.write(tmp_path))
    assert [(x.node, x.term, x.start // MS, x.end // MS) for x in run.leaders] == [
        ("1", 2, 5, 9),
        ("3", 3, 9, 20),
    ]


def test_a_corrupt_history_is_rejected_with_its_line(tmp_path: Path) -> None:
    history = History()
    history.add(1, 0, "invoke", "send", {})
    folder = history.write(tmp_path)
    with (folder / "history.jsonl").open("a") as file:
        file.write('{"index":1,"ti')
    with pytest.raises(
        ReportError, match=r"history.jsonl, line 2: the last line is incomplete.* run again with the seed"
    ):
        read_run(folder)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (None, "does not exist: a report needs a verdict"),
        ("", "Invalid JSON"),
        ('{"verdict": "valid"', "Invalid JSON"),
        ('{"seed": 3}', "key verdict: Field required"),
        ('{"verdict": "true"}', "key verdict: Input should be 'valid', 'invalid' or 'unknown'"),
        ('{"verdict": "valid", "core": ["x"]}', "key core.0: Input should be a valid integer"),
        ('{"verdict": "invalid", "core": [77]}', "the contradiction names record 77"),
        ("[]", "Input should be an object"),
    ],
)
def test_a_corrupt_verdict_is_rejected_with_its_key(tmp_path: Path, content: str | None, says: str) -> None:
    history = History()
    history.send(1, 2, 0, "x", 1)
    folder = history.write(tmp_path)
    path = folder / "verdict.json"
    path.unlink()
    if content is not None:
        path.write_text(content)
    with pytest.raises(ReportError, match=says) as caught:
        read_run(folder)
    assert str(path) in str(caught.value)
    assert "telegraft check" in str(caught.value), "it says what to do next"


def test_params_may_be_absent_but_not_damaged(tmp_path: Path) -> None:
    folder = History().write(tmp_path)
    (folder / "params.json").write_text("{")
    with pytest.raises(ReportError, match=r"params\.json"):
        read_run(folder)
    (folder / "params.json").unlink()
    assert read_run(folder).params == {}


def test_a_missing_history_is_named(tmp_path: Path) -> None:
    folder = History().write(tmp_path)
    (folder / "history.jsonl").unlink()
    with pytest.raises(ReportError, match=r"history\.jsonl cannot be read: No such file"):
        read_run(folder)


def test_a_key_to_which_a_users_run_gave_another_type_is_ignored_with_a_warning(tmp_path: Path) -> None:
    folder = History().write(tmp_path, progress=0.8, rate={"reached_per_s": "many", "harness_limit": "it was busy"})
    page = write_report(folder).read_text()
    assert "<code>progress</code> in verdict.json has a value of another type, which is ignored" in page
    assert "It was busy." in page


def test_a_verdict_with_more_keys_is_read(tmp_path: Path) -> None:
    folder = History().write(tmp_path)
    path = folder / "verdict.json"
    path.write_text(json.dumps({"verdict": "unknown", "something_new": {"x": 1}, "class": "stale-read"}))
    assert read_run(folder).verdict.violation_class == "stale-read"


def test_a_crash_that_the_reason_of_an_old_run_quotes_is_shown_once(tmp_path: Path) -> None:
    folder = History().write(tmp_path)
    keys = {"verdict": "unknown", "reason": "all nodes exited: node 1 broke", "crashes": ["node 1 broke", "so did 2"]}
    (folder / "verdict.json").write_text(json.dumps(keys))
    assert statements(read_run(folder)) == ["all nodes exited: node 1 broke", "so did 2"]
