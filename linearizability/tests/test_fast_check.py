"""Tests how the checker uses the results of a model's fast checks."""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.fast_check import Contradiction, FastResult
from linearizability.model import WHOLE
from linearizability.models.queue.recent_values_monitor import RecentValues
from linearizability.models.register import Register

WRITE = Operation(0, 0, 0, 10, ("write", 1), None)
READ = Operation(1, 1, 20, 30, ("read", None), 1)
STALE = Operation(2, 1, 20, 30, ("read", None), None)


class WithFastCheck(Register):
    """A register whose fast check returns a given result."""

    def __init__(self, answer: FastResult | None) -> None:
        self.answer = answer
        self.request: list[tuple[int, ...]] = []

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        tick()
        self.request.append(tuple(op.index for op in operations))
        return self.answer


def test_without_a_fast_result_the_search_decides() -> None:
    model = WithFastCheck(None)
    assert check(model, [WRITE, READ]).verdict is Verdict.VALID
    assert check(model, [WRITE, STALE]).verdict is Verdict.INVALID
    assert model.request == [(0, 1), (0, 2)]


def test_a_valid_result_is_replayed_unless_it_was() -> None:
    good = check(WithFastCheck(FastResult(Verdict.VALID, "mine", [WRITE, READ])), [WRITE, READ], witness=True)
    assert good.verdict is Verdict.VALID
    assert good.partitions[0].method == "mine"
    assert good.partitions[0].witness == (WRITE, READ)
    bad = check(WithFastCheck(FastResult(Verdict.VALID, "mine", [READ, WRITE])), [WRITE, READ])
    assert bad.verdict is Verdict.UNKNOWN
    assert "failed its replay" in bad.reason
    replayed = FastResult(Verdict.VALID, "mine", [READ, WRITE], is_replayed=True)
    assert check(WithFastCheck(replayed), [WRITE, READ]).verdict is Verdict.VALID


def test_an_invalid_result_provides_its_contradiction() -> None:
    message = Contradiction((WRITE, STALE), "too old", "stale-read", STALE, True, 5)
    result = check(WithFastCheck(FastResult(Verdict.INVALID, "mine", contradiction=message)), [WRITE, STALE])
    assert result.verdict is Verdict.INVALID
    assert result.core == (WRITE, STALE)
    assert result.core_is_minimal
    assert (result.anomaly, result.reason, result.clock_error) == ("stale-read", "too old", 5)
    assert result.offending == STALE
    assert result.partitions[0].explained == 1
    without = check(
        WithFastCheck(FastResult(Verdict.INVALID, "mine", contradiction=message)), [WRITE, STALE], explain=False
    )
    assert without.core == ()


def test_an_invalid_result_without_a_contradiction_is_explained_by_the_general_means() -> None:
    result = check(WithFastCheck(FastResult(Verdict.INVALID, "mine")), [WRITE, STALE])
    assert result.verdict is Verdict.INVALID
    assert [op.index for op in result.core] == [0, 2]


def test_fast_checks_can_be_left_out() -> None:
    model = WithFastCheck(FastResult(Verdict.INVALID, "mine"))
    assert check(model, [WRITE, READ], fast=False).verdict is Verdict.VALID
    assert model.request == []


def test_no_fast_check_runs_on_an_empty_history() -> None:
    model = WithFastCheck(FastResult(Verdict.VALID, "mine"))
    pending: Any = Operation(0, 0, 0, None, ("write", 1), None, Outcome.UNKNOWN)
    assert check(model, [pending]).verdict is Verdict.UNKNOWN
    assert model.request == []


class WithWholeCheck(Register):
    """A register that has a fast check of whole histories, and is split into its operations otherwise."""

    def __init__(self, answer: FastResult | None) -> None:
        self.answer = answer
        self.split = 0

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        tick()
        return self.answer

    def partition(self, operations: Sequence[Operation]) -> dict[Hashable, Sequence[Operation]]:
        self.split += 1
        return {"everything": list(operations)}


def test_a_whole_history_that_is_decided_is_not_split() -> None:
    model = WithWholeCheck(FastResult(Verdict.VALID, "mine", [WRITE, READ]))
    result = check(model, [READ, WRITE], witness=True)
    assert (result.verdict, model.split) == (Verdict.VALID, 0)
    assert [(p.label, p.method, p.operations, p.explained) for p in result.partitions] == [(WHOLE, "mine", 2, 2)]
    assert result.partitions[0].witness == (WRITE, READ)


def test_an_undecided_whole_history_is_split() -> None:
    model = WithWholeCheck(None)
    assert check(model, [WRITE, STALE]).verdict is Verdict.INVALID
    assert model.split == 1
    decided = WithWholeCheck(FastResult(Verdict.INVALID, "mine"))
    assert check(decided, [WRITE, READ], fast=False).verdict is Verdict.VALID
    assert decided.split == 1


def test_an_order_of_a_whole_history_is_replayed_unless_it_was() -> None:
    bad = check(WithWholeCheck(FastResult(Verdict.VALID, "mine", [READ, WRITE])), [WRITE, READ])
    assert bad.verdict is Verdict.UNKNOWN
    assert "failed its replay" in bad.reason
    replayed = FastResult(Verdict.VALID, "mine", [READ, WRITE], is_replayed=True)
    assert check(WithWholeCheck(replayed), [WRITE, READ]).verdict is Verdict.VALID


def test_a_whole_history_that_is_invalid_provides_its_contradiction() -> None:
    message = Contradiction((WRITE, STALE), "too old", "stale-read", STALE)
    result = check(WithWholeCheck(FastResult(Verdict.INVALID, "mine", contradiction=message)), [WRITE, STALE])
    assert (result.verdict, result.core, result.reason) == (Verdict.INVALID, (WRITE, STALE), "too old")


def test_the_deadline_holds_for_a_check_of_a_whole_history() -> None:
    times = iter(range(100))
    result = check(WithWholeCheck(None), [WRITE, READ], deadline_s=1, clock=lambda: next(times))
    assert result.verdict is Verdict.UNKNOWN
    assert "deadline" in result.reason


@pytest.mark.parametrize("model", [WithFastCheck, WithWholeCheck])
@pytest.mark.parametrize("is_replayed", [False, True])
def test_an_unknown_fast_result_leaves_the_verdict_to_the_search(model, is_replayed) -> None:
    undecided = model(FastResult(Verdict.UNKNOWN, "mine", is_replayed=is_replayed))
    assert check(undecided, [WRITE, STALE]).verdict is Verdict.INVALID
    result = check(undecided, [WRITE, READ])
    assert result.verdict is Verdict.VALID
    assert result.partitions[0].method != "mine"


def test_a_monitor_ignores_an_unknown_fast_result() -> None:
    monitor = RecentValues(WithFastCheck(FastResult(Verdict.UNKNOWN, "mine")))
    monitor.called(WRITE)
    monitor.ended(WRITE)
    assert monitor.contradiction(lambda: None) is None
