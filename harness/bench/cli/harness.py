"""``telegraft bench harness``: measures the rate that the fault harness reaches."""

from typing import Annotated

import typer

from telegraft.harness.bench.cli.options import MAX_SECONDS, Baseline, Directory, Rounds, require_baseline, require_disk
from telegraft.harness.bench.cli.output import exit_on_error, log, show_figures
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.bench import harness_rate


def harness_command(
    system: Annotated[str, typer.Option("--system", metavar="NAME,...", help="etcd, chat or both.")] = "etcd",
    seconds: Annotated[
        float,
        typer.Option("--duration", metavar="SECONDS", min=0.1, max=MAX_SECONDS, help="Duration of each load."),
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
    require_disk(directory)
    require_baseline(baseline)
    systems = system.split(",")
    with exit_on_error():
        figures = list(harness_rate.figures(systems, baseline, directory, seconds=seconds, rounds=rounds, log=log))
    show_figures(figures, json)
