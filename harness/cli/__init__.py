"""The commands ``telegraft demo``, ``telegraft verify`` and ``telegraft harness``, each in the module of its name.

This file lists them, ``options`` has the options that they share, and ``execution`` executes a real run for them.
Every start loads all of these modules, so a command imports what does its work inside its function.

Exit codes: 0 valid, 1 invalid, 2 usage error, 3 unknown, 130 interrupted.
"""

from typing import ClassVar

import typer

from telegraft.harness.cli.day import day_command
from telegraft.harness.cli.demo import demo_command
from telegraft.harness.cli.new_system import new_system_command
from telegraft.harness.cli.replay import replay_command
from telegraft.harness.cli.report import report_command
from telegraft.harness.cli.run import RunOptions, run_command
from telegraft.harness.cli.shrink import shrink_command
from telegraft.harness.cli.simulate import simulate_command
from telegraft.harness.cli.verify import verify_command
from telegraft.impl.cli.help import Application, PlainGroup


class _Commands(PlainGroup):
    sections: ClassVar = {
        "Run a test": "run simulate day new-system",
        "Investigate a run": "replay shrink report",
    }


harness_app = Application(cls=_Commands, help="Test your own system or Telegraft under faults.")
harness_app.command("run", cls=RunOptions)(run_command)
harness_app.command("simulate")(simulate_command)
harness_app.command("new-system")(new_system_command)
harness_app.command("replay")(replay_command)
harness_app.command("shrink")(shrink_command)
harness_app.command("report")(report_command)
harness_app.command("day")(day_command)


def register(app: typer.Typer) -> None:
    """Add ``demo``, ``verify`` and ``harness`` to the ``telegraft`` command."""
    app.command("demo")(demo_command)
    app.command("verify")(verify_command)
    app.add_typer(harness_app, name="harness")
