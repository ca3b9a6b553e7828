"""The results of loads: one ``LoadRun`` for each run, and one ``Row`` with the medians of all runs of one load.

Both are written and read as JSON. None stands for a figure that a node did not tell.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from statistics import median

import msgspec

from harness.bench.load.generator import Tally
from harness.bench.load.nodes import Counters

PLOTTED = (0.0, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9995, 0.9999, 1.0)
"""The shares of answers whose times are kept of each run."""

PLOTTED_S = 0.5
"""The shortest interval between two kept values of the throughput."""


class Step(msgspec.Struct, frozen=True):
    """One load: ``clients`` in a closed loop, or ``rate`` requests/s by at most ``clients``."""

    workload: str
    clients: int
    rate: float = 0.0


class NodeUse(msgspec.Struct, frozen=True):
    """The resources that one node used from the first request of a run to the last."""

    node_id: int
    leads: bool
    cpu_us: float | None = None  # for each request that was answered, by whichever node
    cpu_share: float | None = None  # of one core
    memory_mb: float | None = None
    syncs_per_commit: float | None = None


class LoadRun(msgspec.Struct, frozen=True):
    """One load, once. Rates and percentiles are those of requests that were done; a batch counts as its messages."""

    step: Step
    seconds: float
    per_s: float
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    errors: dict[str, int]  # by kind, from the end of the warm-up on
    late: int  # requests that were due, and not sent because all clients were waiting
    leader_changes: float | None
    generator_busy: float  # share of the time
    generator_lag_us: float  # for how long an answer waited for the generator, on average
    generator_waited: float  # for a processor, share of the time
    doubt: str  # why the figures are not those of the nodes alone; empty if they are
    nodes: list[NodeUse]
    times_ms: list[tuple[float, float]]  # share of the answers, and the time within which they came
    over_time: list[tuple[float, float]]  # seconds of the run, and the throughput since the last ones
    log_ins_ms: list[float] = []  # the times of the log-ins beside the load


class Row(msgspec.Struct, frozen=True):
    """All runs of one load: medians of their figures, and the sums of their errors."""

    workload: str
    clients: int
    rate: float
    runs: int
    per_s: float
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float
    errors: dict[str, int]
    late: int
    leader_cpu_us: float | None
    follower_cpu_us: float | None  # of all followers, on average
    doubt: str  # of the first run that has one
    log_in_ms: float | None = None  # the median time of a log-in beside the load


def run_of(
    step: Step,
    tally: Tally,
    per_request: int,
    elapsed_s: float,
    nodes: Sequence[tuple[int, bool, Counters, Counters]],
    log_ins_s: Sequence[float] = (),
) -> LoadRun:
    """The run of a tally. ``nodes``: id, whether it leads, and its counters before and after ``elapsed_s`` of load.
    ``log_ins_s``: the time of each log-in beside it."""
    times = tally.times
    changes = [
        after.leader_changes - before.leader_changes
        for _, _, before, after in nodes
        if after.leader_changes is not None and before.leader_changes is not None
    ]
    return LoadRun(
        step=step,
        seconds=round(tally.seconds, 3),
        per_s=round(tally.per_s * per_request, 1),
        p50_ms=_ms(times.percentile(0.5)),
        p90_ms=_ms(times.percentile(0.9)),
        p99_ms=_ms(times.percentile(0.99)),
        p999_ms=_ms(times.percentile(0.999)),
        max_ms=_ms(times.longest_us),
        errors=dict(tally.errors),
        late=tally.late,
        leader_changes=max(changes, default=None),
        generator_busy=round(tally.busy, 3),
        generator_lag_us=round(tally.lag_us, 1),
        generator_waited=round(tally.waited, 3),
        doubt=tally.doubt,
        nodes=[_use(*node, tally.answered, elapsed_s) for node in nodes],
        times_ms=[(share, _ms(times.percentile(share))) for share in PLOTTED],
        over_time=_throughput(tally.over_time, per_request),
        log_ins_ms=[round(taken_s * 1000, 1) for taken_s in log_ins_s],
    )


def _use(node_id: int, leads: bool, before: Counters, after: Counters, answered: int, elapsed_s: float) -> NodeUse:
    cpu_s, syncs, commits = (
        None if (then := getattr(before, name)) is None or (now := getattr(after, name)) is None else now - then
        for name in ("cpu_s", "syncs", "commits")
    )
    return NodeUse(
        node_id,
        leads,
        cpu_us=round(cpu_s / answered * 1e6, 1) if cpu_s is not None and answered else None,
        cpu_share=None if cpu_s is None else round(cpu_s / elapsed_s, 3),
        memory_mb=None if after.memory_bytes is None else round(after.memory_bytes / 1e6, 1),
        syncs_per_commit=round(syncs / commits, 3) if syncs is not None and commits else None,
    )


def _throughput(over_time: Sequence[tuple[float, int]], per_request: int) -> list[tuple[float, float]]:
    kept = [(0.0, 0)]
    for at_s, count in over_time:
        if at_s >= kept[-1][0] + PLOTTED_S:
            kept.append((at_s, count))
    return [
        (round(now_s, 2), round((count - before) / (now_s - then_s) * per_request, 1))
        for (then_s, before), (now_s, count) in pairwise(kept)
    ]


def _ms(us: float) -> float:
    return round(us / 1000, 3)


def rows_of(runs: Sequence[LoadRun]) -> list[Row]:
    """One row for each load, in the order in which they were first on."""
    by_step: dict[Step, list[LoadRun]] = {}
    for run in runs:
        by_step.setdefault(run.step, []).append(run)
    return [_row(step, of_step) for step, of_step in by_step.items()]


def _row(step: Step, runs: Sequence[LoadRun]) -> Row:
    errors: Counter[str] = Counter()
    for run in runs:
        errors.update(run.errors)
    log_ins_ms = [ms for run in runs for ms in run.log_ins_ms]
    leaders, followers = (
        [node.cpu_us for run in runs for node in run.nodes if node.leads is leads and node.cpu_us is not None]
        for leads in (True, False)
    )
    return Row(
        workload=step.workload,
        clients=step.clients,
        rate=step.rate,
        runs=len(runs),
        per_s=median(run.per_s for run in runs),
        p50_ms=median(run.p50_ms for run in runs),
        p90_ms=median(run.p90_ms for run in runs),
        p99_ms=median(run.p99_ms for run in runs),
        p999_ms=median(run.p999_ms for run in runs),
        errors=dict(errors),
        late=sum(run.late for run in runs),
        leader_cpu_us=median(leaders) if leaders else None,
        follower_cpu_us=median(followers) if followers else None,
        doubt=next((run.doubt for run in runs if run.doubt), ""),
        log_in_ms=median(log_ins_ms) if log_ins_ms else None,
    )
