"""Drains of queues and stacks: examples, agreement with brute force, long histories, and the command."""

import json
import random
from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from linearizability import UNKNOWN, History, HistoryError, ModelError, Operation, Outcome, check
from linearizability.__main__ import main
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.queue import Queue
from linearizability.report import page
from telegraft.dev.sizes import sized

MODELS = ("queue", "unordered-queue", "priority-queue", "bounded-queue", "stack")

HISTORIES = sized(100, 200)


def call(index, start, end, f, value=None, output=None):
    if end is None:
        return Operation(index, index, start, None, (f, value), UNKNOWN, Outcome.UNKNOWN)
    return Operation(index, index, start, end, (f, value), output)


def filled(count):
    return [call(n, 2 * n, 2 * n + 1, "enqueue", n) for n in range(count)]


@pytest.mark.parametrize(
    ("drains", "fifo", "unordered"),
    [
        ([[0, 1, 2, 3]], "valid", "valid"),
        ([[1, 0, 2, 3]], "invalid", "valid"),
        ([[0, 2], [1, 3], None], "valid", "valid"),
        ([[2, 0], [1, 3]], "invalid", "valid"),
        ([[0, 1, 3]], "invalid", "invalid"),
        ([[0, 1], [1, 2, 3]], "invalid", "invalid"),
        ([[0, 1, 2, 3, 9]], "invalid", "invalid"),
    ],
)
def test_concurrent_drains_share_the_values(drains, fifo, unordered):
    history = filled(4) + [call(10 + n, 20 + n, 30 + n, "drain", output=values) for n, values in enumerate(drains)]
    for name, verdict in (("queue", fifo), ("unordered-queue", unordered)):
        result = check(find(name), history, allow_vacuous=True)
        assert result.verdict == verdict
        assert {op.index for op in result.core} <= {op.index for op in history}
        assert bool(result.core) == (verdict == "invalid")


def test_an_unanswered_drain_may_have_removed_values_and_a_failed_one_has_not():
    last = call(11, 30, 31, "drain", output=[2])
    unanswered = call(10, 20, None, "drain")
    failed = replace(unanswered, ret=21, outcome=Outcome.FAIL)
    assert check(find("queue"), [*filled(3), unanswered, last]).verdict == "valid"
    assert check(find("queue"), [*filled(3), failed, last]).verdict == "invalid"


def test_the_reason_names_the_drain_by_its_recorded_index():
    result = check(find("priority-queue"), [*filled(2), call(7, 20, 21, "drain", output=[1, 0])])
    assert "operation 7 returned 1" in result.reason


@pytest.mark.parametrize("name", ["queue", "unordered-queue"])
def test_the_reason_names_the_values_that_a_drain_lacks(name):
    result = check(find(name), [*filled(4), call(7, 20, 21, "drain", output=[0, 1])])
    assert result.reason.startswith("the drain of operation 7 ended without [2, 3], which nobody removed")


def test_each_key_is_drained_separately():
    history = [call(0, 0, 1, "enqueue", ["a", 5]), call(1, 2, None, "drain", ["b", None])]
    for values, verdict in (([5], "valid"), ([], "invalid")):
        drain = call(2, 4, 5, "drain", ["a", None], ["a", values])
        assert check(Keyed(find("queue"), "0"), [*history, drain]).verdict == verdict


@pytest.mark.parametrize("output", [3, "done", [0, None], {0}])
def test_a_drain_of_a_queue_returns_a_list_of_values(output):
    with pytest.raises(HistoryError, match="operation 1: drain returned"):
        check(find("queue"), [*filled(1), call(1, 5, 6, "drain", output=output)])


def test_a_drain_gets_no_verdict_without_the_built_in_check():
    class Lossy(Queue):
        def step(self, state, input, output):
            return (*super().step(state, input, output), state)

    history = [*filled(1), call(1, 5, 6, "drain", output=[0])]
    with pytest.raises(HistoryError, match="Record each dequeue"):
        check(Lossy(), history)
    assert "only the fast check" in check(find("queue"), history, fast=False).reason


def is_linearizable(name, history):
    """Try every interleaving of the single steps of all operations, on a plain list."""

    def removals(contents):
        if name == "unordered-queue":
            places = range(len(contents))
        elif name == "priority-queue":
            places = [contents.index(min(contents))] if contents else []
        else:
            places = range(len(contents))[-1:] if name == "stack" else range(len(contents))[:1]
        return [(contents[place], contents[:place] + contents[place + 1 :]) for place in places]

    def moves(op, left, contents):
        """Yield the values that the operation has yet to remove (None once it has ended), and the new contents."""
        f, value = op.input
        if value is not None:
            yield None, (*contents, value)
        elif op.output is UNKNOWN:
            yield from ((left if f == "drain" else None, rest) for _, rest in removals(contents))
        elif not left:
            yield from [] if contents else [(None, contents)]
        else:
            for taken, rest in removals(contents):
                if taken in (left if name == "unordered-queue" else left[:1]):
                    place = left.index(taken)
                    yield (left[:place] + left[place + 1 :] if f == "drain" else None), rest

    @cache
    def search(remaining, contents):
        unfinished = [op for op, left in zip(history, remaining, strict=True) if left is not None]
        if all(op.ret is None for op in unfinished):
            return True
        return any(
            search((*remaining[: op.index], left, *remaining[op.index + 1 :]), after)
            for op in unfinished
            if not any(other.precedes(op) for other in unfinished)
            for left, after in moves(op, remaining[op.index], contents)
        )

    def outputs(op):
        if op.output in (None, UNKNOWN):
            return ()
        return tuple(op.output) if op.input[0] == "drain" else (op.output,)

    return search(tuple(map(outputs, history)), ())


def drawn(rng, model):
    values = rng.sample(range(5), rng.randint(1, 4))
    if rng.random() < 0.2:
        values.append(values[0])
    calls = [(rng.randrange(8), model.puts, value, None) for value in values]
    takers = [[] for _ in range(rng.randint(1, 3))]
    for value in rng.sample(values, len(values)):
        if rng.random() < 0.9:
            rng.choice(takers).append(value)
    for number, taken in enumerate(takers):
        if number and len(taken) < 2 and rng.random() < 0.5:
            calls.append((rng.randrange(3, 12), model.takes, None, taken[0] if taken else None))
        else:
            calls.append((rng.randrange(3, 12), "drain", None, taken))
    return [
        call(index, start, None if index and rng.random() < 0.12 else start + rng.randrange(6), *rest)
        for index, (start, *rest) in enumerate(calls)
    ]


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_drains_agree_with_brute_force(name):
    rng = random.Random(3)
    model = find(name)
    seen = Counter()
    for _ in range(HISTORIES):
        history = drawn(rng, model)
        expected = "valid" if is_linearizable(name, history) else "invalid"
        assert check(model, history, allow_vacuous=True).verdict == expected, history
        seen[expected] += 1
    assert min(seen["valid"], seen["invalid"]) > HISTORIES // 5


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_long_concurrent_drains_need_no_search(name, monkeypatch):
    monkeypatch.setattr("linearizability.models.queue.drains.find_engine", None)
    rng = random.Random(4)
    model = find(name)
    count = 600
    puts = [call(n, 10 * n - rng.randrange(40), 10 * n + rng.randrange(40), model.puts, n) for n in range(count)]
    shares = [[], [], []]
    for value in reversed(range(count)) if name == "stack" else range(count):
        rng.choice(shares).append(value)

    def verdict():
        drains = [call(count + n, 10_000 + n, 20_000 + n, "drain", output=share) for n, share in enumerate(shares)]
        return check(model, puts + drains).verdict

    assert verdict() == "valid"
    shares[0].reverse()
    assert verdict() == ("valid" if name == "unordered-queue" else "invalid")
    shares[0].reverse()
    del shares[1][50]
    assert verdict() == "invalid"


@pytest.mark.parametrize("options", [["--explain"], ["--follow"]])
@pytest.mark.parametrize("name", ["unordered-queue", "bounded-queue"])
@pytest.mark.parametrize(("drained", "code"), [(["x", "y"], 0), (["y"], 1)])
def test_the_command_checks_a_drain(name, options, drained, code, tmp_path):
    calls = [("enqueue", "x", "x"), ("enqueue", "y", "y"), ("drain", None, drained), ("dequeue", None, None)]
    records = [
        {"process": 3, "type": kind, "f": f, "value": value}
        for f, request, reply in calls
        for kind, value in (("invoke", request), ("ok", reply))
    ]
    records.append({"process": "cluster", "type": "info", "f": "end-of-run"})
    file = tmp_path / "history.jsonl"
    file.write_text("".join(json.dumps(record) + "\n" for record in records))
    assert main([str(file), "--model", name, "--html", str(tmp_path / "report.html"), *options]) == code


@pytest.mark.parametrize("initial", [[7, 8], {"capacity": 2, "values": [7, 8]}])
@pytest.mark.parametrize("last", ["drain", "dequeue"])
def test_a_bounded_queue_must_not_lose_an_initial_value(initial, last):
    history = [call(0, 0, 1, "dequeue", output=7), call(1, 2, 3, last)]
    assert check(find("bounded-queue"), history, initial=initial).verdict == "invalid"


def test_more_initial_values_than_the_capacity_are_refused():
    with pytest.raises(ModelError, match="at most as many values"):
        check(find("bounded-queue"), filled(1), initial={"capacity": 1, "values": [7, 8]})


def test_the_report_of_a_violation_after_a_drain():
    history = (*filled(1), call(1, 2, 3, "drain", output=[0]), call(2, 4, 5, "dequeue", output=9))
    result = check(find("queue"), history)
    assert "never enqueued" in page.render(find("queue"), History("h", history), result)
