"""Tests that the models keep the lookahead contract, and that pruning loses no order."""

import random
import time
from typing import Any

import pytest

from linearizability import Model, Operation, Outcome, Verdict, check
from linearizability.limits import Limits
from linearizability.models import BUILT_IN, find
from linearizability.models.counter import Counter
from linearizability.search.just_in_time import MAX_WATCHED, UNLIMITED_MOVES, Search
from linearizability.subclass_overrides import looks_ahead
from linearizability.tests.histories import SUBJECTS, draw

LOOKING_AHEAD = [name for name in SUBJECTS if looks_ahead(SUBJECTS[name].model())]
HISTORIES = 150


def test_only_the_expected_models_use_lookahead() -> None:
    assert [name for name in BUILT_IN if looks_ahead(find(name))] == LOOKING_AHEAD
    assert {"kv", "kv-whole"} <= set(LOOKING_AHEAD)


@pytest.mark.long
@pytest.mark.parametrize("name", LOOKING_AHEAD)
def test_lookahead_contracts_hold(name: str) -> None:
    """From a state that does not lead to a read, that read is illegal, and only a rescuer leads to one that does."""
    subject = SUBJECTS[name]
    model = subject.model()
    lost = rescued = 0
    for seed in range(HISTORIES):
        for part in model.partition(draw(random.Random(f"promises {name} {seed}"), subject)).values():
            states = {model.init()}
            for op in part:
                states |= {after for state in states for after in model.step(state, op.input, op.output)}
            for read in part:
                if not model.is_expected(read.input):
                    continue
                for state in states:
                    if model.leads_to(state, read):
                        continue
                    lost += 1
                    assert not list(model.step(state, read.input, read.output))
                    for op in part:
                        if model.rescues(op, read):
                            assert model.may_rescue(op.input)
                            rescued += 1
                        else:
                            afters = model.step(state, op.input, op.output)
                            assert not any(model.leads_to(after, read) for after in afters)
    assert lost > HISTORIES
    assert rescued > HISTORIES // 8


def without(name: str) -> Model[Any]:
    """The model of this name, not looking ahead."""
    blind = type("Blind", (type(SUBJECTS[name].model()),), {"leads_to": Model.leads_to})()
    assert isinstance(blind, Model)
    return blind


@pytest.mark.long
@pytest.mark.parametrize("name", LOOKING_AHEAD)
def test_lookahead_keeps_the_earliest_offending_return(name: str) -> None:
    subject = SUBJECTS[name]
    model = subject.model()
    invalid = 0
    for seed in range(HISTORIES):
        for part in model.partition(draw(random.Random(f"offending {name} {seed}"), subject)).values():
            found: list[tuple[Verdict, Operation | None]] = []
            for engine in (model, without(name)):
                search = Search(engine, part, Limits(time.monotonic))
                search.run(UNLIMITED_MOVES)
                if search.verdict is Verdict.INVALID:
                    search.locate()
                    invalid += 1
                found.append((search.verdict, search.offending))
            assert found[0] == found[1], seed
    assert invalid > HISTORIES // 8


def puts_and_appends(keys: int, appends: int) -> list[Operation]:
    """Concurrent appends to each key, and then a reply with a value that was never appended."""
    operations = [
        Operation(key * appends + n, key * appends + n, 0, 10, ("append", (str(key), f"{n}.")), None)
        for key in range(keys)
        for n in range(appends)
    ]
    message = "".join(f"{n}." for n in range(appends - 1)) + "x."
    return [*operations, Operation(keys * appends, 0, 20, 30, ("get", "0"), message, Outcome.OK)]


@pytest.mark.long
def test_lookahead_work_grows_linearly() -> None:
    """A counter that only grows: no read can be rescued, so all that are to come could be watched from the start."""
    request: list[int] = []

    class Asking(Counter):
        def leads_to(self, state: int, read: Operation) -> bool:
            request.append(state)
            return super().leads_to(state, read)

    operations = [
        Operation(n, 0, 2 * n, 2 * n + 1, ("read", None) if n % 2 else ("add", 1), (n + 1) // 2 if n % 2 else None)
        for n in range(2_000)
    ]
    search = Search(Asking(), operations, Limits(time.monotonic))
    search.run(UNLIMITED_MOVES)
    assert search.verdict is Verdict.VALID
    assert 1_000 < len(request) <= 1_100 * MAX_WATCHED


def test_lookahead_prunes_dead_ends() -> None:
    operations = puts_and_appends(1, 6)
    visited = []
    for model in (find("kv"), without("kv")):
        (part,) = model.partition(operations).values()
        search = Search(model, part, Limits(time.monotonic))
        search.run(UNLIMITED_MOVES)
        assert search.verdict is Verdict.INVALID
        visited.append(search.configurations)
    assert visited[0] * 20 < visited[1]


def test_a_check_that_backtracks_often_starts_to_look_ahead() -> None:
    result = check(find("kv"), puts_and_appends(1, 10), max_configurations=200, fast=False, explain=False)
    assert result.verdict is Verdict.INVALID
