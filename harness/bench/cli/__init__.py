"""The ``telegraft bench`` commands.

Exit codes: 0 if the results were measured, whether or not they meet their targets; 1 if a measurement failed; 2 for
usage errors. The benchmarks are imported on demand, so that ``--help`` is fast.
"""

from __future__ import annotations

import enum
import os
import shlex
import sqlite3
import sys
import tempfile
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar

import msgspec
import typer

from linearizability.verdict import EXIT_CODES, ExitCode
from telegraft.harness.bench.framework import BenchmarkError, Figure, InputError, Table, figure_table, summary
from telegraft.impl.cli.help import Application, PlainGroup
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import EXIT_FAILED, EXIT_USAGE, print_error, print_warning
from telegraft.impl.runtime.shutdown import sigterm_as_interrupt

if TYPE_CHECKING:
    from telegraft.harness.bench.distance.measurements import Plan
    from telegraft.harness.bench.load.generator import Stats
    from telegraft.harness.bench.load.results import Load, LoadRun, Report
    from telegraft.harness.cluster.network.wire import Distance
    from telegraft.harness.verdict.checker_process import HistoryCheck

MAX_TRIALS = 1000
MAX_SECONDS = 3600.0

MAX_CLIENTS = 10_000
"""More clients than a node accepts connections."""

MAX_FILES_MIB = 2000
"""Just under the default quota."""

MAX_ROUND_TRIP_MS = 2000
MAX_BANDWIDTH_MBIT = 10_000

PROGRESS_S = 0.5

Quick = Annotated[bool, typer.Option("--quick", help="Run a short version; the results are only indicative.")]
Directory = Annotated[
    Path | None,
    typer.Option("--dir", metavar="DIR", help="Folder for temporary data, on the disk to measure."),
]
Workloads = Annotated[
    str, typer.Option("--workload", metavar="NAME,...", help="Workloads to run; NAME:N overrides --clients.")
]
Clients = Annotated[
    str, typer.Option("--clients", metavar="N,...", help="Numbers of concurrent clients, separated by commas.")
]
Seconds = Annotated[
    float,
    typer.Option("--duration", metavar="SECONDS", min=0.1, max=MAX_SECONDS, help="Duration of each load."),
]
WarmUp = Annotated[
    float,
    typer.Option("--warm-up", metavar="SECONDS", min=0, max=MAX_SECONDS, help="Seconds of warm-up before each load."),
]
Rounds = Annotated[int, typer.Option("--rounds", min=1, max=100, help="Repetitions of each load; medians are shown.")]
Tls = Annotated[bool, typer.Option("--tls", help="Use TLS with clients and between the nodes.")]
Baseline = Annotated[
    Path | None,
    typer.Option("--baseline", exists=True, dir_okay=False, help="Another installation's `telegraft` to compare with."),
]


class CheckPart(enum.StrEnum):
    """The benchmarks that ``telegraft bench check`` can run."""

    COMMAND = "command"
    RECORDED = "recorded"
    GROWTH = "growth"
    LOST = "lost"
    ISOLATION = "isolation"
    REASONS = "reasons"
    FOLLOW = "follow"
    READING = "reading"
    POLYLIN = "polylin"


class _Commands(PlainGroup):
    sections: ClassVar = {
        "A cluster": "load compare peers growth files",
        "Components": "core client model check harness",
    }


bench_app = Application(cls=_Commands)


@bench_app.callback()
def bench(context: typer.Context) -> None:
    """Run benchmarks and compare the results with their targets.

    Use an idle machine, and choose the disk with --dir: temporary files are often in memory, where fsync costs nothing.
    Measurements that are compared are interleaved, and their medians are compared. With --json, a target has the key
    `bound`.

    Exit code: 0 measured, whether or not the targets are met; 1 a measurement failed; 2 usage error.
    """
    # Stop child processes and remove temporary files on SIGTERM too.
    context.with_resource(sigterm_as_interrupt())


def register(app: typer.Typer) -> None:
    """Add ``bench`` to the ``telegraft`` command."""
    app.add_typer(bench_app, name="bench")


def log(line: str) -> None:
    typer.echo(line, err=True)


@contextmanager
def exit_on_error(*errors: type[Exception], code: int = EXIT_FAILED) -> Iterator[None]:
    """If the block raises ``BenchmarkError``, ``OSError`` or one of ``errors``, print the error and exit. The exit code
    is 2 for an ``InputError``, and ``code`` otherwise."""
    expected: tuple[type[Exception], ...] = (BenchmarkError, OSError, *errors)
    try:
        yield
    except expected as error:
        print_error(error)
        raise typer.Exit(EXIT_USAGE if isinstance(error, InputError) else code) from None


def show(table: Table, as_json: bool, document: object) -> None:
    """Print ``document`` as JSON if ``as_json`` is set, and ``table`` otherwise."""
    if as_json:
        sys.stdout.write(msgspec.json.encode(document).decode() + "\n")
    else:
        table.print()


def figures_document(figures: Sequence[Figure], **more: Any) -> dict[str, Any]:
    return {"figures": [figure.to_json() for figure in figures], "summary": summary(figures), **more}


def show_figures(figures: Sequence[Figure], as_json: bool, **more: Any) -> None:
    show(figure_table(figures), as_json, figures_document(figures, **more))


def require_folder(folder: Path | None, option: str, hint: str = "Choose an existing folder.") -> None:
    if folder is not None and not folder.is_dir():
        raise typer.BadParameter(f"{folder} is not a folder.\n{hint}", param_hint=option)


def require_program(program: Path | None, option: str, hint: str) -> None:
    if program is None:
        return
    if not program.exists():
        raise typer.BadParameter(f"{program} does not exist.\n{hint}", param_hint=option)
    if not program.is_file() or not os.access(program, os.X_OK):
        raise typer.BadParameter(f"{program} is not an executable file.\n{hint}", param_hint=option)


@bench_app.command("load")
def load_command(
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster", metavar="URL", help="A running cluster: one node's URL, or all, repeated or with commas."
        ),
    ] = None,
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="Nodes to start, without --cluster.")] = 3,
    workload: Workloads = "send,read",
    clients: Clients = "1,16,64,256",
    rate: Annotated[
        float, typer.Option("--rate", min=0, help="Requests/s of an open loop; 0 for a closed loop.")
    ] = 0.0,
    seconds: Seconds = 5.0,
    warm_up: WarmUp = 1.0,
    rounds: Rounds = 1,
    json: JsonOption = False,
    directory: Directory = None,
    out: Annotated[Path | None, typer.Option("--html", help="Write an HTML page with plots to this file.")] = None,
    check: Annotated[
        bool, typer.Option("--check", help="First record a short load and check its history. Not with --cluster.")
    ] = False,
    tls: Tls = False,
    tls_cost: Annotated[bool, typer.Option("--tls-cost", help="Compare a cluster with TLS and one without.")] = False,
    baseline: Baseline = None,
) -> None:
    """Measure the throughput, latency, errors and CPU time of a running or temporary cluster under load.

    Each client has one request in flight, and sends the next as soon as it has a response. With --rate, latency counts
    from the time a request was due, so a stall is charged to every request that waited. A refused client pauses for 0.1
    s, or as Retry-After asks. A node accepts 512 connections per address.

    The load leaves its users and chats in the cluster. If that requires login, it registers accounts. Set
    TELEGRAFT_CA for TLS, and TELEGRAFT_TOKEN to an administrator's token if registration is closed.

    In `team`, 24 people on all nodes have the web UI open, each in chats of 24, 6 and 2 members. For each message,
    reply, reaction or edit, they send 3.2 typing notices and 2.3 read markers, and make 13 reads. Every member's event
    stream must deliver it. `team` and the `browser` workloads imply --tls; add `send` to compare the latter with it.

    With --baseline or --tls-cost, the clusters take turns, and each is suspended during those of the others. A ratio
    divides the medians of their rounds. Targets apply to net throughput, which also counts the time for the work
    that is left after a turn. Errors void a comparison.

    In `noisy-neighbor`, one user makes 50 requests per second, first alone and then beside a user in 3,000 chats. On
    --clients connections, that user sends full batches, erases texts, catches up, searches, reads the largest pages and
    abandons subscriptions. Leave a core for this noise; the CPU times include it.

    A warning says when the generator or a busy machine limits the results. --json adds RSS, fsyncs per entry, leader
    changes and throughput over time. With --check, the exit code is that of the verdict.

    Workloads:
        send                 One message of 100 characters, at the leader.
        send-token           `send` by users who are logged in.
        send-beside-log-ins  `send` while another user logs in repeatedly.
        send-anywhere        `send` at all nodes.
        send-follower        `send` at the followers.
        send-one-connection  `send` with all clients on one user's WebSocket; raise `user_writes_per_s`.
        batch                100 messages per request.
        large                A message of 4,000 characters.
        many-chats           A message to the next of 500 chats.
        read                 A linearizable read of 10 messages, at the leader.
        read-follower        `read` at the followers and learners.
        mixed                Nine reads for each send.
        listen               A message to --clients subscribers, timed from its acknowledgment to the last delivery.
        listen-to-many       `listen` with ten messages.
        listen-follower      `listen` at the followers and learners.
        noisy-neighbor       One user sends and reads while another does the worst that the API allows.
        original             Each client is a user in five chats, and alternates reads and sends at random nodes.
        browser-send         `send` with a token and a browser's headers.
        browser-reply        The same with replies.
        browser-reaction     The same with reactions.
        browser-marker       The same with read markers, each of which moves.
        team                 The web UI's mix of requests, with subscribers. Version 0.2.0 gets `team-log` instead.
        team-log             `team` with pages of the log instead of the timeline, and names by id.

    Columns:
        per second    Successful requests after the warm-up, or deliveries in `listen`.
        leader µs     The leader's CPU time per request.
        follower µs   A follower's CPU time per request.
        generator µs  The load generator's CPU time per request.
        left ms       The nodes' CPU time from the last response until they are idle. Their µs include it.
        timers ms     Their mean CPU time for periodic work that became due between turns. No other column includes it.
        errors        Not done (503), unknown (504), refusals, timeouts, late requests, lost connections or deliveries.

    Examples:
        telegraft bench load --workload send --clients 1,16,64
        telegraft bench load --cluster http://127.0.0.1:8101 --rate 500
        telegraft bench load --workload team:64 --baseline old/bin/telegraft
        telegraft bench load --workload send:1 --tls-cost --rounds 5
        telegraft bench load --check --html load.html --json > a.json
    """
    from linearizability.report.html_document import write_atomically
    from telegraft.harness.bench.load import registry, report, results, runner
    from telegraft.harness.bench.load.cluster import Deployment, deployed, temporary_authority
    from telegraft.harness.bench.load.systems import baseline_system, telegraft_system, temporary_system
    from telegraft.impl.transport.tls.certificates import CertificateUnusable

    loads = parse_loads(workload, clients, rate, registry.WORKLOADS)
    if cluster:
        cluster = parse_cluster(cluster)
    else:
        require_disk(directory)
    if check and cluster:
        raise typer.BadParameter("a history must start with a new cluster; omit --cluster", param_hint="--check")
    if cluster and (tls or tls_cost or baseline):
        raise typer.BadParameter("--tls, --tls-cost and --baseline start their own clusters", param_hint="--cluster")
    require_folder(out and out.parent, "--html")
    if out is not None and out.is_dir():
        raise typer.BadParameter(f"{out} is a folder; name a file", param_hint="--html")
    require_baseline(baseline)

    progress = ProgressLine(seconds)
    # A checked history is recorded without logins, and a cluster behind a trusted proxy requires them.
    trusts_proxy = not check and any(load.workload == registry.WITH_LOGINS for load in loads)
    plain = Deployment(nodes, directory, options={"proxies": ["127.0.0.1"]} if trusts_proxy else {})
    plain_loads = [load for load in loads if not registry.WORKLOADS[load.workload].needs_tls]
    if tls_cost and not plain_loads:
        raise typer.BadParameter("these workloads always use TLS; add one such as `send`", param_hint="--tls-cost")

    failure_code = ExitCode.UNKNOWN if check else EXIT_FAILED  # with --check, 1 means invalid
    with exit_on_error(CertificateUnusable, code=failure_code), ExitStack() as stack:
        deployment = plain
        started = []
        if not cluster:
            if tls or tls_cost or plain_loads != loads:
                deployment = plain._replace(authority=stack.enter_context(temporary_authority(nodes)))
            own = stack.enter_context(deployed(deployment))
            cluster = list(own.client_urls().values())
            started = list(own.nodes.values())
        judgement = check_short_load(cluster) if check else None

        systems = [telegraft_system(cluster, loads, nodes=started)]
        if baseline is not None:
            systems.append(stack.enter_context(baseline_system(baseline, deployment, loads)))
        if tls_cost:
            systems.append(stack.enter_context(temporary_system(results.WITHOUT_TLS, plain, plain_loads)))
        runs = runner.run_loads(
            systems, loads, seconds=seconds, warm_up_s=warm_up, rounds=rounds, progress=progress.update
        )
        turns = [(name, progress.finish(name, run)) for name, run in runs]
        measured = results.report_of_turns(cluster, turns, judgement)
        if out is not None:
            write_atomically(out, report.render(measured))
    show_loads(measured, json, msgspec.structs.asdict(measured))
    if judgement is not None:
        raise typer.Exit(EXIT_CODES[judgement.verdict])


def show_loads(measured: Report, as_json: bool, fields: dict[str, Any]) -> None:
    """Print the medians of all systems, or else ``fields`` as JSON, and the comparisons with their targets."""
    from telegraft.harness.bench.load import report, targets

    figures = targets.figures(measured.systems)
    if as_json:
        show_figures(figures, as_json, **fields)
        return
    for table in report.results_tables(measured):
        table.print()
    if figures:
        typer.echo()
        figure_table(figures).print()


def parse_cluster(values: list[str]) -> list[str]:
    """Return the URLs in the values of ``--cluster``. Raises ``BadParameter``."""
    from telegraft.harness.bench.load.cluster import parse_url
    from telegraft.impl.cli.options import node_urls

    urls = node_urls(values)
    try:
        for url in urls:
            parse_url(url)
    except BenchmarkError as error:
        raise typer.BadParameter(str(error), param_hint="--cluster") from None
    return urls


def check_short_load(urls: Sequence[str]) -> HistoryCheck:
    """Run a short load and check its history. If the history is not valid, keep the file and print its path."""
    from telegraft.harness.bench.load.runner import run_checked_load

    with tempfile.NamedTemporaryFile(prefix="telegraft-load-", suffix=".jsonl", delete=False) as file:
        history = Path(file.name)
    judgement = run_checked_load(urls, history)
    if judgement.verdict == "valid":
        history.unlink()
    else:
        command = f"telegraft check {shlex.quote(str(history))} --model chat"
        log(f"{judgement.verdict}: inspect the history with `{command}`")
    return judgement


@bench_app.command("compare")
def compare_command(
    before: Annotated[Path, typer.Argument(metavar="A.json", help="Output of `bench load --json`.")],
    after: Annotated[Path, typer.Argument(metavar="B.json", help="Output of another run.")],
) -> None:
    """Compare two saved results of `bench load`.

    Examples:
        telegraft bench compare a.json b.json
    """
    from telegraft.harness.bench.load.report import comparison_table
    from telegraft.harness.bench.load.results import read_report

    with exit_on_error():
        reports = read_report(before), read_report(after)
    comparison_table(*reports).print()


@bench_app.command("peers")
def peers_command(
    context: typer.Context,
    workload: Workloads = "send,send-one-connection,read",
    clients: Clients = "1,16,64,256",
    seconds: Seconds = 5.0,
    warm_up: WarmUp = 1.0,
    rounds: Rounds = 3,
    json: JsonOption = False,
    directory: Directory = None,
    tls: Tls = False,
    baseline: Baseline = None,
    round_trip: Annotated[
        str | None, typer.Option("--round-trip", metavar="MS,...", help="Round trips between the nodes, in ms.")
    ] = None,
    bandwidth: Annotated[
        str | None, typer.Option("--bandwidth", metavar="MBIT,...", help="Mbit/s between the nodes; 0 is unlimited.")
    ] = None,
) -> None:
    """Compare Telegraft with etcd and PySyncObj: three nodes each, the same loads, interleaved.

    The `peers` extra installs them. All run with default options, except that Telegraft's rate limit is
    raised, since etcd has none. Telegraft and etcd sync writes on a majority and serve linearizable reads.
    PySyncObj syncs nothing, and is measured only for `send` without TLS. A --baseline, such as an installation on
    another Python, is compared with etcd too.

    The workloads are `send`, `send-anywhere`, `send-one-connection`, `read` and `batch`. `telegraft bench load`
    describes them, the turns and the columns.

    With --round-trip or --bandwidth, proxies delay and limit the traffic between the nodes of Telegraft and of etcd,
    and each combination gets a table. This needs Linux, but not root. The rate limit keeps its default, and --clients
    defaults to 256. The workloads are then those below. All run by default, but `snapshot` only with --bandwidth. A
    refusal or a timeout is shown in place of its figure, and makes the exit code 1.

    Workloads:
        lone      Single writes and reads at a follower.
        send      Writes at the leader.
        files     An upload of 5 MiB at a follower, and its download.
        log       A node returns, and catches up 20,000 messages from the log.
        snapshot  A node returns, and needs a snapshot of 12 MiB.

    Examples:
        telegraft bench peers
        telegraft bench peers --tls --workload send:16,send:64,read:64
        telegraft bench peers --workload batch --json
        telegraft bench peers --round-trip 2,30,150 --rounds 1
        telegraft bench peers --bandwidth 5,20 --workload snapshot
    """
    from telegraft.harness.bench.distance import measurements
    from telegraft.harness.bench.load import results, runner, system_comparison

    if round_trip is not None or bandwidth is not None:
        distances = parse_distances(round_trip, bandwidth)
        if tls:
            raise typer.BadParameter("--round-trip and --bandwidth measure without TLS", param_hint="--tls")
        if not is_given(context, "workload"):
            workload = ",".join(name for name in measurements.WORKLOADS if bandwidth or name != "snapshot")
        if not is_given(context, "clients"):
            clients = str(measurements.CLIENTS)
        loads = parse_loads(workload, clients, 0.0, measurements.WORKLOADS)
        senders = [load.clients for load in loads if load.workload == "send"]
        plan = measurements.Plan({load.workload for load in loads}, senders, seconds, warm_up, directory)
        compare_at_distances(distances, plan, rounds, baseline, as_json=json)
        return

    loads = parse_loads(workload, clients, 0.0, system_comparison.ETCD_WORKLOADS)
    require_disk(directory)
    require_baseline(baseline)

    progress = ProgressLine(seconds)
    with exit_on_error():
        program = system_comparison.find_etcd()
        if not tls and not system_comparison.has_pysyncobj():
            log(system_comparison.PYSYNCOBJ_HINT)
        with system_comparison.running_systems(program, loads, directory, use_tls=tls, baseline=baseline) as systems:
            runs = runner.run_loads(
                systems, loads, seconds=seconds, warm_up_s=warm_up, rounds=rounds, progress=progress.update
            )
            turns = [(name, progress.finish(name, run)) for name, run in runs]
    show_loads(results.report_of_turns([], turns), json, {"rows": system_comparison.compare(turns)})


def compare_at_distances(
    distances: Sequence[Distance], plan: Plan, rounds: int, baseline: Path | None, *, as_json: bool
) -> None:
    """Print a table for each distance, or all rows as JSON. Exit with an error if a measurement has failed."""
    from telegraft.harness.bench.distance import comparison
    from telegraft.harness.bench.load.system_comparison import find_etcd

    require_disk(plan.directory)
    require_baseline(baseline)
    with exit_on_error():
        if sys.platform != "linux":
            raise InputError("--round-trip and --bandwidth need Linux")
        systems = comparison.subjects(find_etcd(), baseline)
        tables = {at: comparison.compare(at, comparison.run_turns(systems, at, plan, rounds, log)) for at in distances}

    rows = [row for table in tables.values() for row in table]
    if as_json:
        typer.echo(msgspec.json.encode({"rows": rows}).decode())
    else:
        for distance, table in tables.items():
            comparison.table(distance, [*systems], table).print()
    if any(result.failure for row in rows for result in row.systems.values()):
        raise typer.Exit(EXIT_FAILED)


def is_given(context: typer.Context, parameter: str) -> bool:
    source = context.get_parameter_source(parameter)
    return source is not None and source.name != "DEFAULT"


def parse_distances(round_trips: str | None, bandwidths: str | None) -> list[Distance]:
    """Return every combination of the comma-separated round trips and bandwidths. Raises ``BadParameter``."""
    from telegraft.harness.cluster.network.wire import Distance

    def numbers(text: str | None, highest: int, option: str) -> list[float]:
        if text is None:
            return [0.0]
        with suppress(ValueError):
            values = [float(item) for item in text.split(",")]
            if all(0 <= value <= highest for value in values):
                return list(dict.fromkeys(values))
        message = f"{text!r} is not a list of numbers from 0 to {highest:,}, such as 5,20,100"
        raise typer.BadParameter(message, param_hint=option)

    times_ms = numbers(round_trips, MAX_ROUND_TRIP_MS, "--round-trip")
    rates_mbit = numbers(bandwidths, MAX_BANDWIDTH_MBIT, "--bandwidth")
    return [Distance(time_ms, rate_mbit) for time_ms in times_ms for rate_mbit in rates_mbit]


def require_baseline(program: Path | None) -> None:
    """Exit with a usage error if ``--baseline`` is not a ``telegraft`` command."""
    from telegraft.harness.bench.load.cluster import version_of

    if program is not None:
        with exit_on_error():
            version_of(program)


def require_disk(directory: Path | None) -> None:
    """Raise ``BadParameter`` if ``--dir`` is not a folder, and warn if it is in memory."""
    from telegraft.harness.bench.load.cluster import tmpfs_warning

    require_folder(directory, "--dir")
    if warning := tmpfs_warning(directory):
        print_warning(warning)


def parse_loads(workloads: str, clients: str, rate: float, known: Collection[str]) -> list[Load]:
    """Return every combination of the comma-separated workloads and client counts. Raises ``BadParameter``."""
    from telegraft.harness.bench.load.results import Load

    counts = parse_clients(clients)
    loads = []
    for item in workloads.split(","):
        name, colon, own = item.strip().partition(":")
        if name not in known:
            message = f"unknown workload {name!r}; expected one of {', '.join(known)}"
            raise typer.BadParameter(message, param_hint="--workload")
        if colon and not (own.isdecimal() and 1 <= int(own) <= MAX_CLIENTS):
            message = f"{item!r} needs 1 to {MAX_CLIENTS:,} clients after the colon, such as {name}:64"
            raise typer.BadParameter(message, param_hint="--workload")
        loads += [Load(name, count, rate) for count in ([int(own)] if colon else counts)]
    return list(dict.fromkeys(loads))


def parse_clients(clients: str) -> list[int]:
    counts = [int(count) if count.strip().isdecimal() else 0 for count in clients.split(",")]
    if not all(1 <= count <= MAX_CLIENTS for count in counts):
        message = f"{clients!r} is not a list of numbers from 1 to {MAX_CLIENTS:,}, such as 1,16,64"
        raise typer.BadParameter(message, param_hint="--clients")
    return counts


class ProgressLine:
    """Prints one line per run to stderr. On a terminal, the line is updated during the run."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._is_terminal = sys.stderr.isatty()
        self._updated_s = 0.0

    def update(self, system: str, load: Load, stats: Stats) -> None:
        now_s = time.monotonic()
        if self._is_terminal and now_s >= self._updated_s + PROGRESS_S and stats.over_time:
            self._updated_s = now_s
            at_s, count = stats.over_time[-1]
            elapsed = min(round(at_s), self._seconds)
            p50_ms = stats.times.percentile(0.5) / 1000
            self._print(system, load, f"{elapsed:g} of {self._seconds:g} s, {count / at_s:,.0f}/s, p50 {p50_ms:.1f} ms")

    def finish(self, system: str, run: LoadRun) -> LoadRun:
        """Print the result of a run, and return the run."""
        errors = f", {sum(run.errors.values()):,} errors" if run.errors else ""
        self._print(system, run.step, f"{run.per_s:,.0f}/s, p50 {run.p50_ms:.1f} ms{errors}\n")
        return run

    def _print(self, system: str, load: Load, text: str) -> None:
        from telegraft.harness.bench.load.results import load_label

        erase = "\r\x1b[K" if self._is_terminal else ""
        print(f"{erase}{system}, {load_label(load)}: {text}", end="", file=sys.stderr, flush=True)


@bench_app.command("core")
def core_command(
    json: JsonOption = False,
    quick: Quick = False,
    trials: Annotated[
        int | None,
        typer.Option(
            "--trials", min=0, max=MAX_TRIALS, help="Failovers; 0 for none.", show_default="50, or 5 with --quick"
        ),
    ] = None,
    directory: Directory = None,
) -> None:
    """Benchmark the Raft core, the log, recovery, snapshots and failover.

    This takes a few minutes. Snapshots hold 200 MB of chat state, and each failover kills the leader of three nodes.

    Examples:
        telegraft bench core --dir /var/tmp
        telegraft bench core --quick --trials 0
    """
    from telegraft.harness.bench import failover, raft_core, storage
    from telegraft.harness.cluster.fault_interface import NodeFailed
    from telegraft.impl.node.state_machine import SnapshotAbandoned
    from telegraft.impl.runtime.checksum import SLOW_CHECKSUM_ADVICE, slow_checksum_warning
    from telegraft.impl.storage.errors import StorageError

    if problem := slow_checksum_warning():
        print_warning(f"{problem}, which affects all log benchmarks: {SLOW_CHECKSUM_ADVICE}.")
    if trials is None:
        trials = failover.QUICK_TRIALS if quick else failover.TRIALS
    require_folder(directory, "--dir")
    figures: list[Figure] = []
    with (
        exit_on_error(NodeFailed, SnapshotAbandoned, StorageError, sqlite3.Error),
        tempfile.TemporaryDirectory(prefix="telegraft-bench-", dir=directory) as folder,
    ):
        for benchmark in (raft_core.figures, storage.log_figures, storage.snapshot_figures):
            figures += benchmark(Path(folder), quick=quick, log=log)
        if trials:
            figures += failover.figures(Path(folder), trials, log=log)
    show_figures(figures, json, quick=quick)


@bench_app.command("client")
def client_command(json: JsonOption = False, quick: Quick = False) -> None:
    """Compare the CPU time of the Python clients with that of bare HTTP requests.

    Each client sends messages to one node, one at a time.

    Examples:
        telegraft bench client --quick
    """
    from telegraft.harness.bench import python_client
    from telegraft.harness.cluster.fault_interface import NodeFailed

    with exit_on_error(NodeFailed), tempfile.TemporaryDirectory(prefix="telegraft-bench-") as folder:
        figures = python_client.figures(Path(folder), quick=quick)
    show_figures(figures, json, quick=quick)


@bench_app.command("harness")
def harness_command(
    system: Annotated[str, typer.Option("--system", metavar="NAME,...", help="etcd, chat or both.")] = "etcd",
    seconds: Annotated[
        float,
        typer.Option(
            "--duration", "--seconds", metavar="SECONDS", min=0.1, max=MAX_SECONDS, help="Duration of each load."
        ),
    ] = 6.0,
    rounds: Rounds = 5,
    baseline: Baseline = None,
    directory: Directory = None,
    json: JsonOption = False,
) -> None:
    """Measure the rate that the fault harness reaches, and its CPU time per operation.

    32 clients load three nodes through the proxies, without faults. etcd also runs with a network for each node.
    Every run must be valid.

    Examples:
        telegraft bench harness --system chat
        telegraft bench harness --baseline old/bin/telegraft
    """
    from telegraft.harness.bench import harness_rate

    require_disk(directory)
    require_baseline(baseline)
    systems = system.split(",")
    with exit_on_error():
        figures = list(harness_rate.figures(systems, baseline, directory, seconds=seconds, rounds=rounds, log=log))
    show_figures(figures, json)


@bench_app.command("growth")
def growth_command(
    messages: Annotated[
        int | None,
        typer.Option(
            "--messages", min=1, help="Messages to send in all.", show_default="1000000, or 2000 with --quick"
        ),
    ] = None,
    minutes: Annotated[
        float, typer.Option("--minutes", metavar="MINUTES", min=0, help="Stop filling after this time.")
    ] = 60.0,
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="Nodes to start.")] = 1,
    copy_limit: Annotated[
        int, typer.Option("--copy-limit", min=0, help="The largest size at which to add a node and to restore.")
    ] = 1_000_000,
    baseline: Baseline = None,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=100, help="Repetitions of that comparison.")] = 3,
    json: JsonOption = False,
    quick: Quick = False,
    directory: Directory = None,
) -> None:
    """Fill a temporary cluster, and measure CPU time, RSS, backup, restore and search as its history grows.

    Results are printed at 100,000 messages, at each further power of ten, and at the end. With --json, these tables go
    to standard error.

    There are 2,000 users and 500 chats, one of which gets a fifth of the messages. Texts have 20 to 200 characters, and
    are sent in batches of 200 without a rate limit. No stored response has expired yet, so the state is as large as it
    can be. CPU time is that of all nodes, and includes automatic snapshots and indexing for search. A new or restored
    node is timed until its first linearizable read.

    Examples:
        telegraft bench growth --messages 10000000 --minutes 40
        telegraft bench growth --baseline old/bin/telegraft
    """
    from http.client import HTTPException

    from telegraft.harness.bench import growth

    require_disk(directory)
    messages = messages or (2000 if quick else growth.TARGET_SIZE)
    plan = growth.Plan(
        messages, minutes=minutes, nodes=nodes, copy_limit=copy_limit, baseline=baseline, rounds=rounds, quick=quick
    )
    figures: list[Figure] = []
    sizes: list[int] = []
    with exit_on_error(HTTPException), tempfile.TemporaryDirectory(prefix="telegraft-bench-", dir=directory) as folder:

        def report(size: int, found: list[Figure]) -> None:
            found = [msgspec.structs.replace(one, name=f"{size:,} messages: {one.name}") for one in found]
            figures.extend(found)
            sizes.append(size)
            with redirect_stdout(sys.stderr if json else sys.stdout):
                figure_table(found).print()

        growth.measure(plan, Path(folder), report)
    show(Table((), (), [f"in all: {summary(figures)}"]), json, figures_document(figures, sizes=sizes, quick=quick))


@bench_app.command("files")
def files_command(
    mib: Annotated[
        int, typer.Option("--mib", min=1, max=MAX_FILES_MIB, help="The least MiB of files to store.")
    ] = 1024,
    seconds: Seconds = 20.0,
    rounds: Rounds = 7,
    baseline: Baseline = None,
    json: JsonOption = False,
    directory: Directory = None,
) -> None:
    """Fill three nodes with files, and measure transfers, disk use, RSS and the effect on messages.

    Ten users upload files of 1 MiB without pause, through all nodes. In each round, others send 50 messages per second,
    first alone and then beside the uploads. At the end, one user downloads and verifies every file. With --baseline,
    plain sends on the filled cluster are compared with those on an empty one. All options of the nodes have their
    defaults. The run needs up to 15 times the size of the files in disk space.

    Examples:
        telegraft bench files --mib 100 --rounds 2 --duration 5
        telegraft bench files --baseline old/bin/telegraft
    """
    from telegraft.harness.bench import files
    from telegraft.impl.client.errors import TelegraftError

    require_disk(directory)
    require_baseline(baseline)
    plan = files.Plan(mib=mib, rounds=rounds, seconds=seconds, baseline=baseline, directory=directory)
    with exit_on_error(TelegraftError):
        figures = files.measure(plan, log)
    show_figures(figures, json)


@bench_app.command("model")
def model_command(
    json: JsonOption = False,
    quick: Quick = False,
    tlc: Annotated[Path | None, typer.Option("--tlc", help="Path of tla2tools.jar, to compare with TLC.")] = None,
    raft_tla: Annotated[Path | None, typer.Option("--raft-tla", help="Path of the published raft.tla.")] = None,
    workers: Annotated[int, typer.Option("--jobs", min=1, help="Workers for each model checker.")] = 2,
    runs: Annotated[int, typer.Option("--rounds", min=1, help="Runs of each; medians are compared.")] = 3,
) -> None:
    """Benchmark the model checker on raft.tla and on a user's model, optionally against TLC.

    TLC checks the same bounded raft.tla, and the state counts must agree. TLC needs Java.

    Examples:
        telegraft bench model --quick
        telegraft bench model --tlc tla2tools.jar --raft-tla raft.tla
    """
    from telegraft.harness.bench import explorer

    for file, option in ((tlc, "--tlc"), (raft_tla, "--raft-tla")):
        if file is not None and not file.is_file():
            raise typer.BadParameter(f"{file} is not a file.\n{explorer.INSTALL_HINT}", param_hint=option)
    if tlc is None or raft_tla is None:
        log(explorer.INSTALL_HINT)
    try:
        model = explorer.bounded_model(raft_tla.read_text(encoding="utf-8")) if raft_tla is not None else None
    except (InputError, UnicodeDecodeError) as error:
        raise typer.BadParameter(f"{raft_tla}: {error}\n{explorer.INSTALL_HINT}", param_hint="--raft-tla") from None
    with exit_on_error():
        figures = list(explorer.figures(tlc, model, quick=quick, workers=workers, runs=runs, log=log))
        figures += explorer.user_model_figures(quick=quick, workers=workers, runs=runs, log=log)
    show_figures(figures, json, quick=quick, compared_with_tlc=tlc is not None and raft_tla is not None)


@bench_app.command("check")
def check_command(
    json: JsonOption = False,
    quick: Quick = False,
    checkout: Annotated[
        Path | None,
        typer.Option(
            "--porcupine",
            metavar="DIR",
            help="Checkout of Porcupine, for its test data. To compare, add --porcupine-program.",
        ),
    ] = None,
    porcupine_program: Annotated[
        Path | None, typer.Option("--porcupine-program", help="Executable that calls Porcupine, to compare with.")
    ] = None,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=MAX_TRIALS, help="Repetitions; medians are shown.")] = 5,
    only: Annotated[
        CheckPart | None,
        typer.Option("--only", metavar="PART", help="Run only this part."),
    ] = None,
    plot: Annotated[Path | None, typer.Option("--plot", help="Plot the growth to this SVG file.")] = None,
    polylin_program: Annotated[
        Path | None, typer.Option("--polylin", help="PolyLin executable to compare with.")
    ] = None,
    baseline: Baseline = None,
) -> None:
    """Benchmark the linearizability checker, optionally against Porcupine and PolyLin.

    You supply the programs to compare with. `telegraft manual reference/benchmarks` says what they must read and print.

    Parts:
        command    Whole processes: 100,000 operations, the etcd logs, a small file, and the memory for a set.
        recorded   Only the search, on Porcupine's test data. The verdicts must agree.
        growth     Time and memory against the length of generated histories.
        lost       The share of histories with lost replies that are decided in 2 s, for two models of one's own.
        isolation  Time and memory for transactions on registers, against the same ones on lists.
        reasons    The time that explaining a violation adds to the check.
        follow     The delay until `telegraft check --follow` reports a violation.
        reading    The time to parse history files.
        polylin    Queues, stacks, priority queues and sets, against PolyLin.

    Examples:
        telegraft bench check --only command --porcupine-program ./porcupine-check
        telegraft bench check --only growth --plot growth.svg
        telegraft bench check --only command --baseline old/bin/telegraft
        telegraft bench check --only polylin --polylin ./polylin
    """
    from linearizability import HistoryError
    from telegraft.harness.bench.checker import (
        lost_replies,
        parsing,
        polylin,
        porcupine,
        scaling,
        transactions,
        violation_latency,
        whole_command,
    )

    require_folder(checkout, "--porcupine", f"It supplies only the test data. {porcupine.PROGRAM_HINT}")
    require_program(porcupine_program, "--porcupine-program", porcupine.PROGRAM_HINT)
    require_program(polylin_program, "--polylin", polylin.PROGRAM_HINT)

    parts = set(CheckPart) if only is None else {only}
    if plot is not None and CheckPart.GROWTH not in parts:
        message = f"--only {only} does not measure growth, so there is nothing to plot"
        raise typer.BadParameter(message, param_hint="--plot")
    can_use_porcupine = bool(parts & {CheckPart.COMMAND, CheckPart.RECORDED})
    if porcupine_program is not None and not can_use_porcupine:
        raise typer.BadParameter(f"--only {only} does not compare with Porcupine", param_hint="--porcupine-program")
    if only is CheckPart.POLYLIN and polylin_program is None:
        raise typer.BadParameter(f"no program was given.\n{polylin.PROGRAM_HINT}", param_hint="--polylin")
    require_folder(plot and plot.parent, "--plot")
    if baseline is not None and CheckPart.COMMAND not in parts:
        raise typer.BadParameter(f"--only {only} does not compare with a baseline", param_hint="--baseline")
    require_baseline(baseline)

    rounds = 1 if quick else rounds
    slow_rounds = min(rounds, scaling.ROUNDS)
    corpora: list[porcupine.Corpus] = []
    if porcupine_program is None and checkout is not None:
        print_warning(f"--porcupine supplies only the test data, and compiles nothing.\n{porcupine.PROGRAM_HINT}")
    elif porcupine_program is None and can_use_porcupine:
        log(porcupine.PROGRAM_HINT)
    if parts & {CheckPart.COMMAND, CheckPart.RECORDED, CheckPart.REASONS}:
        tolerated = () if CheckPart.RECORDED in parts else (InputError,)  # the others also generate histories
        with exit_on_error(HistoryError, code=EXIT_USAGE), suppress(*tolerated):
            folder = porcupine.find_corpora(checkout)
            log(f"reading the recorded histories in {folder}")
            corpora = porcupine.read_corpora(folder, quick=quick)

    figures: list[Figure] = []
    with exit_on_error(HistoryError):
        if CheckPart.COMMAND in parts:
            figures += whole_command.figures(corpora, porcupine_program, baseline, quick=quick, rounds=rounds, log=log)
        rows = []
        if CheckPart.RECORDED in parts:
            rows = porcupine.measure(corpora, porcupine_program, rounds=rounds, log=log)
        cases = scaling.QUICK if quick else scaling.CASES
        growth = scaling.measure(cases, rounds=slow_rounds, log=log) if CheckPart.GROWTH in parts else []
        figures += [*porcupine.figures(rows), *scaling.figures(growth)]
        if CheckPart.LOST in parts:
            figures += lost_replies.figures(quick=quick, log=log)
        if CheckPart.ISOLATION in parts:
            figures += transactions.figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.REASONS in parts:
            figures += violation_latency.explanation_figures(quick=quick, rounds=rounds, log=log)
            figures += violation_latency.recorded_explanation_figures(corpora, rounds=slow_rounds, log=log)
        if CheckPart.FOLLOW in parts:
            figures += violation_latency.follow_figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.READING in parts:
            figures += parsing.figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.POLYLIN in parts and polylin_program is not None:
            figures += polylin.figures(polylin_program, quick=quick, rounds=slow_rounds, log=log)
        if plot is not None:
            plot.write_text(scaling.plot(growth), encoding="utf-8")

    more = {"rows": [row.to_json() for row in rows], "growth": [row.to_json() for row in growth]}
    show_figures(figures, json, **more, quick=quick, compared_with_porcupine=porcupine_program is not None)
