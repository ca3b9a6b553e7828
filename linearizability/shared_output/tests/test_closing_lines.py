"""The last screen of a check says what happened."""

import json

import pytest

from linearizability.command import Arguments, run
from linearizability.recording_mistakes.tests.test_unread_fields import calls
from linearizability.shared_output.closing_lines import with_closing_lines


def test_text_that_fits_the_screen_is_unchanged():
    text = "valid: fine" + "\ndetail" * 19
    assert with_closing_lines(text, "report.html") == text


@pytest.mark.parametrize("details", ["\ndetail" * 20, "\n" * 20 + "detail", "\n" + "x" * 80 * 20], ids=range(3))
def test_text_that_scrolls_ends_with_its_verdict(details):
    assert with_closing_lines("invalid: why" + details, "a.html").endswith("\n\ninvalid: why\nreport: a.html")


def test_repeated_verdict_fits_the_screen_itself():
    assert len(with_closing_lines("invalid: " + "x" * 9000).splitlines()[-1]) < 500


def printed(records, folder, capsys, model):
    (folder / "history").write_text("".join(json.dumps(record) + "\n" for record in records))
    run(Arguments(folder / "history", model=model, explain=True, out=folder / "a.html"))
    *lines, last = capsys.readouterr().out.splitlines()
    assert last == f"report: {folder / 'a.html'}"
    return lines


def test_valid_check_accounts_for_the_failed_operations(tmp_path, capsys):
    records = calls(("write", 2, 2), ("write", 1, 1), ("read", None, 1))
    records[1]["type"] = "fail"
    _, reason = printed(records, tmp_path, capsys, "register")
    assert reason.startswith("all 2 operations that did not fail (of 3) ")


STEPS = [[["append", key, 1], ["r", (key + 1) % 6, [1]]] for key in range(6)]
LONG_CYCLE = calls(*(("txn", each, each) for each in STEPS))


def test_long_explanation_ends_with_the_verdict_and_its_reason(tmp_path, capsys):
    (tmp_path / "history").write_text("".join(json.dumps(record) + "\n" for record in LONG_CYCLE))
    run(Arguments(tmp_path / "history", model="list-append", explain=True))
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) > 20
    assert lines[-2:] == lines[:2]


def test_long_explanation_with_a_report_has_its_verdict_once(tmp_path, capsys):
    lines = printed(LONG_CYCLE, tmp_path, capsys, "list-append")
    assert len(lines) > 20
    assert lines.count(lines[0]) == 1
