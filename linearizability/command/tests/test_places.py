"""An invalid verdict points at the right lines of the file, or at none."""

import gzip
import json
import re
from pathlib import Path

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.command import summary
from linearizability.models.register import Register
from linearizability.tests.command_line import history

STALE = "read returned 1 (line 8), but write 2 (line 4) had overwritten that value before the read began (line 7)"


@pytest.fixture
def printed(tmp_path, monkeypatch, capsys):
    """Check a file of the working directory that is invalid, and return the lines of the verdict."""
    monkeypatch.chdir(tmp_path)

    def run(name: str, *options: str) -> list[str]:
        assert main([name, "--model", "register", *options]) == 1
        return re.sub(r"[\d.]+ s\.", "0 s.", capsys.readouterr().out).splitlines()

    return run


def test_a_stale_read_takes_four_lines(tmp_path, printed):
    history(tmp_path, 2, 1)
    assert printed("history.jsonl") == [
        "invalid at history.jsonl:8: stale read",
        STALE,
        "Checked: 4 operations, model register, 0 s. There may be further violations.",
        "Add --explain for a timeline, or --html FILE for a report.",
    ]


def test_a_timeline_without_times_says_how_records_differ_from_lines(tmp_path, printed):
    records = [json.loads(line) for line in history(tmp_path, 2, 1).read_text().splitlines()]
    untimed = ({key: value for key, value in record.items() if key != "time"} for record in records)
    (tmp_path / "untimed.jsonl").write_text("".join(f"{json.dumps(record)}\n" for record in untimed))
    assert any("counts its records, from 0" in line for line in printed("untimed.jsonl", "--explain"))
    assert not any("records" in line for line in printed("history.jsonl", "--explain"))


def test_lines_are_those_of_the_file_whatever_the_indices(tmp_path, printed):
    records = [json.loads(line) for line in history(tmp_path, 2, 1).read_text().splitlines()]
    text = "".join(json.dumps(record | {"index": 100 + 3 * record["index"]}) + "\n\n" for record in records)
    Path("spaced.jsonl.gz").write_bytes(gzip.compress(text.encode()))
    assert printed("spaced.jsonl.gz")[:2] == [
        "invalid at spaced.jsonl.gz:15: stale read",
        "read returned 1 (line 15), but write 2 (line 7) had overwritten that value before the read began (line 13)",
    ]


def test_a_doubt_about_a_failed_write_stays_and_gets_its_lines(tmp_path, printed):
    path = history(tmp_path, 2)
    records = [json.loads(line) for line in path.read_text().splitlines()]
    records[3]["type"] = "fail"
    path.write_text("".join(json.dumps(record) + "\n" for record in records))

    lines = printed("history.jsonl")
    assert "is recorded as failed, and would explain this" in lines[1]
    assert lines[2:4] == [
        "  lines 3 and 4 (operation 2): write 2, recorded as failed",
        "  lines 5 and 6 (operation 4): read 2",
    ]


@pytest.mark.parametrize(("limit", "value"), [("MAX_REREAD_RECORDS", 3), ("MAX_REREAD_CHARACTERS", 200)])
def test_only_explain_reads_a_long_file_again(limit, value, tmp_path, printed, monkeypatch):
    history(tmp_path, 2, 1)
    monkeypatch.setattr(summary, limit, value)
    assert printed("history.jsonl")[0] == "invalid at operation 6 of history.jsonl: stale read"
    assert printed("history.jsonl", "--explain")[:2] == ["invalid at history.jsonl:8: stale read", STALE]


def test_a_history_on_one_line_names_its_operations(tmp_path, printed):
    records = [json.loads(line) for line in history(tmp_path, 2, 1).read_text().splitlines()]
    Path("array.json").write_text(json.dumps(records))
    headline, reason, *_ = printed("array.json")
    assert headline == "invalid at operation 6 of array.json: stale read"
    assert reason.endswith("which operation 2 had overwritten")


def test_a_call_that_never_ends_does_not_cause_the_whole_file_to_be_read_again(printed, monkeypatch):
    def call(process, f, value, *outcome):
        yield {"process": process, "type": "invoke", "f": f, "value": None if f == "read" else value}
        yield from ({"process": process, "type": type, "f": f, "value": value} for type in outcome)

    records = [*call(0, "write", 1, "ok"), *call(1, "write", 2), *call(2, "read", 2, "ok"), *call(2, "read", 1, "ok")]
    records += [record for _ in range(50) for record in call(2, "read", 1, "ok")]
    Path("open.jsonl").write_text("".join(json.dumps(record) + "\n" for record in records))

    reread = []
    by_line = formats._operations_by_line
    monkeypatch.setattr(formats, "_operations_by_line", lambda *given: (reread.append(x) or x for x in by_line(*given)))
    lines = printed("open.jsonl")
    assert lines[0].startswith("invalid at open.jsonl:7: ")
    assert any(line.startswith("  line 3 (operation 2): write 2") for line in lines)
    assert len(reread) == 7


def test_the_verdict_stands_if_the_model_cannot_describe_an_operation(tmp_path, printed, monkeypatch):
    history(tmp_path, 7)
    monkeypatch.setattr(Register, "describe_operation", lambda self, op: 1 / 0)
    assert printed("history.jsonl")[0].startswith("invalid at history.jsonl:6: ")


def test_a_search_that_reaches_its_deadline_says_what_to_do(tmp_path, capsys):
    assert main([str(history(tmp_path, 2, 1)), "--model", "register", "--deadline", "0"]) == 3
    assert capsys.readouterr().out.endswith("To allow more time, raise --deadline.\n")
