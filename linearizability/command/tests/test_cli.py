"""Tests the command: JSON on stdout, text on stderr, the verdict as exit code, and no tracebacks."""

import html
import json
import os
import re
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
from typer.testing import Result

from linearizability import Model, models
from linearizability.__main__ import main
from linearizability.tests.command_line import Run, history


def only_object(outcome: Result) -> dict[str, Any]:
    assert outcome.stdout.count("\n") == 1
    found = json.loads(outcome.stdout)
    assert isinstance(found, dict)
    return found


def test_a_linearizable_history_is_valid(run: Run, tmp_path: Path) -> None:
    outcome = run(history(tmp_path, 2), "--model", "register", "--json")
    assert outcome.exit_code == 0
    found = only_object(outcome)
    seconds = found.pop("seconds")
    assert isinstance(seconds, float)
    assert found.pop("total_seconds") >= seconds
    assert found == {
        "verdict": "valid",
        "complete": True,
        "model": "register",
        "history": str(tmp_path / "history.jsonl"),
        "format": "jsonl",
        "partition": None,
        "operations": 3,
        "partitions": 1,
        "where": None,
        "class": None,
        "clock_error_ns": None,
        "core": [],
        "core_is_minimal": False,
        "offending": None,
        "reason": "all 3 operations could have run one at a time, with the same replies",
        "progress": "",
    }
    assert outcome.stderr.startswith("valid (3 operations, model register")


def test_a_history_with_a_violation_is_invalid(run: Run, tmp_path: Path) -> None:
    outcome = run(history(tmp_path, 2, 1), "--model", "register", "--json", "--explain")
    assert outcome.exit_code == 1
    found = only_object(outcome)
    assert (found["verdict"], found["core"], found["offending"]) == ("invalid", [2, 6], 6)
    assert found["contradiction"] == [
        "operation 2, process 0, 0.000000002 to 0.000000003 s: write 2",
        "operation 6, process 0, 0.000000006 to 0.000000007 s: read 1",
    ]


def test_text_output_has_the_verdict_and_reason(run: Run, tmp_path: Path) -> None:
    outcome = run(history(tmp_path, 2, 1), "--model", "register", "--explain")
    assert outcome.exit_code == 1
    assert outcome.stderr == ""
    lines = re.sub(r"register, [\d.]+ s", "register, 0 s", outcome.stdout).splitlines()
    opening = [
        f"invalid at {tmp_path / 'history.jsonl'}:8: stale read",
        "read returned 1 (line 8), but write 2 (line 4) had overwritten that value before the read began (line 7)",
    ]
    assert lines[:2] == opening
    assert lines[-4:] == [
        "Checked: 4 operations, model register, 0 s. There may be further violations.",
        "",
        *opening,
    ]
    assert lines[2:-4] == [
        "  lines 1 and 2 (operation 0): write 1",
        "  lines 3 and 4 (operation 2): write 2",
        "  lines 7 and 8 (operation 6): read 1",
        "conflicting operations:",
        "",
        "              0.000000000 s                                  0.000000008 s",
        "#0 process 0  |======|",
        "#2 process 0                 |======|",
        "#6 process 0                                               |======|",
        "",
        "#0 process 0, 0.000000000 s to 0.000000001 s (1 ns)",
        "    write 1",
        "    a later operation saw this update",
        "#2 process 0, 0.000000002 s to 0.000000003 s (1 ns)",
        "    write 2",
        "#6 process 0, 0.000000006 s to 0.000000007 s (1 ns)",
        "    read 1",
        "#0 returned 1 ns before #2 was called.",
        "#2 returned 3 ns before #6 was called.",
    ]


def test_a_report_is_written(run: Run, tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    outcome = run(history(tmp_path, 2, 1), "--model", "register", "--html", page, "--json")
    assert outcome.exit_code == 1
    assert only_object(outcome)["verdict"] == "invalid"
    assert "Violation" in page.read_text()
    assert run(history(tmp_path, 2), "--model", "register", "--html", page).exit_code == 0
    assert "Valid: " in page.read_text()


def test_a_report_that_cannot_be_written_gives_no_verdict(run: Run, tmp_path: Path) -> None:
    page = tmp_path / "nowhere" / "report.html"
    outcome = run(history(tmp_path, 2, 1), "--model", "register", "--html", page, "--json")
    assert outcome.exit_code == 2
    assert only_object(outcome)["verdict"] == "invalid", "the verdict is still printed"
    assert f"error: the report cannot be written to {page}: No such file or directory" in outcome.stderr
    assert "Traceback" not in outcome.output


def test_the_deadline_gives_unknown(run: Run, tmp_path: Path) -> None:
    outcome = run(history(tmp_path, 2), "--model", "register", "--deadline", "0", "--json")
    assert outcome.exit_code == 3
    assert only_object(outcome)["verdict"] == "unknown"
    assert "the deadline of 0 s" in only_object(outcome)["progress"]


FAULT = '{"index":0,"time":0,"process":"nemesis","type":"info","f":"kill","value":null}\n'


@pytest.mark.parametrize("text", [FAULT, "[]\n"])
def test_a_history_with_nothing_to_check_is_unknown_with_one_reason(run: Run, tmp_path: Path, text: str) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    outcome = run(path, "--model", "register", "--json")
    assert outcome.exit_code == 3
    assert only_object(outcome)["progress"] == "nothing to check: the history has no operations"
    assert outcome.stderr.count("nothing to check: the history has no operations") == 1


@pytest.mark.long
@pytest.mark.parametrize("as_json", [True, False])
@pytest.mark.parametrize(
    ("text", "arguments", "message"),
    [
        (None, ["--model", "register"], "cannot be read: No such file"),
        ("{}\n", ["--model", "register"], "history.jsonl, line 1: the record has no 'process'"),
        ("?\n", ["--model", "register"], "not recognised as any of the formats"),
        ("?\n", ["--model", "register", "--format", "xml"], "unknown format 'xml'"),
        ("{}\n", ["--model", "nonesuch"], "Known models: "),
        ("[]\n", [], "no model was given"),
    ],
)
def test_unusable_input_is_a_usage_error(
    run: Run, tmp_path: Path, text: str | None, arguments: list[str], message: str, as_json: bool
) -> None:
    path = tmp_path / "history.jsonl"
    if text is not None:
        path.write_text(text)
    outcome = run(path, *arguments, *(["--json"] if as_json else []))
    assert outcome.exit_code == 2
    assert message in outcome.stderr
    assert "Traceback" not in outcome.output
    if as_json:
        assert message in only_object(outcome)["error"]
    else:
        assert outcome.stdout == ""


def test_history_of_another_model_names_the_file(run: Run, tmp_path: Path) -> None:
    outcome = run(history(tmp_path, 2), "--model", "kv", "--json")
    assert outcome.exit_code == 2
    assert only_object(outcome)["error"].startswith(
        f"{tmp_path / 'history.jsonl'}, line 1: operation 0: 'write' is not supported"
    )


class Crashing(Model[int]):
    name = "crashing"

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        raise ZeroDivisionError("oh")


def test_a_model_that_crashes_is_unknown(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(models.BUILT_IN, "crashing", lambda: Crashing)
    outcome = run(history(tmp_path, 2), "--model", "crashing", "--json")
    assert outcome.exit_code == 3
    assert only_object(outcome)["reason"].startswith(
        "the model 'crashing' failed on this history: ZeroDivisionError: oh (in step, line "
    )
    assert "Traceback" not in outcome.output


def test_the_report_names_a_crash_of_the_model(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(models.BUILT_IN, "crashing", lambda: Crashing)
    outcome = run(history(tmp_path, 2), "--model", "crashing", "--html", tmp_path / "report.html")
    assert outcome.exit_code == 3
    assert "The model &#x27;crashing&#x27; failed on this history" in (tmp_path / "report.html").read_text()


@pytest.fixture(params=["typer", "argparse"])
def run_entry_point(request: pytest.FixtureRequest, run: Run, capfd: pytest.CaptureFixture[str]) -> Callable[..., Any]:
    """Run the command through either entry point, and return its exit code, stdout and stderr."""

    def invoke(*arguments: object) -> tuple[int, str, str]:
        if request.param == "typer":
            outcome = run(*arguments)
            return outcome.exit_code, outcome.stdout, outcome.stderr
        try:
            code = main([str(argument) for argument in arguments])
        except SystemExit as refused:
            code = int(refused.code or 0)
        message = capfd.readouterr()
        return code, message.out, message.err

    return invoke


def keyed_history(tmp_path: Path) -> Path:
    """Two registers; what is read of "b" was never written to it."""
    calls = [("a", "write", 1), ("b", "write", 2), ("a", "read", 1), ("b", "read", 1)]
    operations = [{"process": 0, "f": f, "key": key, "of": value} for key, f, value in calls]
    lines = []
    for n, op in enumerate(operations):
        requested = {"key": op["key"], **({"value": op["of"]} if op["f"] == "write" else {})}
        common = {"process": 0, "f": op["f"]}
        lines.append({"index": 2 * n, "time": 2 * n, "type": "invoke", "value": requested, **common})
        lines.append({"index": 2 * n + 1, "time": 2 * n + 1, "type": "ok", "value": op["of"], **common})
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return path


def test_both_entry_points_give_the_same_output(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    path = keyed_history(tmp_path)
    code, reported, message = run_entry_point(path, "--model", "register", "--partition", "key", "--json", "--explain")
    assert code == 1
    found = json.loads(reported)
    assert (found["verdict"], found["partition"], found["partitions"], found["where"]) == (
        "invalid",
        "key",
        2,
        "key 'b'",
    )
    assert set(found["core"]) <= {2, 6}
    assert 6 in found["core"]
    assert message.splitlines()[1].startswith("in key 'b': ")
    assert run_entry_point(path, "--model", "register", "--partition", "nonesuch")[0] == 2
    assert run_entry_point(path, "--model", "register", "--deadline", "-1")[0] == 2
    assert run_entry_point(path, "--nonesuch")[0] == 2
    assert run_entry_point(path, "--model", "register", "--partition", "key", "--deadline", "0")[0] == 3


def test_the_report_of_a_split_history_reports_how_to_check_it(
    run_entry_point: Callable[..., Any], tmp_path: Path
) -> None:
    page = tmp_path / "report.html"
    assert run_entry_point(keyed_history(tmp_path), "--model", "register", "--partition", "key", "--html", page)[0] == 1
    text = page.read_text()
    assert "key &#x27;b&#x27;" in text
    (command,) = re.findall(r'<code id="command">([^<]*)</code>', text)
    assert command.endswith(" --partition key contradiction.jsonl --model register --explain")
    (lines,) = re.findall(r'<pre id="history">([^<]*)</pre>', text)
    again = tmp_path / "contradiction.jsonl"
    again.write_text(html.unescape(lines))
    assert run_entry_point(again, "--model", "register", "--partition", "key")[0] == 1


def test_a_report_needs_a_writable_path(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    code, reported, message = run_entry_point(history(tmp_path, 2), "--model", "register", "--html", tmp_path)
    assert code == 2
    assert reported.startswith("valid")
    assert f"error: the report cannot be written to {tmp_path}: " in message
    message = run_entry_point(history(tmp_path, 2), "--model", "register", "--html", ".")[2]
    assert "error: the report cannot be written to .: Is a directory" in message


def test_a_report_replaces_files_only(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    """Not the link that leads to one, and not a pipe or a device: with the right to, ``/dev/null`` would be a page."""
    page, link, pipe = tmp_path / "of-today.html", tmp_path / "latest.html", tmp_path / "pipe"
    page.write_text("of yesterday")
    link.symlink_to(page)
    assert run_entry_point(history(tmp_path, 2), "--model", "register", "--html", link)[0] == 0
    assert link.is_symlink()
    assert "Valid: " in page.read_text()

    os.mkfifo(pipe)
    reported: list[str] = []
    reader = threading.Thread(target=lambda: reported.append(pipe.read_text()), daemon=True)
    reader.start()
    assert run_entry_point(history(tmp_path, 2), "--model", "register", "--html", pipe)[0] == 0
    assert pipe.is_fifo()
    reader.join()
    assert reported == [page.read_text()]


def test_a_history_without_times_is_drawn_in_records(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    path, page = tmp_path / "history.edn", tmp_path / "report.html"
    path.write_text(
        "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write :value 1}\n"
        "{:process 0 :type :invoke :f :read :value nil}\n{:process 0 :type :ok :f :read :value 2}\n"
    )
    code, reported, _ = run_entry_point(path, "--model", "register", "--explain", "--html", page)
    assert code == 1
    assert "#2 process 0, record 2 to record 3 (1 record)" in reported
    assert " ns" not in reported
    assert '"tick_ns":0' in page.read_text()


def test_following_ends_at_the_mark(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    path = history(tmp_path, 2)
    with path.open("a") as file:
        file.write('{"index":9,"time":9,"process":"cluster","type":"info","f":"end-of-run","value":null}\n')
    page = tmp_path / "report.html"
    code, reported, message = run_entry_point(path, "--model", "register", "--follow", "--json", "--html", page)
    assert (code, json.loads(reported)["followed_to"]) == (0, "end-of-run")
    assert "Valid: the history is linearizable." in page.read_text()
    assert message.startswith(f"following {path}")
    assert "followed up to the end-of-run mark" in message


@pytest.mark.long
def test_an_interrupt_gives_no_verdict(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Interrupted(Crashing):
        def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
            raise KeyboardInterrupt

    monkeypatch.setitem(models.BUILT_IN, "interrupted", lambda: Interrupted)
    outcome = run(history(tmp_path, 2), "--model", "interrupted")
    assert (outcome.exit_code, outcome.stderr) == (3, "interrupted: no verdict\n")


def test_a_report_is_not_written_over_the_history(run: Run, tmp_path: Path) -> None:
    file = history(tmp_path, 2)
    recorded = file.read_text()
    link = tmp_path / "link"
    link.symlink_to(file)
    for out in (file, link):
        outcome = run(file, "--model", "register", "--html", out)
        assert (outcome.exit_code, outcome.stdout) == (2, "")
        assert "is the history itself" in outcome.stderr
    assert file.read_text() == recorded


def test_a_reply_that_the_model_does_not_know_is_rejected_by_its_line(
    run_entry_point: Callable[..., Any], tmp_path: Path
) -> None:
    path = history(tmp_path, 2)
    good = path.read_text()
    for wrong, instead, line in (('"ok", "value": 2', '"ok", "value": "full"', 4), ('"write"', '"sing"', 1)):
        path.write_text(good.replace(wrong, instead, 1 if wrong != '"write"' else -1))
        code, _, message = run_entry_point(path, "--model", "register")
        assert code == 2
        assert f"error: {path}, line {line}: operation " in message


def test_a_wrong_initial_value_is_rejected(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    code, _, message = run_entry_point(history(tmp_path, 2), "--model", "mutex", "--initial", "3")
    assert (code, message.startswith("error: a mutex cannot start with 3")) == (2, True)


def test_the_reason_is_that_every_operation_failed(run_entry_point: Callable[..., Any], tmp_path: Path) -> None:
    path = history(tmp_path)
    path.write_text(path.read_text().replace('"ok"', '"fail"'))
    code, reported, _ = run_entry_point(path, "--model", "register")
    assert code == 3
    assert "nothing to check: each of its 2 operations failed, so it certainly did not happen" in reported


def test_initial_is_suggested_only_for_a_read_before_every_write(run: Run, tmp_path: Path) -> None:
    path = history(tmp_path, 0)
    assert "--initial" not in run(path, "--model", "register").stdout
    path.write_text("".join(path.read_text().splitlines(keepends=True)[4:]))
    assert "add --initial 0" in run(path, "--model", "register").stdout
    assert run(path, "--model", "register", "--initial", "0").exit_code == 0
    assert "add --initial" not in run(path, "--model", "register", "--initial", "1").stdout


def test_a_forgotten_write_is_not_reported_to_have_been_visible(run: Run, tmp_path: Path) -> None:
    assert "the initial value null was read after 1 had" in run(history(tmp_path, None), "--model", "register").stdout


def test_ci_reports_have_the_name_of_the_command(run: Run, tmp_path: Path) -> None:
    run(history(tmp_path, 2), "--model", "register", "--markdown", tmp_path / "r.md")
    assert (tmp_path / "r.md").read_text().startswith("## telegraft check: valid")
