"""``telegraft bench files``: measures a cluster that stores many files."""

from typing import Annotated

import typer

from telegraft.harness.bench.cli.options import Baseline, Directory, Rounds, Seconds, require_baseline, require_disk
from telegraft.harness.bench.cli.output import exit_on_error, log, show_figures
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.bench import files
lazy from telegraft.impl.client.errors import TelegraftError

MAX_FILES_MIB = 2000
"""Just under the default quota."""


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
    require_disk(directory)
    require_baseline(baseline)
    plan = files.Plan(mib=mib, rounds=rounds, seconds=seconds, baseline=baseline, directory=directory)
    with exit_on_error(TelegraftError):
        figures = files.measure(plan, log)
    show_figures(figures, json)
