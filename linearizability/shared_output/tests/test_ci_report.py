"""JUnit and Markdown reports: verdicts map to what CI systems expect, and user data stays text."""

from xml.etree import ElementTree

import pytest
from markdown_it import MarkdownIt

from linearizability.shared_output.ci_report import (
    CheckResult,
    junit_report,
    markdown_report,
    overall_verdict,
    write_ci_reports,
)
from linearizability.verdict import Verdict

VALID = CheckResult("first", Verdict.VALID, 1.0, "run first", "all explained")
INVALID = CheckResult("second", Verdict.INVALID, 2.0, "run second", "stale read", "operation 4\noperation 7")
UNKNOWN = CheckResult("third", Verdict.UNKNOWN, 0.5, "run third", "timed out")


@pytest.mark.parametrize(
    ("results", "verdict"),
    [([], "unknown"), ([VALID], "valid"), ([VALID, UNKNOWN], "unknown"), ([UNKNOWN, INVALID, VALID], "invalid")],
)
def test_the_overall_verdict_is_the_worst_of_all_checks(results, verdict):
    assert overall_verdict(results) == verdict


def test_junit_reports_invalid_as_failure_and_unknown_as_error():
    suite = ElementTree.fromstring(junit_report("suite", [VALID, INVALID, UNKNOWN])).find("testsuite")
    assert [suite.get(key) for key in ("tests", "failures", "errors", "time")] == ["3", "1", "1", "3.500"]
    assert [[child.tag for child in case] for case in suite] == [["system-out"], ["failure"], ["error"]]
    failure = suite.find("testcase/failure")
    assert failure.get("message") == "stale read"
    assert "operation 7" in failure.text
    assert "run second" in failure.text


def test_markdown_has_a_row_for_each_check_and_explains_those_that_are_not_valid():
    text = markdown_report("suite", [VALID, INVALID, UNKNOWN])
    assert text.startswith("## suite: invalid\n")
    assert "| second | **invalid** | 2.0 s | ` run second ` |" in text
    assert "operation 7" in text
    assert "timed out" in text
    assert "all explained" not in text


@pytest.mark.parametrize(
    "data",
    ["<b>x</b>", "a|b", "`a` ``` b", "\n```\n# a", "[a](b) ![a](b)", "*a* _b_", "]]>&amp;", "\0\x1b\ud800\uffff"],
)
def test_user_data_stays_text(data, tmp_path):
    def tags(text):
        results = [CheckResult(text, Verdict.INVALID, 0.0, text, text, text)]
        assert write_ci_reports(text, results, junit=tmp_path / "r.xml", markdown=tmp_path / "r.md") == []
        html = MarkdownIt().enable("table").render((tmp_path / "r.md").read_text(encoding="utf-8"))
        trees = ElementTree.parse(tmp_path / "r.xml"), ElementTree.fromstring(f"<div>{html}</div>")
        return [element.tag for tree in trees for element in tree.iter()]

    assert tags(data) == tags("plain")


def test_folders_are_created_and_a_failed_write_does_not_stop_the_other_report(tmp_path):
    markdown = tmp_path / "new" / "r.md"
    (error,) = write_ci_reports("suite", [VALID], junit=tmp_path, markdown=markdown)
    assert error.startswith(f"--junit {tmp_path} cannot be written")
    assert markdown.exists()


def test_a_parent_that_is_a_file_is_reported_as_such(tmp_path):
    (tmp_path / "file").touch()
    (error,) = write_ci_reports("suite", [VALID], junit=tmp_path / "file" / "r.xml", markdown=None)
    assert "Not a directory" in error


def test_a_warning_follows_the_verdict_of_a_valid_check(run, tmp_path):
    add = '{"process": 0, "type": "%s", "f": "add", "value": %s}\n'
    (tmp_path / "h.jsonl").write_text(add % ("invoke", 1) + add % ("ok", '"v7"'))
    done = run(
        tmp_path / "h.jsonl", "--model", "counter", "--junit", tmp_path / "r.xml", "--markdown", tmp_path / "r.md"
    )
    assert done.exit_code == 0
    for name in ("r.xml", "r.md"):
        assert " s)\nwarning: 1 reply to an update was not checked" in (tmp_path / name).read_text()
