"""Every built-in model accepts an initial value."""

import json

import pytest

from linearizability import ModelError, Operation, Outcome, Verdict, check
from linearizability.__main__ import main
from linearizability.models import BUILT_IN, find
from linearizability.models.keyed import Keyed
from linearizability.models.tests.initial_values import INITIAL_VALUES
from linearizability.recording import Recording
from linearizability.search import ENGINES
from linearizability.tests.support import sequence
from linearizability.values import Keyword, Tagged


def test_every_built_in_model_takes_an_initial_value():
    assert {*INITIAL_VALUES, "unique-ids"} == set(BUILT_IN)


def test_identifiers_that_were_in_use_are_not_given_out():
    model, operations = find("unique-ids"), sequence((("generate", None), "a"))
    assert check(model, operations).verdict is Verdict.VALID
    for fast in (True, False):
        assert check(model, operations, initial=["b", "a"], fast=fast).verdict is Verdict.INVALID


@pytest.mark.parametrize("name", INITIAL_VALUES)
def test_the_initial_value_is_the_state_before_the_first_call(name):
    initial, calls = INITIAL_VALUES[name]
    model, operations = find(name), sequence(*calls)
    assert check(model, operations).verdict is Verdict.INVALID
    for engine in ENGINES:
        for fast in (True, False):
            found = check(model, operations, initial=initial, engine=engine, fast=fast)
            assert (found.verdict, found.operations) == (Verdict.VALID, len(calls))
    if name not in ("register", "cas-register"):
        with pytest.raises(ModelError, match="Give"):
            check(model, operations, initial=object())


@pytest.mark.parametrize(("key", "sent"), [("key", {"key": "x"}), ("0", ["x", None]), ("1", [None, "x"])])
def test_every_key_starts_with_the_same_value(key, sent):
    model, operations = Keyed(find("register"), key), sequence((("read", sent), None))
    reported = [Operation(0, 0, 0, 1, ("read", sent), {**sent, "value": 5} if key == "key" else [*sent])]
    assert check(model, operations, initial=5).verdict is Verdict.INVALID
    if key == "key":
        assert check(model, reported, initial=5).verdict is Verdict.VALID


def test_an_initial_value_alone_is_nothing_to_check():
    lost = Operation(3, 0, 0, None, ("write", 1), outcome=Outcome.UNKNOWN)
    for operations in ([], [lost]):
        assert check(find("register"), operations, initial=0).verdict is Verdict.UNKNOWN


def test_the_command_takes_an_initial_value(tmp_path, capsys):
    path, page = tmp_path / "history.jsonl", tmp_path / "report.html"
    lines = [("invoke", None, 0), ("ok", 0, 1), ("invoke", None, 2), ("ok", None, 3)]
    records = [{"index": n, "time": n, "process": 1, "type": t, "f": "read", "value": v} for t, v, n in lines]
    path.write_text("".join(json.dumps(record) + "\n" for record in records[:2]))
    assert main([str(path), "--model", "register"]) == 1
    assert main([str(path), "--model", "register", "--initial", "0"]) == 0
    assert main([str(path), "--model", "register", "--initial", "zero"]) == 2
    assert "--initial zero is not valid JSON" in capsys.readouterr().err
    path.write_text("".join(json.dumps(record) + "\n" for record in records))
    assert main([str(path), "--model", "register", "--initial", "0", "--explain", "--html", str(page)]) == 1
    assert "initial value, before the first call\n    write 0" in capsys.readouterr().out
    assert "write 0" in page.read_text()


def test_a_recording_takes_an_initial_value():
    for initial, is_explained in ((0, True), (None, False)):
        recording = Recording("register", names={"get": "read"}, initial=initial)
        recording.of({"x": 0}).get("x")
        assert (recording.failure() is None) is is_explained


A, B = Keyword("a"), Keyword("b")

AS_RECORDED = [
    ("register", "a", [(("read", None), A)]),
    ("register", {"1": ["b", "a"], "n": [2, 1]}, [(("read", None), {1: frozenset({A, B}), "n": (2, 1)})]),
    ("cas-register", [], [(("cas", ((), (1,))), True)]),
    ("set", ["a", [1]], [(("read", None), frozenset({A, (1,)}))]),
    ("queue", ["a", "b"], [(("dequeue", None), A), (("dequeue", None), "b")]),
    ("bounded-queue", {"capacity": 1, "values": ["a"]}, [(("dequeue", None), A)]),
    ("kv", {"a": "1", "1": "a"}, [(("get", A), "1"), (("get", 1), "a")]),
    ("kv-whole", {"a": "x"}, [(("get", A), "x")]),
    ("map", {"1": "b"}, [(("get", 1), B)]),
    ("map", {"1": [1]}, [(("get", 1), frozenset({1}))]),
    ("map", {":a": 1}, [(("get", A), 1)]),
    ("map", {"1f": "2e"}, [(("get", Tagged("uuid", "1f")), Tagged("uuid", "2e"))]),
    ("map", {"1": 5}, [(("get", 1), None), (("get", "1"), 5)]),
    ("multi-register", {"a": 0, "7": 1}, [(("txn", (("r", A, None), ("r", 7, None))), (("r", A, 0), ("r", 7, 1)))]),
    ("logs", {"a": ["b"]}, [(("read", (A, None)), (B,))]),
    ("sparse-log", [[3, "a"]], [(("read", None), ((3, A),))]),
    ("bank", {"a": 5}, [(("withdraw", {"account": A, "amount": 5}), None)]),
]


@pytest.mark.parametrize(("name", "initial", "calls"), AS_RECORDED)
def test_json_stands_for_the_keys_and_values_of_the_history(name, initial, calls):
    assert check(find(name), sequence(*calls)).verdict is Verdict.INVALID
    assert check(find(name), sequence(*calls), initial=initial).verdict is Verdict.VALID


@pytest.mark.parametrize(("initial", "read"), [([1, 2], (2, 1)), ([1], (True,)), ("1", 1), ([1, 1], frozenset({1}))])
def test_json_stands_for_no_other_value(initial, read):
    assert check(find("register"), sequence((("read", None), read)), initial=initial).verdict is Verdict.INVALID


def test_every_key_starts_with_the_same_token():
    model = Keyed(find("fenced-lock"), "0")
    for token, verdict in ((7, Verdict.VALID), (8, Verdict.INVALID)):
        assert check(model, sequence((("release", ["x", token]), True)), initial=7).verdict is verdict
