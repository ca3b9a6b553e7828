"""The growth of a check's time and memory with the history: operations, clients, share of unknown outcomes.

Theory of operation
-------------------
Each measurement is a process of its own: it makes a history from a seed (``long_histories``), checks it, and reports
the time of the check and the memory that the check took beside the history. Short histories are checked several times.
Rounds are interleaved, one of each size again and again, and medians are compared. A check is one thread that waits for
nothing, so its time is that of the processor, whatever else the machine does meanwhile.

Histories of *collections* and of a mutex (``collection_histories``) have fewer clients, all on one object, and any call
may lose its answer.

``search`` is the same check without its fast path: partitions, rules and the general search. It is measured as far as
it goes, to show where it stops.
"""

from __future__ import annotations

import gc
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from harness.bench.figures import Figure
from impl.runtime.shutdown import ending_with_this_process

SHORT = 20_000
"""Histories up to this length are checked ``TIMES`` times in one process."""

TIMES = 5
ROUNDS = 3
CLIENTS = 50
UNKNOWN = 0.05

TIMEOUT_S = 1200.0

AT_MOST_S = 10.0
AT_MOST_BYTES = 1 << 30
AT_MOST_GROWTH = 1.5
"""Bounds for a chat history of 10^6 operations: seconds, bytes, and the cost of an operation relative to 10^4."""


COLLECTIONS = ("queue", "stack", "priority-queue", "unordered-queue", "set", "mutex", "register")
COLLECTION_CLIENTS = 20
COLLECTION_UNKNOWN = 0.01
COLLECTION_AT_MOST_S = {"stack": 6.0}
COLLECTION_AT_MOST_S_ELSE = 2.0
COLLECTION_AT_MOST_GROWTH = 2.0
"""Bounds for a history of 10^5 operations on a collection: seconds, and the cost of an operation relative to 10^3."""


class MeasurementFailed(RuntimeError):
    """A measuring process broke, or its verdict is not ``valid``."""


class Case(NamedTuple):
    """One history and how it is checked. ``method``: "fast", or "search" without the fast path."""

    model: str
    operations: int
    clients: int = CLIENTS
    unknown: float = UNKNOWN
    method: str = "fast"


class Row(NamedTuple):
    """The measurements of one case: medians. ``seconds`` are processor time; ``grown_bytes`` is the memory beside the
    history, ``peak_bytes`` that of the whole process."""

    case: Case
    seconds: float
    grown_bytes: int
    peak_bytes: int

    @property
    def us_per_operation(self) -> float:
        return self.seconds / self.case.operations * 1e6

    def record(self) -> dict[str, Any]:
        """The row as ``--json`` prints it."""
        measured = {"seconds": self.seconds, "us_per_operation": self.us_per_operation}
        return {
            **self.case._asdict(),
            **measured,
            "grown_bytes": self.grown_bytes,
            "peak_bytes": self.peak_bytes,
        }


def collection(model: str, operations: int) -> Case:
    """A case with a bound."""
    return Case(model, operations, COLLECTION_CLIENTS, COLLECTION_UNKNOWN)


QUICK = (Case("chat", 1_000), Case("chat", 10_000), Case("log", 10_000), Case("chat", 1_000, method="search"))

CASES = (
    *(Case(model, n) for model in ("chat", "log") for n in (10_000, 100_000, 1_000_000)),
    *(Case("chat", n, method="search") for n in (1_000, 10_000, 30_000)),
    *(Case("chat", 100_000, clients=clients) for clients in (5, 200)),
    *(Case("chat", 100_000, unknown=share) for share in (0.0, 0.2)),
    *(collection(model, n) for model in COLLECTIONS for n in (1_000, 100_000)),
)


def measured(cases: Sequence[Case], *, rounds: int = ROUNDS, told: Callable[[str], None]) -> list[Row]:
    """One row for each case. Raises ``MeasurementFailed``."""
    answers: list[list[dict[str, Any]]] = [[] for _ in cases]
    for n in range(rounds):
        for place, case in enumerate(cases):
            told(f"round {n + 1} of {rounds}: {words(case)}")
            answers[place].append(_in_a_process(case))
    rows: list[Row] = []
    for case, found in zip(cases, answers, strict=True):
        seconds, grown, peak = (
            statistics.median(each[key] for each in found) for key in ("seconds", "grown_bytes", "peak_bytes")
        )
        rows.append(Row(case, seconds, int(grown), int(peak)))
    return rows


def words(case: Case) -> str:
    """A case in words."""
    how = ", general search" if case.method == "search" else ""
    lost = "calls" if case.model in COLLECTIONS else "writes"
    who = f"{case.clients} clients, {case.unknown:.0%} of {lost} unknown"
    return f"{case.model}, {case.operations:,} operations, {who}{how}"


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    """The rows, and the figures with bounds, where both of their ends were measured."""
    of = {row.case: row for row in rows}
    for row in rows:
        bound = AT_MOST_S if row.case == Case("chat", 1_000_000) else None
        if row.case.model in COLLECTIONS and row.case == collection(row.case.model, 100_000):
            bound = COLLECTION_AT_MOST_S.get(row.case.model, COLLECTION_AT_MOST_S_ELSE)
        detail = f"{row.us_per_operation:.1f} us/operation; {row.grown_bytes / 2**20:.0f} MiB beside the history"
        yield Figure(words(row.case), row.seconds, "s", bound=bound, detail=detail)
    for model in ("chat", "log"):
        short, long = of.get(Case(model, 10_000)), of.get(Case(model, 1_000_000))
        if short is None or long is None:
            continue
        growth = long.us_per_operation / short.us_per_operation
        yield Figure(f"{model}, cost of an operation, 10^6 to 10^4", growth, "", bound=AT_MOST_GROWTH)
        if model == "chat":
            gib = long.grown_bytes / 2**30
            yield Figure("chat, 10^6, memory beside the history", gib, "GiB", bound=AT_MOST_BYTES / 2**30)

    for model in COLLECTIONS:
        short, long = of.get(collection(model, 1_000)), of.get(collection(model, 100_000))
        if short is not None and long is not None:
            growth = long.us_per_operation / short.us_per_operation
            yield Figure(f"{model}, cost of an operation, 10^5 to 10^3", growth, "", bound=COLLECTION_AT_MOST_GROWTH)


def _in_a_process(case: Case) -> dict[str, Any]:
    command = [sys.executable, "-P", "-m", "harness.bench.growth", json.dumps(case)]
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
            preexec_fn=ending_with_this_process(),
        )
    except subprocess.TimeoutExpired:
        raise MeasurementFailed(f"{words(case)}: no end within {TIMEOUT_S:.0f} s") from None
    if done.returncode != 0:
        raise MeasurementFailed(f"{words(case)}: {done.stderr.decode(errors='replace').strip()[-400:]}")
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def check_here(case: Case) -> dict[str, Any]:
    """Make the history and check it. Raises ``MeasurementFailed`` if it is not found valid as it should be."""
    import resource

    from harness.bench import collection_histories
    from harness.bench.long_histories import MAKERS, Shape
    from linearizability import Verdict, check
    from linearizability.limits import process_bytes
    from linearizability.models import find

    shape = Shape(case.operations, case.clients, case.unknown)
    if case.model in COLLECTIONS:
        history = collection_histories.history(collection_histories.SUBJECTS[case.model](), shape)
    else:
        history = MAKERS[case.model](shape)
    model = find(case.model)
    seconds: list[float] = []
    before = process_bytes() or 0
    for _ in range(TIMES if case.operations <= SHORT and case.method == "fast" else 1):
        gc.collect()
        began = time.process_time()
        result = check(model, history, explain=False, fast=case.method == "fast", max_bytes=None)
        seconds.append(time.process_time() - began)
        methods = {part.method for part in result.partitions}
        if result.verdict is not Verdict.VALID or ("search" in methods) != (case.method == "search"):
            raise MeasurementFailed(f"{result.verdict} by {', '.join(sorted(methods))}: {result.reason}")
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    return {"seconds": statistics.median(seconds), "grown_bytes": max(0, peak - before), "peak_bytes": peak}


if __name__ == "__main__":
    try:
        print(json.dumps(check_here(Case(*json.loads(sys.argv[1])))))
    except MeasurementFailed as error:
        sys.exit(str(error))
