"""Tests collections with unknown outcomes against both search engines, brute force and known verdicts."""

import random
from collections import Counter

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.models import find, intervals
from linearizability.models.queue.fast_paths.tests.comparison import compare
from linearizability.search import ENGINES
from linearizability.search.tests.comparison import MANY_HISTORIES
from linearizability.tests.brute_force import explainable
from linearizability.tests.collection_histories import KINDS, played
from linearizability.tests.support import long_except
from telegraft.dev.sizes import sampled, sized


@pytest.fixture(autouse=True)
def _fast_path_explanations(monkeypatch):
    """Use the fast paths' explanations, which short histories normally bypass."""
    monkeypatch.setattr(intervals, "MAX_SHORT_HISTORY", 0)


@pytest.mark.parametrize("name", long_except("stack", KINDS))
def test_verdict_matches_brute_force(name):
    compare(name, range(sized(600, MANY_HISTORIES)))


@pytest.mark.long
@sampled("stack")
@pytest.mark.parametrize("name", KINDS)
def test_splitting_a_history_with_repeated_values_keeps_its_verdict(name):
    """The verdicts of the parts combine to the brute-force verdict on the whole history."""
    model, seen = find(name), Counter()
    for seed in range(4_800):
        recorded = played(random.Random(f"cut {name} {seed}"), name, most=8, values=2)
        parts = list(model.partition(recorded).values())
        if len(parts) < 2 or not any(op.outcome is Outcome.OK for op in recorded):
            continue
        whole = sorted((op for part in parts for op in part), key=lambda op: (op.call, op.index))
        expected = explainable(model, whole)
        assert [op.index for op in whole] == [op.index for op in recorded]
        assert all(explainable(model, part) for part in parts) == expected, f"seed {seed}: {recorded}"
        assert (check(model, recorded, allow_vacuous=True).verdict is Verdict.VALID) == expected, (
            f"seed {seed}: {recorded}"
        )
        seen[expected] += 1
    assert min(seen[True], seen[False]) > 10, seen


def test_the_search_gets_only_the_part_with_the_repeated_value():
    rounds = []
    for n in range(300):
        value = 7 if n in (100, 101) else 1_000 + n
        rounds += [(10 * n, 10 * n + 3, "enqueue", value), (10 * n + 2, 10 * n + 12, "dequeue", value)]
    result = check(find("queue"), written(*rounds))
    assert result.verdict is Verdict.VALID
    searched = [part.operations for part in result.partitions if part.method == "search"]
    assert len(searched) == 1
    assert searched[0] <= 8


def written(*calls):
    """Operations from (call, return, f, value): the value that was put in, or that came back. A return of None stands
    for an unknown outcome."""
    operations = []
    for index, (call, ret, f, value) in enumerate(calls):
        is_put = f in [kind.puts for kind in KINDS.values()]
        outcome = Outcome.OK if ret is not None else Outcome.UNKNOWN
        output = UNKNOWN if ret is None else None if is_put else value
        operations.append(Operation(index, index, call, ret, (f, value if is_put else None), output, outcome))
    return operations


KNOWN_CASES = {
    "a lost dequeue took the first value": (
        "queue",
        [(0, 1, "enqueue", 1), (2, 3, "enqueue", 2), (4, None, "dequeue", None), (5, 6, "dequeue", 2)],
        None,
    ),
    "a dequeue that was lost later cannot have": (
        "queue",
        [(0, 1, "enqueue", 1), (2, 3, "enqueue", 2), (7, None, "dequeue", None), (5, 6, "dequeue", 2)],
        "1 was enqueued before 2, and no dequeue can have removed it in time",
    ),
    "one lost dequeue takes one value": (
        "queue",
        [(0, 1, "enqueue", 1), (2, 3, "enqueue", 2), (4, None, "dequeue", None), (5, 6, "dequeue", None)],
        "found the queue empty, but throughout that call it held",
    ),
    "a value that was peeked at is taken by a lost dequeue": (
        "queue",
        [(0, 1, "enqueue", 1), (2, None, "dequeue", None), (3, 4, "peek", 1), (5, 6, "peek", None)],
        None,
    ),
    "a lost enqueue that was seen": ("queue", [(0, None, "enqueue", 1), (5, 6, "dequeue", 1)], None),
    "a lost pop took what lay above": (
        "stack",
        [(0, 1, "push", 1), (2, 3, "push", 2), (4, None, "pop", None), (5, 6, "pop", 1)],
        None,
    ),
    "nobody took what lay above": (
        "stack",
        [(0, 1, "push", 1), (2, 3, "push", 2), (7, None, "pop", None), (5, 6, "pop", 1)],
        "no operation can have popped 2 before operation 3 returned 1",
    ),
    "a lost pop takes only one": (
        "stack",
        [(0, 1, "push", 1), (2, 3, "push", 2), (4, None, "pop", None), (5, 6, "pop", None)],
        "found the stack empty",
    ),
    "two lost pops empty it": (
        "stack",
        [(0, 1, "push", 1), (2, 3, "push", 2), (0, None, "pop", None), (4, None, "pop", None), (5, 6, "pop", None)],
        None,
    ),
    "a priority queue gives back the least one": (
        "priority-queue",
        [(0, 1, "enqueue", 5), (2, 3, "enqueue", 2), (4, 5, "dequeue", 2), (6, 7, "dequeue", 5)],
        None,
    ),
    "a priority queue gave back another one": (
        "priority-queue",
        [(0, 1, "enqueue", 5), (2, 3, "enqueue", 2), (4, 5, "dequeue", 5), (6, 7, "dequeue", 2)],
        "operation 2 returned 5, but throughout that call the queue held 2, which has priority",
    ),
    "nobody took the one that comes first": (
        "priority-queue",
        [(0, 1, "enqueue", 5), (2, 3, "enqueue", 2), (4, 5, "dequeue", 5), (6, None, "dequeue", None)],
        "no operation can have dequeued 2 before operation 2 returned 5",
    ),
    "values of one priority come in any order": (
        "priority-queue",
        [(0, 1, "enqueue", [1, "a"]), (2, 3, "enqueue", [1, "b"]), (4, 5, "dequeue", [1, "b"])],
        None,
    ),
    "an unordered queue gives back any value": (
        "unordered-queue",
        [(0, 1, "enqueue", 1), (2, 3, "enqueue", 2), (4, 5, "dequeue", 2), (6, 7, "peek", 1)],
        None,
    ),
    "an unordered queue does not lose a value": (
        "unordered-queue",
        [(0, 1, "enqueue", 1), (2, 3, "enqueue", 2), (4, 5, "dequeue", 2), (6, 7, "dequeue", None)],
        "found the queue empty, but throughout that call it held 1",
    ),
    "nor gives back one twice": (
        "unordered-queue",
        [(0, 1, "enqueue", 1), (4, 5, "dequeue", 1), (6, 7, "dequeue", 1)],
        "1 was dequeued twice",
    ),
}


@pytest.mark.parametrize("name", KNOWN_CASES)
def test_examples_have_their_known_verdicts_and_reasons(name):
    """Engines that share a function agree in its mistakes."""
    model, calls, reason = KNOWN_CASES[name]
    result = check(find(model), written(*calls))
    assert result.verdict is (Verdict.VALID if reason is None else Verdict.INVALID)
    assert result.partitions[0].method != "search"
    assert (reason or "") in result.reason
    for engine in ENGINES:
        assert check(find(model), written(*calls), fast=False, engine=engine).verdict is result.verdict
