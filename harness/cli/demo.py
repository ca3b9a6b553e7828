"""``telegraft demo``: a run of the chat with default options, whose nodes people can try afterwards."""

import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer
lazy import trio

from telegraft.harness.cli.execution import execute_run
from telegraft.harness.cli.options import Bug, Duration, NoReport, Out, Seed, Trace, choose_seed, validate_bug
from telegraft.harness.params.base import MAX_NODES
from telegraft.harness.params.defaults import RUNS
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import EXIT_INTERRUPTED
lazy from telegraft.harness.chat.demo.guest_chat import restart_for_guests
lazy from telegraft.harness.chat.params import ChatParams

Nodes = Annotated[int, typer.Option("--nodes", min=1, max=MAX_NODES, help="Number of nodes.")]


def demo_command(
    context: typer.Context,
    seed: Seed = None,
    bug: Bug = "",
    json: JsonOption = False,
    duration: Duration = 30.0,
    out: Out = RUNS,
    nodes: Nodes = 3,
    no_report: NoReport = False,
    trace: Trace = False,
) -> None:
    """Run a chat workload on a local cluster under random faults, and check its history.

    Exit code: 0 valid, 1 invalid, 2 usage error, 3 unknown.

    Examples:
        telegraft demo
        telegraft demo --bug stale-read --seed 1
    """
    params = ChatParams.of_demo(
        seed=choose_seed(seed), bug=validate_bug(bug), duration_s=duration, nodes=nodes, trace=trace
    )
    status = execute_run(params, context, out, json=json, report=not no_report)
    if sys.stdout.isatty() and not json and not bug and status != EXIT_INTERRUPTED:
        _restart_for_guests(out / "latest" / "nodes")
    raise typer.Exit(status)


def _restart_for_guests(nodes: Path) -> None:
    """Restart the demo's nodes so that people can try the chat, until the time limit or Ctrl-C."""
    with suppress(KeyboardInterrupt):  # also in a group, where trio puts it if a nursery was open
        trio.run(restart_for_guests, nodes, typer.echo)
