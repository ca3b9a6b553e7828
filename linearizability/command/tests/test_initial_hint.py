"""Tests that ``--initial`` is suggested with a value that helps, and only then."""

import json
import shlex
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Model, Operation, Outcome, Verdict, check
from linearizability.command import initial_hint
from linearizability.command.initial_hint import suggest_initial
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.tests.support import sequential
from linearizability.values import Keyword


def hinted(model, operations):
    model = find(model) if isinstance(model, str) else model
    result = check(model, operations)
    assert result.verdict is Verdict.INVALID
    return suggest_initial(model, History("h", tuple(operations)), result)


def move(source, target, amount):
    return "transfer", {"from": source, "to": target, "amount": amount}, None


STRINGS = [("get", "k", "ab"), ("append", ("k", "c"), None), ("get", "j", "z"), ("get", "i", "")], {"k": "ab", "j": "z"}

STARTED_FULL = {
    "register": ([("read", None, Keyword("a")), ("write", 1, None)], "a"),
    "cas-register": ([("read", None, 0), ("cas", (0, 1), None)], 0),
    "kv": STRINGS,
    "kv-whole": STRINGS,
    "map": ([("put", (2, 3), None), ("get", 1, [5]), ("get", 2, 3), ("get", 3, 7)], {"1": [5], "3": 7}),
    "multi-register": ([("txn", [["r", "x", None], ["w", "x", 2]], [["r", "x", 1], ["w", "x", 2]])], {"x": 1}),
    "counter": ([("read", None, 10), ("add", 2, None), ("read", None, 12)], 10),
    "eventual-counter": ([("read", None, 10), ("add", 2, None), ("read", None, 12)], 10),
    "bank": ([("read", None, {"a": 30, "b": 40}), move("a", "b", 5)], {"a": 30, "b": 40}),
    "set": ([("read", None, [2, 3]), ("add", 1, None), ("contains", 3, True)], [2, 3]),
    "eventual-set": ([("read", None, [2]), ("add", 1, None), ("read", None, [1, 2])], [2]),
    "log": ([("read", None, ["a"]), ("append", "c", 2)], ["a"]),
    "sparse-log": ([("read", None, [[4, "a"]]), ("append", "b", 9)], [[4, "a"]]),
}


@pytest.mark.parametrize("name", STARTED_FULL)
def test_the_suggested_value_makes_the_history_valid(name):
    steps, expected = STARTED_FULL[name]
    result = hinted(name, sequential(steps))
    assert result.suggested_initial == expected
    assert check(find(name), sequential(steps), initial=expected).verdict is Verdict.VALID


@pytest.mark.parametrize("value", [[], False, 0])
def test_a_falsy_value_is_suggested_too(value):
    assert hinted("register", sequential([("read", None, value)])).suggested_initial == value


def test_register_transactions_get_the_value_at_a_weaker_level_too():
    steps, expected = STARTED_FULL["multi-register"]
    assert hinted(find("multi-register", level="read-committed"), sequential(steps)).suggested_initial == expected


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("counter", [("add", -1, None), ("read", None, 0)]),
        ("counter", [("add", 5, None), ("add", -5, None), ("read", None, 5)]),
        ("eventual-counter", [("add", 5, None), ("add", -1, None), ("read", None, 5)]),
        ("counter-bounds", [("add", 5, None), ("read", None, 10)]),
        ("kv", [("append", ("k", "a"), None), ("get", "k", "aa")]),
        ("mutex", [("acquire", None, None), ("release", None, None), ("release", None, None)]),
        ("bank", [("deposit", {"account": "a", "amount": 5}, None), ("read", None, {"a": 10})]),
    ],
)
def test_a_lost_or_repeated_update_gets_no_hint_and_costs_no_trial(monkeypatch, name, steps):
    trials = []
    monkeypatch.setattr(initial_hint, "run_trial", lambda *given: trials.append(given))
    assert hinted(name, sequential(steps)).suggested_initial is None
    assert not trials


def test_the_hint_does_not_call_a_history_valid_whose_other_keys_it_did_not_check():
    steps = [("read", ["x", None], ["x", 3]), ("write", ["y", 1], None), ("read", ["y", None], ["y", 2])]
    (warning,) = hinted(Keyed(find("register"), "0"), sequential(steps)).warnings
    assert warning.endswith("this partition is valid; the others were not checked in full")


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("register", [("write", 1, None), ("read", None, 0)]),
        ("register", [("read", None, 5), ("read", None, 6)]),
        ("register", [("read", None, None), ("read", None, 6)]),
        ("counter", [("add", 5, None), ("read", None, 0)]),
        ("queue", [("enqueue", 1, None), ("dequeue", None, 1), ("dequeue", None, 1)]),
        ("set", [("read", None, []), ("read", None, [1])]),
        ("mutex", [("acquire", None, None), ("acquire", None, None)]),
        ("bank", [("read", None, {"a": 5}), ("read", None, {"a": 6})]),
    ],
)
def test_no_value_is_suggested_if_none_helps(name, steps):
    result = hinted(name, sequential(steps))
    assert (result.suggested_initial, result.warnings) == (None, ())


def test_a_later_violation_is_mentioned():
    result = hinted("register", sequential([("read", None, 0), ("write", 1, None), ("read", None, 0)]))
    assert result.suggested_initial == 0
    assert "another one would remain" in result.warnings[0]


@pytest.mark.parametrize(("other", "expected"), [(3, 3), (4, None), (None, None)])
def test_with_partitions_the_value_must_suit_every_key(other, expected):
    operations = sequential([("read", ["x", None], ["x", 3]), ("read", ["y", None], ["y", other])])
    assert hinted(Keyed(find("register"), "0"), operations).suggested_initial == expected


def test_a_value_that_another_key_refutes_with_its_first_update_is_not_suggested():
    operations = sequential([("read", ["x", None], ["x", 3]), ("cas", ["y", [4, 1]], None)])
    assert hinted(Keyed(find("cas-register"), "0"), operations).suggested_initial is None


def test_a_model_of_the_user_is_offered_the_impossible_reply():
    class Dial(Model):
        def init(self):
            return 0

        def beginning(self, initial, operations):
            return [(("turn", initial), None)]

        def step(self, state, input, output):
            if input[0] == "turn":
                return [state + input[1]]
            return [state] if output is UNKNOWN or output == state else []

    assert hinted(Dial(), sequential([("look", None, 6)])).suggested_initial == 6


def test_an_update_concurrent_with_the_first_read_is_no_obstacle():
    operations = [Operation(0, 0, 0, 5, ("write", 1), None), Operation(1, 1, 2, 9, ("read", None), 7)]
    assert hinted("register", operations).suggested_initial == 7


def test_the_command_gives_an_option_that_can_be_pasted(run, tmp_path):
    call = {"process": 0, "f": "read"}
    path = tmp_path / "h.jsonl"
    path.write_text(
        f"{json.dumps(call | {'type': 'invoke'})}\n{json.dumps(call | {'type': 'ok', 'value': {'o’n <i>': 4}})}\n"
    )
    done = run(path, "--model", "bank", "--json", "--html", tmp_path / "r.html")
    assert json.loads(done.stdout)["suggested_initial"] == {"o’n <i>": 4}
    assert "add --initial &#x27;{&quot;o" in (tmp_path / "r.html").read_text()

    option = done.stderr.partition(" add ")[2].partition(" to the command")[0]
    assert run(path, "--model", "bank", *shlex.split(option)).exit_code == 0


@pytest.mark.parametrize(
    ("model", "steps"),
    [
        (find("eventual-set"), [("add", 2, None), ("add", 1, None), ("read", None, [1, 2])]),
        (
            find("multi-register", level="read-committed"),
            [("txn", [step], [step]) for step in (["w", "x", 2], ["w", "y", 1], ["r", "x", 2])],
        ),
    ],
)
def test_the_value_of_a_failed_write_in_the_conflict_is_not_suggested(model, steps):
    first, *others = sequential(steps)
    failed = replace(first, output=UNKNOWN, outcome=Outcome.FAIL)
    result = check(model, [failed, *others])
    assert result.verdict is Verdict.INVALID
    assert suggest_initial(model, History("h", tuple(others), (failed,)), result).suggested_initial is None
