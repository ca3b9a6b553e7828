"""Tests the verdicts and descriptions of fenced locks, identifiers, banks, transactions and maps."""

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.tests.support import sequence

VALID, INVALID = Verdict.VALID, Verdict.INVALID

GET, LOCK = ("generate", None), ("acquire", None)


def moved(amount, source="a", target="b"):
    return "transfer", {"from": source, "to": target, "amount": amount}


PAID = ("deposit", {"account": "a", "amount": 5})

VERDICTS = [
    ("fenced-lock", [(LOCK, 1), (LOCK, False), (("release", 1), None), (LOCK, 2)], VALID),
    ("fenced-lock", [(LOCK, 1), (LOCK, 2)], INVALID),
    ("fenced-lock", [(LOCK, 2), (("release", 2), 2), (LOCK, 1)], INVALID),
    ("fenced-lock", [(LOCK, 1), (("release", 1), False)], INVALID),
    ("lease", [(LOCK, 1), (LOCK, 2), (("renew", 1), False), (("renew", 2), True)], VALID),
    ("lease", [(LOCK, 1), (LOCK, 2), (("renew", 1), True)], INVALID),
    ("lease", [(LOCK, 3), (LOCK, 3)], INVALID),
    ("lease", [(LOCK, 1), (("renew", 1), False), (("renew", 1), True)], INVALID),
    ("lease", [(LOCK, False)], INVALID),
    ("unique-ids", [(GET, "a"), (GET, "b"), (GET, 1), (GET, True)], VALID),
    ("unique-ids", [(GET, "a"), (GET, "b"), (GET, "a")], INVALID),
    ("bank", [(PAID, None), (moved(3), None), (("read", None), {"a": 2, "b": 3})], VALID),
    ("bank", [(PAID, None), (moved(6), False), (("read", None), {"a": 5, "b": 0})], VALID),
    ("bank", [(PAID, None), (moved(3), False)], INVALID),
    ("bank", [(PAID, None), (moved(5), False)], INVALID),
    ("bank", [(PAID, None), (moved(5), None), (("read", None), {"b": 5})], VALID),
    ("bank", [(PAID, None), (moved(6), None)], INVALID),
    ("bank", [(PAID, None), (moved(3), None), (("read", None), {"a": 2})], INVALID),
    ("bank", [(("deposit", {"account": 0, "amount": 5}), None), (("read", None), {"0": 5})], VALID),
    ("multi-register", [(("txn", [["w", "x", 1], ["r", "x", None]]), [["w", "x", 1], ["r", "x", 1]])], VALID),
    ("multi-register", [(("txn", [["w", "x", 1], ["r", "x", None]]), [["w", "x", 1], ["r", "x", None]])], INVALID),
    ("multi-register", [(("txn", [["w", "x", 1]]), None), (("txn", [["read", "x"]]), [["read", "x", 2]])], INVALID),
    ("map", [(("put", ("x", [1])), None), (("get", "x"), [1]), (("delete", "x"), True), (("get", "x"), None)], VALID),
    ("map", [(("delete", "x"), True)], INVALID),
    ("map", [(("put", ("x", 0)), None), (("delete", "x"), False)], INVALID),
    ("map", [(("put_if_absent", ("x", 1)), True), (("put_if_absent", ("x", 2)), True)], INVALID),
    ("map", [(("put_if_absent", ("x", 1)), True), (("cas", ("x", [1, None])), True), (("get", "x"), None)], VALID),
    ("map", [(("put", ("x", 1)), None), (("get", "x"), True)], INVALID),
    ("bounded-queue", [(("enqueue", 1), None), (("enqueue", 2), False), (("dequeue", None), 1)], VALID),
    ("bounded-queue", [(("enqueue", 1), None), (("enqueue", 2), False), (("dequeue", None), 2)], INVALID),
    ("bounded-queue", [(("enqueue", 1), False)], INVALID),
    ("bounded-queue", [(("capacity", None), 2), (("enqueue", 1), None), (("enqueue", 2), False)], INVALID),
    (
        "bounded-queue",
        [(("enqueue", 1), None), (("enqueue", 2), None), (("dequeue", None), 1), (("enqueue", 3), False)],
        INVALID,
    ),
]


@pytest.mark.parametrize(("model", "calls", "verdict"), VERDICTS)
def test_examples_have_their_known_verdicts(model, calls, verdict):
    operations = sequence(*calls)
    result = check(find(model), operations)
    assert result.verdict is verdict
    assert len(result.core) <= 4
    for engine in ENGINES:
        assert check(find(model), operations, fast=False, engine=engine).verdict is verdict


def test_a_token_that_no_client_saw_was_greater_too():
    lost = Operation(9, 9, 2, None, LOCK, UNKNOWN, Outcome.UNKNOWN)
    reported = [Operation(0, 0, 0, 1, LOCK, 1), Operation(1, 0, 4, 5, ("renew", 1), False)]
    for last, verdict in ((3, VALID), (1, INVALID)):
        later = Operation(2, 0, 6, 7, LOCK, last)
        assert check(find("lease"), [*reported, lost, later]).verdict is verdict


def test_registers_that_no_transaction_ties_together_are_checked_apart():
    def wrote(*keys):
        return ("txn", [["w", key, 1] for key in keys]), None

    assert len(check(find("multi-register"), sequence(wrote("a", "b"), wrote("c"), wrote("b", "d"))).partitions) == 2


@pytest.mark.parametrize(
    ("model", "input", "output"),
    [
        ("lease", ("renew", "a"), True),
        ("lease", LOCK, "busy"),
        ("unique-ids", GET, None),
        ("bank", ("transfer", {"from": "a", "amount": 1}), None),
        ("bank", moved(-1), None),
        ("bank", ("read", None), [1, 2]),
        ("multi-register", ("txn", [["x", 1]]), None),
        ("multi-register", ("txn", [["r", "x", None]]), [["r", "y", 1]]),
        ("map", ("put", "x"), None),
        ("map", ("put", ("x", 1)), False),
        ("bounded-queue", ("enqueue", 1), "full"),
    ],
)
def test_malformed_operations_are_rejected(model, input, output):
    with pytest.raises(HistoryError, match="operation 0") as refused:
        check(find(model), sequence((input, output)))
    assert refused.value.advice


DESCRIBED = [
    ("lease", LOCK, 3, "acquire: token 3"),
    ("lease", ("renew", 3), False, "renew 3, refused"),
    ("unique-ids", GET, "a", "generate 'a'"),
    ("bank", moved(3), None, "transfer 3: a to b"),
    ("bank", moved(3), False, "transfer 3: a to b, refused"),
    ("bank", ("read", None), {"b": 1, "a": 2}, "read {'a': 2, 'b': 1}, 0 elsewhere"),
    (
        "multi-register",
        ("txn", [["w", "x", 1], ["r", "y", None]]),
        [["w", "x", 1], ["r", "y", 2]],
        "write 'x' 1, read 'y': 2",
    ),
    ("map", ("delete", "x"), True, "delete, key existed"),
    ("bounded-queue", ("enqueue", 1), False, "enqueue, refused"),
]


@pytest.mark.parametrize(("model", "input", "output", "message"), DESCRIBED)
def test_models_describe_their_operations(model, input, output, message):
    chosen = find(model)
    ((_, (op,)),) = chosen.partition(sequence((input, output))).items()
    assert chosen.describe_operation(op) == message


@pytest.mark.parametrize("name", ["fenced-lock", "lease"])
@pytest.mark.parametrize("first", [0, -4])
def test_the_first_token_may_be_any_integer(name, first):
    calls = [(LOCK, first), (("release", first), True), (LOCK, first + 1)]
    assert check(find(name), sequence(*calls)).verdict is VALID
    assert check(find(name), sequence(*calls[1:]), initial=first).verdict is VALID
    assert check(find(name), sequence(*calls[:2], (LOCK, first))).verdict is INVALID


@pytest.mark.parametrize("name", ["fenced-lock", "lease"])
@pytest.mark.parametrize("refused", ["renew", "release"])
def test_a_refusal_rules_out_one_value_of_a_token_that_no_client_saw(name, refused):
    lost = Operation(99, 9, 0, None, LOCK, UNKNOWN, Outcome.UNKNOWN)
    for token, verdict in ((7, INVALID), (6, VALID), (8, VALID)):
        calls = sequence((LOCK, False), ((refused, 7), False), (("renew", token), True))
        for engine in ENGINES:
            assert check(find(name), [lost, *calls], engine=engine).verdict is verdict


@pytest.mark.parametrize(("token", "verdict"), [(3, INVALID), (4, VALID)])
def test_a_token_whose_reply_was_lost_is_at_least_the_next_one(token, verdict):
    calls = sequence((LOCK, 3), (("release", 3), True), (LOCK, UNKNOWN), (("release", token), True))
    assert check(find("fenced-lock"), calls).verdict is verdict


@pytest.mark.parametrize(("position", "is_possible"), [(5, False), (6, True)])
def test_an_append_to_a_sparse_log_needs_a_greater_position(position, is_possible):
    model = find("sparse-log")
    [state] = model.step(model.init(), ("append", "a", 9), 5)
    assert any(model.step(state, ("append", "b", 9), position)) == is_possible
