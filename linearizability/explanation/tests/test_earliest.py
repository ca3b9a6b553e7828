"""An invalid history with several keys is reported by its earliest violation, at a bounded cost."""

import random
from dataclasses import replace
from itertools import count

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict, check
from linearizability.explanation import earliest
from linearizability.fast_check import FastResult
from linearizability.history import history_prefix
from linearizability.models import find
from linearizability.models.keyed import STORES, Keyed
from linearizability.report.headline import invalid_partition
from linearizability.tests.brute_force import all_partitions_explainable
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.support import long_except, sequential

ROUNDS = 25

MODES = [{}, {"fast": False}, {"fast": False, "engine": "wing-gong-lowe"}]


def first_invalid_instant(model, operations):
    instants = sorted({op.ret for op in operations if op.outcome is Outcome.OK})
    return next((at for at in instants if not all_partitions_explainable(model, history_prefix(operations, at))), None)


def with_keys(*steps):
    """One call after the other. A step is a key, an operation, its value and its reply."""
    operations = sequential([step[1:] for step in steps])
    return [replace(op, key=step[0]) for op, step in zip(operations, steps, strict=True)]


@pytest.mark.parametrize("name", long_except("register", [name for name in SUBJECTS if name not in STORES]))
def test_the_reported_key_is_the_first_to_become_invalid(name):
    rng = random.Random(1)
    subject = SUBJECTS[name]
    model = Keyed(subject.model(), "key")
    contested = 0
    for _ in range(ROUNDS):
        by_key = [[op for op in draw(rng, subject, most=5) if op.outcome is not Outcome.FAIL] for _ in range(5)]
        instants = {key: first_invalid_instant(subject.model(), own) for key, own in enumerate(by_key)}
        instants = {key: at for key, at in instants.items() if at is not None}
        if len(set(instants.values())) < 2:
            continue

        contested += 1
        operations = [
            replace(op, index=10 * key + op.index, process=10 * key + op.process, key=key)
            for key, own in enumerate(by_key)
            for op in own
        ]
        for mode in MODES:
            result = check(model, operations, **mode)
            (key,) = {op.index // 10 for op in result.invalid_partition}
            assert instants.get(key) == min(instants.values()), (mode, operations)
            assert invalid_partition(model, result).startswith(f"key {key}")
            assert {op.index // 10 for op in result.core} <= {key}
    assert contested


@pytest.mark.parametrize(
    ("name", "wrong"), [("eventual-counter", 9), ("counter-bounds", 9), ("eventual-set", [9]), ("counter", 9)]
)
def test_a_key_that_is_used_first_but_fails_later_does_not_lead(name, wrong):
    steps = [(key, "add", 1, None) for key in "abc"] + [(key, "read", None, wrong) for key in "bca"]
    result = check(Keyed(find(name), "key"), with_keys(*steps))
    assert [op.index for op in result.core][-1] == result.offending.index == 3


def test_the_earliest_violation_is_described_with_the_later_calls_of_its_key():
    steps = [("a", "push", 5, None), ("b", "pop", None, 1), ("b", "push", 1, None), ("a", "pop", None, 9)]
    assert check(Keyed(find("stack"), "key"), with_keys(*steps)).reason == "the value 1 was popped before it was pushed"


@pytest.mark.parametrize(("name", "slow", "quick"), [("eventual-counter", 8, 9), ("eventual-set", [8], [9])])
def test_of_overlapping_wrong_reads_the_first_to_return_leads(name, slow, quick):
    add, first, second = sequential([("add", 1, None), ("read", None, slow), ("read", None, quick)])
    assert check(find(name), [add, replace(first, process=1, ret=99), second]).offending.index == second.index


def test_each_further_class_is_shown_by_its_earliest_example():
    steps = [(key, "add", 1, None) for key in "abc"]
    steps += [("a", "read", None, [1, 1]), ("c", "read", None, [1, 9]), ("b", "read", None, [1, 9])]
    result = check(Keyed(find("eventual-set"), "key"), with_keys(*steps))
    assert [(each.anomaly, each.core[-1].index) for each in result.examples] == [
        ("duplicate-element", 3),
        ("phantom", 4),
    ]


@pytest.mark.parametrize("name", STORES)
def test_a_store_leads_with_the_key_that_failed_first(name):
    steps = [("put", (key, "a"), None) for key in "xy"] + [("get", key, "b") for key in "yx"]
    assert check(find(name), sequential(steps)).offending.index == 2


def test_joined_logs_lead_with_the_log_that_failed_first():
    steps = [("append", [log, "m"], 1) for log in "xy"] + [("size", [log, None], 0) for log in "yx"]
    assert check(find("joined-logs"), sequential(steps)).reason.startswith("in log 'y'")


@pytest.mark.parametrize(("first", "second"), [((5, 9), (0, 9)), ((5, 9), (5, 9))], ids=["other-class", "same-class"])
def test_kafka_leads_with_the_key_that_failed_first(first, second):
    def poll(key, offset, message):
        return "poll", [["poll"]], [["poll", {key: [[offset, message]]}]]

    sends = [("send", [["send", key, 1]], [["send", key, [0, 1]]]) for key in "xy"]
    *earlier, slow, quick = sequential([*sends, poll("x", *second), poll("y", *first)])
    assert check(find("kafka"), [*earlier, replace(slow, process=1, ret=99), quick]).offending.index == quick.index


class Sum(Model):
    """A counter without a fast check or a monitor, which counts its steps."""

    steps = 0

    def init(self):
        return 0

    def step(self, state, input, output):
        self.steps += 1
        if input[0] == "add":
            return [state + input[1]]
        if input[0] != "read":
            raise ValueError("no such operation")
        return [state] if output is UNKNOWN or output == state else []


def hard_key(key, first_index):
    """No subset of forty even amounts is odd, but only trying them all shows that."""
    adds = [(("add", 2 ** (n + 1)), UNKNOWN, None, Outcome.UNKNOWN) for n in range(40)]
    calls = [*adds, (("read", None), 1, 5, Outcome.OK)]
    return [
        Operation(first_index + n, first_index + n, 1, ret, input, output, outcome, key=key)
        for n, (input, output, ret, outcome) in enumerate(calls)
    ]


def wrong_read(key, index, call, ret):
    return Operation(index, index, call, ret, ("read", None), 7, key=key)


@pytest.mark.long
def test_hard_keys_neither_hold_up_the_verdict_nor_hide_an_easy_earlier_violation(monkeypatch):
    monkeypatch.setattr(earliest, "SPARE_MOVES", 5_000)
    hard = [op for key in range(1, 11) for op in hard_key(key, 100 * key)]
    inner = Sum()
    result = check(Keyed(inner, "key"), [wrong_read("late", 0, 0, 99), *hard, wrong_read("early", 1, 8, 9)])
    assert result.offending.index == 1
    assert inner.steps < 12_000


def test_the_monitor_refutes_an_earlier_key_that_is_hard_to_search():
    result = check(Keyed(find("counter"), "key"), [wrong_read("late", 0, 0, 99), *hard_key("hard", 100)])
    assert result.offending.index == 140
    assert result.reason.count("in key 'hard'") == 1


def test_a_fast_check_that_searches_is_given_up(monkeypatch):
    class Slow(Sum):
        def fast_check(self, operations, tick):
            for self.steps in range(10**6 if operations[0].index == 1 else 0):
                tick()
            return FastResult(Verdict.INVALID, "slow", offending=operations[0])

    monkeypatch.setattr(earliest, "SPARE_MOVES", 1_000)
    inner = Slow()
    operations = [wrong_read("late", 0, 0, 99), wrong_read("hard", 1, 1, 2), wrong_read("early", 2, 3, 4)]
    assert check(Keyed(inner, "key"), operations).offending.index == 2
    assert inner.steps < 1_000


def test_a_drain_that_was_still_running_does_not_make_its_key_invalid():
    drain = Operation(1, 1, 1, 30, ("drain", None), [6], key="valid")
    enqueue = Operation(2, 2, 20, 23, ("enqueue", 6), None, key="valid")
    earlier = Operation(3, 3, 0, 1, ("dequeue", None), None, key="valid")
    wrong = Operation(0, 0, -1, 10, ("dequeue", None), 7, key="invalid")
    assert check(Keyed(find("queue"), "key"), [wrong, earlier, drain, enqueue]).offending.index == 0


def test_calls_after_the_violation_are_not_examined():
    later = [Operation(n, 1, 2 * n, 2 * n + 1, ("add", 1), None, key="other") for n in range(1, 1000)]
    inner = Sum()
    check(Keyed(inner, "key"), [wrong_read("first", 0, 0, 9), *later])
    assert inner.steps < 500


def test_an_error_in_another_key_does_not_lose_the_verdict():
    broken = Operation(1, 1, 1, 2, ("frobnicate", None), None, key="other")
    result = check(Keyed(Sum(), "key"), [wrong_read("late", 0, 0, 99), broken, wrong_read("early", 2, 3, 4)])
    assert result.offending.index == 2


@pytest.mark.long
def test_a_near_deadline_leaves_time_for_the_explanation():
    operations = [wrong_read("late", 0, 0, 99), *hard_key("hard", 100)]
    result = check(Keyed(Sum(), "key"), operations, deadline_s=2_000, clock=count().__next__)
    assert (result.verdict, result.core_is_minimal) == (Verdict.INVALID, True)
    assert result.seconds < 1_500
