"""Runs the production node with disk fault injection and, optionally, an injected bug.

Both are patched in from outside; the node itself has no fault hooks. Small log segments make a full disk take effect
within seconds.
"""

from __future__ import annotations

import argparse
import sqlite3
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from impl.cli.startup import fast_imports
from impl.runtime.shutdown import end_with_parent

with fast_imports():
    from harness.chat.faulty_disk import Faults, FaultyDisk
    from impl.chat.state_machine import ChatStateMachine
    from impl.chat.store.logical_state import Progress
    from impl.cli import node_process
    from impl.runtime.limits import DEFAULT_LIMITS, Limits
    from model_checks.mutants import Bug, Replacement, injected
    from model_checks.mutants.demo_bug_names import DEMONSTRATED
    from model_checks.mutants.node import BUGS


def on_faulty_disk(control: Path, clock_s: Callable[[], float] = time.monotonic) -> Bug:
    """Return a patch that gives the node a ``FaultyDisk``. SQLite bypasses ``Disk``, so the patch also makes the state
    machine's commits fail with ``SQLITE_FULL`` while the disk is full."""
    faults = Faults(control, clock_s=clock_s)

    def fail_if_full(save: Callable[..., None]) -> Callable[..., None]:
        def patched(self: ChatStateMachine, progress: Progress) -> None:
            if faults.state().full:
                error = sqlite3.OperationalError("database or disk is full")
                error.sqlite_errorcode = sqlite3.SQLITE_FULL
                raise error
            save(self, progress)

        return patched

    return Bug(
        "faulty-disk",
        "the disk is full, slow or hung",
        replaces=(
            Replacement(node_process, "Environment", lambda original: partial(original, disk=FaultyDisk(faults))),
            Replacement(ChatStateMachine, "_save", fail_if_full),
        ),
    )


def main(arguments: list[str]) -> int:
    """Run a node and return its exit status. Usage errors raise ``SystemExit(2)``."""
    parser = argparse.ArgumentParser(prog="python -m harness.chat.node_main", description=__doc__)
    parser.add_argument("--disk", type=Path, required=True, help="disk fault control file (need not exist)")
    parser.add_argument("--bug", choices=tuple(DEMONSTRATED), help="inject this bug")
    parser.add_argument("--segment-bytes", type=int, help="override the log segment size")
    parser.add_argument("--config", type=Path, required=True, help="the node's configuration, a TOML file")
    parser.add_argument("--end-with-parent", action="store_true", help="exit when the parent process exits")
    parser.add_argument("--parent-id", type=int, help="with --end-with-parent: the id of the parent process")
    options = parser.parse_args(arguments)
    if options.end_with_parent:
        end_with_parent(options.parent_id)
    with ExitStack() as patches:
        patches.enter_context(injected(on_faulty_disk(options.disk)))
        if options.bug:
            patches.enter_context(injected(BUGS[options.bug]))
        limits = Limits(segment_bytes=options.segment_bytes) if options.segment_bytes else DEFAULT_LIMITS
        return node_process.main(options.config, environment=node_process.Environment(limits=limits))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
