"""Tests the next steps after a violation: commands to copy, log search and transaction notes."""

import json
import re
from html import unescape
from pathlib import Path
from typing import Any

import pytest

from linearizability.report.tests.fixtures import data_of
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.report.next_steps import search_text
from telegraft.harness.report.page import contradiction_text, write_report
from telegraft.harness.report.recorded_run import WallClock
from telegraft.harness.report.tests.fixtures import ALICE, GENERAL, History

RUN_DIR = "runs/demo/20260101T120000Z-7"


def commands(page: str) -> dict[str, str]:
    return dict(re.findall(r'<code id="(again|trace|logs)">([^<]*)</code>', unescape(page)))


def violation(folder: Path, *, utc: bool = True, logs: dict[str, str] | None = None, **verdict: Any) -> str:
    history = History()
    core = [history.send(10, 12, 0, "x", 2), history.read(13_500, 13_600, 1, [], 1)]
    for record in history.records if utc else ():
        record["utc"] = f"2026-01-01T12:00:{record['time'] / 1e9:09.6f}Z"
    for record in history.records:
        if record["type"] == "ok":
            record["value"]["node"] = 2
    for name, content in (logs or {}).items():
        (folder / "nodes").mkdir(exist_ok=True)
        (folder / "nodes" / name).write_text(content)
    history.write(
        folder, **{"verdict": "invalid", "core": core, "run_dir": RUN_DIR, "replay": "telegraft demo"} | verdict
    )
    return write_report(folder).read_text()


@pytest.mark.parametrize("name", ["demo", "mine"])
def test_the_next_run_has_the_seed_and_the_options_of_this_one(tmp_path: Path, name: str) -> None:
    params = ChatParams(name=name, seed=7, nodes=5, clients=3, bug="no-dedupe")
    replay = params.replay_command(Path("kept"))
    found = commands(violation(tmp_path, replay=replay, run_dir=f"kept/{name}/x"))
    assert found["again"] == f"{replay} --trace"
    assert found["trace"] == "telegraft model trace kept/latest"


def test_recorded_traces_are_validated_without_a_new_run(tmp_path: Path) -> None:
    violation(tmp_path)
    (tmp_path / "params.json").write_text(json.dumps({"clients": 2, "trace": True}))
    found = commands(write_report(tmp_path).read_text())
    assert "again" not in found
    assert found["trace"] == f"telegraft model trace {tmp_path}"


def test_a_command_without_tracing_is_not_given_the_option(tmp_path: Path) -> None:
    assert not {"again", "trace"} & set(commands(violation(tmp_path, replay="telegraft harness day --seed 7")))


def test_operations_are_found_in_the_logs_by_the_time_of_day(tmp_path: Path) -> None:
    page = violation(tmp_path)
    assert f"<code>{tmp_path}/nodes</code>" in page
    assert "<code>2026-01-01T12:00:13.500000Z</code> to <code>2026-01-01T12:00:13.600000Z</code>" in page
    assert commands(page)["logs"] == f"grep 2026-01-01T12:00: {tmp_path}/nodes/*.log"
    assert data_of(page)["utc"] == [[10_000_000, 1767268800000]]


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ('{"ts":"2026-01-01T12:00:10.2Z"}', "2026-01-01T12:00:"),
        ("2026-01-01 12:00:13.5 UTC LOG: ready", "'2026-01-01 12:00:'"),
        ("7:M 01 Jan 2026 12:00:11.001 * Synced", "12:00:"),
    ],
)
def test_log_search_uses_the_timestamp_format_of_the_logs(line: str, text: str, tmp_path: Path) -> None:
    page = violation(tmp_path, logs={"1.log": "", "2.log": f"started\n{line}\n"})
    assert commands(page)["logs"] == f"grep {text} {tmp_path}/nodes/*.log"


@pytest.mark.parametrize(
    ("line", "text"),
    [("2026-01-01 12:00:13.5 now", "2026-01-01 12:00:13"), ("2026-01-01T12:00:44Z late", "2026-01-01T12:00:")],
)
def test_the_search_is_as_exact_as_the_logs_allow(line: str, text: str, tmp_path: Path) -> None:
    (tmp_path / "1.log").write_text(line)
    assert search_text(["2026-01-01T12:00:13.900000Z", "2026-01-01T12:00:13.100000Z"], [tmp_path / "1.log"]) == text


@pytest.mark.parametrize("log", ["", "node 1 follows node 2 at port 12001\n", "2026-01-01T14:00:13+02:00 ready\n"])
def test_logs_without_matching_times_get_search_hints(log: str, tmp_path: Path) -> None:
    (tmp_path / "nodes" / "2").mkdir(parents=True)
    page = violation(tmp_path, logs={"1.log": log, "2.log": log})
    assert "logs" not in commands(page)
    steps = page[page.index("Next steps") : page.index('<section id="operations"')]
    assert f"<code>{tmp_path}/nodes</code>" in steps
    assert "12:00:00 UTC" in steps
    assert "sends “x” to" in steps
    assert "answered by node 2: <code>2.log</code>, and its data in <code>2/</code>" in steps


def test_a_recording_without_wall_clock_times_is_rendered(tmp_path: Path) -> None:
    page = violation(tmp_path, utc=False)
    assert f"<code>{tmp_path}/nodes</code>" in page
    assert "logs" not in commands(page)
    assert data_of(page)["utc"] == []


def test_a_run_without_a_violation_has_no_next_steps(tmp_path: Path) -> None:
    assert "next-steps" not in violation(tmp_path, verdict="valid")


def test_the_time_of_day_may_be_set_during_a_run() -> None:
    clock = WallClock()
    for time_ns, utc in (
        (0, "2026-01-01T12:00:00Z"),
        (10**9, "2026-01-01T12:00:01.000400+00:00"),  # read a moment later
        (2 * 10**9, "2026-01-01T11:00:02Z"),
        (3 * 10**9, "yesterday"),
        (3 * 10**9, "2026-01-01T12:00:00"),
        (3 * 10**9, None),
    ):
        clock.add(time_ns, utc)
    assert len(clock.steps) == 2
    assert [clock.at(n * 10**9) for n in (1, 3)] == ["2026-01-01T12:00:01.000000Z", "2026-01-01T11:00:03.000000Z"]


def test_a_duplicate_is_identified_by_its_transaction(tmp_path: Path) -> None:
    history = History()
    sent = history.send(1, 2, 0, "hello", 2)
    request = {"actor": ALICE, "chat": GENERAL, "after": 1, "limit": 9}
    item = history.records[sent + 1]["value"]["reply"] | {"kind": "text", "author": ALICE, "txn_id": "txn-2"}
    items = [item, item | {"txn_id": "txn-3", "seq": 3}, item | {"seq": 4}]
    read = history.call(3, 4, 1, "read", request, {"type": "messages", "items": items, "as_of": 4})
    history.write(tmp_path, verdict="invalid", core=[sent, read])
    page = write_report(tmp_path).read_text()
    for shown in (page, contradiction_text(tmp_path)):
        assert "transaction txn-2\n" in shown or ">transaction txn-2<" in shown
        assert "transaction txn-2 at 2 and 4" in shown
        assert "txn-3" not in shown[: shown.find('id="run-data"')]


@pytest.mark.parametrize("lost", [0, 2])
def test_a_violation_after_power_loss_points_to_a_missing_sync(tmp_path: Path, lost: int) -> None:
    page = violation(tmp_path, unsynced_writes_lost=lost)
    assert ("Power loss discarded unsynced writes" in page) == ("Look for a missing <code>fsync" in page) == bool(lost)


@pytest.mark.parametrize("failed", [0, 1])
@pytest.mark.parametrize("cut", [0, 1])
def test_the_advice_after_power_loss_covers_failed_and_unfinished_syncs(tmp_path: Path, failed: int, cut: int) -> None:
    page = violation(tmp_path, unsynced_writes_lost=2, power_losses_during_sync=cut, faults={"disk-failing": failed})
    assert ("an ignored fsync error" in page) == ("Look for an ignored" in page) == bool(failed)
    assert ("before its fsync returned" in page) == ("Look for a reply" in page) == bool(cut)


@pytest.mark.parametrize("has_leader", [True, False])
def test_leader_changes_are_counted_only_with_a_leader(tmp_path: Path, has_leader: bool) -> None:
    assert ("leader changes<" in violation(tmp_path, has_leader=has_leader)) == has_leader
