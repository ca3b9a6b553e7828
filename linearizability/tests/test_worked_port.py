"""Runs the guide's port of a Porcupine model."""

import random
import runpy
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from linearizability import UNKNOWN, Operation, Outcome, check, formats
from linearizability.models import find
from linearizability.report.minimal_history import to_json_lines
from linearizability.search.witness import replay_error
from linearizability.tests.support import sequential
from linearizability.tests.test_documentation import PYTHON_PAGE, code_with

MAX_CONFIGURATIONS = 20_000


@pytest.fixture(autouse=True)
def saved_example(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("streams.py").write_text(code_with("class Streams"))


def recorded(rng, calls, streams="ab"):
    """Return a correct history of overlapping calls, in which a fifth of the appends time out."""
    contents = {name: [] for name in streams}
    operations = []
    for n in range(calls):
        name = rng.choice(streams)
        op = Operation(n, n, 10 * n, 10 * n + rng.randrange(1, 40), ("read", {"stream": name}), list(contents[name]))
        if rng.random() < 0.6:
            batch = [2 * n, 2 * n + 1]
            reply = rng.choice(["ok", "ok", "busy", "error", UNKNOWN])
            contents[name] += batch[: {"ok": 2, "busy": 0}.get(reply, rng.randrange(3))]
            op = replace(op, input=("append", {"stream": name, "records": batch}), output=reply)
        operations.append(replace(op, ret=None, outcome=Outcome.UNKNOWN) if op.output is UNKNOWN else op)
    return operations


def with_late_read(operations, position, missed):
    """Return the history in which the read at this position among the reads lacks its last records, and that read."""
    read = [op for op in operations if op.input[0] == "read"][position]
    late = replace(read, output=read.output[:-missed])
    return [late if op is read else op for op in operations], late


def test_the_example_history_is_valid():
    lines = [line.strip() + "\n" for line in PYTHON_PAGE.splitlines() if line.startswith('    {"process"')]
    Path("h.jsonl").write_text("".join(lines))
    assert check(find("streams.py:Streams"), formats.read(Path("h.jsonl")).operations).verdict == "valid"


@pytest.mark.long
def test_the_hooks_decide_a_stale_read_among_dozens_of_lost_replies():
    correct = recorded(random.Random(1), 400)
    assert sum(op.outcome is Outcome.UNKNOWN for op in correct) >= 36
    wrong, stale = with_late_read(correct, -10, missed=8)

    model = find("streams.py:FastStreams")
    assert check(model, correct, max_configurations=MAX_CONFIGURATIONS).verdict == "valid"
    result = check(model, wrong, max_configurations=MAX_CONFIGURATIONS)
    assert result.verdict == "invalid"
    assert stale in result.core
    assert check(find("streams.py:Streams"), wrong, max_configurations=MAX_CONFIGURATIONS).verdict == "unknown"


@pytest.mark.parametrize("reads", [[], [("read", {"stream": "a"}, list(range(0, 14, 2)))]])
def test_the_replay_does_not_double_with_each_uncertain_append(reads):
    order = sequential([*(("append", {"stream": "a", "records": [n]}, "error") for n in range(14)), *reads])
    model = find("streams.py:FastStreams")
    model.step = Mock(wraps=model.step)
    assert replay_error(model, order, order, lambda: None) is None
    assert model.step.call_count < 200

    order.append(Operation(99, 0, 99, 99, ("read", {"stream": "a"}), [1, 0]))
    assert replay_error(model, order, order, lambda: None) is not None


@pytest.mark.long
def test_the_hooks_change_no_verdict():
    plain = find("streams.py:Streams")
    fast = find("streams.py:FastStreams")
    verdicts = set()
    for seed in range(100):
        operations = recorded(random.Random(seed), 10, streams="a")
        if any(op.input[0] == "read" for op in operations):
            operations, _ = with_late_read(operations, -1, missed=1)
        verdict = check(plain, operations, explain=False, allow_vacuous=True).verdict
        assert check(fast, operations, explain=False, allow_vacuous=True).verdict == verdict, seed
        verdicts.add(verdict)
    assert verdicts == {"valid", "invalid"}


@pytest.mark.long
def test_an_order_with_too_many_states_is_left_out_of_the_explanation(monkeypatch):
    monkeypatch.setattr("linearizability.explanation.explanation._find_core", lambda *arguments: None)
    appends = [
        Operation(n, 0, 2 * n, 2 * n + 1, ("append", {"stream": "a", "records": [n]}), "error") for n in range(12)
    ]
    read = Operation(12, 0, 30, 31, ("read", {"stream": "a"}), [1, 0])
    result = check(find("streams.py:FastStreams"), [*appends, read])
    assert read in result.core
    assert not result.explained_order


@pytest.mark.long
def test_the_script_writes_a_report_whose_command_loads_it(monkeypatch, capsys):
    wrong, _ = with_late_read(recorded(random.Random(1), 20, streams="a"), -1, missed=6)
    Path("h.jsonl").write_text(to_json_lines(wrong)[0])
    monkeypatch.setattr(sys, "argv", ["streams.py", "h.jsonl"])
    runpy.run_path("streams.py", run_name="__main__")
    assert capsys.readouterr().out.startswith("invalid ")
    assert "--model streams.py:FastStreams --explain" in Path("report.html").read_text()
