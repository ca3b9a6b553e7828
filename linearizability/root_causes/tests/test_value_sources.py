"""Tests that the picture of a stale read includes the write that it saw."""

import json
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Outcome, check
from linearizability.explanation import explanation, overwrites
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.online import check_scheduler
from linearizability.report import contradiction_text
from linearizability.report.minimal_history import reproduction, to_json_lines
from linearizability.tests.support import sequential


def updates(f, *values):
    return [(f, value, None) for value in values]


def txn(*step):
    return "txn", [list(step)], [list(step)]


PUTS = [*updates("put", ["j", "b"], ["k", "b"], ["k", "c"], ["j", "b"]), ("get", "k", "b")]
DEPOSITS = updates("deposit", *({"account": "a", "amount": amount} for amount in (1, 2, 4)))

# The last reply shows the result of operation 1.
STALE = [
    ("register", [*updates("write", 1, 2, 3), ("read", None, 2)]),
    ("register", [*updates("write", 2, 2, 3), ("read", None, 2)]),
    ("cas-register", [("write", 1, None), ("cas", [1, 2], None), ("write", 3, None), ("read", None, 2)]),
    ("cas-register", [*updates("write", 1, 2, 3), ("cas", [2, 4], None)]),
    ("kv", PUTS),
    ("kv-whole", PUTS),
    ("map", PUTS),
    ("map", [("put", ["k", 1], None), ("delete", "k", True), ("put", ["k", 2], None), ("get", "k", None)]),
    ("kv", [*updates("append", ["k", "a"], ["k", "b"], ["k", "c"]), ("get", "k", "ab")]),
    ("multi-register", [txn("w", "x", 1), txn("w", "x", 2), txn("w", "x", 3), txn("r", "x", 2)]),
    ("counter", [*updates("add", 1, 2, 4), ("read", None, 3)]),
    ("bank", [*DEPOSITS, ("read", None, {"a": 3})]),
    ("set", [*updates("add", 1, 2), ("remove", 2, None), ("contains", 2, True)]),
    ("set", [*updates("add", 1, 2), ("remove", 2, None), ("read", None, [1, 2])]),
    ("stack", [*updates("push", 1, 2), ("pop", None, 2), ("peek", None, 2)]),
]


@pytest.mark.parametrize(("name", "steps"), STALE)
def test_the_write_that_a_stale_reply_saw_is_drawn_and_reproduced(name, steps):
    model = find(name)
    history = History("h", tuple(sequential(steps)))
    result = check(model, history.operations)
    assert [op.index for op in (*result.core, *result.sources)].count(1) == 1
    assert any(line.startswith("#1 ") for line in contradiction_text(model, history, result))

    minimal = reproduction(model, history, result)
    records = map(json.loads, minimal.lines.splitlines())
    assert 1 in [record.get("was", record["index"]) for record in records if record["type"] == "invoke"]
    assert minimal.is_same


def test_the_source_is_of_the_same_key_and_stays_out_of_the_minimal_core():
    steps = [*updates("write", ["x", 2], ["y", 2], ["x", 3]), ("read", ["x", None], ["x", 2])]
    result = check(Keyed(find("register"), "0"), sequential(steps))
    assert [op.index for op in result.core] == [2, 3]
    assert result.core_is_minimal
    assert "Operation 3 returned the value of operation 0 " in result.reason


def test_an_initial_value_is_a_source():
    result = check(find("register"), sequential([("write", 1, None), ("read", None, 7)]), initial=7)
    assert [op.input for op in result.sources] == [("write", 7)]
    assert result.reason.endswith("Operation 1 returned the initial value, which operation 0 had overwritten")


def test_a_value_that_is_written_only_later_has_no_source():
    assert not check(find("register"), sequential([("read", None, 7), *updates("write", 7, 7)])).sources


def test_a_compare_and_set_that_keeps_the_value_is_no_source():
    assert not check(find("cas-register"), sequential([("cas", [7, 7], UNKNOWN), ("read", None, 7)])).sources


def test_an_overwriting_write_without_a_reply_is_preferred_to_an_older_one_of_its_value():
    operations = sequential([*updates("write", 3, 2, 3), ("read", None, 3), ("read", None, 2)])
    operations[2] = replace(operations[2], ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    assert [op.index for op in check(find("register"), operations).sources] == [1, 2]


def test_a_long_register_is_explained_by_its_recent_past_with_an_older_source(monkeypatch):
    monkeypatch.setattr(explanation, "MAX_OPERATIONS_FOR_STATES", 10)
    monkeypatch.setattr(overwrites, "RECENT_OPERATIONS", 3)
    result = check(find("register"), sequential([*updates("write", 7, *[1, 2] * 10), ("read", None, 7)]))
    assert [op.index for op in (*result.sources, *result.core)] == [0, 20, 21]
    assert result.states == (2,)
    assert not result.explained_order


@pytest.mark.parametrize("max_rechecked", [0, 100])
def test_following_names_the_source_once(run, tmp_path, monkeypatch, max_rechecked):
    monkeypatch.setattr(check_scheduler, "MAX_RECHECK_OPERATIONS", max_rechecked)
    path = tmp_path / "h.jsonl"
    path.write_text(to_json_lines(sequential([*PUTS, *PUTS]))[0])
    reported = json.loads(run(path, "--model", "kv", "--follow", "--json").stdout)
    assert reported["sources"] == [2]
    assert reported["reason"].count("returned the value of") == 1
