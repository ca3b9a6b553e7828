"""Histories that a model would misread are refused with the fix, and similar ones that are correct still pass."""

import pytest

from linearizability import HistoryError, Model, Verdict, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.tests.support import sequence
from linearizability.values import Keyword, Tagged

PUT = (("put", ["k", "a"]), None)

REFUSED = [
    *[
        (name, [PUT, (("get", key), nothing)], "Give the key alone")
        for name, nothing in (("kv", ""), ("kv-whole", ""), ("map", None))
        for key in (["k", None], ("k",), ["k", ""], {"k": "k"}, {"pk": {"S": "k"}}, {"path": "/k"}, None)
    ],
    ("map", [PUT, (("delete", ["k", None]), False)], "Give the key alone"),
    ("map", [(("put", {"key": "k", "val": 1}), None)], '"value": value'),
    ("map", [(("put_if_absent", {"key": "k"}), True)], '"value": value'),
    ("map", [(("cas", {"key": "k", "old": 1, "new": 2}), True)], "[old, new]"),
    ("kv", [(("put", ("k", ("a", "b"))), None)], "Values are strings"),
    ("multi-register", [(("txn", [["w", "k", 1]]), [["w", "k", 2]])], "the same steps"),
    ("multi-register", [(("txn", [["r", "k"]]), [["r", "k"]])], "the same steps"),
    ("group-log", [(("is_member", ("ann", None)), False)], "are strings"),
    ("sparse-log", [(("read", {"start": 3}), [])], '"from"'),
    ("log", [(("read", {"start": 3}), [])], '"from"'),
    ("log", [(("read", {"from": 1, "count": 3}), [])], '"limit"'),
    ("log", [(("append", "a"), 1), (("contains", ["a", None]), False)], "element alone"),
    ("set", [(("add", "a"), None), (("contains", {"value": "a"}), False)], "element alone"),
    ("set", [(("add", "a"), None), (("remove", ["a", None]), None), (("read", None), ["a"])], "element alone"),
    ("register", [(("read", [Tagged("uuid", "1f"), None]), [Tagged("uuid", "1f"), None])], "--partition 0"),
    ("unique-ids", [(("generate", None), False)], "fail"),
    ("queue", [(("dequeue", None), Keyword("empty"))], "Record null"),
    ("stack", [(("pop", None), False)], "Record null"),
    ("register", [(("write", [1, 5]), None), (("read", [2, None]), [2, None])], "--partition 0"),
    ("cas-register", [(("write", [1, 5]), None), (("cas", [1, [5, 6]]), True)], "--partition 0"),
    ("register", [(("write", {"key": 1, "value": 5}), None), (("read", {"key": 1}), 5)], "--partition key"),
    ("counter", [(("add", [1, 5]), None), (("read", [1, None]), [1, 5])], "--partition 0"),
    ("mutex", [(("acquire", ["a", None]), None), (("acquire", ["b", None]), None)], "--partition 0"),
    ("queue", [(("enqueue", [1, 5]), None), (("dequeue", [2, None]), [2, None])], "--partition 0"),
]


@pytest.mark.parametrize(("name", "calls", "fix"), REFUSED)
def test_a_misread_history_is_rejected_with_advice(name, calls, fix):
    with pytest.raises(HistoryError, match=r"^operation \d") as refused:
        check(find(name), sequence(*calls))
    assert fix in refused.value.advice


@pytest.mark.parametrize(
    ("name", "calls"),
    [
        ("kv", [(("put", [["k", 1], "a"]), None), (("get", ["k", 1]), "a"), (("get", ["k", 2]), "")]),
        ("kv", [(("put", [["k", None], "a"]), None), (("get", ["k", None]), "a")]),
        ("map", [PUT, (("get", {"shard": 1}), None), (("get", ["other", None]), None), (("get", "k"), "a")]),
        ("map", [PUT, (("get", {"key": ["k", None]}), None), (("put", {"key": "k", "value": None}), None)]),
        ("log", [(("read", {"from": 1, "node": "n1"}), []), (("read", {"from": 1, "limit": 2, "try": 1}), [])]),
        ("sparse-log", [(("read", {"limit": 2, "node": "n1"}), [])]),
        ("set", [(("add", "a"), None), (("add", ["b", None]), None), (("contains", ["a", None]), False)]),
        ("set", [(("add", "a"), None), (("contains", ["b", None]), False), (("contains", ["a"]), False)]),
        ("queue", [(("enqueue", False), None), (("dequeue", (True, None)), False)]),
    ],
)
def test_correct_histories_of_similar_shape_pass(name, calls):
    result = check(find(name), sequence(*calls))
    assert (result.verdict, result.warnings) == (Verdict.VALID, ())


class Revisions(Model):
    def init(self):
        return 0

    def step(self, state, input, output):
        return [state + 1] if state + 1 == (output if type(output) is int else output[-1]) else []


@pytest.mark.parametrize("place", ["key", "id", 0])
def test_a_users_model_decides_what_the_values_of_its_requests_mean(place):
    requests = [("bump", {place: key} if place else [key, None]) for key in "aba"]
    replies = [1, 1, 2] if place else [*zip("aba", [1, 1, 2], strict=True)]
    history = sequence(*zip(requests, replies, strict=True))
    assert check(Revisions(), history).verdict is Verdict.INVALID
    assert check(Keyed(Revisions(), str(place)), history).verdict is Verdict.VALID
