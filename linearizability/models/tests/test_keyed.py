"""Any model for many keys: the verdict is that of each key by itself, and what cannot be split is refused."""

import random
from dataclasses import replace
from functools import cache
from typing import Any

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.tests.histories import SUBJECTS, draw
from telegraft.dev.sizes import sized


@cache
def drawn(seed: str, name: str) -> list[Operation]:
    return draw(random.Random(seed), SUBJECTS[name], 5)


def with_field(key: Any, value: Any) -> Any:
    return {"key": key, "value": value}


def with_position(key: Any, value: Any) -> Any:
    return [key, value]


KEY_STYLES = {"key": with_field, "0": with_position}


@pytest.mark.long
@pytest.mark.parametrize("spelling", KEY_STYLES)
@pytest.mark.parametrize("name", ["register", "cas-register", "set", "counter", "queue", "mutex"])
def test_the_verdict_is_that_of_each_key(name: str, spelling: str) -> None:
    model, with_key, seen = find(name), KEY_STYLES[spelling], set()
    keys = ["x", 1, True, ("x", 1)]  # Python holds 1 and True for equal
    for seed in range(sized(30, 60)):
        histories = [drawn(f"keyed {name} {seed} {key!r}", name) for key in keys]
        together = [
            replace(
                op,
                index=op.index * len(keys) + place,
                input=(op.input[0], with_key(key, op.input[1])),
                output=op.output if op.output is UNKNOWN else with_key(key, op.output),
            )
            for place, (key, history) in enumerate(zip(keys, histories, strict=True))
            for op in history
        ]
        alone = {check(model, history, explain=False, allow_vacuous=True).verdict for history in histories}
        found = check(Keyed(model, spelling), together, allow_vacuous=True)
        expected = Verdict.INVALID if Verdict.INVALID in alone else Verdict.VALID
        assert found.verdict is expected, (seed, found.reason)
        seen.add(expected)
        if expected is Verdict.INVALID:
            assert len({op.index % len(keys) for op in found.core}) == 1
    assert seen == {Verdict.VALID, Verdict.INVALID}


def test_each_key_has_its_own_logs() -> None:
    operations = [
        operation("append", ["x", "hello"], ["x", 1], 0),
        operation("append", [1, "there"], [1, 1], 2),
        operation("read", ["x", None], ["x", ["hello"]], 4),
    ]
    found = Keyed(find("log"), "0").logs(operations)
    assert {name: [a.message for a in claims.appends] for name, claims in found.items()} == {
        "key 'x'": ["hello"],
        "key 1": ["there"],
    }


def operation(f: str, sent: Any, reported: Any = None, index: int = 0) -> Operation:
    return Operation(index, 0, index, index, (f, sent), reported, Outcome.OK)


@pytest.mark.parametrize(
    ("key", "sent", "reported", "rest", "reply"),
    [
        ("key", {"key": "x", "value": 3}, {"key": "x", "value": 4}, 3, 4),
        ("key", {"key": "x", "value": 3}, 4, 3, 4),
        ("key", {"key": "x"}, UNKNOWN, None, UNKNOWN),
        ("key", {"key": "x", "old": 1, "new": 2}, {"other": 1}, {"old": 1, "new": 2}, {"other": 1}),
        ("1", [3, "x"], [4, "x"], 3, 4),
        ("0", ("x", 1, 2), None, (1, 2), None),
        ("0", ["x"], ["x", None], None, None),
        ("0", ["x", 1, 2], False, [1, 2], False),
    ],
)
def test_removing_the_key_leaves_the_rest_of_the_value(
    key: str, sent: Any, reported: Any, rest: Any, reply: Any
) -> None:
    (part,) = Keyed(Anything(), key).partition([operation("f", sent, reported)]).values()
    assert [(op.input, op.output) for op in part] == [(("f", rest), reply)]


class Anything(type(find("register"))):  # type: ignore[misc]
    def operations(self) -> tuple[str, ...]:
        return ("f",)


@pytest.mark.parametrize(
    ("key", "sent", "reported", "fragment"),
    [
        ("key", 3, None, "operation 0: read has the value 3, which has no field 'key'"),
        ("key", {"value": 3}, None, "which has no field 'key'"),
        ("1", [3], None, "which has no position 1"),
        ("0", "xy", None, "which has no position 0"),
        ("0", ["x", None], 7, "read has the reply 7, which has no position 0"),
        ("key", {"key": "x"}, {"key": "y", "value": 1}, "read of 'x' has a reply of 'y'"),
        ("0", [1, None], [True, 3], "read of 1 has a reply of true"),
    ],
)
def test_an_operation_without_a_usable_key_is_rejected(key: str, sent: Any, reported: Any, fragment: str) -> None:
    with pytest.raises(HistoryError) as caught:
        check(Keyed(find("register"), key), [operation("read", sent, reported)])
    assert fragment in caught.value.fault
    assert caught.value.advice


def test_a_model_that_splits_by_itself_reports_so() -> None:
    with pytest.raises(HistoryError, match=r"once 'key' is removed from the values.*Omit --partition"):
        check(Keyed(find("kv"), "key"), [operation("put", {"key": "x", "value": "y"})])


def test_partitions_are_named_by_their_keys() -> None:
    for model, sent, named in (
        (Keyed(find("register"), "key"), {"key": "x"}, "key 'x'"),
        (Keyed(find("register"), "bucket"), {"bucket": 7}, "bucket 7"),
        (Keyed(find("set"), "0"), ["x", 5], "key 'x', element 5"),
    ):
        f = "contains" if model.name == "set" else "read"
        (label,) = model.partition([operation(f, sent, UNKNOWN)])
        assert model.describe_partition(label) == named


@pytest.mark.parametrize("functions", [("broadcast", "add"), ("add", "broadcast")])
def test_a_class_that_one_key_forbids_is_not_listed_as_allowed(functions: tuple[str, str]) -> None:
    calls = [("lost", "add", 1, None), ("lost", "final-read", None, [])]
    for f in functions:
        calls += [(f, f, 1, None), (f, "final-read", None, [1, 1])]
    operations = [
        Operation(n, 0, 2 * n, 2 * n + 1, (f, with_field(key, value)), reply)
        for n, (key, f, value, reply) in enumerate(calls)
    ]
    result = check(Keyed(find("eventual-set"), "key"), operations)
    assert result.allowed_anomalies == ()
    assert [example.anomaly for example in result.examples if not example.is_allowed] == list(result.anomalies)
