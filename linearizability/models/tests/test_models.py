"""Tests the basic built-in models, the lookup of plug-ins, and the enforcement of the model contract."""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from importlib.metadata import EntryPoint
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from linearizability import HistoryError, Model, ModelError, Operation, Outcome, Verdict, check, models
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.tests.support import sequence, verdict
from linearizability.values import class_key, literal


def test_a_register_returns_the_last_written_value() -> None:
    assert verdict("register", (("read", None), None), (("write", 3), 3), (("read", None), 3)) is Verdict.VALID
    assert verdict("register", (("write", [1]), None), (("read", None), [1])) is Verdict.VALID
    assert verdict("register", (("write", 3), 3), (("read", None), None)) is Verdict.INVALID
    assert verdict("register", (("write", 1), 1), (("read", None), True)) is Verdict.INVALID


@dataclass
class Job:
    """Cannot be hashed, as most dataclasses."""

    number: int


@pytest.mark.parametrize("model", ["register", "queue", "stack", "set"])
@pytest.mark.parametrize(
    ("one", "same", "other"),
    [(Job(1), Job(1), Job(2)), ([Job(1)], [Job(1)], [Job(2)]), ({1}, {1}, {True}), ([1], [1], [True])],
)
def test_values_that_cannot_be_hashed_are_compared_as_they_are(model: str, one: Any, same: Any, other: Any) -> None:
    put, take = {
        "register": ("write", "read"),
        "queue": ("enqueue", "dequeue"),
        "stack": ("push", "pop"),
        "set": ("add", "read"),
    }[model]
    reported = [same], [other]
    if model != "set":
        reported = same, other
    for times in (1, 2):  # once only: by a fast path
        puts = [((put, one), None)] * times
        assert verdict(model, *puts, ((take, None), reported[0])) is Verdict.VALID
        result = check(find(model), sequence(*puts, ((take, None), reported[1])))
        assert result.verdict is Verdict.INVALID
        assert literal(other) in result.reason, "in the words of the recording"


def test_compare_and_set_succeeds_only_on_the_expected_value() -> None:
    cas = ("cas", [None, 1])
    assert verdict("cas-register", (cas, [None, 1]), (("read", None), 1)) is Verdict.VALID
    assert verdict("cas-register", (cas, "mismatch"), (("read", None), None)) is Verdict.INVALID
    assert verdict("cas-register", (cas, [None, 1]), (cas, "mismatch"), (("read", None), 1)) is Verdict.VALID
    assert verdict("cas-register", (cas, [None, 1]), (cas, [None, 1])) is Verdict.INVALID
    for seen in (None, 1):
        perhaps = Operation(9, 9, 0, None, cas, UNKNOWN, Outcome.UNKNOWN)
        reads = sequence((("read", None), seen))
        assert check(find("cas-register"), [perhaps, *reads]).verdict is Verdict.VALID


def test_the_key_value_model_checks_each_key() -> None:
    put, more = ("put", {"key": "k", "value": "a"}), ("append", ("k", "b"))
    assert verdict("kv", (put, None), (more, None), (("get", "k"), "ab"), (("get", "other"), "")) is Verdict.VALID
    assert verdict("kv", (put, None), (more, None), (("get", {"key": "k"}), "ba")) is Verdict.INVALID


@pytest.mark.parametrize(
    ("model", "input", "output"),
    [
        ("register", ("cas", (1, 2)), None),
        ("register", "read", None),
        ("cas-register", ("cas", 5), None),
        ("kv", ("put", 5), None),
        ("kv", ("put", ("k", 5)), None),
        ("kv", ("get", "k"), 5),
    ],
)
def test_operations_of_another_model_are_refused(model: str, input: Any, output: Any) -> None:
    with pytest.raises(HistoryError, match="operation 0"):
        check(find(model), sequence((input, output)))


def test_unknown_name_lists_the_known_ones() -> None:
    with pytest.raises(ModelError, match=r"'nonesuch'. Known models: .*cas-register.*kv.*register"):
        find("nonesuch")


def test_mistyped_class_in_a_model_file_is_named_with_the_file(tmp_path):
    (tmp_path / "mine.py").touch()
    with pytest.raises(ModelError, match=r"mine\.py does not define 'Lock'"):
        find(f"{tmp_path}/mine.py:Lock")


@pytest.mark.parametrize(
    ("value", "message"),
    [("linearizability.nowhere:model", "could not be loaded"), ("builtins:dict", "which is not a Model")],
)
def test_an_entry_point_without_a_model_is_rejected(monkeypatch: pytest.MonkeyPatch, value: str, message: str) -> None:
    points = [EntryPoint("mine", value, models.GROUP)]
    monkeypatch.setattr(models, "entry_points", lambda group: points)
    assert "mine" in models.names()
    with pytest.raises(ModelError, match=message):
        find("mine")


def test_a_model_is_found_by_its_entry_point(monkeypatch: pytest.MonkeyPatch) -> None:
    points = [EntryPoint("mine", f"{__name__}:Tagged", models.GROUP)]
    monkeypatch.setattr(models, "entry_points", lambda group: points)
    assert type(find("mine")).__name__ == "Tagged"


class Join(NamedTuple):
    member: int


class Leave(NamedTuple):
    member: int


class Tagged(Model[bool]):
    """Its requests are equal for Python, and opposite in meaning."""

    def init(self) -> bool:
        return False

    def step(self, state: bool, input: Any, output: Any) -> Iterable[bool]:
        return (isinstance(input, Join),) if state != isinstance(input, Join) else ()


def test_requests_of_different_types_are_different() -> None:
    assert Join(1) == Leave(1)  # type: ignore[comparison-overlap]
    assert check(Tagged(), sequence((Join(1), None), (Leave(1), None), (Join(1), None))).verdict is Verdict.VALID
    assert check(Tagged(), sequence((Join(1), None), (Join(1), None))).verdict is Verdict.INVALID


def test_class_keys_distinguish_different_values() -> None:
    different: list[Any] = [1, True, 1.0, "1", (1,), [1], {"a": 1}, {"a": True}, {1}, frozenset({1}), None, Join(1)]
    assert len({class_key(value) for value in different}) == len(different)
    assert class_key({"a": [1, {"b": 2}], "c": 3}) == class_key({"c": 3, "a": [1, {"b": 2}]})


class WronglyReadOnly(Model[int]):
    """Declares an update read-only."""

    name = "liar"

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        return (state + 1,)

    def is_read_only(self, input: Any) -> bool:
        return True


def test_read_only_declarations_are_verified() -> None:
    with pytest.raises(ModelError, match="declares 'go' read-only"):
        check(WronglyReadOnly(), sequence(("go", None)))


class BadPartition(WronglyReadOnly):
    def __init__(self, projected: list[Operation]) -> None:
        self.projected = projected

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {"p": self.projected}


def test_partition_indices_are_verified() -> None:
    operations = sequence(("go", None))
    with pytest.raises(ModelError, match="the index 0"):
        check(BadPartition(operations * 2), operations)
    with pytest.raises(ModelError, match="operation 7 into partition 'p'"):
        check(BadPartition([replace(operations[0], index=7)]), operations)


class TwoCells(Model[Any]):
    """One operation in several partitions: a swap of two cells, seen by each as what it was and what it becomes."""

    def init(self) -> int:
        return 0

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            for cell, (old, new) in op.input.items():
                parts.setdefault(cell, []).append(replace(op, input=(old, new)))
        return parts

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        old, new = input
        return (new,) if old == state else ()


def test_an_operation_may_be_in_several_partitions() -> None:
    good = sequence(({"a": (0, 1), "b": (0, 2)}, None), ({"a": (1, 2), "b": (2, 1)}, None))
    assert check(TwoCells(), good).verdict is Verdict.VALID
    bad = sequence(({"a": (0, 1), "b": (0, 2)}, None), ({"a": (1, 2), "b": (1, 2)}, None))
    result = check(TwoCells(), bad)
    assert result.verdict is Verdict.INVALID
    assert {op.index for op in result.core} <= {0, 1}


@pytest.mark.parametrize(
    ("operations", "message"),
    [
        ([Operation(4, 0, 0, 1, "x"), Operation(4, 1, 0, 1, "x")], "two operations have the index 4"),
        ([Operation(4, 3, 9, 8, "x")], "operation 4 of process 3 returns at 8, before its call at 9"),
        ([Operation(4, 3, 9, None, "x")], "operation 4 of process 3 is ok but has no return"),
    ],
)
def test_inconsistent_operations_are_rejected(operations: list[Operation], message: str) -> None:
    with pytest.raises(HistoryError, match=message):
        check(Tagged(), operations)


def test_no_key_is_none() -> None:
    assert class_key(None) is not None
    assert class_key(None) == class_key(None) != class_key((None,))


def test_a_model_is_found_by_its_file_or_module(tmp_path: Path) -> None:
    file = tmp_path / "my models.py"
    file.write_text("from linearizability.models.counter import Counter\nclass Mine(Counter):\n    name = 'mine'\n")
    assert find(f"{file}:Mine").name == "mine"
    assert find("linearizability.models.counter:Counter").name == "counter"
    for name in (f"{file}:Other", f"{tmp_path}/none.py:Mine", "no such:thing"):
        with pytest.raises(ModelError, match="could not be loaded"):
            find(name)


def test_a_file_alone_selects_its_only_complete_model(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    source = "from linearizability import Model\nfrom linearizability.models.counter import Counter\n"
    file.write_text(source)
    with pytest.raises(ModelError, match=r"defines no subclass of linearizability\.Model"):
        find(str(file))

    source += "class Base(Model): pass\nclass Mine(Counter): pass\nAlias = Mine\n"
    file.write_text(source)
    assert type(find(str(file))).__name__ == "Mine"

    file.write_text(source + "class Fast(Mine): pass\n")
    with pytest.raises(ModelError, match=r"Mine, Fast\. Select one, as in .*mine\.py:Fast"):
        find(str(file))


@pytest.mark.parametrize(("call", "follows"), [(5, False), (6, True)])
def test_a_call_at_the_instant_of_a_return_is_concurrent(call: int, follows: bool) -> None:
    write = Operation(0, 0, 0, 5, ("write", 1), None)
    assert write.precedes(Operation(1, 1, call, 9, ("read", None), None)) == follows
