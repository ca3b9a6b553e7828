"""Compares loads that were interleaved, and states the targets of those comparisons.

A comparison is a ratio of medians, and shows the range of the ratios within each round. It has no value, and misses its
target, if either side had errors or changed its leader.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from linearizability.shared_output.formatting import plural
from telegraft.harness.bench.framework import Figure, Relation, format_number
from telegraft.harness.bench.load.results import BASELINE, MAIN_SYSTEM, WITHOUT_TLS, Load, Row, load_label

THROUGHPUT_TARGETS = {
    ("etcd", Load("send", 1)): 0.68,
    ("etcd", Load("send", 16)): 1.2,
    ("etcd", Load("send", 64)): 1.5,
    ("etcd", Load("send", 256)): 1.5,
    ("etcd", Load("send-one-connection", 64)): 2.0,
    ("etcd", Load("read", 64)): 2.0,
    ("baseline 0.2.0", Load("team", 64)): 3.0,
    ("baseline 0.2.0", Load("team-log", 64)): 3.0,
}
"""The least that Telegraft's throughput should be, divided by that of another system."""

BROWSER_TARGET = 1.3
"""The most that a browser's write should cost the leader, divided by the cost of a plain send."""

TLS_TARGETS = {Load("send", 1): 1.3}
"""The most that a request should cost with TLS, divided by its cost without."""

NOISY_P99_MS = 100.0
MAX_RSS_MB = 300.0


class Measure(NamedTuple):
    """A quantity by which loads are compared."""

    name: str
    unit: str
    sense: Relation
    of: Callable[[Row], float | None]


THROUGHPUT = Measure("throughput", "per second", "at least", attrgetter("per_s"))
NET_THROUGHPUT = Measure("net throughput", "per second", "at least", attrgetter("net_per_s"))
LEADER_CPU = Measure("leader's CPU time", "µs", "at most", attrgetter("leader_cpu_us"))
CLUSTER_CPU = Measure("all nodes' CPU time", "µs", "at most", attrgetter("cluster_cpu_us"))


def ratio(measure: Measure, ours: Row, theirs: Row, their_name: str, target: float | None) -> Figure:
    """Return a quantity of one load divided by that of another."""
    rounds = zip(ours.rounds or [ours], theirs.rounds or [theirs], strict=True)
    ratios = [_quotient(measure, *pair) for pair in rounds]
    value = math.nan if any(map(math.isnan, ratios)) else _quotient(measure, ours, theirs)

    name = f"{load_label(ours)}: {measure.name} against {their_name}"
    detail = f"{format_number(measure.of(ours))} against {format_number(measure.of(theirs))} {measure.unit}"
    if len(ratios) > 1:
        spread = f"{format_number(min(ratios))} to {format_number(max(ratios))}"
        detail = f"rounds: {spread}; medians: {detail}"
    return _unless_failed(Figure(name, value, "", measure.sense, target, detail), ours, theirs)


def _quotient(measure: Measure, ours: Row, theirs: Row) -> float:
    dividend = measure.of(ours)
    divisor = measure.of(theirs)
    return dividend / divisor if dividend is not None and divisor else math.nan


def net_throughput_ratio(ours: Row, theirs: Row, their_name: str) -> Figure:
    """Return the ratio that a target applies to: unlike plain throughput, it gains nothing from postponed work."""
    return ratio(NET_THROUGHPUT, ours, theirs, their_name, THROUGHPUT_TARGETS.get((their_name, ours.load)))


def _system_ratios(ours: Row, theirs: Row, their_name: str) -> Iterator[Figure]:
    yield ratio(THROUGHPUT, ours, theirs, their_name, None)
    yield net_throughput_ratio(ours, theirs, their_name)
    if their_name == "etcd":
        # gRPC costs the generator more than HTTP/1.1, which lowers etcd's throughput on shared cores, but not this.
        yield ratio(CLUSTER_CPU, ours, theirs, their_name, None)


def figures(systems: Mapping[str, Sequence[Row]]) -> list[Figure]:
    """Return every comparison that these rows allow. ``systems`` has the rows of each system by its name."""
    rows = {(system, row.load): row for system, own in systems.items() for row in own}
    ours = systems[MAIN_SYSTEM]
    found = [figure for row in ours for figure in _figures_of(row, rows)]
    for (system, load), row in rows.items():
        if system.startswith(BASELINE) and ("etcd", load) in rows:
            ratios = _system_ratios(row, rows["etcd", load], "etcd")
            found += [replace(figure, name=f"{system}, {figure.name}") for figure in ratios]
    if peak_mb := max((row.peak_rss_mb or 0 for row in ours), default=0):
        found.append(Figure("peak RSS", peak_mb, "MB", "below", MAX_RSS_MB))
    return found


def _figures_of(row: Row, rows: Mapping[tuple[str, Load], Row]) -> Iterator[Figure]:
    if row.quiet_p99_ms is not None:
        name = f"{load_label(row)}: the other user's p99"
        detail = f"{format_number(row.p99_ms)} ms, and {format_number(row.quiet_p99_ms)} ms when quiet"
        yield _unless_failed(Figure(name, row.p99_ms, "ms", target=NOISY_P99_MS, detail=detail), row)
        return

    plain_send = Load("send", row.clients, row.rate)
    for (system, load), other in rows.items():
        if load == plain_send and row.workload.startswith("browser-"):
            if system == MAIN_SYSTEM:
                yield ratio(LEADER_CPU, row, other, "a plain send", BROWSER_TARGET)
            elif system == WITHOUT_TLS:
                yield ratio(LEADER_CPU, row, other, "a plain send without TLS", None)
        elif load == row.load and system == WITHOUT_TLS:
            for measure in (LEADER_CPU, CLUSTER_CPU):
                yield ratio(measure, row, other, "a cluster without TLS", TLS_TARGETS.get(load))
        elif load == row.load and system != MAIN_SYSTEM:
            yield from _system_ratios(row, other, system)


def _unless_failed(figure: Figure, *rows: Row) -> Figure:
    """Return the figure, without its value if one of the loads behind it did not run undisturbed."""
    errors = sum(sum(row.errors.values()) + row.late for row in rows)
    elections = round(sum(row.leader_changes for row in rows))
    if not errors and not elections:
        return figure
    detail = f"{figure.detail}, but with {plural(errors, 'error')} and {plural(elections, 'leader change')}"
    return replace(figure, value=math.nan, detail=detail)
