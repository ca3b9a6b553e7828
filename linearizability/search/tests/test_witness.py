"""The replay rejects an invalid order, whichever search found it."""

from collections.abc import Iterable
from itertools import count
from typing import Any

import pytest

from linearizability import Model, Operation, Outcome, Verdict, check, checker
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.search.witness import replay_error

WRITE = Operation(0, 0, 0, 5, ("write", 1), None)
READ = Operation(1, 1, 6, 7, ("read", None), 1)
PERHAPS = Operation(2, 2, 8, None, ("write", 2), UNKNOWN, Outcome.UNKNOWN)
HISTORY = [WRITE, READ, PERHAPS]


def message(order: list[Operation]) -> str | None:
    return replay_error(find("register"), HISTORY, order, lambda: None)


def test_legal_orders_pass_the_replay() -> None:
    assert message([WRITE, READ]) is None
    assert message([WRITE, READ, PERHAPS]) is None


def test_illegal_orders_fail_the_replay() -> None:
    assert message([WRITE, READ, READ]) == "an operation takes effect twice"
    assert message([WRITE, READ, Operation(9, 0, 0, 1, ("read", None), 1)]) == (
        "an operation takes effect that is not in the history"
    )
    assert message([WRITE]) == "operation 1 is ok but never takes effect"
    assert message([READ, WRITE]) == "operation 1 takes effect before one that had returned when it was called"
    assert message([WRITE, PERHAPS, READ]) == "operation 2 takes effect before one that had returned when it was called"


def test_an_order_that_the_model_forbids_fails_the_replay() -> None:
    wrong = Operation(1, 1, 6, 7, ("read", None), 2)
    assert replay_error(find("register"), [WRITE, wrong], [WRITE, wrong], lambda: None) == (
        "the model does not allow operation 1 at its position in the order"
    )


class Impure(Model[int]):
    """A model that allows a step during the search and forbids it during the replay."""

    def __init__(self) -> None:
        self.calls = count()

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        return (state,) if next(self.calls) == 0 else ()


@pytest.mark.parametrize("left_out", [0, 1])
def test_no_valid_verdict_if_a_partition_is_left_out(left_out, monkeypatch) -> None:
    model = find("map")
    calls = [(("put", [key, 1]), None) for key in "xy"] + [(("get", key), 1) for key in "xy"]
    operations = [Operation(at, 0, 2 * at, 2 * at + 1, *call) for at, call in enumerate(calls)]
    assert check(model, operations, fast=False).verdict is Verdict.VALID

    search = checker._search_round_robin

    def search_one(model, parts, *arguments, **options):
        search(model, [parts[1 - left_out]], *arguments, **options)

    monkeypatch.setattr(checker, "_search_round_robin", search_one)
    assert check(model, operations, fast=False).verdict is Verdict.UNKNOWN


def test_no_valid_verdict_without_a_replay_that_succeeds() -> None:
    result = check(Impure(), [WRITE])
    assert result.verdict is Verdict.UNKNOWN
    assert "failed its replay" in result.progress
