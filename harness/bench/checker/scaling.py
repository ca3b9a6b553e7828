"""Benchmarks how the checker's time and memory scale with operations, clients and unknown outcomes.

Each measurement runs in a new process, which generates a history, checks it, and reports the CPU time of the check and
the growth in RSS. The ``search`` method disables the fast paths, to show where the general search becomes impractical.

The chat's figures cover only the search of a history in memory. The check of a run also reads its files and replays
``requests.jsonl``, which can take longer. That file records real nodes, so time the whole check on a run:

    telegraft harness run --seed 1 --duration 60 --faults none
    time telegraft check runs/latest
"""

import json
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from linearizability import Operation, Verdict, check
from linearizability.limits import process_bytes
from linearizability.models import find
from telegraft.harness.bench.framework import (
    BenchmarkError,
    Figure,
    Log,
    interleave,
    peak_rss_bytes,
    python,
    run,
    timed,
)
from telegraft.harness.bench.histories.chat import chat_history
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.objects import COLLECTIONS, log_history
lazy from linearizability.shared_output.line_plot import Line, log_axis, svg_file

SHORT_HISTORY = 20_000
"""Histories up to this length are checked ``REPEATS`` times in one process."""

REPEATS = 5
ROUNDS = 3
CLIENTS = 50
UNKNOWN = 0.05

TIMEOUT_S = 1200.0

TARGET_S = 10.0
TARGET_GIB = 1.0
TARGET_GROWTH = 1.5
"""Targets for 10^6 chat operations: seconds, RSS growth, and cost per operation relative to 10^4."""
COLLECTION_CLIENTS = 20
COLLECTION_UNKNOWN = 0.01
COLLECTION_TARGETS_S = {"stack": 6.0}
COLLECTION_DEFAULT_TARGET_S = 2.0
COLLECTION_TARGET_GROWTH = 2.0
"""Targets for 10^5 operations on a collection: seconds, and cost per operation relative to 10^3."""

CHAT_OMISSIONS = "without reading a run's files and replaying its requests.jsonl"


class Case(NamedTuple):
    """A history to generate, and the ``method`` to check it with: "fast", or "search" without fast paths."""

    model: str
    operations: int
    clients: int = CLIENTS
    unknown: float = UNKNOWN
    method: str = "fast"


class Row(NamedTuple):
    """The medians of one case: CPU time, RSS growth during the check, and peak RSS of the process."""

    case: Case
    seconds: float
    grown_bytes: int
    peak_bytes: int

    @property
    def us_per_operation(self) -> float:
        return self.seconds / self.case.operations * 1e6

    def to_json(self) -> dict[str, Any]:
        times = {"seconds": self.seconds, "us_per_operation": self.us_per_operation}
        return self.case._asdict() | times | {"grown_bytes": self.grown_bytes, "peak_bytes": self.peak_bytes}


def collection_case(model: str, operations: int) -> Case:
    return Case(model, operations, COLLECTION_CLIENTS, COLLECTION_UNKNOWN)


DEMO = Case("chat", 3_200, clients=8)
"""The size of the history of ``telegraft demo``."""

TARGETS_S = {DEMO: 2.0, Case("chat", 1_000_000): TARGET_S}

QUICK = (DEMO, Case("chat", 1_000), Case("chat", 10_000), Case("log", 10_000), Case("chat", 1_000, method="search"))

CASES = (
    DEMO,
    *(Case(model, n) for model in ("chat", "log") for n in (10_000, 100_000, 1_000_000)),
    *(Case("chat", n, method="search") for n in (1_000, 10_000)),
    *(Case("chat", 100_000, clients=clients) for clients in (5, 200)),
    *(Case("chat", 100_000, unknown=share) for share in (0.0, 0.2)),
    *(collection_case(model, n) for model in COLLECTIONS for n in (1_000, 100_000)),
)

PLOTTED = {"chat": Case("chat", 0), "log": Case("log", 0), "chat, general search": Case("chat", 0, method="search")}


def describe(case: Case) -> str:
    how = ", general search" if case.method == "search" else ""
    lost = "calls" if case.model in COLLECTIONS else "writes"
    who = f"{case.clients} clients, {case.unknown:.0%} of {lost} unknown"
    return f"{case.model}, {case.operations:,} operations, {who}{how}"


def figures(rows: Sequence[Row]) -> Iterator[Figure]:
    """Yield each case's check time, and how much the time per operation grows from short to long histories."""
    by_case = {row.case: row for row in rows}
    for row in rows:
        target = TARGETS_S.get(row.case)
        if row.case.model in COLLECTIONS and row.case == collection_case(row.case.model, 100_000):
            target = COLLECTION_TARGETS_S.get(row.case.model, COLLECTION_DEFAULT_TARGET_S)
        detail = f"{row.us_per_operation:.1f} us/operation; {row.grown_bytes / 2**20:.0f} MiB RSS growth"
        if row.case.model == "chat":
            detail += f"; {CHAT_OMISSIONS}"
        yield Figure(describe(row.case), row.seconds, "s", target=target, detail=detail)
    for model in ("chat", "log"):
        short = by_case.get(Case(model, 10_000))
        long = by_case.get(Case(model, 1_000_000))
        if short is not None and long is not None:
            growth = long.us_per_operation / short.us_per_operation
            yield Figure(f"{model}, time per operation, 10^6 / 10^4", growth, "", target=TARGET_GROWTH)
            if model == "chat":
                yield Figure("chat, 10^6, RSS growth", long.grown_bytes / 2**30, "GiB", target=TARGET_GIB)
    for model in COLLECTIONS:
        short = by_case.get(collection_case(model, 1_000))
        long = by_case.get(collection_case(model, 100_000))
        if short is not None and long is not None:
            growth = long.us_per_operation / short.us_per_operation
            yield Figure(f"{model}, time per operation, 10^5 / 10^3", growth, "", target=COLLECTION_TARGET_GROWTH)


def measure(cases: Sequence[Case], *, rounds: int, log: Log) -> list[Row]:
    """Check each case in a new process, ``rounds`` times, and return its medians. Raises ``BenchmarkError``."""

    def in_new_process(case: Case) -> Any:
        log(describe(case))
        return json.loads(run(describe(case), python("-m", __name__, json.dumps(case)), timeout_s=TIMEOUT_S).stdout)

    rows = []
    for case, samples in interleave(cases, in_new_process, rounds).items():
        seconds, grown, peak = map(statistics.median, zip(*samples, strict=True))
        rows.append(Row(case, seconds, int(grown), int(peak)))
    return rows


def generate(model: str, shape: Shape) -> list[Operation]:
    """Return a valid history of the chat, a log, or one of ``COLLECTIONS``."""
    if model in COLLECTIONS:
        return history(COLLECTIONS[model](), shape)
    return {"chat": chat_history, "log": log_history}[model](shape)


def measure_in_process(case: Case) -> tuple[float, int, int]:
    """Generate and check the case's history, and return the check's CPU seconds, RSS growth and peak RSS. Raise
    ``BenchmarkError`` unless the checker finds the history valid, using ``case.method``."""
    operations = generate(case.model, Shape(case.operations, case.clients, case.unknown))
    is_fast = case.method == "fast"
    has_unread_keys = case.model == "set"  # the only lookup of some elements loses its reply
    options: dict[str, Any] = {"explain": False, "fast": is_fast, "max_bytes": None, "allow_vacuous": has_unread_keys}
    run_check = partial(check, find(case.model), operations, **options)
    samples: list[float] = []
    before = process_bytes() or 0
    for _ in range(REPEATS if case.operations <= SHORT_HISTORY and is_fast else 1):
        seconds, result = timed(run_check, time.process_time)
        samples.append(seconds)
        methods = {part.method for part in result.partitions}
        if result.verdict is not Verdict.VALID or ("search" in methods) == is_fast:
            raise BenchmarkError(f"{result.verdict} by {', '.join(sorted(methods))}: {result.reason}")
    peak = peak_rss_bytes()
    return statistics.median(samples), max(0, peak - before), peak


def plot(rows: Sequence[Row]) -> str:
    """Return an SVG plot of time per operation by history length. Raise ``ValueError`` if no series has two points."""
    lines = []
    for name, kind in PLOTTED.items():
        series = [row for row in rows if row.case._replace(operations=0) == kind]
        if len(series) > 1:
            lines.append(Line(name, sorted((row.case.operations, row.us_per_operation) for row in series)))
    if not lines:
        raise ValueError("nothing to plot: no kind of history was measured at two lengths")
    lengths, costs = zip(*(point for line in lines for point in line.points), strict=True)
    x_axis = log_axis(lengths, "operations")
    y_axis = log_axis(costs, "µs per operation", (1, 2, 5))
    return svg_file("Microseconds per operation of a check, by the number of operations", lines, x_axis, y_axis)


if __name__ == "__main__":
    try:
        print(json.dumps(measure_in_process(Case(*json.loads(sys.argv[1])))))
    except BenchmarkError as error:
        sys.exit(str(error))
