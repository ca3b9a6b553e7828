"""The ``telegraft`` command.

This module defines the command and the subcommands of the implementation. The other packages add theirs through the
entry-point group ``telegraft.commands``: each entry point loads to a function that takes the typer application.
"""

import importlib.metadata
import sys
from copy import copy
from pathlib import Path
from typing import Annotated, ClassVar

import typer
from typer.main import get_command_name
from typer.models import CommandInfo

from telegraft.impl.cli import operator_commands as commands
from telegraft.impl.cli.help import Application, PlainGroup
from telegraft.impl.cli.node.startup import fast_imports, run_node, run_state_machine
from telegraft.impl.cli.options import ConfigOption
from telegraft.impl.cli.pipes import drain
from telegraft.impl.runtime.output import EXIT_INTERRUPTED, crash_guard, leaf_exceptions, print_error
lazy from telegraft.impl.cli import manual as manual_command
lazy from telegraft.impl.cli.node import validate as validate_command

COMMANDS_GROUP = "telegraft.commands"


class _Commands(PlainGroup):
    sections: ClassVar = {
        "Test under faults": "demo harness",
        "Check a history": "check",
        "Check conformance": "verify model",
        "Use the chat": "cluster chat send download auth",
        "Run a node": "validate init node statemachine certs push-key",
        "Operate a cluster": "member transfer files backup restore recover doctor bench",
        "Read the manual": "manual",
    }


app = Application(name="telegraft", cls=_Commands, rich_markup_mode=None, pretty_exceptions_enable=False)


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
    """A chat service on its own Raft, its executable specification, and the tools that check it and your own system.

    The tools inject faults, check histories for linearizability, and check models of protocols.

    Every command shows its options and examples with -h or --help.

    Examples:
        telegraft demo
        telegraft harness new-system app.toml
        telegraft harness run --system app.toml
        telegraft check history.jsonl --model register
        telegraft verify
        telegraft cluster up
    """


@app.command()
def node(
    config: ConfigOption = None,
    end_with_parent: Annotated[
        bool, typer.Option("--end-with-parent", help="Exit when the parent process exits.")
    ] = False,
    parent_id: Annotated[
        int | None,
        typer.Option("--parent-id", metavar="PID", min=1, help="With --end-with-parent: the process id of the parent."),
    ] = None,
    bootstrap: Annotated[
        bool,
        typer.Option("--bootstrap", help="Format an empty data directory, after asking `peers`. Safe at every start."),
    ] = False,
) -> None:
    """Run one node, until SIGTERM or Ctrl-C.

    Examples:
        telegraft node --config node.toml
        telegraft node --bootstrap
    """
    file = None if config is None else str(config)
    raise typer.Exit(run_node(file, end_with_parent=end_with_parent, parent_id=parent_id, bootstrap=bootstrap))


@app.command()
def validate(
    config: ConfigOption = None,
    join: Annotated[
        bool, typer.Option("--join", help="The node will join an existing cluster, as with `telegraft init --join`.")
    ] = False,
) -> None:
    """Check a node's configuration and certificates, without changing anything.

    Exit code: 0 valid, 2 invalid.

    Examples:
        telegraft validate --config node.toml
    """
    with fast_imports():
        main = validate_command.main
    raise typer.Exit(main(config, join=join))


@app.command()
def statemachine(
    data_dir: Annotated[Path, typer.Option("--data-dir", metavar="DIR", help="The data directory of the node.")],
    parent_id: Annotated[
        int | None,
        typer.Option("--parent-id", metavar="PID", min=1, help="Exit when the parent process with this id exits."),
    ] = None,
) -> None:
    """Run the chat's state machine in its own process, for a node with `chat_process = "separate"`.

    Examples:
        telegraft statemachine --data-dir node-1/data
    """
    raise typer.Exit(run_state_machine(str(data_dir), parent_id=parent_id))


@app.command()
def manual(
    page: Annotated[
        str | None,
        typer.Argument(help="A page or example, as a message or a link names it, or a word. Default: the index."),
    ] = None,
    path: Annotated[bool, typer.Option("--path", help="Print the path of the file, to open it elsewhere.")] = False,
) -> None:
    """Print a page of the manual, in Markdown.

    If no page has that name, list the pages that contain the word.

    Examples:
        telegraft manual
        telegraft manual operations/recovery
        telegraft manual fsync
        telegraft manual examples/kv.py --path
    """
    raise typer.Exit(manual_command.main(page, show_path=path))


app.add_typer(commands.app)

OWN_COMMANDS = frozenset(
    {"node", "statemachine", "cluster", "chat", "send", "download", "files", "manual", "push-key"}
    | {"init", "member", "transfer", "backup", "restore", "recover", "doctor", "auth", "certs", "validate"}
)
"""The commands that need no other package."""


POSIX_MODULES = frozenset({"fcntl", "resource", "termios"})
"""Modules of the standard library that Windows lacks. All durable storage imports the first."""

NEEDS_POSIX = "this command needs Linux or macOS; on Windows, `telegraft check` and `telegraft model check` run"


LISTED = {
    "linearizability.cli:register": {
        "check": "Check a recorded history for linearizability, sequential consistency, an isolation level or eventual "
        "consistency.",
    },
    "telegraft.harness.cli:register": {
        "demo": "Run a chat workload on a local cluster under random faults, and check its history.",
        "verify": "Check that the code conforms to the specification.",
        "harness": "Test your own system or Telegraft under faults.",
    },
    "telegraft.harness.bench.cli:register": {
        "bench": "Run benchmarks and compare the results with their targets.",
    },
    "telegraft.model_checks.cli:register": {
        "model": "Check your protocol's model or Telegraft's, and a program against it.",
    },
}
"""The commands of the other packages and their summaries, by entry point. This lets ``--help`` list them without
importing those packages, which takes a second."""


def build(command: str | None = None) -> typer.Typer:
    """Register the subcommands of the other packages, sorted by entry point, and return the application.

    If ``command`` is given (empty for the command list), only the package that provides it is imported. If no package
    is known to provide it, those whose commands are not named in ``LISTED`` are imported. Commands that are not
    imported get placeholders, so that they still appear in the help.
    """
    installed = importlib.metadata.entry_points(group=COMMANDS_GROUP)
    providers = [point for point in installed if command in (point.name, *LISTED.get(point.value, ()))]
    if not providers:
        providers = [point for point in installed if point.value not in LISTED]

    for entry_point in sorted(installed, key=lambda point: point.name):
        if command is None or entry_point in providers:
            entry_point.load()(app)
        else:
            for name, summary in LISTED.get(entry_point.value, {}).items():
                app.command(name, help=summary)(lambda: None)
    return app


def _with_only(application: typer.Typer, name: str) -> typer.Typer:
    """Return an application without the other commands, whose signatures Typer would analyze before it runs one."""
    narrowed = copy(application)
    narrowed.registered_commands = [info for info in application.registered_commands if _name_of(info) == name]
    narrowed.registered_groups = []
    for group in application.registered_groups:
        if group.name == name:
            narrowed.registered_groups.append(group)
        elif not group.name and group.typer_instance is not None:  # its commands belong to the application itself
            narrowed.add_typer(_with_only(group.typer_instance, name))
    return narrowed


def _name_of(command: CommandInfo) -> str:
    assert command.callback is not None
    return command.name or get_command_name(command.callback.__name__)


def main() -> None:
    """Run the command line. A command that fails lets the programs finish that write its inputs."""
    inputs: list[str] = []  # the command adds their paths
    try:
        _run(inputs)
    except SystemExit as ended:
        if ended.code and ended.code != EXIT_INTERRUPTED:
            drain(inputs)
        raise


@crash_guard()
def _run(inputs: list[str]) -> None:
    """Run the command line, loading the checking tools only if the command needs them."""
    words = sys.argv[1:]
    command = next((word for word in words if not word.startswith("-")), "")  # the options before it take no value
    try:
        if command not in OWN_COMMANDS and words[:1] != ["--version"]:
            build(command)
        chosen = _with_only(app, command) if command in OWN_COMMANDS and words[0] == command else app
        chosen(obj=inputs)
    except (KeyboardInterrupt, BaseExceptionGroup) as raised:  # trio wraps an interrupt that meets a nursery
        if not all(isinstance(error, KeyboardInterrupt) for error in leaf_exceptions(raised)):
            raise
        sys.exit(EXIT_INTERRUPTED)
    except ModuleNotFoundError as error:
        if sys.platform != "win32" or error.name not in POSIX_MODULES:
            raise
        sys.exit(print_error(NEEDS_POSIX))


if __name__ == "__main__":
    main()
