"""Tests that ``--initial`` is suggested with a value that helps, and only then."""

from __future__ import annotations

import json
import random
import shlex
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Model, Operation, Outcome, Verdict, check
from linearizability.initial_hint import suggest_initial
from linearizability.models import BUILT_IN, find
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


DEQUEUES = [("enqueue", 9, None), ("dequeue", None, 1), ("dequeue", None, 2), ("dequeue", None, 9)]
STRINGS = [("append", ("k", "c"), None), ("get", "k", "abc"), ("get", "j", "z")], {"k": "ab", "j": "z"}
LOCK = [("release", 4, True), ("acquire", None, 5)], 4
LOGS = [("append", ["x", "b"], 2), ("read", ["x", None], ["a", "b"])], {"x": ["a"]}

STARTED_FULL = {
    "register": ([("read", None, Keyword("a")), ("write", 1, None)], "a"),
    "cas-register": ([("cas", (0, 1), None), ("read", None, 1)], 0),
    "kv": STRINGS,
    "kv-whole": STRINGS,
    "map": ([("get", 1, [5]), ("put", (2, 3), None), ("get", 2, 3), ("cas", (3, (7, 8)), None)], {"1": [5], "3": 7}),
    "multi-register": ([("txn", [["r", "x", None], ["w", "x", 2]], [["r", "x", 1], ["w", "x", 2]])], {"x": 1}),
    "counter": ([("add", 2, None), ("read", None, 12)], 10),
    "bank": ([move("a", "b", 5), ("read", None, {"a": 25, "b": 45})], {"a": 30, "b": 40}),
    "set": ([("add", 1, None), ("remove", 4, True), ("contains", 3, True), ("read", None, [1, 2, 3])], [2, 3, 4]),
    "queue": (DEQUEUES, [1, 2]),
    "bounded-queue": (DEQUEUES, [1, 2]),
    "priority-queue": (DEQUEUES, [1, 2]),
    "unordered-queue": (DEQUEUES, [1, 2]),
    "stack": ([("pop", None, 2), ("pop", None, 1)], [1, 2]),
    "mutex": ([("release", None, None), ("acquire", None, None)], True),
    "fenced-lock": LOCK,
    "lease": LOCK,
    "log": ([("append", "c", 3), ("read", 2, ["b", "c"])], ["unseen 1", "b"]),
    "logs": LOGS,
    "joined-logs": LOGS,
    "sparse-log": ([("append", "b", 9), ("read", None, [[4, "a"], [9, "b"]])], [[4, "a"]]),
    "group-log": ([("append", ["ann", "m"], 3)], [["join", "ann", "unseen 1"], ["append", "ann", "unseen 2"]]),
}


@pytest.mark.parametrize("name", STARTED_FULL)
def test_the_suggested_value_makes_the_history_valid(name):
    steps, expected = STARTED_FULL[name]
    result = hinted(name, sequential(steps))
    assert result.suggested_initial == expected
    assert check(find(name), sequential(steps), initial=expected).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("name", "replies", "step", "expected"),
    [
        ("register", "", ("read", None, []), []),
        ("register", "", ("read", None, False), False),
        ("counter", "new-value", ("add", 1, 8), 7),
        ("map", "old-value", ("put", ("k", 1), 8), {"k": 8}),
        ("map", "", ("delete", "k", True), {"k": "unseen"}),
        ("log", "", ("contains", "q", True), ["q"]),
        ("joined-logs", "", ("sizes", ["x"], {"x": 1}), {"x": ["unseen 1"]}),
    ],
)
def test_any_reply_may_reveal_the_value(name, replies, step, expected):
    assert hinted(find(name, replies=replies), sequential([step])).suggested_initial == expected


def test_register_transactions_get_the_value_at_a_weaker_level_too():
    steps, expected = STARTED_FULL["multi-register"]
    assert hinted(find("multi-register", level="read-committed"), sequential(steps)).suggested_initial == expected


def test_every_model_that_an_initial_value_can_help_has_a_case():
    takes_initial = {name for name in BUILT_IN if type(find(name)).beginning is not Model.beginning}
    assert takes_initial - STARTED_FULL.keys() == {"unique-ids"}  # identifiers in use only add conflicts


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
    operations = sequential([("cas", ["x", [3, 1]], None), ("cas", ["y", [4, 1]], None)])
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


@pytest.mark.parametrize("start", [[100, 0, 0, 0], [25, 25, 25, 25], [10, 40, 20, 30]])
def test_a_bank_whose_first_read_follows_concurrent_and_unknown_transfers(start):
    generator = random.Random(3)
    balances = dict(enumerate(start))
    operations = []
    for n in range(30):
        source, target = generator.sample(range(4), 2)
        amount = min(balances[source], 3)
        f, value, _ = move(source, target, amount)
        op = Operation(n, n, 10 * n, 10 * n + 25, (f, value), None)
        operations.append(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) if n in (5, 9) else op)
        if n != 5:
            balances[source] -= amount
            balances[target] += amount
    operations.append(Operation(30, 30, 295, 400, ("read", None), balances))

    suggested = hinted("bank", operations).suggested_initial
    assert check(find("bank"), operations, initial=suggested).verdict is Verdict.VALID


def test_a_bank_without_reads_gets_the_least_balances():
    assert hinted("bank", sequential([move("a", "b", 5), move("b", "c", 7)])).suggested_initial == {"a": 5, "b": 2}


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


@pytest.mark.parametrize(("name", "expected"), [("queue", [7, 8]), ("stack", [8, 7])])
def test_a_drain_shows_initial_values(name, expected):
    assert hinted(name, sequential([("drain", None, [7, 8])])).suggested_initial == expected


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
