"""Entry point of the ``telegraft`` command.

Imports take up to a second, during which Ctrl-C must exit without a traceback, so the slow ones are lazy.

The usual command lines of a node, its state-machine process and ``check`` are matched here, because importing typer
would take much of their startup time. ``telegraft.impl.cli.app`` handles all others, including invalid ones.
"""

import os
import sys
from importlib import import_module

from telegraft.impl.runtime.output import EXIT_INTERRUPTED, crash_guard
lazy from telegraft.impl.cli import app
lazy from telegraft.impl.cli.node.startup import run_node, run_state_machine, without_garbage_collection


@crash_guard()
def main() -> None:
    """Run the ``telegraft`` command with the arguments in ``sys.argv``."""
    if search_path := os.environ.get("PYTHONPATH"):
        # After `pip install --target`, child processes need it to find Telegraft, and some start in another folder.
        os.environ["PYTHONPATH"] = os.pathsep.join(map(os.path.abspath, search_path.split(os.pathsep)))

    try:
        if sys.argv[1:2] == ["check"] and (code := _run_check(sys.argv[2:])) is not None:
            sys.exit(code)

        match sys.argv[1:]:
            case ["node", "--config", config] if sys.platform != "win32":
                sys.exit(run_node(config))
            case ["node", "--bootstrap"] if sys.platform != "win32":
                sys.exit(run_node(None, bootstrap=True))
            case ["node", "--config", config, "--end-with-parent", "--parent-id", parent] if (
                parent.isdecimal() and int(parent) > 0
            ):
                sys.exit(run_node(config, end_with_parent=True, parent_id=int(parent)))
            case ["statemachine", "--data-dir", data_dir] if sys.platform != "win32":
                sys.exit(run_state_machine(data_dir))
            case ["statemachine", "--data-dir", data_dir, "--parent-id", parent] if (
                parent.isdecimal() and int(parent) > 0
            ):
                sys.exit(run_state_machine(data_dir, parent_id=int(parent)))
        with without_garbage_collection():
            run_command = app.main  # imports the commands
        run_command()
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)


def _run_check(words: list[str]) -> int | None:
    """Run ``telegraft check`` without typer and return its exit code, or return None if typer is needed."""
    if sys.platform == "win32":  # typer expands wildcards there, which the shell does not
        return None

    # Loaded by name, like the entry points of the other commands, because the implementation imports no checker.
    code: int | None = import_module("linearizability.__main__").run_subcommand(words, "telegraft check")
    return code


if __name__ == "__main__":
    main()
