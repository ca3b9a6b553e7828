"""The entry point of the ``telegraft`` command, also as ``python -m impl``.

Its imports take up to a second, in which Ctrl-C has to end the command without a traceback; so they are done in
``main``, and this module has none that cost time.

A node is started in one of two ways, by hand or by a supervisor, and then needs nothing of the command line's library,
which takes a quarter of the start. ``impl.cli.app`` handles all other command lines, mistakes included.
"""

from __future__ import annotations

import sys

from impl.cli.startup import run_node, run_state_machine, without_garbage_collection
from impl.runtime.output import EXIT_INTERRUPTED, crash_guard


@crash_guard()
def main() -> None:
    """Run the command."""
    try:
        match sys.argv[1:]:
            case ["node", "--config", config] if sys.platform != "win32":
                sys.exit(run_node(config))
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
            from impl.cli import app
        app.main()
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)


if __name__ == "__main__":
    main()
