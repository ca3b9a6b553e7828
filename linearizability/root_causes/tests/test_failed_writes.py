"""Tests that a reason names the failed writes that explain a violation, and no others."""

import json
import random
from dataclasses import replace
from itertools import count

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict, check, checker
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.root_causes import trials

FAILED = object()


def calls(*steps):
    """One call after the other. A step is (f, value), with a reply or ``FAILED`` as an optional third element."""
    operations = []
    for n, (f, value, *reply) in enumerate(steps):
        op = Operation(n, n, 10 * n, 10 * n + 5, (f, value), reply[0] if reply else None)
        operations.append(replace(op, output=UNKNOWN, outcome=Outcome.FAIL) if op.output is FAILED else op)
    return operations


def named(model, operations, **options):
    result = check(find(model) if isinstance(model, str) else model, operations, **options)
    assert result.verdict is Verdict.INVALID
    assert ("recorded as failed" in result.reason) == bool(result.failed_writes)
    return sorted(op.index for op in result.failed_writes)


def move(amount):
    return {"from": "a", "to": "b", "amount": amount}


# In each history, operation 1 failed and explains the last reply, and operation 2 failed and does not.
EXPLAINED = {
    "register": [("write", 1), ("write", 2, FAILED), ("write", 3, FAILED), ("read", None, 2)],
    "cas-register": [("write", 1), ("cas", (1, 2), FAILED), ("cas", (4, 2), FAILED), ("cas", (2, 5))],
    "kv": [("put", ("k", "a")), ("append", ("k", "b"), FAILED), ("append", ("j", "b"), FAILED), ("get", "k", "ab")],
    "map": [("put", ("k", 1)), ("delete", "k", FAILED), ("delete", "j", FAILED), ("get", "k", None)],
    "set": [("add", 1), ("remove", 1, FAILED), ("add", 3, FAILED), ("read", None, [])],
    "counter": [("add", 10), ("add", 4, FAILED), ("add", 7, FAILED), ("read", None, 14)],
    "eventual-counter": [("add", 10), ("add", 4, FAILED), ("add", 7, FAILED), ("read", None, 14)],
    "counter-bounds": [("add", 10), ("add", 4, FAILED), ("add", 7, FAILED), ("read", None, 14)],
    "queue": [("enqueue", 1), ("dequeue", None, FAILED), ("enqueue", 3, FAILED), ("dequeue", None, None)],
    "stack": [("push", 1), ("push", 2, FAILED), ("push", 3, FAILED), ("pop", None, 2)],
    "unordered-queue": [("enqueue", 1), ("enqueue", 2, FAILED), ("enqueue", 3, FAILED), ("dequeue", None, 2)],
    "mutex": [("acquire", None), ("release", None, FAILED), ("acquire", None, FAILED), ("acquire", None)],
    "bank": [
        ("deposit", {"account": "a", "amount": 9}),
        ("transfer", move(2), FAILED),
        ("transfer", move(3), FAILED),
        ("read", None, {"a": 7, "b": 2}),
    ],
    "log": [("append", "a", 1), ("append", "b", FAILED), ("append", "c", FAILED), ("read", None, ["a", "b"])],
    "logs": [
        ("append", ["x", "a"], 1),
        ("append", ["x", "b"], FAILED),
        ("append", ["y", "c"], FAILED),
        ("size", ["x", None], 2),
    ],
    "sparse-log": [
        ("append", "a", 2),
        ("append", "b", FAILED),
        ("append", "c", FAILED),
        ("read", None, [[2, "a"], [5, "b"]]),
    ],
}


@pytest.mark.parametrize("model", EXPLAINED)
def test_only_the_write_that_explains_the_reply_is_named(model):
    operations = calls(*EXPLAINED[model])
    assert named(model, operations) == [1]
    assert named(model, [op for op in operations if op.index != 1]) == []


def test_a_model_with_only_init_and_step_gets_the_hint():
    class Product(Model):
        def init(self):
            return [1]  # not hashable

        def step(self, state, input, output):
            if input[0] == "times":
                return [[state[0] * input[1]]]
            return [state] if output is UNKNOWN or output == state[0] else []

    steps = [("times", 2), ("get", None, FAILED), ("times", 3, FAILED), ("times", 7, FAILED), ("times", 5, FAILED)]
    assert named(Product(), calls(*steps, ("get", None, 30))) == [2, 4]


def test_a_write_to_another_key_is_not_named():
    steps = [("write", ["x", 7], FAILED), ("write", ["y", 7], FAILED), ("read", ["x", None], ["x", 7])]
    assert named(Keyed(find("register"), "0"), calls(*steps)) == [0]
    assert named(Keyed(find("register"), "0"), calls(*steps[1:])) == []


def test_a_write_called_after_the_reply_is_not_named():
    assert named("register", calls(("read", None, 7), ("write", 7, FAILED))) == []


def test_a_late_effect_explains_an_unwritten_value_but_no_stale_read():
    result = check(find("register"), calls(("write", 7, FAILED), ("write", 1), ("read", None, 7)))
    assert "(write 7) is recorded as failed" in result.reason
    assert "after the failure was reported" in result.reason
    assert named("register", calls(("write", 7, FAILED), ("write", 7), ("write", 1), ("read", None, 7))) == []


def test_a_reply_that_a_lost_update_explains_too_gets_both_readings_and_no_combination_of_writes():
    lost = [("add", 10), ("add", -5)]
    result = check(find("counter"), calls(*lost, ("add", 5, FAILED), ("read", None, 10)))
    assert "A stale read or a lost update would give the same reply" in result.reason
    assert "same reply" not in check(find("counter"), calls(*EXPLAINED["counter"])).reason
    assert named("counter", calls(*lost, ("add", 2, FAILED), ("add", 3, FAILED), ("read", None, 10))) == []


def test_no_write_is_named_if_a_later_violation_would_remain():
    explained = [("write", 7, FAILED), ("read", None, 7)]
    assert named("register", calls(*explained, ("write", 1), ("write", 2), ("read", None, 1))) == []
    assert named("register", calls(*explained, ("write", 1), ("write", 2, FAILED), ("read", None, 2))) == [0]


@pytest.mark.parametrize("name", ["register", "counter", "eventual-counter", "counter-bounds"])
@pytest.mark.parametrize(("other_read", "expected"), [(5, [0]), (6, [])])
def test_a_write_is_named_only_if_failed_writes_could_explain_every_key(name, other_read, expected):
    f = "write" if name == "register" else "add"
    steps = [(f, ["x", 7], FAILED), ("read", ["x", None], ["x", 7])]
    steps += [(f, ["y", 5], FAILED), ("read", ["y", None], ["y", other_read])]
    assert named(Keyed(find(name), "0"), calls(*steps)) == expected


@pytest.mark.parametrize(
    ("failure", "expected"),
    [({"method": "connect"}, []), ({"error": "unreachable"}, []), ({"method": "ask", "error": "not done"}, [0])],
)
def test_a_call_for_which_the_harness_got_no_connection_is_not_named(failure, expected):
    write, read = calls(("write", 7, FAILED), ("read", None, 7))
    assert named("register", [replace(write, details={"value": {"request": 7, **failure}}), read]) == expected


@pytest.mark.parametrize(("size", "is_kept"), [(1, True), (5, False)])
def test_a_clock_error_is_offered_only_if_it_could_explain_every_log(size, is_kept):
    steps = [
        ("append", ["x", "a"], 1),
        ("size", ["x", None], 0),
        ("append", ["y", "b"], 1),
        ("size", ["y", None], size),
    ]
    assert (check(find("logs"), calls(*steps)).clock_error is not None) == is_kept


@pytest.mark.parametrize("gaps", [(10, 50, 30), (50, 10, 30), (10, 30, 50)])
def test_the_clock_error_is_that_of_the_log_which_needs_the_most(gaps):
    operations = []
    for number, gap in enumerate(gaps):
        start = 1000 * number
        append, size = calls(("append", [number, "a"], 1), ("size", [number, None], 0))
        operations.append(replace(append, index=2 * number, call=start, ret=start + 1))
        operations.append(replace(size, index=2 * number + 1, call=start + 1 + gap, ret=start + 100))
    assert check(find("logs"), operations).clock_error == 25


@pytest.mark.long
def test_one_read_may_show_many_failed_writes():
    adds = [("add", n, FAILED) for n in range(60)]
    result = check(find("set"), calls(*adds, ("read", None, list(range(0, 60, 2)))))
    assert sorted(op.index for op in result.failed_writes) == list(range(0, 60, 2))
    assert "and 27 more are recorded as failed" in result.reason


def test_a_failed_add_is_not_named_if_the_same_read_also_lost_an_element():
    assert named("set", calls(("add", 1), ("add", 2), ("add", 5, FAILED), ("read", None, [2, 5]))) == []
    assert named("set", calls(("add", 1), ("add", 2), ("remove", 5, FAILED), ("read", None, [2, 5]))) == []


def test_an_initial_value_and_malformed_failed_calls_are_no_obstacle():
    operations = calls(("add", 3, FAILED), ("frobnicate", None, FAILED), ("read", None, 8))
    assert named("counter", operations, initial=5) == [0]


@pytest.mark.long
def test_the_work_is_bounded_if_no_subset_of_many_failed_writes_helps():
    generator = random.Random(1)
    adds = [("add", 2 * generator.randrange(10**9), FAILED) for _ in range(200)]
    readings = count()  # each step of the model reads the clock
    assert named("counter", calls(*adds, ("read", None, 10**10 + 1)), deadline_s=500_000, clock=readings.__next__) == []
    assert next(readings) < 200_000


@pytest.mark.long
def test_the_verdict_stands_if_the_deadline_ends_the_search():
    operations = calls(*EXPLAINED["register"])
    outcomes = set()
    for deadline_s in range(1, 200, 3):
        result = check(find("register"), operations, deadline_s=deadline_s, clock=iter(range(10**6)).__next__)
        outcomes.add((result.verdict, len(result.failed_writes)))
    assert outcomes == {(Verdict.UNKNOWN, 0), (Verdict.INVALID, 0), (Verdict.INVALID, 1)}


@pytest.mark.parametrize("options", [(), ("--follow",)])
def test_the_command_shows_the_write_in_every_form(run, tmp_path, options):
    records = [
        (0, "invoke", "write", "<b>"),
        (0, "fail", "write", "<b>"),
        (1, "invoke", "read", None),
        (1, "ok", "read", "<b>"),
    ]
    path = tmp_path / "h.jsonl"
    path.write_text(
        "".join(json.dumps(dict(zip(("process", "type", "f", "value"), r, strict=True))) + "\n" for r in records)
    )
    done = run(path, "--model", "register", "--json", "--explain", "--html", tmp_path / "r.html", *options)
    assert json.loads(done.stdout)["failed_writes"] == [0]
    assert "    write '<b>'\n    recorded as failed" in done.stderr
    page = (tmp_path / "r.html").read_text()
    assert '<g class="operation fail" id="core-0">' in page
    assert "(write &#x27;&lt;b&gt;&#x27;) is recorded as failed" in page


@pytest.mark.long
@pytest.mark.parametrize(("moved", "is_explained"), [(7, True), (6, False)])
def test_the_trials_on_a_searched_history_cost_a_few_checks(monkeypatch, moved, is_explained):
    monkeypatch.setattr(trials, "MIN_WORK", 0)
    monkeypatch.setattr(trials, "MIN_CONFIGURATIONS", 0)
    steps = [("deposit", {"account": "a", "amount": 1_000})]
    for n in range(1, 300):
        steps += [
            ("transfer", move(1)),
            ("transfer", move(2_000 + n), FAILED),
            ("read", None, {"a": 1_000 - n, "b": n}),
        ]
    steps += [("transfer", move(7), FAILED), ("read", None, {"a": 694, "b": 299 + moved})]
    operations = calls(*steps)

    checked = []
    run_trial = checker.run_trial
    monkeypatch.setattr(
        checker, "run_trial", lambda *given, **options: checked.append(1) or run_trial(*given, **options)
    )
    assert named("bank", operations) == ([len(steps) - 2] if is_explained else [])
    assert len(checked) <= 5
