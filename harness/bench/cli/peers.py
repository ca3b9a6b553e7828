"""``telegraft bench peers``: compares Telegraft with etcd and PySyncObj, also over slow links."""

import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from telegraft.harness.bench.cli.options import (
    Baseline,
    Clients,
    Directory,
    Rounds,
    Seconds,
    Tls,
    WarmUp,
    Workloads,
    parse_loads,
    require_baseline,
    require_disk,
)
from telegraft.harness.bench.cli.output import exit_on_error, log, run_with_progress, show_loads
from telegraft.harness.bench.framework import InputError
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import EXIT_FAILED
lazy from telegraft.harness.bench.distance import comparison, measurements
lazy from telegraft.harness.bench.distance.measurements import Plan
lazy from telegraft.harness.bench.load import results, system_comparison
lazy from telegraft.harness.cluster.network.wire import Distance

MAX_ROUND_TRIP_MS = 2000
MAX_BANDWIDTH_MBIT = 10_000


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

    with exit_on_error():
        program = system_comparison.find_etcd()
        if not tls and not system_comparison.has_pysyncobj():
            log(system_comparison.PYSYNCOBJ_HINT)
        with system_comparison.running_systems(program, loads, directory, use_tls=tls, baseline=baseline) as systems:
            turns = run_with_progress(systems, loads, seconds, warm_up, rounds)
    show_loads(results.report_of_turns([], turns), json, {"rows": system_comparison.compare(turns)})


def compare_at_distances(
    distances: Sequence[Distance], plan: Plan, rounds: int, baseline: Path | None, *, as_json: bool
) -> None:
    """Print a table for each distance, or all rows as JSON. Exit with an error if a measurement has failed."""
    require_disk(plan.directory)
    require_baseline(baseline)
    with exit_on_error():
        if sys.platform != "linux":
            raise InputError("--round-trip and --bandwidth need Linux")
        systems = comparison.subjects(system_comparison.find_etcd(), baseline)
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
