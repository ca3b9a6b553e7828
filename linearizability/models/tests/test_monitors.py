"""Monitors have no false positives, and find simple violations however hard the search is."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check, checker
from linearizability.models import find
from linearizability.models.counter import Counter as CounterModel
from linearizability.models.keyed import Keyed
from linearizability.models.register.last_writes_monitor import _Register
from linearizability.models.tests.monitor_support import (
    assert_no_false_alarm,
    incrementally,
    on_complete_history,
    sequential,
)
from linearizability.search.tests.comparison import MANY_HISTORIES
from linearizability.subclass_overrides import monitor_of
from linearizability.tests.histories import SUBJECTS
from linearizability.tests.support import no_tick
from telegraft.dev.sizes import sized

MONITORED = [name for name, subject in SUBJECTS.items() if monitor_of(subject.model()) is not None]


@pytest.mark.long
@pytest.mark.parametrize("name", MONITORED)
def test_monitors_reject_no_valid_history(name):
    assert_no_false_alarm(name, range(sized(150, MANY_HISTORIES // 5)))


def read(value):
    return "read", None, value


def write(value):
    return "write", value, None


def put(value, reply=None):
    return "enqueue", value, reply


DEPOSIT = ("deposit", {"account": "a", "amount": 5}, None)
MOVE = ("transfer", {"from": "a", "to": "b", "amount": 2})


@pytest.mark.parametrize(
    ("name", "calls", "core", "message"),
    [
        ("register", [write(1), read(2)], [1], "read a value that was never written"),
        ("register", [write(1), read(None)], [0, 1], "found the value of the initial state"),
        ("register", [write(1), write(2), read(2), read(1)], [0, 2, 3], "completed in between"),
        ("register", [("write", 1), write(2), read(1), write(3), read(1)], [2, 3, 4], "no other write can restore"),
        ("cas-register", [write(1), ("cas", (1, 2), True), ("cas", (1, 3), True)], [0, 1, 2], "set 1 to 3"),
        (
            "kv",
            [("put", ("k", "a"), None), ("append", ("k", "b"), None), ("get", "k", "a")],
            [1, 2],
            "does not reflect",
        ),
        ("kv", [("append", ("k", "b")), ("get", "k", "b"), ("get", "k", "")], [1, 2], "no later put"),
        (
            "counter",
            [("add", 2), read(3)],
            [1],
            "the counter was 3, but according to the calls so far it was at most 2",
        ),
        (
            "counter",
            [("add", 2), read(2), ("add", 1, None), read(1)],
            [1, 3],
            "(read 2) and the other calls so far it was at least 3",
        ),
        ("counter", [("add", 2), ("add", -2), read(2), read(0), read(2)], [3, 4], "it was at most 0"),
        ("counter", [("add", 2, None), read(1)], [1], "it was at least 2"),
        ("bank", [DEPOSIT, MOVE, read({"a": 5, "b": 2})], [2], "the sum of all balances was 7"),
        ("bank", [DEPOSIT, MOVE, read({"a": 3, "b": 2}), read({"a": 5})], [2, 3], "the balance of a was 5"),
        ("bank", [DEPOSIT, MOVE, (*MOVE, False)], [2], "the balance of a was at most 1"),
        ("bounded-queue", [put(1), put(2, False), put(3)], [1, 2], "room for at least 2 by operation 2"),
        ("bounded-queue", [put(1), put(2), put(3, False), ("dequeue", None, 2)], [0, 3], "dequeue 2"),
    ],
)
def test_monitors_find_and_explain_simple_violations(name, calls, core, message):
    model, operations = find(name), sequential(*calls)
    assert on_complete_history(model, operations[:-1]) is None
    for found in (on_complete_history(model, operations), incrementally(model, operations)):
        assert [op.index for op in found.operations] == core
        assert message in found.words


def test_a_read_of_a_write_that_later_fails_is_a_violation():
    failed = Operation(0, 0, 0, 9, ("write", 1), UNKNOWN, Outcome.FAIL)
    seen = Operation(1, 1, 2, 3, ("read", None), 1)
    assert incrementally(find("register"), [replace(failed, outcome=Outcome.OK), seen]) is None
    assert incrementally(find("register"), [failed, seen]).operations == (seen,)


def test_a_model_with_other_rules_inherits_no_monitor():
    class Wrapping(CounterModel):
        def step(self, state, input, output):
            return [after % 4 for after in super().step(state, input, output)]

    class Renamed(CounterModel):
        name = "mine"

    assert monitor_of(Wrapping()) is monitor_of(Keyed(Wrapping(), "key")) is None
    assert None not in (monitor_of(Renamed()), monitor_of(Keyed(Renamed(), "key")))


@pytest.mark.long
def test_a_check_asks_the_monitor_when_the_search_takes_long(monkeypatch):
    monkeypatch.setattr(checker, "MONITOR_AFTER_MOVES", 4_000)
    operations = sequential(*(("add", 1 << n) for n in range(25)), read(1 << 25))
    result = check(find("counter"), operations, max_configurations=20_000)
    assert (result.verdict, result.partitions[0].method) == (Verdict.INVALID, "monitor")
    assert result.core[0].index == 25
    assert check(find("counter"), operations, max_configurations=20_000, fast=False).verdict is Verdict.UNKNOWN


def test_reads_of_a_pending_write_are_checked_once_each(monkeypatch):
    checked_reads, check_read = [], _Register._check_read
    monkeypatch.setattr(_Register, "_check_read", lambda *given: checked_reads.append(1) or check_read(*given))
    monitor = monitor_of(find("register"))
    monitor.called(Operation(-1, 0, -1, None, ("write", 1), outcome=Outcome.PENDING))
    for op in sequential(*[read(1)] * 100):
        monitor.called(op)
        monitor.ended(op)
    assert (len(checked_reads), monitor.contradiction(no_tick)) == (100, None)


@pytest.mark.parametrize(("limit", "is_stale"), [(1, False), (2, True)])
def test_only_a_full_page_of_a_sparse_log_may_omit_later_messages(limit, is_stale):
    operations = sequential(("append", "a", 3), ("append", "b", 7), ("read", {"from": 1, "limit": limit}, [[3, "a"]]))
    assert (on_complete_history(find("sparse-log"), operations) is not None) == is_stale
