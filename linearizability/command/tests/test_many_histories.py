"""One command checks several histories, and reports each as if it were alone."""

import json
import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.command import one_history, runner

ALL = ["unusable", "invalid", "unknown", "valid"]
REGISTER = ["--model", "register"]


def junit_cases():
    return [(case.get("name"), case[0].tag) for case in ElementTree.parse("r.xml").iter("testcase")]


def fail_second_call(monkeypatch, owner, name, error):
    original = getattr(owner, name)
    calls = []

    def failing(*arguments, **named):
        calls.append(arguments)
        if len(calls) == 2:
            raise error
        return original(*arguments, **named)

    monkeypatch.setattr(owner, name, failing)
    monkeypatch.setattr("gc.collect", lambda: 0)  # it would scan all of pytest's objects


def test_each_history_gets_a_line_a_test_case_and_a_row(run):
    *lines, count = run(*ALL, *REGISTER, "--junit", "r.xml", "--markdown", "r.md").stdout.splitlines()
    assert [line.split()[:2] for line in lines] == [[name, f"{name}:"] for name in ALL]
    assert "not recognised" in lines[0]
    assert "nothing to check" in lines[2]
    assert count.startswith("4 histories: 1 valid, 1 invalid, 1 unknown, 1 unusable")

    assert junit_cases() == list(zip(ALL, ["error", "failure", "error", "system-out"], strict=True))
    assert "read returned 1 (line 8), but write 2 (line 4)" in Path("r.xml").read_text()
    assert re.findall(r"` telegraft check (\w+) ", Path("r.md").read_text()) == ALL
    assert re.findall(r"(\w+)\W+[\d.]+ s \|", Path("r.md").read_text()) == ALL


@pytest.mark.parametrize(
    ("names", "code"), [(ALL, 1), (["unknown", "missing", "valid"], 2), (["unknown", "valid"], 3), (["valid"] * 2, 0)]
)
def test_the_exit_code_is_the_worst_in_any_order(names, code):
    assert main([*names, *REGISTER]) == code
    assert main([names[-1], *REGISTER, *names[:-1]]) == code


def test_json_has_the_object_of_each_history_alone(capsys):
    def objects(*names):
        main([*names, "--json"])
        lines = capsys.readouterr().out.splitlines()
        return [json.loads(line) | {"seconds": 0, "total_seconds": 0} for line in lines]

    assert objects(*ALL) == [alone for name in ALL for alone in objects(name)]
    assert [each["history"] for each in objects(*ALL)] == ALL


def test_a_violation_is_explained_only_on_request(capsys, monkeypatch):
    main(["valid", "invalid", *REGISTER, "--explain"])
    assert "conflicting operations:" in capsys.readouterr().out

    monkeypatch.delattr(one_history, "text_summary")
    assert main(["valid", "invalid", *REGISTER]) == 1


@pytest.mark.parametrize("options", [[], ["--explain"]])
def test_warnings_follow_the_line_of_their_history(options, capsys):
    Path("warned").write_text(
        "{:process 0 :type :invoke :f :add :value 1}\n{:process 0 :type :ok :f :add :value 1 :by 7}\n"
    )
    main(["warned", "unknown", "--model", "counter", *options])
    assert capsys.readouterr().out.splitlines()[1].lstrip().startswith("warning: ")


def test_a_name_with_control_characters_stays_on_its_line(capsys):
    main(["a\nvalid\x1b[2K\udcff<", "valid", "--junit", "r.xml"])
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 3
    assert lines[0].startswith(r"unusable a\nvalid\x1b[2K\udcff<: ")
    assert len(junit_cases()) == 2


@pytest.mark.parametrize("error", [MemoryError(), SystemExit(0), RecursionError()])
def test_a_crash_on_one_history_does_not_stop_the_others(error, monkeypatch):
    fail_second_call(monkeypatch, formats, "read_stream", error)
    assert main([*["valid"] * 3, *REGISTER, "--junit", "r.xml"]) == 3
    assert [tag for _, tag in junit_cases()] == ["system-out", "error", "system-out"]


@pytest.mark.parametrize(("owner", "name"), [(formats, "read_stream"), (runner, "print_line")])
def test_an_interrupt_leaves_the_remaining_histories_unknown(owner, name, monkeypatch, capsys):
    fail_second_call(monkeypatch, owner, name, KeyboardInterrupt())
    assert main([*["valid"] * 3, *REGISTER, "--junit", "r.xml"]) == 3
    assert [tag for _, tag in junit_cases()] == ["system-out", "error", "error"]
    assert capsys.readouterr().out.endswith("3 histories: 1 valid, 2 unknown\n")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--follow"], "--follow takes one history"),
        (["--html", "r.html"], "--html takes one history"),
        (["-", "-"], "only once"),
        (["--junit", "invalid"], "is the history itself"),
    ],
)
def test_contradicting_arguments_are_rejected_before_any_check(words, message, capsys):
    assert main(["valid", "invalid", *words]) == 2
    printed = capsys.readouterr()
    assert printed.out == ""
    assert message in printed.err


@pytest.mark.parametrize("option", ["--junit", "--markdown", "--html"])
def test_a_report_option_before_a_pattern_does_not_overwrite_its_first_match(option, capsys):
    recorded = Path("invalid").read_bytes()
    assert main([option, "invalid", "valid"]) == 2
    assert "holds a history" in capsys.readouterr().err
    assert Path("invalid").read_bytes() == recorded

    for _ in range(2):  # an earlier report is replaced
        assert main([option, "report", "valid"]) == 0


def test_a_parse_error_is_the_same_without_a_model(run):
    assert run("unusable").stderr == run("unusable", *REGISTER).stderr
