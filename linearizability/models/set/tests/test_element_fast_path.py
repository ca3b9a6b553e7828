"""Tests the fast path for a set element that is added and removed at most once."""

import random
from collections import Counter

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.models.set import element_fast_path
from linearizability.search.tests.comparison import MANY_HISTORIES
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.histories import forgotten
from linearizability.tests.support import sequence
from telegraft.dev.sizes import sized


def random_history(rng):
    """An add and a remove at random, and lookups with random answers, of all kinds of outcomes."""
    requests = [("add", 1)] * rng.choice((0, 1, 1, 1)) + [("remove", 1)] * rng.choice((0, 1, 1))
    requests += [("contains", 1)] * rng.randint(0, 4)
    rng.shuffle(requests)
    operations = []
    share = rng.choice((0.0, 0.3))
    for index, request in enumerate(requests):
        call = rng.randint(0, 9)
        output = rng.random() < 0.5 if request[0] == "contains" else rng.choice((None, None, None, True, False))
        op = Operation(index, index, call, call + rng.choice((0, 1, 2, 4, 8)), request, output)
        operations.append(forgotten(rng, op) if rng.random() < share else op)
    return sorted(operations, key=lambda op: (op.call, op.index))


def compare(seeds):
    model, seen = find("set"), Counter()
    for seed in seeds:
        operations = random_history(random.Random(f"element {seed}"))
        if not any(op.outcome is Outcome.OK for op in operations):
            continue
        (part,) = model.partition(operations).values()
        found = element_fast_path.check(part, lambda: None)
        assert (found.verdict is Verdict.VALID) == explainable(model, part), f"seed {seed}: {part}"
        seen[found.verdict] += 1
        if found.verdict is Verdict.VALID:
            assert replay_error(model, part, found.order, lambda: None) is None, f"seed {seed}: {part}"
        else:
            assert 1 <= len(found.contradiction.operations) <= 4, f"seed {seed}: {part}"
            assert not explainable(model, found.contradiction.operations), f"seed {seed}: {part}"
    assert min(seen.values()) > len(seeds) // 8, seen


@pytest.mark.long
def test_verdict_matches_brute_force():
    compare(range(sized(3_000, MANY_HISTORIES)))


ADD, REMOVE, CONTAINS = ("add", 1), ("remove", 1), ("contains", 1)


@pytest.mark.parametrize(
    ("calls", "reason"),
    [
        ([(CONTAINS, True)], "1 was found in the set but never added"),
        ([(CONTAINS, True), (ADD, None)], "1 was found in the set but never added"),
        ([(ADD, None), (CONTAINS, False)], "1 was missing after it was added, but was never removed"),
        ([(REMOVE, None), (ADD, None), (CONTAINS, False)], "its removal ended too early"),
        ([(ADD, None), (CONTAINS, False), (REMOVE, None)], "1 was missing after it was added, but was never removed"),
        ([(ADD, None), (REMOVE, None), (CONTAINS, True)], "1 was present after its removal"),
        ([(REMOVE, None), (CONTAINS, False), (ADD, None), (CONTAINS, True)], None),
        ([(ADD, None), (CONTAINS, True), (REMOVE, None), (CONTAINS, False)], None),
    ],
)
def test_examples_have_their_known_verdicts_and_reasons(calls, reason):
    result = check(find("set"), sequence(*calls))
    assert result.verdict is (Verdict.VALID if reason is None else Verdict.INVALID)
    assert (reason or "") in result.reason
    assert result.partitions[0].method == "set-element"
