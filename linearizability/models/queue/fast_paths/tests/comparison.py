"""Compares the fast paths for collections with brute force."""

import random
from collections import Counter

from linearizability import Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.collection_histories import played

MAX_UNDECIDED = 0.02
"""The share of the histories that a fast check may leave open."""


def compare(name, seeds):
    """Assert that the fast path agrees with brute force and both engines, explains violations, and mostly decides."""
    model, seen = find(name), Counter()
    for seed in seeds:
        recorded = played(random.Random(f"collections {name} {seed}"), name)
        if not any(op.outcome is Outcome.OK for op in recorded):
            continue
        (operations,) = model.partition(recorded).values()
        found = model.fast_check(operations, lambda: None)
        if found is None:
            seen["left"] += 1
            continue
        expected = explainable(model, operations)
        assert (found.verdict is Verdict.VALID) == expected, f"seed {seed}: {operations}"
        if seed % 5 == 0:
            for engine in ENGINES:
                searched = check(model, recorded, explain=False, fast=False, engine=engine, allow_vacuous=True)
                assert searched.verdict is found.verdict, f"{engine}, seed {seed}: {recorded}"
        seen[found.verdict] += 1
        if expected:
            assert replay_error(model, operations, found.order, lambda: None) is None, f"seed {seed}: {operations}"
        else:
            assert found.contradiction is not None, f"seed {seed}: {operations}"
            assert 1 <= len(found.contradiction.operations) <= 5, f"seed {seed}: {operations}"
            assert set(found.contradiction.operations) <= set(operations)
            seen["long"] += len(found.contradiction.operations) > 4
    assert seen["left"] <= MAX_UNDECIDED * len(seeds), seen
    assert seen["long"] <= len(seeds) // 500, seen
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > len(seeds) // 8, seen
