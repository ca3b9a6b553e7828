"""Tests the selection and layout of the log lines around a contradiction."""

import json
import re
from pathlib import Path

import pytest

from linearizability.report.tests.fixtures import HOSTILE, checked
from telegraft.harness.cluster import log_timestamps
from telegraft.harness.cluster.log_errors import MAX_COLUMNS
from telegraft.harness.cluster.log_timestamps import Growth
from telegraft.harness.report.node_logs import MAX_LINES, read_lines
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import MS, History
from telegraft.harness.saved_runs.saved_verdict import ReportError


def run_with(folder: Path, logs: dict[int, list[tuple[int, str]]], **verdict: str) -> str:
    """The page of a run in which a read at 20.0 s misses a message that was sent at 19.9 s, while node 1 was cut off.
    ``logs``: each node's lines, with the milliseconds at which they were seen."""
    history = History()
    history.fault(15_000, "start", "partition", [1])
    core = [history.send(19_900, 19_910, 0, "x", 2), history.read(20_000, 20_010, 1, [], 1)]
    history.fault(22_000, "end", "partition", [1])
    history.write(folder, **{"verdict": "invalid", "core": core} | verdict)
    (folder / "nodes").mkdir()
    notes = []
    for node, lines in logs.items():
        content = b""
        for at_ms, line in lines:
            content += line.encode("utf-8", "surrogateescape") + b"\n"
            notes.append([at_ms * MS, {node: len(content)}])
        (folder / "nodes" / f"{node}.log").write_bytes(content)
    notes.sort(key=lambda note: note[0])
    (folder / "nodes" / log_timestamps.FILE).write_text("".join(json.dumps(note) + "\n" for note in notes))
    return write_report(folder).read_text()


def cells(page: str) -> list[str]:
    """The table from the left to the right and downwards, without times; rows of events have a bar before them."""
    table = page[page.index('<section id="node-logs"') :]
    found = re.findall(r'<td (colspan|data-name)="([^"]*)">(.*?)</td>', table[: table.index("</section>")])
    plain = [(kind, re.sub(r"<b>[^<]*</b>|<[^>]*>", " ", text).split()) for kind, _, text in found]
    return [" ".join(["|"] * (kind == "colspan") + words) for kind, words in plain]


def test_lines_are_grouped_by_node_between_events(tmp_path: Path) -> None:
    first = [(3_000, "long before"), (16_000, "lost the others"), (22_500, "follows 2"), (30_000, "long after")]
    second = [(16_500, '{"ts": "12:00", "msg": "leads", "term": 2}'), (20_002, "took 7 ms"), (20_004, "took 12 ms")]
    assert cells(run_with(tmp_path, {1: first, 2: second})) == [
        "| partition of [1]",
        "lost the others",
        "leads term=2",
        "| #1 send is called #1 send ends #3 read is called",
        "",
        "took 7 ms and 1 similar",
        "| #3 read ends healed: partition of [1]",
        "follows 2",
        "",
    ]


@pytest.mark.long
@pytest.mark.parametrize("text", HOSTILE)
def test_log_lines_are_escaped(tmp_path: Path, text: str) -> None:
    page = run_with(tmp_path, {1: [(20_000, text), (20_001, json.dumps({"msg": text, text: text}))]})
    harmless = run_with(tmp_path / "harmless", {1: [(20_000, "one"), (20_001, "two")]})
    assert len(checked(page).tags) == len(checked(harmless).tags) + text.count("\n")


@pytest.mark.long
def test_the_rarest_lines_are_kept_and_long_ones_are_cut(tmp_path: Path) -> None:
    words = [f"{chr(97 + i)}{chr(97 + j)}" for i in range(10) for j in range(10)]
    frequent = [(19_000 + n, f"{word} {'y' * 2 * MAX_COLUMNS}") for n, word in enumerate(words * 2)]
    page = run_with(tmp_path, {1: [(15_500, "elected"), *frequent]})
    lines = [cell for cell in cells(page) if not cell.startswith("|") and cell]
    assert lines[0].startswith("elected ")
    assert page.count("…</p>") + page.count("… <i>") == MAX_LINES - 1
    assert f"{2 * (len(words) - MAX_LINES + 1)} frequent lines are omitted" in page
    assert len(page[page.index('<section id="node-logs"') : page.index('<section id="next-steps"')]) < 10_000


def test_node_logs_are_omitted_without_a_contradiction_or_timestamps(tmp_path: Path) -> None:
    assert "node-logs" not in run_with(tmp_path / "valid", {1: [(20_000, "x")]}, verdict="valid")
    assert "node-logs" not in run_with(tmp_path / "other", {1: [(3_000, "x")]})
    assert "node-logs" in run_with(tmp_path / "copied", {1: [(20_000, "x")], 2: [(20_000, "y")]})
    (tmp_path / "copied" / "nodes" / "1.log").unlink()
    assert "node-logs" in write_report(tmp_path / "copied").read_text()
    (tmp_path / "copied" / "nodes" / log_timestamps.FILE).write_text('[1, {"1": 5}]\n[2, {"1"')
    with pytest.raises(ReportError, match=r"log-times.jsonl, line 2: .* Remove the file"):
        write_report(tmp_path / "copied")


def test_a_line_read_in_two_parts_has_the_time_of_the_first(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_bytes(b"one\ntwo\nthree\n")
    growth = Growth([10, 20, 30], [4, 6, 14])
    found = {
        span: [(line.at, line.text) for line in read_lines(path, growth, span)] for span in ((0, 9), (0, 25), (20, 30))
    }
    assert found == {(0, 9): [], (0, 25): [(10, "one"), (20, "tw")], (20, 30): [(30, "three")]}


def test_values_of_json_lines_stay_json(tmp_path: Path) -> None:
    line = '{"msg": "voted", "leader": null, "granted": true}'
    assert "voted leader=null granted=true" in cells(run_with(tmp_path, {1: [(16_000, line)]}))
