"""Compares the search engines and the fast checks with brute force."""

import random
from collections import Counter

from linearizability import Model, Verdict, check
from linearizability.search import ENGINES
from linearizability.tests.brute_force import all_partitions_explainable
from linearizability.tests.histories import SUBJECTS, draw
from telegraft.dev.sizes import sized

MANY_HISTORIES = 110_000
"""The histories of one model at the full size."""


def seed_ranges(small: int) -> list[range]:
    """Return the seeds of each case of a test. The full size has ten cases, so that its shares take alike."""
    step = MANY_HISTORIES // 10
    return sized([range(small)], [range(first, first + step) for first in range(0, MANY_HISTORIES, step)])


def compare_with_brute_force(name: str, seeds: range) -> None:
    """Assert that both engines, the fast checks and brute force agree."""
    subject = SUBJECTS[name]
    model = subject.model()
    is_fast = type(model).fast_check is not Model.fast_check
    seen: Counter[Verdict] = Counter()
    for seed in seeds:
        operations = draw(random.Random(f"{name} {seed}"), subject)
        expected = Verdict.VALID if all_partitions_explainable(model, operations) else Verdict.INVALID
        for engine in ENGINES:
            found = check(
                model, operations, explain=False, fast=False, engine=engine, max_bytes=None, allow_vacuous=True
            )
            assert found.verdict is expected, f"{engine}, seed {seed}: {operations}"
        if is_fast:
            found = check(model, operations, explain=False, max_bytes=None, allow_vacuous=True)
            assert found.verdict is expected, f"fast, seed {seed}: {operations}"
        seen[expected] += 1
    # The comparison is worth something only if both verdicts are common.
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > len(seeds) // 8, seen
