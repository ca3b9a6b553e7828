"""However ``check`` ends, a crash never exits with 0 or 1, and CI gets its reports."""

import json
import resource
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.command import one_history
from linearizability.models.register import Register
from linearizability.tests.command_line import history


def failing(error):
    def fail(*args, **named):
        raise error

    return fail


def junit_tag(path):
    return ElementTree.parse(path).find("testsuite/testcase")[0].tag


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "cause"), [(MemoryError(), "out of memory"), (RecursionError("deep"), "deep"), (SystemExit(0), "Exit")]
)
@pytest.mark.parametrize(
    ("owner", "name"),
    [(formats, "read_stream"), (Register, "partition"), (one_history, "text_summary"), (one_history, "write_report")],
)
def test_a_crash_gives_no_verdict(owner, name, error, cause, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(owner, name, failing(error))
    monkeypatch.setattr("gc.collect", lambda: 0)  # it would scan all of pytest's objects
    reports = ["--html", str(tmp_path / "r.html"), "--junit", str(tmp_path / "r.xml"), "--json"]
    assert main([str(history(tmp_path, 2)), "--model", "register", *reports]) in (2, 3)
    printed = capsys.readouterr()
    assert cause in printed.err
    assert isinstance(json.loads(printed.out), dict)
    assert junit_tag(tmp_path / "r.xml") == "error"


@pytest.mark.long
def test_a_crash_while_the_package_is_imported_exits_with_3():
    program = (
        "import runpy, sys; sys.modules['linearizability.history'] = None; "
        "runpy.run_module('linearizability', run_name='__main__')"
    )
    command = [sys.executable, "-P", "-c", program]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stderr.partition(",")[0]) == (3, "error: the checker crashed")


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce the limit on address space")
def test_a_process_that_runs_out_of_memory_exits_with_3(tmp_path):
    path = tmp_path / "history.jsonl"
    record = json.dumps({"process": 0, "type": "invoke", "f": "write", "value": [[]] * 3_000_000})
    path.write_text(record + "\n")
    ended = subprocess.run(
        [sys.executable, "-P", "-m", "linearizability", str(path), "--model", "register"],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_AS, (120 << 20, 120 << 20)),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (ended.returncode, ended.stderr.split(": ")[:2]) == (3, ["error", "out of memory"])


@pytest.mark.parametrize(
    ("read", "options", "code", "tag"),
    [
        (2, ["--model", "register"], 0, "system-out"),
        (1, ["--model", "register"], 1, "failure"),
        (2, ["--model", "register", "--replies", "old-value"], 1, "failure"),
        (2, ["--model", "queue"], 2, "error"),
    ],
)
def test_both_entry_points_write_ci_reports(read, options, code, tag, tmp_path, run):
    junit, markdown = tmp_path / "ci" / "r.xml", tmp_path / "ci" / "r.md"
    fragment = [str(history(tmp_path, read)), *options, "--junit", str(junit), "--markdown", str(markdown)]
    for entry_point in (main, lambda fragment: run(*fragment).exit_code):
        assert entry_point(fragment) == code
        assert junit_tag(junit) == tag
        assert " ".join(options) in markdown.read_text()
        junit.unlink()
        markdown.unlink()


@pytest.mark.parametrize("option", ["--junit", "--markdown"])
def test_a_ci_report_overwrites_no_history_and_must_be_written(option, tmp_path):
    path = history(tmp_path, 2)
    recorded = path.read_bytes()
    for target in (path, tmp_path):
        assert main([str(path), "--model", "register", option, str(target)]) == 2
    assert path.read_bytes() == recorded


def edn(tmp_path, *calls):
    path = tmp_path / "history.edn"
    records = [
        f"{{:process 0, :type :{kind}, :f :{f}, :value {value}}}\n"
        for f, *values in calls
        for kind, value in zip(("invoke", "ok"), values, strict=True)
    ]
    path.write_text("".join(records) + "{:process :cluster, :type :info, :f :end-of-run}\n")
    return str(path)


def test_a_refusal_of_the_whole_history_names_a_line(tmp_path, capsys):
    assert main([edn(tmp_path, ("put", '[:k "a"]', "nil"), ("get", "[:k nil]", '""')), "--model", "kv"]) == 2
    assert "line 3: operation 2: get has the value [:k, null]" in capsys.readouterr().err


def test_warnings_are_in_the_text_and_in_json(tmp_path, capsys):
    assert main([edn(tmp_path, ("add", "1", '"v7"')), "--model", "counter", "--json"]) == 0
    printed = capsys.readouterr()
    (warning,) = json.loads(printed.out)["warnings"]
    assert f"warning: {warning}" in printed.err
