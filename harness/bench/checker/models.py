"""Benchmarks every built-in model and the chat, to find the histories that take disproportionately long.

A model's *floor* is the check of a valid history without lost replies. The other variants have lost replies, one wrong
reply, or both. Each is checked at several sizes. The CPU time covers reading the file, the check and the explanation.
The chat's history is checked alone, without the replay of a run's ``requests.jsonl``.

    rows = measure(Plan(models=("map", "set"), sizes=(2_000, 8_000), clients=20, lost=0.03, seed=2))
    figure_table(list(figures(rows))).print()
"""

import json
import math
import statistics
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from linearizability import Verdict
from telegraft.harness.bench.checker import timed_check
from telegraft.harness.bench.checker.timed_check import Measurement
from telegraft.harness.bench.framework import BenchmarkError, Figure, InputError, Log, interleave
from telegraft.harness.bench.histories import workload_files
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.workload_files import HistoryFile
from telegraft.harness.bench.histories.workloads import WORKLOADS

TARGET_RATIO = 3.0
"""Maximum CPU time of a variant, relative to the floor of the same size."""

TARGET_GROWTH = 1.5
"""Maximum CPU time per call at the largest size, relative to the smallest."""

MIN_SHOWN = 5
"""The number of worst ratios, and of worst growths, that are shown even if they meet the target."""

WARM_UP_SHAPE = Shape(300, clients=3, unknown=0.02)
WARM_UP_WRONG_AT = 0.7


class Plan(NamedTuple):
    """What to measure."""

    models: Sequence[str] = tuple(WORKLOADS)
    sizes: Sequence[int] = (5_000, 20_000)  # in calls
    clients: int = 10
    lost: float = 0.01  # the chance that a call loses its reply; half of those calls take effect
    late: float = 0.3  # the chance that such an effect is late
    wrong_at: float = 0.7  # the place of the wrong reply, from 0 to 1
    seed: int = 1
    deadline_s: float = 20.0  # in elapsed time, for each check


FULL = Plan()
QUICK = Plan(models=("register", "queue"), sizes=(500, 2_000), deadline_s=5.0)


class Variant(NamedTuple):
    has_lost_replies: bool
    has_wrong_reply: bool


FLOOR = Variant(has_lost_replies=False, has_wrong_reply=False)

VARIANTS = {
    FLOOR: "valid",
    Variant(has_lost_replies=True, has_wrong_reply=False): "lost replies",
    Variant(has_lost_replies=False, has_wrong_reply=True): "wrong reply",
    Variant(has_lost_replies=True, has_wrong_reply=True): "lost and wrong replies",
}
"""The variants, with their names."""


class Case(NamedTuple):
    model: str
    variant: Variant
    calls: int

    @property
    def title(self) -> str:
        return f"{self.model}, {VARIANTS[self.variant]}"


class Row(NamedTuple):
    """A case with its median measurement, or with the one that gave no verdict."""

    case: Case
    measured: Measurement

    @property
    def is_decided(self) -> bool:
        return self.measured.verdict is not Verdict.UNKNOWN

    @property
    def us_per_call(self) -> float:
        """NaN without a verdict, so that no ratio with this row meets a target."""
        return self.measured.cpu_s / self.case.calls * 1e6 if self.is_decided else math.nan

    def to_json(self) -> dict[str, Any]:
        case = {"model": self.case.model, "calls": self.case.calls} | self.case.variant._asdict()
        return case | self.measured._asdict() | {"us_per_call": self.us_per_call}


def measure(plan: Plan = FULL, *, rounds: int = 1, log: Log = lambda line: None) -> list[Row]:
    """Check each variant of each model at each size. Raise ``BenchmarkError`` on a wrong verdict."""
    if strangers := [model for model in plan.models if model not in WORKLOADS]:
        raise InputError(f"no workload for {', '.join(strangers)}; expected one of {', '.join(WORKLOADS)}")

    rows = []
    for model in plan.models:
        log(f"checking every variant: {model}")
        with tempfile.TemporaryDirectory(prefix="telegraft-models-") as folder:
            rows += _measure_model(model, plan, Path(folder), rounds)
    return rows


def history_file(case: Case, plan: Plan, path: Path) -> HistoryFile:
    """Return the description of a case's history, from which ``workload_files.generate`` writes it to ``path``."""
    lost = plan.lost if case.variant.has_lost_replies else 0.0
    wrong_at = plan.wrong_at if case.variant.has_wrong_reply else None
    return HistoryFile(str(path), case.model, Shape(case.calls, plan.clients, lost, plan.seed, plan.late), wrong_at)


def _measure_model(model: str, plan: Plan, folder: Path, rounds: int) -> list[Row]:
    cases = [Case(model, variant, calls) for calls in plan.sizes for variant in VARIANTS]
    files = {case: history_file(case, plan, folder / f"{model}-{n}.jsonl") for n, case in enumerate(cases)}
    warm_up = HistoryFile(str(folder / "warm-up.jsonl"), model, WARM_UP_SHAPE, WARM_UP_WRONG_AT)
    workload_files.generate([warm_up, *files.values()])

    options = ["--model", model]
    if (initial := WORKLOADS[model].initial) is not None:
        options += ["--initial", json.dumps(initial)]
    undecided: dict[Case, Measurement] = {}

    def check_once(case: Case) -> Measurement:
        if case in undecided:
            return undecided[case]  # it would take the whole deadline again
        measured = timed_check.measure(files[case].path, warm_up.path, options, plan.deadline_s)
        expected = Verdict.INVALID if case.variant.has_wrong_reply else Verdict.VALID
        if measured.verdict is Verdict.UNKNOWN:
            undecided[case] = measured
        elif measured.verdict is not expected:
            outcome = f"expected {expected}, but got {measured.verdict}"
            raise BenchmarkError(f"{case.title}, {case.calls:,} calls: {outcome}: {measured.reason}")
        return measured

    samples = interleave(cases, check_once, rounds)
    return [Row(case, undecided.get(case) or _median(taken)) for case, taken in samples.items()]


def _median(samples: Sequence[Measurement]) -> Measurement:
    cpu_s = statistics.median(sample.cpu_s for sample in samples)
    peak_bytes = statistics.median_low(sample.peak_bytes for sample in samples)
    return samples[0]._replace(cpu_s=cpu_s, peak_bytes=peak_bytes)


def figures(rows: Sequence[Row]) -> Iterator[Figure]:
    """Yield the number of checks without a verdict, the worst ratios to the floor, and the worst growths."""
    if not rows:
        return
    undecided = sum(not row.is_decided for row in rows)
    detail = f"of {len(rows)}; all ratios and growths that are not listed meet their targets"
    yield Figure("models, checks without a verdict", undecided, "", target=0, detail=detail)

    by_case = {row.case: row for row in rows}
    series: dict[str, list[Row]] = {}
    for row in sorted(rows, key=lambda row: row.case.calls):
        series.setdefault(row.case.title, []).append(row)

    ratios = []
    for sizes in series.values():
        if sizes[0].case.variant != FLOOR:
            at_each_size = [_ratio(row, by_case[row.case._replace(variant=FLOOR)]) for row in reversed(sizes)]
            ratios.append(max(at_each_size, key=_severity))
    yield from _worst(ratios)
    yield from _worst([_growth(sizes[0], sizes[-1]) for sizes in series.values() if len(sizes) > 1])


def _ratio(row: Row, floor: Row) -> Figure:
    detail = f"{row.case.calls:,} calls: {_cost(row)}; floor: {_cost(floor)}"
    return Figure(
        f"{row.case.title} / floor", row.us_per_call / floor.us_per_call, "", target=TARGET_RATIO, detail=detail
    )


def _growth(small: Row, large: Row) -> Figure:
    detail = "; ".join(f"{row.case.calls:,} calls: {_cost(row)}" for row in (large, small))
    growth = large.us_per_call / small.us_per_call
    return Figure(f"{large.case.title}, growth per call", growth, "", target=TARGET_GROWTH, detail=detail)


def _cost(row: Row) -> str:
    _, reason, cpu_s, peak_bytes = row.measured
    if math.isnan(cpu_s):
        return f"UNKNOWN ({reason})"
    usage = f"{cpu_s:.2f} s, {peak_bytes / 2**20:,.0f} MiB"
    return usage if row.is_decided else f"UNKNOWN after {usage}"


def _severity(figure: Figure) -> float:
    return math.inf if math.isnan(figure.value) else figure.value


def _worst(candidates: Sequence[Figure]) -> list[Figure]:
    """Return all misses and at least ``MIN_SHOWN`` figures, worst first."""
    misses = sum(not figure.met for figure in candidates)
    return sorted(candidates, key=_severity, reverse=True)[: max(misses, MIN_SHOWN)]
