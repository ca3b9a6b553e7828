"""Benchmarks the search on models of one's own, for histories in which some calls have no reply.

Each figure counts the histories that are decided within ``DEADLINE_S`` of CPU time, without an explanation.
"""

import statistics
import time
from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any

from linearizability import Model, Operation, Result, Verdict, check
from telegraft.harness.bench.framework import BenchmarkError, Figure, Log
from telegraft.harness.bench.histories import outages
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.own_models import MODELS, Server, with_stale_read, with_wrong_contents

CALLS = 2_000
QUICK_CALLS = 100
CLIENTS = 8

LOST_PERCENTAGES = (1, 3, 5, 10)

CORRECT_SEEDS = 20
STALE_SEEDS = 5
"""Fewer, because most of them take the whole time."""

VERSIONS_SEEDS = 10
VERSIONS_TARGET_SHARE = 0.9

DEADLINE_S = 2.0

TARGET_SHARE = 0.95
MAX_TARGET_PERCENTAGE = 3

OUTAGE_SIZES = (4, 8, 16, 32, 64)
CALLS_AROUND_OUTAGE = (0, 100)

REFERENCE_DEADLINE_S = 1.0
"""An outage that the reference engine decides in this time must be decided in ``DEADLINE_S``."""


def figures(*, quick: bool, log: Log) -> Iterator[Figure]:
    """Yield the decided share of correct and incorrect histories. Raise ``BenchmarkError`` on a wrong verdict."""
    calls = QUICK_CALLS if quick else CALLS
    seeds = range(1 if quick else CORRECT_SEEDS)
    for (name, models), percentage in product(MODELS.items(), LOST_PERCENTAGES[:1] if quick else LOST_PERCENTAGES):
        title = f"{name}, {percentage}% lost"
        log(f"checking lost replies: {title}")
        correct = [history(Server(models.plain()), Shape(calls, CLIENTS, percentage / 100, seed)) for seed in seeds]
        results = [_check(models.plain(), operations, Verdict.VALID) for operations in correct]
        yield _figure(f"{title}, correct", results, TARGET_SHARE if percentage <= MAX_TARGET_PERCENTAGE else None)

        stale = [with_stale_read(operations) for operations in correct[:STALE_SEEDS]]
        for variant, model in (("stale read", models.plain()), ("stale read, with hooks", models.with_hooks())):
            results = [_check(model, operations, Verdict.INVALID) for operations, _ in stale]
            suspected = sum(result.suspect is read for result, (_, read) in zip(results, stale, strict=True))
            yield _figure(f"{title}, {variant}", results, remark=f"; the suspect in {suspected} others")

        for violation, inject in (("stale read", with_stale_read), ("wrong contents", with_wrong_contents)):
            incorrect = [inject(operations)[0] for operations in correct[:VERSIONS_SEEDS]]
            results = [_check(models.with_versions(), operations, Verdict.INVALID) for operations in incorrect]
            yield _figure(f"{title}, {violation}, with versions", results, VERSIONS_TARGET_SHARE)

    yield from _outage_figures(OUTAGE_SIZES[:1] if quick else OUTAGE_SIZES, log)


def _outage_figures(sizes: Sequence[int], log: Log) -> Iterator[Figure]:
    """Yield the decided share for each model and effect, and how many more the reference engine decides."""
    missed = 0
    for (name, model), effect in product(outages.MODELS.items(), outages.EFFECTS):
        title = f"{name}, outage, {effect}"
        log(f"checking lost replies: {title}")
        results = []
        undecided = []
        for size, around in product(sizes, CALLS_AROUND_OUTAGE):
            operations = outages.with_outage(model(), size, effect, Shape(around, CLIENTS, 0, seed=size))
            results.append(_check(model(), operations, Verdict.VALID))
            if not results[-1].is_complete:
                undecided.append(f"{size} {'among others' if around else 'alone'}")
                reference = _run(model(), operations, deadline_s=REFERENCE_DEADLINE_S, engine="wing-gong-lowe")
                missed += reference.is_complete
        yield _figure(title, results, remark=f"; not {', '.join(undecided)}" if undecided else "")

    yield Figure("outages that only wing-gong-lowe decides", missed, "histories", "at most", 0)


def _run(model: Model[Any], operations: Sequence[Operation], **options: Any) -> Result:
    # A lone outage of which nothing took effect tests nothing, but the search must still decide it.
    return check(model, operations, clock=time.process_time, explain=False, allow_vacuous=True, **options)


def _check(model: Model[Any], operations: Sequence[Operation], expected: Verdict) -> Result:
    result = _run(model, operations, deadline_s=DEADLINE_S)
    if result.is_complete and result.verdict is not expected:
        raise BenchmarkError(f"{result.model}: expected {expected}, but got {result.verdict}: {result.reason}")
    return result


def _figure(title: str, results: Sequence[Result], target: float | None = None, remark: str = "") -> Figure:
    times = [result.seconds for result in results if result.is_complete]
    detail = f"{len(times)} of {len(results)}"
    if times:
        detail += f", in a median of {statistics.median(times):.2f} s"
    return Figure(f"{title}: decided", len(times) / len(results), "", "at least", target, detail + remark)
