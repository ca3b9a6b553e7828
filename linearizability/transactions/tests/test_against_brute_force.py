"""Compares the checker with brute force on small histories, at all twelve levels."""

from __future__ import annotations

from collections import Counter
from itertools import combinations

import pytest

from linearizability import Verdict, check
from linearizability.transactions import cycles
from linearizability.transactions.levels import FORBIDDEN_FROM, LEVELS
from linearizability.transactions.list_append import ListAppend
from linearizability.transactions.tests.brute_force import BASES, FORMS, must_precede, satisfied_levels
from linearizability.transactions.tests.stores import small_history


def compare(seeds: range) -> Counter[str]:
    """Assert agreement on the histories of ``seeds``, and count the verdicts and anomalies."""
    seen: Counter[str] = Counter()
    for seed in seeds:
        history = small_history(seed)
        satisfied = satisfied_levels(history)
        has_reads = any(step[0] == "r" for op in history if op.outcome == "ok" for step in op.output)
        seen["histories with reads"] += has_reads
        for form in FORMS:
            for base in BASES:
                model, where = ListAppend(form + base), (seed, form + base)
                result = check(model, history, witness=True, max_bytes=None)
                seen[f"{form}{base} {result.verdict}"] += 1
                seen.update(list(result.anomalies))
                assert (result.verdict is Verdict.UNKNOWN) != has_reads, where
                if result.verdict is Verdict.INVALID:
                    assert form + base not in satisfied, where
                    assert_is_cycle(result, history)
                    weakest = result.weakest_violated.replace("strict-", "strong-")
                    assert weakest not in satisfied, where
                    if base != "snapshot-isolation" and "serializable" not in weakest:
                        weaker = [f + b for f in FORMS for b in BASES[:2] if LEVELS[weakest].implies(LEVELS[f + b])]
                        assert set(weaker) - {weakest} <= satisfied, where
                elif has_reads and form + base not in satisfied:
                    assert base == "snapshot-isolation", where
                    assert "the check is not complete" in result.reason, where
                    seen[f"missed at {form}{base}"] += 1
                elif has_reads and base == "serializable":
                    assert_is_serial(model, result.partitions[0].witness, history, form)
    return seen


def assert_is_cycle(result, history) -> None:
    if result.cycle:
        assert cycles.classify(tuple((edge.source, edge.kind) for edge in result.cycle)).name == result.anomaly
    for edge in result.cycle:
        if form := {"process": "strong-session-", "realtime": "strong-"}.get(edge.kind):
            assert must_precede(history[edge.source], history[edge.target], form)


def assert_is_serial(model, order, history, form) -> None:
    assert {op.index for op in order} >= {op.index for op in history if op.outcome == "ok"}
    assert not any(must_precede(later, op, form) for op, later in combinations(order, 2))
    state = model.init()
    for op in order:
        (state,) = model.step(state, op.input, op.output)


@pytest.mark.long
def test_a_sample_of_histories_matches_brute_force() -> None:
    seen = compare(range(600))
    for level in (form + base for form in FORMS for base in BASES):
        assert min(seen[f"{level} valid"], seen[f"{level} invalid"]) >= 20, level
    assert {name for name in FORBIDDEN_FROM if not seen[name]} <= {"G-nonadjacent"}


@pytest.mark.long
def test_verdicts_do_not_depend_on_the_limits_of_the_cycle_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycles, "WORK_PER_START", ())
    assert compare(range(600, 750))["G2-item"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("tenth", range(10))
def test_100_000_histories_agree(tenth: int) -> None:
    seen = compare(range(11_000 * tenth, 11_000 * (tenth + 1)))
    print(*sorted(seen.items()), sep="\n")
    assert seen["histories with reads"] >= 10_000
    assert all(seen[name] for name in FORBIDDEN_FROM)
