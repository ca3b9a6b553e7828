"""The replay rejects an invalid order, whichever search found it."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count
from typing import Any

from linearizability import Model, Operation, Outcome, Verdict, check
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


def test_no_valid_verdict_without_a_replay_that_succeeds() -> None:
    result = check(Impure(), [WRITE])
    assert result.verdict is Verdict.UNKNOWN
    assert "failed its replay" in result.progress
