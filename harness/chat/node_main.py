"""Runs the production node with disk fault injection and, optionally, an injected bug.

The disk is part of the node's ``Environment``, and the bug is patched in; the node itself has no fault hooks. Small log
segments make a full disk take effect within seconds.
"""

from __future__ import annotations

import argparse
import sys
from contextlib import nullcontext
from functools import partial
from pathlib import Path

from impl.cli.startup import fast_imports
from impl.runtime.shutdown import end_with_parent

with fast_imports():
    from harness.chat.faulty_disk import Faults, FaultyConnection, FaultyDisk
    from impl.cli import node_process
    from impl.node.environment import Environment
    from impl.runtime.limits import DEFAULT_LIMITS, Limits
    from model_checks.mutants import injected
    from model_checks.mutants.demo_bug_names import DEMONSTRATED
    from model_checks.mutants.node import BUGS


def faulty_environment(faults: Faults, limits: Limits = DEFAULT_LIMITS) -> Environment:
    """Return the environment of a real process whose disk, also for SQLite, has these faults."""
    connect = partial(FaultyConnection, lambda: faults.state().full, None)
    return Environment(disk=FaultyDisk(faults), connect_database=connect, limits=limits)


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
    limits = Limits(segment_bytes=options.segment_bytes) if options.segment_bytes else DEFAULT_LIMITS
    with injected(BUGS[options.bug]) if options.bug else nullcontext():
        return node_process.main(options.config, environment=faulty_environment(Faults(options.disk), limits))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
