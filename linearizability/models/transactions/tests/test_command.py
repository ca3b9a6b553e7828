"""Runs the ``check`` command on list-append histories: its output, its errors and the guide."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from linearizability import History, check
from linearizability.command import Arguments, run
from linearizability.models import find
from linearizability.models.transactions.levels import FORBIDDEN_FROM
from linearizability.models.transactions.tests.notation import write
from linearizability.models.transactions.tests.stores import as_registers, run_store, transaction
from linearizability.report.cycle import MAX_EDGES
from linearizability.report.minimal_history import reproduction
from linearizability.tests.corpora import PROJECT
from linearizability.verdict import ExitCode

Capture = pytest.CaptureFixture[str]

APPEND, READ = [["append", "x", 1]], [["r", "x", None]]


def test_the_guide_shows_the_real_output_and_every_anomaly(tmp_path: Path, capsys: Capture) -> None:
    guide = (PROJECT / "docs/histories/transactions.md").read_text(encoding="utf-8")
    path = tmp_path / "skew.jsonl"
    path.write_text("\n".join(re.findall(r'^    ({"process".*)', guide, re.MULTILINE)))
    assert run(Arguments(path, "list-append", level="serializable")) is ExitCode.INVALID
    printed = re.sub(r"[\d.]+ s\. There", "0.00 s. There", capsys.readouterr().out).replace(str(path), path.name)
    assert [line for line in printed.splitlines() if line and f"    {line}\n" not in guide] == []
    assert run(Arguments(path, "list-append", level="snapshot-isolation")) is ExitCode.VALID
    assert "Found, but allowed by snapshot isolation: G2-item." in capsys.readouterr().out
    assert [name for name in FORBIDDEN_FROM if f"| `{name}` |" not in guide] == []


def ring(keys: list[Any]) -> list[Any]:
    """Return transactions each of which misses the append of the next."""
    return [[["r", key, None], ["append", keys[at - 1], 1]] for at, key in enumerate(keys)]


def test_the_page_draws_the_cycle_and_keeps_keys_as_text(tmp_path: Path, capsys: Capture) -> None:
    path, out = write(tmp_path / "h.jsonl", ring(["<img src=x>\x1b[2J", "y"])), tmp_path / "report.html"
    assert run(Arguments(path, "list-append", level="serializable", out=out, as_json=True)) is ExitCode.INVALID
    printed, page = capsys.readouterr(), out.read_text(encoding="utf-8")
    reported = json.loads(printed.out)
    assert (reported["level"], reported["weakest_violated"]) == ("serializable", "serializable")
    assert [(edge["source"], edge["target"], edge["kind"]) for edge in reported["cycle"]] == [
        (0, 1, "rw"),
        (1, 0, "rw"),
    ]
    drawing = page.partition('<ol class="cycle">')[2].partition("</ol>")[0]
    assert drawing.count("<li>") == drawing.count("without the 1") == 2
    assert "&lt;img src=x&gt;" in drawing
    assert "<img src=x>" not in page
    assert "\x1b" not in page + printed.err
    assert "--level serializable" in page


def test_a_long_cycle_is_drawn_in_part(tmp_path: Path, capsys: Capture) -> None:
    run(Arguments(write(tmp_path / "h.jsonl", ring(list(range(100)))), "list-append"))
    out = capsys.readouterr().out
    assert "a cycle of 100 transactions" in out
    assert out.count("| rw: ") == MAX_EDGES - 1
    assert f"{100 - MAX_EDGES + 1} edges are not shown" in out


def test_failed_transactions_reach_the_check(tmp_path: Path, capsys: Capture) -> None:
    path = write(tmp_path / "h.jsonl", [APPEND, READ], [APPEND, [["r", "x", [1]]]], ["fail", "ok"])
    assert run(Arguments(path, "list-append", out=tmp_path / "report.html")) is ExitCode.INVALID
    assert "violated by G1a" in capsys.readouterr().out
    assert "A history of 2 operations with this" in (tmp_path / "report.html").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("call", "reply", "cause"),
    [
        (7, 7, "txn has the value 7, which is not a transaction"),
        ([["r", "x"]], [["r", "x"]], "the reply has ['r', 'x'] where the call has"),
        ([["append", "x"]], [["append", "x"]], "the step ['append', 'x'] is not a list of three values"),
        ([["w", "x", 1]], [["w", "x", 1]], "the step ['w', 'x', 1] is neither append nor r"),
        (APPEND, APPEND, "it appends 1 to key 'x' as operation 0 did"),
        ([["append", "y", 1]] * 2, [["append", "y", 1]] * 2, "it appends 1 to key 'y' twice"),
        (READ, None, "the reply null does not match the call"),
        (READ, [["r", "y", []]], "the reply has ['r', 'y', []] where the call has ['r', 'x', null]"),
        ([["append", "x", 2]], [["append", "x", 3]], "the reply has ['append', 'x', 3] where the call has"),
        (READ, [["r", "x", "12"]], "the read of key 'x' returned '12', which is not a list"),
    ],
)
def test_a_malformed_transaction_is_named(call: Any, reply: Any, cause: str, tmp_path: Path, capsys: Capture) -> None:
    path = write(tmp_path / "h.jsonl", [APPEND, call], [APPEND, reply])
    assert run(Arguments(path, "list-append")) is ExitCode.USAGE
    assert f"h.jsonl, line 2: operation 1: {cause}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"level": "cursor-stability"}, "unknown level 'cursor-stability'. Known levels: read-uncommitted"),
        (
            {"level": "serializable", "model": "register"},
            "--level applies only to the models list-append and multi-register",
        ),
        ({"partition": "0"}, "--partition does not apply"),
        ({"follow": True}, "--follow checks only linearizability"),
    ],
)
def test_an_option_that_does_not_apply_is_named(options: Any, cause: str, tmp_path: Path, capsys: Capture) -> None:
    path = write(tmp_path / "h.jsonl", [APPEND, READ])
    assert run(Arguments(path, **{"model": "list-append"} | options)) is ExitCode.USAGE
    assert cause in capsys.readouterr().err


@pytest.mark.long
def test_the_output_does_not_depend_on_the_hash_seed(tmp_path: Path) -> None:
    committed = [op.output for op in run_store(2, 300, "read-committed", clients=5) if op.outcome == "ok"]
    named = [
        [[f, f"k{key}", [*map(str, value)] if f == "r" else str(value)] for f, key, value in steps]
        for steps in committed
    ]
    appended = {(key, value) for steps in named for f, key, value in steps if f == "append"}
    for step in (step for steps in named for step in steps if step[0] == "r"):
        step[2] = [value for value in step[2] if (step[1], value) in appended]
    path, outputs = write(tmp_path / "h.jsonl", named), set()
    for seed in ("1", "2"):
        command = [sys.executable, "-P", "-m", "linearizability", str(path), "--model=list-append", "--json"]
        environment = os.environ | {"PYTHONHASHSEED": seed}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert any(example["cycle"] for example in json.loads(done.stdout)["examples"])
        outputs.add(re.sub(r'seconds": [^,]+', "", done.stdout))
    assert len(outputs) == 1


@pytest.mark.parametrize(("model", "function", "value"), [("list-append", "append", [1]), ("multi-register", "w", 1)])
def test_a_read_in_a_call_may_omit_its_value(model: str, function: str, value: Any, tmp_path: Path) -> None:
    update = [[function, "x", 1]]
    path = write(
        tmp_path / "h.jsonl",
        [update, [["r", "x"]], [["r", "x"]]],
        [update, [["r", "x", value]], None],
        ["ok", "ok", "info"],
    )
    assert run(Arguments(path, model, level="serializable", out=tmp_path / "report.html")) is ExitCode.VALID


@pytest.mark.parametrize(("model", "function"), [("list-append", "append"), ("multi-register", "w")])
def test_completions_alone_are_checked_at_levels_without_real_time(model, function, tmp_path: Path, capsys) -> None:
    path, out = tmp_path / "h.jsonl", tmp_path / "report.html"
    steps = [[["r", "p", None], [function, "q", 1]], [["r", "q", None], [function, "p", 1]]]
    path.write_text("".join(json.dumps({"type": "ok", "value": value}) + "\n" for value in steps))
    assert run(Arguments(path, model, level="snapshot-isolation")) is ExitCode.VALID
    assert "durability" not in capsys.readouterr().out
    assert run(Arguments(path, model, level="serializable", out=out)) is ExitCode.INVALID
    assert "A history of 2 operations with this" in out.read_text(encoding="utf-8")
    for level in ("", "strong-session-serializable"):
        assert run(Arguments(path, model, level=level)) is ExitCode.USAGE
        assert "Give --level serializable, or record an invoke" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("convert", [list, as_registers], ids=["lists", "registers"])
@pytest.mark.parametrize("store", ["read-committed", "snapshot-isolation"])
def test_a_late_cycle_is_reproduced_by_a_few_transactions(store: str, convert: Any) -> None:
    valid = run_store(1, 400, keys=4, clients=5)
    model = find("list-append" if convert is list else "multi-register", level="serializable")
    for seed in range(5):
        # The faulty transactions also read what the valid ones left, so they do not stand alone.
        last_read = next(step for op in reversed(valid) if op.outcome == "ok" for step in op.output if step[0] == "r")
        late = [
            transaction(
                400 + op.index, [last_read, *([f, -1 - key, value] for f, key, value in op.output)], 10**9, 10**9, 0
            )
            for op in run_store(seed, 150, store, keys=4, clients=5)
            if op.outcome == "ok"
        ]
        appended = {(key, value) for op in late for f, key, value in op.output if f == "append"}
        for step in (step for op in late for step in op.output[1:] if step[0] == "r"):
            step[2] = [value for value in step[2] if (step[1], value) in appended]

        operations = convert(valid + late)
        result = check(model, operations)
        recorded = History("h", tuple(op for op in operations if op.outcome != "fail"))
        made = reproduction(model, recorded, result)
        assert (made.is_same, made.anomaly) == (True, result.anomaly)
        assert made.operations <= 2 * len(result.core)
