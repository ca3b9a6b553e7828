"""Tests the verdicts, input errors and descriptions of set, counter, queue, stack and mutex."""

from typing import Any

import pytest

from linearizability import HistoryError, Operation, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.tests.support import sequence, verdict

Calls = list[tuple[Any, Any]]

VALID: dict[str, tuple[str, Calls]] = {
    "set: elements in any order": ("set", [(("add", 1), None), (("add", "b"), None), (("read", None), ["b", 1])]),
    "set: removed": ("set", [(("add", 1), None), (("remove", 1), None), (("read", None), [])]),
    "set: removing nothing": ("set", [(("remove", 1), None), (("contains", 1), False)]),
    "set: looked up": ("set", [(("add", [1]), None), (("contains", [1]), True), (("contains", 1), False)]),
    "set: true is not 1": ("set", [(("add", True), None), (("contains", 1), False)]),
    "counter": ("counter", [(("add", 5), 5), (("add", None), None), (("add", -2), None), (("read", None), 4)]),
    "queue": ("queue", [(("enqueue", 1), 1), (("enqueue", 2), 2), (("peek", None), 1), (("dequeue", None), 1)]),
    "queue: empty": ("queue", [(("dequeue", None), None), (("enqueue", 1), None), (("dequeue", None), 1)]),
    "queue: of lists": ("queue", [(("enqueue", [1]), None), (("dequeue", None), [1])]),
    "stack": ("stack", [(("push", 1), 1), (("push", 2), 2), (("peek", None), 2), (("pop", None), 2)]),
    "stack: empty": ("stack", [(("pop", None), None), (("peek", None), None)]),
    "mutex": ("mutex", [(("acquire", None), None), (("acquire", None), False), (("release", None), None)]),
}

INVALID: dict[str, tuple[str, Calls]] = {
    "set: lost": ("set", [(("add", 1), None), (("read", None), [])]),
    "set: out of nowhere": ("set", [(("read", None), [1])]),
    "set: still there": ("set", [(("add", 1), None), (("remove", 1), None), (("contains", 1), True)]),
    "counter: lost": ("counter", [(("add", 2), None), (("read", None), 0)]),
    "counter: half": ("counter", [(("add", 2), None), (("read", None), 1)]),
    "queue: last first": ("queue", [(("enqueue", 1), None), (("enqueue", 2), None), (("dequeue", None), 2)]),
    "queue: twice": ("queue", [(("enqueue", 1), None), (("dequeue", None), 1), (("dequeue", None), 1)]),
    "queue: not empty": ("queue", [(("enqueue", 1), None), (("dequeue", None), None)]),
    "queue: peek took": ("queue", [(("enqueue", 1), None), (("peek", None), 1), (("dequeue", None), None)]),
    "stack: first first": ("stack", [(("push", 1), None), (("push", 2), None), (("pop", None), 1)]),
    "stack: not empty": ("stack", [(("push", 1), None), (("peek", None), None)]),
    "mutex: held twice": ("mutex", [(("acquire", None), None), (("acquire", None), None)]),
    "mutex: refused while free": ("mutex", [(("acquire", None), False)]),
    "mutex: released while free": ("mutex", [(("release", None), None)]),
}


@pytest.mark.parametrize("name", VALID)
def test_a_linearizable_history_is_valid(name: str) -> None:
    model, calls = VALID[name]
    assert verdict(model, *calls) is Verdict.VALID


@pytest.mark.parametrize("name", INVALID)
def test_a_history_with_a_violation_is_invalid(name: str) -> None:
    model, calls = INVALID[name]
    assert verdict(model, *calls) is Verdict.INVALID


UNKNOWNS: dict[str, tuple[str, tuple[str, Any], Calls, Calls]] = {
    # model, a request of unknown outcome, two histories beside it: one where it happened, one where it did not
    "set": (
        "set",
        ("remove", 1),
        [(("add", 1), None), (("read", None), [])],
        [(("add", 1), None), (("read", None), [1])],
    ),
    "counter": ("counter", ("add", 3), [(("read", None), 3)], [(("read", None), 0)]),
    "queue": ("queue", ("dequeue", None), [(("enqueue", 1), None), (("peek", None), None)], [(("peek", None), None)]),
    "stack": ("stack", ("push", 1), [(("pop", None), 1)], [(("pop", None), None)]),
    "mutex": ("mutex", ("acquire", None), [(("acquire", None), False)], [(("acquire", None), None)]),
}


@pytest.mark.parametrize("name", UNKNOWNS)
def test_an_unknown_operation_may_have_happened_or_not(name: str) -> None:
    model, request, happened, not_happened = UNKNOWNS[name]
    unknown = Operation(100, 9, 0, None, request, UNKNOWN, Outcome.UNKNOWN)
    for calls in (happened, not_happened):
        assert check(find(model), [unknown, *sequence(*calls)]).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("model", "input", "output"),
    [
        ("set", ("pop", None), None),
        ("set", ("read", None), 5),
        ("set", ("contains", 5), "yes"),
        ("counter", ("add", "1"), None),
        ("counter", ("add", True), None),
        ("counter", ("read", None), "3"),
        ("queue", ("push", 1), None),
        ("queue", ("enqueue", None), None),
        ("stack", ("push", None), None),
        ("mutex", ("lock", None), None),
    ],
)
def test_malformed_operations_are_rejected(model: str, input: Any, output: Any) -> None:
    with pytest.raises(HistoryError, match="operation 0"):
        check(find(model), sequence((input, output)))


def test_elements_are_checked_apart_unless_all_are_read() -> None:
    calls: Calls = [(("add", 1), None), (("add", 2), None), (("contains", 1), True)]
    assert [p.label for p in check(find("set"), sequence(*calls)).partitions] == [1, 2]
    assert len(check(find("set"), sequence(*calls, (("read", None), [1, 2]))).partitions) == 1


SENTENCES: dict[str, tuple[str, Calls, str]] = {
    "set": ("set", [(("add", 1), None), (("read", None), [])], "read #1 lacks 1, which #0 had added"),
    "counter": ("counter", [(("read", None), 3)], "3 is not a sum of the added amounts"),
    "queue": ("queue", [(("dequeue", None), 3)], "3 was dequeued but never enqueued"),
    "register": ("register", [(("read", None), 3)], "3 was read but never written"),
    "register: back again": (
        "register",
        [(("write", 1), None), (("write", 2), None), (("read", None), 1)],
        "the value was 1 again after 2, but it was written only once",
    ),
    "stack": ("stack", [(("pop", None), 3)], "3 was popped but never pushed"),
    "mutex": ("mutex", [(("acquire", None), False)], "acquire, refused"),
}


@pytest.mark.parametrize("name", SENTENCES)
def test_violations_have_model_specific_reasons(name: str) -> None:
    model, calls, message = SENTENCES[name]
    result = check(find(model), sequence(*calls))
    assert result.verdict is Verdict.INVALID
    assert message in result.reason


DESCRIBED: list[tuple[str, tuple[str, Any], Any, str]] = [
    ("set", ("add", 1), None, "add 1"),
    ("set", ("read", None), [2, 1], "read: [1, 2]"),
    ("set", ("read", None), UNKNOWN, "read, reply unknown"),
    ("set", ("contains", 1), True, "contains 1: true"),
    ("counter", ("add", None), None, "add 1"),
    ("counter", ("read", None), 3, "read 3"),
    ("queue", ("dequeue", None), None, "found it empty"),
    ("queue", ("enqueue", "a"), None, "enqueue 'a'"),
    ("stack", ("pop", None), UNKNOWN, "pop, reply unknown"),
    ("mutex", ("acquire", None), False, "acquire, refused"),
    ("mutex", ("release", None), None, "release"),
    ("kv-whole", ("put", ("k", "a")), None, "key 'k': put 'a'"),
    ("kv", ("get", "k"), "a", "get 'a'"),
    ("kv", ("get", "k"), UNKNOWN, "get, reply unknown"),
    ("log", ("append", "a"), 1, "append 'a' at 1"),
    ("log", ("append_if", (0, "a")), 1, "append 'a' if the length is 0: at 1"),
    ("log", ("append_if", (0, "a")), {"refused": 2}, "append 'a' if the length is 0: refused at length 2"),
    ("log", ("read", None), ["a"], "read from 1: ['a']"),
    ("log", ("contains", "a"), False, "does not contain 'a'"),
]


@pytest.mark.parametrize(("model", "input", "output", "message"), DESCRIBED)
def test_models_describe_their_operations(model: str, input: tuple[str, Any], output: Any, message: str) -> None:
    chosen = find(model)
    ((_, (op,)),) = chosen.partition(sequence((input, output))).items()
    assert chosen.describe_operation(op) == message
