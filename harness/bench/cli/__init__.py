"""The ``telegraft bench`` commands, each in the module of its name.

This file lists them, ``options`` has the options that they share, and ``output`` prints their results. A command
imports its benchmark inside its function, so that ``--help`` is fast.

Exit codes: 0 if the results were measured, whether or not they meet their targets; 1 if a measurement failed; 2 for
usage errors.
"""

from typing import ClassVar

import typer

from telegraft.harness.bench.cli.check import check_command
from telegraft.harness.bench.cli.client import client_command
from telegraft.harness.bench.cli.compare import compare_command
from telegraft.harness.bench.cli.core import core_command
from telegraft.harness.bench.cli.files import files_command
from telegraft.harness.bench.cli.growth import growth_command
from telegraft.harness.bench.cli.harness import harness_command
from telegraft.harness.bench.cli.load import load_command
from telegraft.harness.bench.cli.model import model_command
from telegraft.harness.bench.cli.peers import peers_command
from telegraft.impl.cli.help import Application, PlainGroup
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt


class _Commands(PlainGroup):
    sections: ClassVar = {
        "A cluster": "load compare peers growth files",
        "Components": "core client model check harness",
    }


bench_app = Application(cls=_Commands)
bench_app.command("load")(load_command)
bench_app.command("compare")(compare_command)
bench_app.command("peers")(peers_command)
bench_app.command("core")(core_command)
bench_app.command("client")(client_command)
bench_app.command("harness")(harness_command)
bench_app.command("growth")(growth_command)
bench_app.command("files")(files_command)
bench_app.command("model")(model_command)
bench_app.command("check")(check_command)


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
