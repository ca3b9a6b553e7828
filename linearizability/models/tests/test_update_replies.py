"""Tests how each model interprets replies to updates, and the errors for unrecognized ones."""

import pytest

from linearizability import HistoryError, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.tests.support import sequence
from linearizability.values import Keyword, literal

VALID, INVALID = Verdict.VALID, Verdict.INVALID

ADD, SWAP = ("add", 1), ("cas", [None, 1])

VERDICTS = [
    # What a compare-and-set was told
    ("cas-register", [(SWAP, False), (("read", None), 1)], INVALID),
    ("cas-register", [(SWAP, False)], INVALID),
    ("cas-register", [(("write", 2), None), (SWAP, False), (("read", None), 2)], VALID),
    ("cas-register", [(("write", 2), None), (SWAP, Keyword("mismatch"))], VALID),
    ("cas-register", [(("write", 2), None), (SWAP, True)], INVALID),
    ("cas-register", [(SWAP, Keyword("ok")), (("read", None), 1)], VALID),
    ("cas-register", [(SWAP, (None, 1)), (("read", None), 1)], VALID),
    # An update that changed nothing says what was there
    ("set", [(ADD, False)], INVALID),
    ("set", [(ADD, True), (ADD, False), (("read", None), [1])], VALID),
    ("set", [(ADD, None), (("remove", 1), False)], INVALID),
    ("set", [(("remove", 1), False), (("read", None), [])], VALID),
    ("mutex", [(("acquire", None), False)], INVALID),
    ("mutex", [(("acquire", None), True), (("release", None), False), (("acquire", None), True)], INVALID),
    ("mutex", [(("release", None), False), (("acquire", None), "session-33")], VALID),
    # A set holds an element once, and a group a member
    ("set", [(ADD, None), (("read", None), [1, 1])], INVALID),
    ("set", [(ADD, None), (("remove", 2), None), (("read", None), [1, 1])], INVALID),
    ("group-log", [(("join", ["ann", "a"]), 1), (("members", None), ["ann", "ann"])], INVALID),
    ("group-log", [(("join", ["ann", "a"]), None), (("members", None), ["ann", "ann"])], INVALID),
    # Updates that are answered with a number, or with what was sent
    ("register", [(("write", False), False), (("read", None), False)], VALID),
    ("counter", [(("add", 2), 2), (("add", 2), 4), (("add", -4), 0), (("read", None), 0)], VALID),
    ("kv", [(("put", ("k", "a")), {"key": "k", "value": "a", "version": 1}), (("get", "k"), "a")], VALID),
    ("kv", [(("put", ("k", "a")), "a"), (("append", ("k", "b")), 2), (("get", "k"), "ab")], VALID),
    ("stack", [(("push", [1]), (1,)), (("pop", None), [1])], VALID),
    # A log of no entries is a log whose length was told
    ("log", [(("append", "a"), 1), (("read", None), {"messages": [], "as_of": 0})], INVALID),
    ("log", [(("append", "a"), 1), (("read", 2), {"messages": [], "as_of": 0})], INVALID),
    ("log", [(("append", "a"), 1), (("read", 2), {"messages": [], "as_of": 1})], VALID),
    ("log", [(("append", "a"), 1), (("read", {"limit": 0}), {"messages": [], "as_of": 0})], INVALID),
    ("log", [(("append", "a"), 1), (("append_if", [1, "b"]), {"refused": 0})], INVALID),
    ("log", [(("append", "a"), 1), (("size", None), 0)], INVALID),
    ("logs", [(("append", ["x", "a"]), 1), (("read", ["x", 2]), {"messages": [], "as_of": 0})], INVALID),
    ("joined-logs", [(("append", ["x", "a"]), 1), (("read", ["x", 2]), {"messages": [], "as_of": 0})], INVALID),
    ("joined-logs", [(("append", ["x", "a"]), 1), (("sizes", ["x"]), {"x": 0})], INVALID),
    ("sparse-log", [(("append", "a"), 4), (("read", {"from": 5}), {"messages": [], "as_of": 0})], INVALID),
    ("sparse-log", [(("append", "a"), 4), (("read", {"from": 5}), {"messages": [], "as_of": 4})], VALID),
    ("group-log", [(("join", ["ann", "a"]), 1), (("is_member", "bob"), {"holds": False, "as_of": 0})], INVALID),
    ("group-log", [(("join", ["ann", "a"]), 1), (("leave", ["bob", "b"]), {"refused": 0})], INVALID),
]


@pytest.mark.parametrize(("model", "calls", "verdict"), VERDICTS)
def test_examples_have_their_known_verdicts(model, calls, verdict):
    operations = sequence(*calls)
    assert check(find(model), operations).verdict is verdict
    for engine in ENGINES:
        assert check(find(model), operations, fast=False, engine=engine).verdict is verdict


REFUSED = [
    ("register", ("write", 1), False),
    ("register", ("write", 1), "error"),
    ("register", ("write", 0), False),
    ("cas-register", ("write", 1), False),
    ("cas-register", SWAP, 0),
    ("cas-register", SWAP, 1),
    ("cas-register", SWAP, "conflict"),
    ("cas-register", SWAP, [None, 2]),
    ("kv", ("put", ("k", "a")), False),
    ("kv-whole", ("append", ("k", "a")), {"error": "full"}),
    ("set", ADD, "full"),
    ("set", ("remove", 1), 0),
    ("counter", ADD, False),
    ("sparse-log", ("read", None), [[4, "a", "b"]]),
    ("queue", ("enqueue", 1), False),
    ("stack", ("push", 1), -1),
    ("mutex", ("acquire", None), "busy"),
    ("mutex", ("release", None), 0),
    ("log", ("append", "a"), False),
    ("log", ("append_if", [0, "a"]), False),
    ("group-log", ("join", ["ann", "a"]), False),
    ("sparse-log", ("append", "a"), 0),
]


@pytest.mark.parametrize(("model", "input", "output"), REFUSED)
def test_a_reply_that_a_model_does_not_know_is_rejected(model, input, output):
    with pytest.raises(HistoryError) as refused:
        check(find(model), [Operation(7, 1, 0, 1, input, output)])
    assert refused.value.fault.startswith("operation 7: ")
    assert literal(output) in refused.value.fault
    assert refused.value.advice


UPDATES = {
    "register": ("write", 1),
    "kv": ("put", ("k", "a")),
    "set": ("add", 1),
    "counter": ("add", 1),
    "queue": ("enqueue", 1),
    "stack": ("push", 1),
    "mutex": ("acquire", None),
}

IDENTIFIERS = [
    "v17",
    "7f3e-4a0c",
    'W/"0x8D4BCC2E4835CD0"',
    "qRvEgTzXkLmPaWbYcNdFhJ",
    Keyword("rev-3"),
    1699.25,
    {"version": "abc", "ok": True},
    {"revision": 0},
    [1, "lock-0000000012"],
    "STORED",
    b"OK",
    "",
    {},
    {"header": {"revision": "5"}},
]


@pytest.mark.long
@pytest.mark.parametrize("output", IDENTIFIERS, ids=repr)
@pytest.mark.parametrize("model", UPDATES)
def test_an_identifier_acknowledges_an_update(model, output):
    assert check(find(model, replies="ack"), sequence((UPDATES[model], output))).verdict is VALID
    if model != "kv":  # there a string may be a value
        assert check(find(model), sequence((UPDATES[model], output))).verdict is VALID
    if model == "mutex":
        rounds = [(UPDATES[model], output), (("release", None), output)] * 2
        assert check(find(model), sequence(*rounds)).verdict is VALID


MAYBE_NOT = ["not owner", "PreconditionFailedException", "error 17", {"error": 17}, {"ok": False}, {"value": 7}, []]


@pytest.mark.long
@pytest.mark.parametrize("output", MAYBE_NOT, ids=repr)
@pytest.mark.parametrize("model", UPDATES)
def test_a_reply_that_may_be_a_rejection_is_an_error(model, output):
    with pytest.raises(HistoryError, match="which this model does not recognize"):
        check(find(model), sequence((UPDATES[model], output)))


@pytest.mark.parametrize("model", [*UPDATES, "cas-register"])
def test_any_reply_is_taken_where_the_outcome_is_unknown_anyway(model):
    input = UPDATES.get(model, SWAP)
    lost = Operation(0, 0, 0, None, input, "timed out", Outcome.UNKNOWN)
    certain = Operation(1, 1, 2, 3, input, None)
    for engine in ENGINES:
        assert check(find(model), [lost, certain], engine=engine).verdict is VALID
