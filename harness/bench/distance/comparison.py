"""Lets the systems take turns at each distance, and puts their figures side by side."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median

import msgspec

from telegraft.harness.bench.distance.chat import ChatSubject
from telegraft.harness.bench.distance.etcd import EtcdSubject
from telegraft.harness.bench.distance.measurements import NewSubject, Plan, Sample, measure
from telegraft.harness.bench.framework import BenchmarkError, Log, Table, format_number
from telegraft.harness.bench.load.cluster import THIS_RELEASE
from telegraft.harness.bench.load.results import MAIN_SYSTEM
from telegraft.harness.bench.load.systems import baseline_name
from telegraft.harness.cluster.network.wire import Distance


class Result(msgspec.Struct, frozen=True):
    """One system's figure: the median of its rounds, or for elections their sum. It has no value if a round failed."""

    value: float | None
    failure: str
    details: list[str]
    rounds: list[float | None]


class Row(msgspec.Struct, frozen=True):
    """One figure at one distance. ``ratio`` is Telegraft's value divided by etcd's."""

    round_trip_ms: float
    bandwidth_mbit: float
    figure: str
    systems: dict[str, Result]
    ratio: float | None


def subjects(etcd: str, baseline: Path | None) -> dict[str, NewSubject]:
    """Return the systems by name, given the paths of etcd and of another installation's ``telegraft``."""
    found: dict[str, NewSubject] = {MAIN_SYSTEM: partial(ChatSubject, THIS_RELEASE), "etcd": partial(EtcdSubject, etcd)}
    if baseline is not None:
        found[baseline_name(baseline)] = partial(ChatSubject, [str(baseline.absolute())])
    return found


def run_turns(
    systems: Mapping[str, NewSubject], distance: Distance, plan: Plan, rounds: int, log: Log
) -> Iterator[tuple[str, Sample]]:
    """Measure new clusters of each system in each round, and yield the samples, each after its system."""
    for _, system in product(range(rounds), systems):
        try:
            for sample in measure(systems[system], distance, plan):
                log(f"{system}, {distance}: {sample.figure}: {_cell(sample)} {sample.detail}".rstrip())
                yield system, sample
        except BenchmarkError as error:  # the other systems and distances are still of interest
            log(f"{system}, {distance}: {error}")
            yield system, Sample("running the cluster", None, error.outcome, str(error))


def compare(distance: Distance, turns: Iterable[tuple[str, Sample]]) -> list[Row]:
    """Return one row for each figure."""
    figures: list[str] = []
    samples: dict[str, dict[str, list[Sample]]] = {}
    position = 0
    for system, sample in turns:
        if sample.figure not in figures:  # a figure that earlier turns lack goes after its predecessor
            figures.insert(position, sample.figure)
        position = figures.index(sample.figure) + 1
        samples.setdefault(sample.figure, {}).setdefault(system, []).append(sample)

    rows = []
    for figure in figures:
        results = {system: _result(taken) for system, taken in samples[figure].items()}
        ours, theirs = (results[name].value if name in results else None for name in (MAIN_SYSTEM, "etcd"))
        rows.append(Row(*distance, figure, results, ours / theirs if ours and theirs else None))
    return rows


def _result(samples: Sequence[Sample]) -> Result:
    rounds = [sample.value for sample in samples]
    details = [sample.detail for sample in samples if sample.detail]
    if failures := [sample.failure for sample in samples if sample.failure]:
        return Result(None, failures[0], details, rounds)
    values = [value for value in rounds if value is not None]
    return Result(sum(values) if samples[0].is_count else median(values), "", details, rounds)


def table(distance: Distance, systems: Sequence[str], rows: Sequence[Row]) -> Table:
    """Return the rows of one distance as a table, with the reasons for failures below."""
    lines = []
    notes = []
    for row in rows:
        cells = [_cell(row.systems[system]) if system in row.systems else "" for system in systems]
        lines.append([row.figure, *cells, "" if row.ratio is None else format_number(row.ratio)])
        for system, result in row.systems.items():
            notes += [f"{system}, {row.figure}: {detail}" for detail in result.details]
    return Table(["figure", *systems, f"{MAIN_SYSTEM} / etcd"], lines, notes, f"{distance} between the nodes")


def _cell(result: Result | Sample) -> str:
    return result.failure or format_number(result.value)
