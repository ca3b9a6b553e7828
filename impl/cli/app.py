"""The ``telegraft`` command.

This module defines the command and the subcommands of the implementation. The other packages add theirs through the
entry-point group ``telegraft.commands``: each entry point loads to a function that takes the typer application.
"""

from __future__ import annotations

import importlib.metadata
import sys
from pathlib import Path
from typing import Annotated

import typer

from impl.cli import operator_commands as commands
from impl.cli.options import ConfigOption, PlainGroup
from impl.cli.startup import run_node, run_state_machine
from impl.runtime.output import EXIT_INTERRUPTED, EXIT_USAGE, crash_guard, leaf_exceptions

COMMANDS_GROUP = "telegraft.commands"

app = typer.Typer(
    name="telegraft",
    help="A replicated chat service on its own Raft implementation, with tools to verify it.",
    cls=PlainGroup,
    rich_markup_mode=None,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
)


def _print_version(requested: bool) -> None:
    if requested:
        print(f"telegraft {importlib.metadata.version('telegraft')}")
        raise typer.Exit


@app.callback()
def telegraft(
    version: Annotated[
        bool, typer.Option("--version", is_eager=True, callback=_print_version, help="Print the version and exit.")
    ] = False,
) -> None:
    """Handle the global options."""


@app.command()
def node(
    config: ConfigOption = None,
    end_with_parent: Annotated[
        bool, typer.Option("--end-with-parent", help="Exit when the parent process exits.")
    ] = False,
    parent_id: Annotated[
        int | None,
        typer.Option("--parent-id", min=1, help="With --end-with-parent: the process id of the parent."),
    ] = None,
    bootstrap: Annotated[
        bool,
        typer.Option("--bootstrap", help="Format an empty data directory, after asking `peers`. Safe at every start."),
    ] = False,
) -> None:
    """Run one node, until SIGTERM or Ctrl-C."""
    file = None if config is None else str(config)
    raise typer.Exit(run_node(file, end_with_parent=end_with_parent, parent_id=parent_id, bootstrap=bootstrap))


@app.command()
def validate(
    config: ConfigOption = None,
    join: Annotated[
        bool, typer.Option("--join", help="The node will join an existing cluster, as with `telegraft init --join`.")
    ] = False,
) -> None:
    """Check a node's configuration and certificates, without changing anything. Exit code: 0 valid, 2 invalid."""
    from impl.cli import validate as command

    raise typer.Exit(command.main(config, join=join))


@app.command()
def statemachine(
    data_dir: Annotated[Path, typer.Option("--data-dir", help="The data directory of the node.")],
    parent_id: Annotated[
        int | None, typer.Option("--parent-id", min=1, help="Exit when the parent process with this id exits.")
    ] = None,
) -> None:
    """Run the chat's state machine in its own process, for a node with `chat_process = "separate"`."""
    raise typer.Exit(run_state_machine(str(data_dir), parent_id=parent_id))


app.add_typer(commands.app)

OWN_COMMANDS = frozenset(
    {"node", "statemachine", "cluster", "chat", "send"}
    | {"init", "member", "transfer", "backup", "restore", "doctor", "auth", "certs", "validate"}
)
"""The commands that need no other package: those that run a program, and those that administer a cluster."""


POSIX_MODULES = frozenset({"fcntl", "resource", "termios"})
"""Modules of the standard library that Windows lacks. All durable storage imports the first."""

NEEDS_POSIX = (
    "telegraft: this command needs Linux or macOS; on Windows, `telegraft check` and `telegraft model check` run"
)


LISTED = {
    "linearizability.cli:register": {
        "check": "Check a recorded history for linearizability, an isolation level or eventual consistency. "
        "Exit code: 0 valid, 1 invalid, 2 unusable input, 3 unknown.",
    },
    "telegraft.harness.cli:register": {
        "demo": "Run a chat workload on a local cluster under random faults, and check its history.",
        "verify": "Check that the code conforms to the specification. Exit code: 0 valid, 1 invalid, 3 unknown.",
        "harness": "Run fault-injection tests on real or simulated clusters.",
    },
    "telegraft.harness.bench.cli:register": {
        "bench": "Run benchmarks and compare the results with their targets.",
    },
    "telegraft.model_checks.cli:register": {
        "model": "Model-check the specification, and check the implementation against it.",
    },
}
"""The commands of the other packages and their summaries, by entry point. This lets ``--help`` list them without
importing those packages, which takes a second."""

LISTED_GROUPS = frozenset({"harness", "bench", "model"})
"""The commands in ``LISTED`` that have subcommands. The help lists them last."""


def build(command: str | None = None) -> typer.Typer:
    """Register the subcommands of the other packages, sorted by entry point, and return the application.

    If ``command`` is given (empty for the command list), only the package that provides it is imported. If no package
    is known to provide it, those whose commands are not named in ``LISTED`` are imported. Commands that are not
    imported get placeholders, so that they still appear in the help.
    """
    found = sorted(importlib.metadata.entry_points(group=COMMANDS_GROUP), key=lambda entry_point: entry_point.name)
    chosen = [one for one in found if command in (one.name, *LISTED.get(one.value, ()))]
    for entry_point in found:
        listed = LISTED.get(entry_point.value)
        if command is None or entry_point in chosen or (listed is None and not chosen):
            entry_point.load()(app)
        elif listed is not None:
            for name, summary in listed.items():
                if name in LISTED_GROUPS:
                    app.add_typer(typer.Typer(), name=name, help=summary)
                else:
                    app.command(name, help=summary)(lambda: None)
    return app


@crash_guard()
def main() -> None:
    """Run the command line, loading the checking tools only if the command needs them."""
    words = sys.argv[1:]
    command = next((word for word in words if not word.startswith("-")), "")  # the options before it take no value
    try:
        if command not in OWN_COMMANDS and words[:1] != ["--version"]:
            build(command)
        app()
    except (KeyboardInterrupt, BaseExceptionGroup) as raised:  # trio wraps an interrupt that meets a nursery
        if not all(isinstance(error, KeyboardInterrupt) for error in leaf_exceptions(raised)):
            raise
        sys.exit(EXIT_INTERRUPTED)
    except ModuleNotFoundError as error:
        if sys.platform != "win32" or error.name not in POSIX_MODULES:
            raise
        print(NEEDS_POSIX, file=sys.stderr)
        sys.exit(EXIT_USAGE)


if __name__ == "__main__":
    main()
