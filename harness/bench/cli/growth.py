"""``telegraft bench growth``: measures a cluster as its history grows."""

import sys
import tempfile
from contextlib import redirect_stdout
from pathlib import Path
from typing import Annotated
lazy from http.client import HTTPException

import msgspec
import typer

from telegraft.harness.bench.cli.options import Baseline, Directory, Quick, require_disk
from telegraft.harness.bench.cli.output import exit_on_error, figures_document, show
from telegraft.harness.bench.framework import Figure, Table, figure_table, summary
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.bench import growth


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
