"""One equality of values in every model, and no Python notation in reasons."""

import random
import re
from dataclasses import replace
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePosixPath

import pytest

from linearizability import UNKNOWN, Outcome, Verdict, check
from linearizability.models import BUILT_IN, find
from linearizability.models.keyed import Keyed
from linearizability.models.tests.initial_values import INITIAL_VALUES
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.support import sequence
from linearizability.values import ByContent, Keyword, Tagged, literal

VALID, INVALID = Verdict.VALID, Verdict.INVALID

# A value, an equal one, and a different one.
TRIPLES = [
    (3, 3.0, "3"),
    (1, 1.0, True),
    ({"n": [3.0]}, {"n": (3,)}, {"n": [3.5]}),
    ([0, None], (0.0, None), [False, None]),
    ({1, 2}, frozenset({2.0, 1}), [1, 2]),
    ([Decimal("0.1"), Fraction(1, 2)], [0.1, 0.5], [0.1, 0.25]),
    (float("nan"), float("nan"), 0),
    (Keyword("a"), Keyword("a"), "a"),
    (Tagged("t", {"n": (1,)}), Tagged("t", {"n": (1.0,)}), Tagged("t", {"n": (True,)})),
    (frozenset({ByContent(False)}), {False}, {0}),
]


def wrote_and_read(key_1, value_1, key_2, value_2):
    return [(("txn", [["w", key_1, value_1]]), None), (("txn", [["r", key_2, None]]), [["r", key_2, value_2]])]


# Calls that are valid only if a equals b.
USES = {
    "register": lambda a, b: [(("write", a), None), (("read", None), b)],
    "cas-register": lambda a, b: [(("write", a), None), (("cas", [b, 9]), True)],
    "set": lambda a, b: [(("add", a), None), (("contains", b), True)],
    "set, read": lambda a, b: [(("add", a), None), (("read", None), [b])],
    "queue": lambda a, b: [(("enqueue", a), None), (("dequeue", None), b)],
    "stack": lambda a, b: [(("push", a), None), (("pop", None), b)],
    "unordered-queue": lambda a, b: [(("enqueue", a), None), (("dequeue", None), b)],
    "priority-queue": lambda a, b: [(("enqueue", [1, a]), None), (("dequeue", None), [1, b])],
    "bounded-queue": lambda a, b: [(("enqueue", a), None), (("enqueue", 9), False), (("dequeue", None), b)],
    "map": lambda a, b: [(("put", ["k", a]), None), (("get", "k"), b)],
    "map, key": lambda a, b: [(("put", [a, None]), None), (("put", [a, 9]), None), (("get", {"key": b}), 9)],
    "kv, key": lambda a, b: [(("put", [a, "v"]), None), (("get", {"key": b}), "v")],
    "kv-whole, key": lambda a, b: [(("put", [a, "v"]), None), (("get", {"key": b}), "v")],
    "multi-register": lambda a, b: wrote_and_read("k", a, "k", b),
    "multi-register, key": lambda a, b: wrote_and_read(a, 9, b, 9),
    "log": lambda a, b: [(("append", a), 1), (("read", None), [b])],
    "log, contains": lambda a, b: [(("append", a), None), (("contains", b), True)],
    "joined-logs": lambda a, b: [(("append", ["x", a]), 1), (("read", ["x", None]), [b])],
    "sparse-log": lambda a, b: [(("append", a), 4), (("read", None), [[4, b]])],
    "logs, name": lambda a, b: [(("append", [a, "m"]), 1), (("size", [b, None]), 1)],
}

PYTHON = re.compile(
    r"\b(None|True|False|UNKNOWN|frozenset|Decimal|Fraction|Keyword|inf)\b|<class|\(['(:\d][^()]*,|\(\)"
)


def assert_no_python(model, operations, result):
    described = [model.describe_operation(op) for part in model.partition(operations).values() for op in part]
    places = [model.describe_partition(part.label) for part in result.partitions]
    for text in (result.reason, *described, *places, *map(model.describe_state, result.states)):
        assert not PYTHON.search(text), text


@pytest.mark.long
@pytest.mark.parametrize("use", USES)
def test_values_and_keys_are_compared_alike_in_every_model(use):
    model = find(use.partition(",")[0])
    for one, same, other in TRIPLES:
        for fast in (True, False):
            assert check(model, sequence(*USES[use](one, same)), fast=fast).verdict is VALID, one
            operations = sequence(*USES[use](one, other))
            result = check(model, operations, fast=fast)
            assert result.verdict is INVALID, one
            assert_no_python(model, operations, result)


@pytest.mark.parametrize(("one", "same", "other"), TRIPLES, ids=literal)
def test_partition_keys_and_identifiers_are_compared_alike(one, same, other):
    keyed = Keyed(find("register"), "0")
    for second, is_equal in ((same, True), (other, False)):
        operations = sequence((("write", [one, 9]), None), (("read", [second, None]), [second, 9]))
        result = check(keyed, operations)
        assert (result.verdict is VALID) is is_equal
        assert (keyed.projections(operations[0]).keys() == keyed.projections(operations[1]).keys()) is is_equal
        assert_no_python(keyed, operations, result)
        identifiers = sequence((("generate", None), one), (("generate", None), second))
        assert (check(find("unique-ids"), identifiers).verdict is INVALID) is is_equal


@pytest.mark.parametrize(
    ("name", "calls"),
    [
        ("counter", [(("add", 2.0), None), (("read", None), 2.0)]),
        ("bank", [(("deposit", {"account": Keyword("a"), "amount": 2.0}), None), (("read", None), {"a": 2.0})]),
        ("fenced-lock", [(("acquire", None), 2.0), (("release", 2), 2.0)]),
        ("bounded-queue", [(("capacity", None), 1.0), (("enqueue", 1), None), (("enqueue", 2), False)]),
    ],
)
def test_whole_numbers_may_have_a_decimal_point(name, calls):
    assert check(find(name), sequence(*calls)).verdict is VALID


@pytest.mark.parametrize("name", BUILT_IN)
def test_no_python_notation_in_any_built_in_model(name):
    """The calls are invalid without their initial value."""
    _, calls = INITIAL_VALUES.get(name, (None, [(("generate", None), [None, True])] * 2))
    model, operations = find(name), sequence(*calls)
    lost = [replace(op, index=-1 - op.index, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) for op in operations]
    for fast in (True, False):
        assert_no_python(model, operations, check(model, operations, fast=fast))
        assert_no_python(model, [*operations, *lost], check(model, [*operations, *lost], fast=fast))


@pytest.mark.long
@pytest.mark.parametrize("name", SUBJECTS)
def test_no_python_notation_in_the_reasons_of_random_histories(name):
    model = SUBJECTS[name].model()
    for seed in range(25):
        operations = draw(random.Random(f"notation {name} {seed}"), SUBJECTS[name])
        assert_no_python(model, operations, check(model, operations, fast=seed % 2 == 0))


def test_a_partition_label_keeps_its_own_text():
    model = find("register")
    labels = (PurePosixPath("a/b"), (1, None), "x")
    assert [model.describe_partition(label) for label in labels] == ["a/b", "[1, null]", "x"]


@pytest.mark.parametrize("name", ["kv", "map"])
def test_a_composite_key_labels_its_partition(name):
    result = check(find(name), sequence((("put", [("t", (1, None)), "v"]), None)))
    assert [part.label for part in result.partitions] == [("t", (1, None))]


def test_a_map_prints_as_json() -> None:
    assert literal({"key": "it's é", "value": [1, "a\n", None]}) == '{"key": "it\'s é", "value": [1, "a\\n", null]}'
