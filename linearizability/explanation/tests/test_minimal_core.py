"""A reported core is a contradiction, and no operation can be removed from it."""

import random
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

import pytest

from linearizability import Model, Operation, Outcome, Verdict, check
from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.explanation.minimal_core import irreducible_core
from linearizability.explanation.tests.cores import contradict_each_other, of_one_object
from linearizability.history import UNKNOWN
from linearizability.limits import Limits
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.tests.brute_force import explainable
from linearizability.tests.histories import SUBJECTS, draw

HISTORIES_PER_MODEL = 80


@pytest.mark.long
@pytest.mark.parametrize("name", SUBJECTS)
def test_core_is_a_contradiction_and_irreducible(name: str) -> None:
    """Checks the core of the result, or the irreducible core if the result explains by state."""
    subject = SUBJECTS[name]
    model = subject.model()
    seen = 0
    for seed in range(HISTORIES_PER_MODEL):
        operations = draw(random.Random(f"core {name} {seed}"), subject)
        result = check(model, operations)
        if result.verdict is not Verdict.INVALID:
            assert result.core == ()
            continue
        if result.labels:  # an anomaly of transactions also names the writers of what was read
            result = check(model, operations, fast=False)
        seen += 1
        (label,) = [p.label for p in result.partitions if p.verdict is Verdict.INVALID]
        part = model.partition(sorted(operations, key=lambda op: (op.call, op.index)))[label]
        assert result.core_is_minimal == (len(result.core) == 1 or not result.core_is_of_state)
        assert set(result.core) <= set(part)
        core = result.core
        if "leads to" in result.reason:
            assert result.offending in core
            found = irreducible_core(model, part, result.offending, Limits(time.monotonic))
            assert found.is_minimal
            core = found.operations
            assert len(core) > MAX_CORE_SIZE, "a short contradiction is reported as a core"
        assert contradict_each_other(model, part, core), seed
        for op in core:
            others = [o for o in core if o.index != op.index]
            assert not contradict_each_other(model, part, others), (seed, op)
    assert seen > HISTORIES_PER_MODEL // 8


def test_a_core_may_use_operations_that_returned_later() -> None:
    """By the first return that nobody can explain, the last operation might still have taken what is there."""
    operations = [
        Operation(0, 0, 0, 1, ("enqueue", "a"), None),
        Operation(1, 0, 2, 4, ("dequeue", None), None),
        Operation(2, 1, 3, 5, ("dequeue", None), "b"),
    ]
    result = check(find("queue"), operations)
    assert result.offending is not None
    assert result.offending.index == 1
    assert ([op.index for op in result.core], result.core_is_minimal) == ([2], True)


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("name", SUBJECTS)
def test_offending_return_is_the_earliest_that_cannot_be_explained(name: str, engine: str) -> None:
    subject = SUBJECTS[name]
    model = subject.model()
    seen = 0
    for seed in range(HISTORIES_PER_MODEL):
        for part in model.partition(draw(random.Random(f"earliest {name} {seed}"), subject)).values():
            limits = Limits(time.monotonic)
            search = ENGINES[engine](of_one_object(model), part, limits)
            search.run(UNLIMITED_MOVES)
            if search.verdict is not Verdict.INVALID:
                continue
            search.locate()
            offending = search.offending
            assert offending is not None
            end = offending.ret
            assert end is not None
            seen += 1

            def until(end: int, part: Sequence[Operation] = part) -> list[Operation]:
                """The operations of which something had to be true by then."""
                return [
                    replace(op, outcome=Outcome.UNKNOWN) if op.ret is None or op.ret > end else op
                    for op in part
                    if op.call <= end
                ]

            assert explainable(model, until(end - 1)), seed
            assert not explainable(model, until(end)), seed
    assert seen > HISTORIES_PER_MODEL // 8


class Log(Model[int]):
    """A log whose appends return their position and whose reads return the length."""

    name = "log"

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        if input == "append":
            return (state + 1,) if output in (UNKNOWN, state + 1) else ()
        return (state,) if output in (UNKNOWN, state) else ()

    def is_read_only(self, input: Any) -> bool:
        return bool(input == "read")

    def explanation_model(self) -> Model[int]:
        return OpenLog()

    def explain(self, core: Sequence[Operation]) -> str | None:
        return "length went back" if core[-1].input == "read" else None

    def classify(self, core: Sequence[Operation]) -> str | None:
        return "stale-read" if core[-1].input == "read" else None


class OpenLog(Log):
    """A log to which others append too: all that is known is that it has at least this length."""

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        if output is UNKNOWN:
            return (state + (input == "append"),)
        return (output,) if output >= state + (input == "append") else ()

    def is_read_only(self, input: Any) -> bool:
        return False


def log_history(length: int) -> list[Operation]:
    """Two clients in turns: one appends, one reads what there is."""
    operations = []
    for n in range(length):
        operations.append(Operation(2 * n, 0, 10 * n, 10 * n + 3, "append", n + 1))
        operations.append(Operation(2 * n + 1, 1, 10 * n + 4, 10 * n + 7, "read", n + 1))
    return operations


def test_open_world_core_of_a_long_history_is_a_pair() -> None:
    operations = log_history(400)
    assert check(Log(), operations).verdict is Verdict.VALID
    stale = replace(operations[601], output=298)
    result = check(Log(), [*operations[:601], stale, *operations[602:]])
    assert result.verdict is Verdict.INVALID
    assert len(result.core) == 2
    assert result.core[1] == stale
    assert result.core_is_minimal
    assert (result.reason, result.anomaly) == ("length went back", "stale-read")


def test_general_sentence_names_the_operations() -> None:
    operations = [
        Operation(3, 0, 0, 1, ("write", 7), None),
        Operation(5, 1, 2, 3, ("read", None), 8),
        Operation(9, 1, 4, 5, ("read", None), 7),
    ]
    result = check(find("register"), operations, fast=False)
    assert [op.index for op in result.core] == [5]
    assert result.reason == (
        "this cannot be true, whether or not the others took effect: operation 5 of process 1: read 8"
    )


class FailingExplanation(Log):
    def explain(self, core: Sequence[Operation]) -> str | None:
        raise RuntimeError("no words")


def test_a_failing_explanation_does_not_hide_the_violation() -> None:
    result = check(FailingExplanation(), [Operation(0, 0, 0, 1, "read", 5)])
    assert result.verdict is Verdict.INVALID
    assert "the explanation failed: RuntimeError: no words" in result.reason


def test_replies_that_are_lists_have_a_reason_too() -> None:
    """As a client library or JSON gives them. Two compare-and-sets of one value both say that they set it."""
    calls: list[tuple[Any, Any]] = [(("write", number), None) for number in range(50)]
    calls += [(("cas", [49, value]), [49, value]) for value in (50, 51)]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, input, output) for n, (input, output) in enumerate(calls)]
    assert [op.index for op in check(find("cas-register"), operations).core] == [49, 50, 51]


def test_no_trial_is_spent_on_operations_that_an_order_has_explained(monkeypatch):
    """Twenty writes are read in turn; then the last but one is read again."""
    calls = [call for n in range(20) for call in ((("write", n), None), (("read", None), n))] + [(("read", None), 18)]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, *call) for n, call in enumerate(calls)]
    searches = []
    monkeypatch.setattr(
        "linearizability.explanation.minimal_core.Search", lambda *given: searches.append(1) or Search(*given)
    )
    result = check(find("cas-register"), operations, fast=False)
    assert ([op.index for op in result.core], result.core_is_minimal) == ([38, 40], True)
    assert len(searches) == 1


def test_of_two_replies_at_one_instant_the_one_that_is_impossible_by_itself_is_the_core():
    calls = [
        (3, 4, "dequeue", None, None),
        (2, 2, "enqueue", 1, None),
        (3, 4, "dequeue", None, 0),
        (5, 5, "enqueue", 0, None),
    ]
    operations = [Operation(n, n, call, ret, (f, value), reply) for n, (call, ret, f, value, reply) in enumerate(calls)]
    result = check(find("queue"), operations, fast=False)
    assert ([op.index for op in result.core], result.core_is_minimal) == ([2], True)
