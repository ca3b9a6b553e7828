"""Runs the production node with disk fault injection and, optionally, an injected bug.

The disk is part of the node's ``Environment``, and the bug is patched in; the node itself has no fault hooks. Small log
segments make a full disk take effect within seconds. For ``telegraft.harness.chat.replay``, it can copy the entries it
applies.
"""

import argparse
import sys
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from telegraft.impl.cli.node.startup import fast_imports
from telegraft.impl.runtime.processes.shutdown import end_with_parent

with fast_imports():
    import msgspec

    from telegraft.harness.chat.faulty_disk import Faults, FaultyConnection, FaultyDisk
    from telegraft.impl.chat.node.node import ChatNode
    from telegraft.impl.chat.rules.accounts import USE_STEP_MS
    from telegraft.impl.cli.node import node_process
    from telegraft.impl.node.environment import Environment, monotonic_ms
    from telegraft.impl.raft.messages import Entry
    from telegraft.impl.runtime.config import NodeConfig
    from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
    from telegraft.model_checks.mutants import injected
    from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED
    from telegraft.model_checks.mutants.node import BUGS

CHEAP_HASH = (1, 1024)
"""Passes and KiB. At the recommended cost, hashes would take much of the CPU time of a run."""


def faulty_environment(faults: Faults, limits: Limits = DEFAULT_LIMITS) -> Environment:
    """Return the environment of a real process whose disk, also for SQLite, has these faults."""
    connect = partial(FaultyConnection, lambda: faults.state().full, None)
    return Environment(disk=FaultyDisk(faults), connect_database=connect, limits=limits)


class LaggingClock:
    """Runs an hour behind until a file is removed. Sessions opened by then are old enough to have a use recorded."""

    def __init__(self, clock_ms: Callable[[], int], file: Path) -> None:
        self._clock_ms = clock_ms
        self._file = file
        self._lag_ms = USE_STEP_MS

    def __call__(self) -> int:
        if self._lag_ms and not self._file.exists():
            self._lag_ms = 0
        return self._clock_ms() - self._lag_ms


def copy_entries(machine: Any, path: Path) -> None:
    """Make a state machine append each entry to a file before it applies it, so that a kill loses no applied one."""
    apply = machine.apply
    encoder = msgspec.json.Encoder()

    def copy_and_apply(entries: Sequence[Entry], **options: Any) -> Any:
        with path.open("ab") as file:
            file.write(b"\n" + encoder.encode_lines(entries))  # an earlier process may have died within a line
        return apply(entries, **options)

    machine.apply = copy_and_apply


def main(arguments: list[str]) -> int:
    """Run a node and return its exit status. Usage errors raise ``SystemExit(2)``."""
    parser = argparse.ArgumentParser(prog="python -m telegraft.harness.chat.node_main", description=__doc__)
    parser.add_argument("--disk", type=Path, required=True, help="disk fault control file (need not exist)")
    parser.add_argument("--bug", choices=tuple(DEMONSTRATED), help="inject this bug")
    parser.add_argument("--segment-bytes", type=int, help="override the log segment size")
    parser.add_argument("--comparison-period", type=float, help="override the seconds between state comparisons")
    parser.add_argument("--copy-entries", type=Path, help="append each entry to this file before applying it")
    parser.add_argument("--behind-while", type=Path, help="run the clock an hour behind while this file exists")
    parser.add_argument("--cheap-hashes", action="store_true", help="hash passwords at a cost that suits only tests")
    parser.add_argument("--config", type=Path, required=True, help="the node's configuration, a TOML file")
    parser.add_argument("--end-with-parent", action="store_true", help="exit when the parent process exits")
    parser.add_argument("--parent-id", type=int, help="with --end-with-parent: the id of the parent process")
    options = parser.parse_args(arguments)
    if options.end_with_parent:
        end_with_parent(options.parent_id)
    limits = Limits(segment_bytes=options.segment_bytes) if options.segment_bytes else DEFAULT_LIMITS
    if options.comparison_period:
        limits = replace(limits, comparison_period_s=options.comparison_period)
    environment = faulty_environment(Faults(options.disk), limits)
    if options.cheap_hashes:
        environment = replace(environment, password_cost=CHEAP_HASH)
    if options.behind_while:
        # Both clocks advance, as in a suspend. A jump of the wall clock alone would not age any session.
        wall = LaggingClock(environment.clock_ms, options.behind_while)
        monotonic = LaggingClock(lambda: monotonic_ms() + USE_STEP_MS, options.behind_while)
        environment = replace(environment, clock_ms=wall, monotonic_ms=monotonic)

    class TestedNode(ChatNode):
        def __init__(self, config: NodeConfig, environment: Environment) -> None:
            super().__init__(config, environment)
            if options.copy_entries:
                copy_entries(self.raft.machine, options.copy_entries)

    with injected(BUGS[options.bug]) if options.bug else nullcontext():
        return node_process.main(options.config, environment=environment, node_class=TestedNode)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
