"""The results of load tests, which are also the JSON format of ``telegraft bench load --json``.

None stands for a counter that a node did not report.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from statistics import fmean, median

import msgspec

from linearizability.shared_output.formatting import plural
from telegraft.harness.bench.framework import InputError
from telegraft.harness.bench.load.cluster import Counters
from telegraft.harness.bench.load.generator import Stats
from telegraft.harness.bench.processes import wall_time_s
from telegraft.harness.verdict.checker_process import HistoryCheck

FORMAT = 1

MAIN_SYSTEM = "telegraft"
WITHOUT_TLS = "without TLS"
"""The names of the cluster that a report is about, and of an equal one without TLS."""

BASELINE = "baseline"
"""The name of a cluster of another installation, before its version."""

SAVED_QUANTILES = (0.0, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9995, 0.9999, 1.0)
"""The latency quantiles that are saved for each run."""

SAVED_INTERVAL_S = 0.5
"""The minimum interval between saved throughput samples."""


MEDIAN_FIELDS = ("per_s", "p50_ms", "p90_ms", "p99_ms", "p999_ms")


class Load(msgspec.Struct, frozen=True):
    """The parameters of a load: ``clients`` that send back to back, or ``rate`` requests/s from at most ``clients``."""

    workload: str
    clients: int
    rate: float = 0.0


class NodeUsage(msgspec.Struct, frozen=True):
    """The resources that one node used from the first request of a run until it was idle again."""

    node_id: int
    leads: bool
    cpu_us: float | None = None  # per response of any node
    cpu_share: float | None = None  # of one core
    memory_mb: float | None = None
    syncs_per_commit: float | None = None
    peak_rss_mb: float | None = None  # since the node started


class LoadRun(msgspec.Struct, frozen=True):
    """The results of one run. Rates and percentiles cover successful requests; each message of a batch is counted."""

    step: Load
    seconds: float
    per_s: float
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    errors: dict[str, int]  # by kind, including the warm-up
    late: int  # requests not sent because all clients were waiting
    leader_changes: float | None
    generator_busy: float  # fraction of time
    generator_lag_us: float  # mean time that a response waited to be read
    generator_waited: float  # fraction of time spent waiting for a CPU
    doubt: str  # a warning that the generator or the machine distorted the results, or ""
    nodes: list[NodeUsage]
    times_ms: list[tuple[float, float]]  # (quantile, latency)
    over_time: list[tuple[float, float]]  # (seconds, throughput since the previous sample)
    log_ins_ms: list[float] = []  # durations of the background logins
    quiet_p99_ms: float | None = None  # of the same load without the noisy neighbor
    generator_cpu_us: float | None = None  # per response
    leftover_ms: float | None = None  # CPU time of all nodes after the last response, until they were idle
    net_per_s: float | None = None  # as if the run had lasted until that work was done
    timers_ms: float | None = None  # CPU time of all nodes from the end of their suspension until they were idle
    deliveries: int = 0  # to the subscribers of ``team``


class Row(msgspec.Struct, frozen=True):
    """A summary of all runs of one load: median throughput, latency and CPU time, and total errors."""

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
    follower_cpu_us: float | None  # median over all followers
    doubt: str  # the first warning of any run
    log_in_ms: float | None = None  # median duration of the background logins
    quiet_p99_ms: float | None = None  # median p99 without the noisy neighbor
    leader_changes: float = 0
    cluster_cpu_us: float | None = None  # of all nodes
    generator_cpu_us: float | None = None
    leftover_ms: float | None = None
    net_per_s: float | None = None
    peak_rss_mb: float | None = None  # the highest of any node
    timers_ms: float | None = None  # the mean, because such work is rare
    rounds: list[Row] = []  # the same for each run, if there are several

    @property
    def load(self) -> Load:
        return Load(self.workload, self.clients, self.rate)


def summarize_run(
    load: Load,
    stats: Stats,
    per_request: int,
    elapsed_s: float,
    nodes: Sequence[tuple[int, bool, Counters, Counters]],
    *,
    logins_s: Sequence[float] = (),
    quiet: Stats | None = None,
    leftover_s: Sequence[float] = (),
) -> LoadRun:
    """Summarize a run. ``nodes`` has each node's id, whether it leads, and its counters before and after the run.

    ``leftover_s`` has each node's CPU time after the last response, if that is known.
    """
    times = stats.times
    overtime_s = wall_time_s(leftover_s)
    changes = [_increase(before.leader_changes, after.leader_changes) for _, _, before, after in nodes]
    return LoadRun(
        step=load,
        seconds=round(stats.seconds, 3),
        per_s=round(stats.per_s * per_request, 1),
        p50_ms=_ms(times.percentile(0.5)),
        p90_ms=_ms(times.percentile(0.9)),
        p99_ms=_ms(times.percentile(0.99)),
        p999_ms=_ms(times.percentile(0.999)),
        max_ms=_ms(times.longest_us),
        errors=dict(stats.errors),
        late=stats.late,
        leader_changes=max((count for count in changes if count is not None), default=None),
        generator_busy=round(stats.busy, 3),
        generator_lag_us=round(stats.lag_us, 1),
        generator_waited=round(stats.waited, 3),
        doubt=stats.warning,
        nodes=[_node_usage(*node, stats.responses, elapsed_s) for node in nodes],
        times_ms=[(share, _ms(times.percentile(share))) for share in SAVED_QUANTILES],
        over_time=_throughput(stats.over_time, per_request),
        log_ins_ms=[round(taken_s * 1000, 1) for taken_s in logins_s],
        quiet_p99_ms=None if quiet is None else _ms(quiet.times.percentile(0.99)),
        generator_cpu_us=round(stats.cpu_s / stats.responses * 1e6, 1) if stats.responses else None,
        leftover_ms=round(sum(leftover_s) * 1000, 1) if leftover_s else None,
        net_per_s=round(stats.per_s * per_request * elapsed_s / (elapsed_s + overtime_s), 1),
        deliveries=stats.deliveries,
    )


def _node_usage(
    node_id: int, leads: bool, before: Counters, after: Counters, responses: int, elapsed_s: float
) -> NodeUsage:
    cpu_s = _increase(before.cpu_s, after.cpu_s)
    syncs = _increase(before.syncs, after.syncs)
    commits = _increase(before.commits, after.commits)
    return NodeUsage(
        node_id,
        leads,
        cpu_us=round(cpu_s / responses * 1e6, 1) if cpu_s is not None and responses else None,
        cpu_share=None if cpu_s is None else round(cpu_s / elapsed_s, 3),
        memory_mb=None if after.memory_bytes is None else round(after.memory_bytes / 1e6, 1),
        syncs_per_commit=round(syncs / commits, 3) if syncs is not None and commits else None,
        peak_rss_mb=after.peak_rss_mb,
    )


def _increase(before: float | None, after: float | None) -> float | None:
    return None if before is None or after is None else after - before


def _throughput(over_time: Sequence[tuple[float, int]], per_request: int) -> list[tuple[float, float]]:
    samples = [(0.0, 0)]
    for at_s, count in over_time:
        if at_s >= samples[-1][0] + SAVED_INTERVAL_S:
            samples.append((at_s, count))
    return [
        (round(now_s, 2), round((count - before) / (now_s - then_s) * per_request, 1))
        for (then_s, before), (now_s, count) in pairwise(samples)
    ]


def _ms(us: float) -> float:
    return round(us / 1000, 3)


def summarize_loads(runs: Sequence[LoadRun]) -> list[Row]:
    """Return one row of medians per load, in order of first appearance."""
    by_load: dict[Load, list[LoadRun]] = {}
    for run in runs:
        by_load.setdefault(run.step, []).append(run)
    return [_row(load, repetitions) for load, repetitions in by_load.items()]


def summarize_systems(runs: Sequence[tuple[str, LoadRun]]) -> dict[str, list[Row]]:
    """Return the rows of each system by its name. ``runs`` has each run after the name of its system."""
    systems = dict.fromkeys(name for name, _ in runs)
    return {system: summarize_loads([run for name, run in runs if name == system]) for system in systems}


def _median_if_known(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _row(load: Load, runs: Sequence[LoadRun]) -> Row:
    errors: Counter[str] = Counter()
    for run in runs:
        errors.update(run.errors)
    log_ins_ms = [ms for run in runs for ms in run.log_ins_ms]
    nodes = [node for run in runs for node in run.nodes]
    leaders_us = [node.cpu_us for node in nodes if node.leads]
    followers_us = [node.cpu_us for node in nodes if not node.leads]
    timers_ms = [run.timers_ms for run in runs if run.timers_ms is not None]
    doubt = next((run.doubt for run in runs if run.doubt), "")

    return Row(
        workload=load.workload,
        clients=load.clients,
        rate=load.rate,
        runs=len(runs),
        **{name: median(getattr(run, name) for run in runs) for name in MEDIAN_FIELDS},
        errors=dict(errors),
        late=sum(run.late for run in runs),
        leader_cpu_us=_median_if_known(leaders_us),
        follower_cpu_us=_median_if_known(followers_us),
        doubt=doubt,
        log_in_ms=_median_if_known(log_ins_ms),
        quiet_p99_ms=_median_if_known(run.quiet_p99_ms for run in runs),
        leader_changes=sum(run.leader_changes or 0 for run in runs),
        cluster_cpu_us=_median_if_known(map(_cluster_cpu_us, runs)),
        generator_cpu_us=_median_if_known(run.generator_cpu_us for run in runs),
        leftover_ms=_median_if_known(run.leftover_ms for run in runs),
        net_per_s=_median_if_known(run.net_per_s for run in runs),
        peak_rss_mb=max((node.peak_rss_mb for node in nodes if node.peak_rss_mb), default=None),
        timers_ms=fmean(timers_ms) if timers_ms else None,
        rounds=[_row(load, [run]) for run in runs] if len(runs) > 1 else [],
    )


def _cluster_cpu_us(run: LoadRun) -> float | None:
    known = [node.cpu_us for node in run.nodes if node.cpu_us is not None]
    return sum(known) if len(known) == len(run.nodes) else None


def workload_label(load: Row | Load) -> str:
    """Return a label such as ``send`` or ``send at 100/s``."""
    return f"{load.workload} at {load.rate:g}/s" if load.rate else load.workload


def load_label(load: Row | Load) -> str:
    """Return a label such as ``send, 16 clients``."""
    return f"{workload_label(load)}, {plural(load.clients, 'client')}"


class Report(msgspec.Struct, frozen=True):
    """All runs of one ``telegraft bench load``."""

    format: int
    at: datetime
    cluster: list[str]
    rows: list[Row]
    runs: list[LoadRun]
    check: HistoryCheck | None = None  # of the history that ``--check`` recorded
    others: dict[str, list[Row]] = {}  # of the clusters that took turns with this one, by name

    @property
    def systems(self) -> dict[str, list[Row]]:
        return {MAIN_SYSTEM: self.rows, **self.others}


def make_report(
    cluster: Sequence[str],
    runs: Sequence[LoadRun],
    check: HistoryCheck | None = None,
    others: Mapping[str, list[Row]] | None = None,
) -> Report:
    """Return a report of these runs, with the current time."""
    rows = summarize_loads(runs)
    return Report(FORMAT, datetime.now(UTC), list(cluster), rows, list(runs), check, dict(others or {}))


def report_of_turns(
    cluster: Sequence[str], turns: Sequence[tuple[str, LoadRun]], check: HistoryCheck | None = None
) -> Report:
    """Return a report of the runs of several systems, each of which follows the name of its system."""
    others = summarize_systems(turns)
    del others[MAIN_SYSTEM]
    return make_report(cluster, [run for name, run in turns if name == MAIN_SYSTEM], check, others)


def read_report(file: Path) -> Report:
    """Read a report saved from ``--json``. Raises ``InputError``."""
    try:
        report = msgspec.json.decode(file.read_bytes(), type=Report)
    except OSError as error:
        raise InputError(f"{file} cannot be read: {error.strerror}") from error
    except msgspec.MsgspecError as error:
        raise InputError(f"{file} is not the output of `telegraft bench load --json`: {error}") from error
    if report.format != FORMAT:
        raise InputError(f"{file} has format {report.format}, but this version reads format {FORMAT}; measure again")
    return report
