"""Compares the guided search with the plain one, and bounds its work on many concurrent transactions."""

import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.limits import Limits
from linearizability.models.keyed import Keyed
from linearizability.models.transactions.multi_register import MultiRegister, Values
from linearizability.search import guided_search
from linearizability.search.guided_search import GuidedSearch
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.witness import replay_error
from linearizability.tests.register_transactions import misread, simulate
from telegraft.dev.sizes import sized

MODEL = MultiRegister()


def small_history(seed: int) -> list[Operation]:
    """Draw a history with unique or repeated values, up to two wrong reads, and every kind of uncertain operation."""
    rng = Random(seed)
    shape = rng.randint(3, 22), rng.randint(2, 7), rng.randint(1, 4), rng.choice((0, 0.2)), rng.choice((0, 0, 3, 8))
    operations = simulate(seed, *shape)
    for _ in range(rng.randrange(3)):
        operations = misread(operations, rng.randrange(1 << 30), 4)
    weakened: list[dict[str, Any]] = [
        {"outcome": Outcome.UNKNOWN},
        {"outcome": Outcome.UNKNOWN, "ret": None},
        {"outcome": Outcome.UNKNOWN, "output": UNKNOWN},
        {"output": UNKNOWN},
    ]
    return [replace(op, **rng.choice(weakened)) if rng.random() < 0.1 else op for op in operations]


def finished(engine: type[Search], operations: Iterable[Operation]) -> Search:
    search = engine(MODEL, list(operations), Limits(time.monotonic, None, 10**6, None, lambda: None))
    search.run(UNLIMITED_MOVES)
    if search.verdict is Verdict.INVALID:
        search.locate()
    return search


@pytest.mark.long
def test_same_verdict_and_offending_return_as_the_plain_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guided_search.GuidedSearch, "_is_slow", True)
    seeds = range(sized(400, 30_000))
    seen: Counter[Verdict] = Counter()
    for seed in seeds:
        for operations in MODEL.partition(small_history(seed)).values():
            plain, guided = finished(Search, operations), finished(GuidedSearch, operations)
            assert (guided.verdict, guided.offending) == (plain.verdict, plain.offending), seed
            if guided.verdict is Verdict.VALID:
                assert replay_error(MODEL, operations, guided.order(), lambda: None) is None, seed
            seen[guided.verdict] += 1
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > len(seeds) // 4, seen


@pytest.mark.long
@pytest.mark.parametrize(
    ("clients", "keys", "lost", "values"), [(20, 10, 0, 0), (50, 10, 0.1, 0), (100, 30, 0, 0), (20, 10, 0.01, 30)]
)
def test_many_concurrent_transactions_take_few_configurations(
    clients: int, keys: int, lost: float, values: int
) -> None:
    result = check(MODEL, simulate(1, 500, clients, keys, lost, values), max_configurations=4_000)
    assert result.verdict is Verdict.VALID, result.reason


def test_keyed_transactions_are_guided_too() -> None:
    operations = [
        replace(op, input=("txn", ["k", op.input[1]]), output=["k", op.output]) for op in simulate(1, 300, 30)
    ]
    assert check(Keyed(MODEL, "0"), operations, max_configurations=3_000).verdict is Verdict.VALID


@pytest.mark.long
def test_write_skew_among_many_transactions_is_refuted_and_located() -> None:
    operations = simulate(2, 400, 30)
    now = operations[300].call
    for index, (read, written) in enumerate(("ab", "ba"), start=400):
        steps = [["r", read, None], ["w", written, 1], ["w", 0, -index]]
        operations.append(Operation(index, index, now, now + index - 390, ("txn", steps), steps))
    result = check(MODEL, operations, max_configurations=3_000)
    assert result.verdict is Verdict.INVALID
    assert 401 in [op.index for op in result.core], result.reason


def test_a_transaction_that_misses_its_own_write_is_refuted() -> None:
    operations = simulate(3, 1_000, 50)
    steps, now = [["w", 0, -1], ["r", 0, None]], operations[900].call
    operations.append(Operation(1_000, 1_000, now, now + 1, ("txn", steps), steps))
    assert check(MODEL, operations, max_configurations=1_500, explain=False).verdict is Verdict.INVALID


def test_a_subclass_with_other_rules_is_not_guided(monkeypatch: pytest.MonkeyPatch) -> None:
    class Preset(MultiRegister):
        def init(self) -> Values:
            return frozenset({(0, 7)})

    monkeypatch.setattr(guided_search.GuidedSearch, "_is_slow", True)
    steps = [["r", 0, 7], ["w", 0, 8]]
    assert check(Preset(), [Operation(0, 0, 0, 1, ("txn", steps), steps)]).verdict is Verdict.VALID
