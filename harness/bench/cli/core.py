"""``telegraft bench core``: measures the Raft core, the log, snapshots and failover."""

import sqlite3
import tempfile
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.bench.cli.options import MAX_TRIALS, Directory, Quick, require_folder
from telegraft.harness.bench.cli.output import exit_on_error, log, show_figures
from telegraft.harness.bench.framework import Figure
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import print_warning
lazy from telegraft.harness.bench import failover, raft_core, storage
lazy from telegraft.harness.cluster.fault_interface import NodeFailed
lazy from telegraft.impl.node.state_machine import SnapshotAbandoned
lazy from telegraft.impl.runtime.checksum import SLOW_CHECKSUM_ADVICE, slow_checksum_warning
lazy from telegraft.impl.storage.errors import StorageError


def core_command(
    json: JsonOption = False,
    quick: Quick = False,
    trials: Annotated[
        int | None,
        typer.Option(
            "--trials", min=0, max=MAX_TRIALS, help="Failovers; 0 for none.", show_default="50, or 5 with --quick"
        ),
    ] = None,
    directory: Directory = None,
) -> None:
    """Benchmark the Raft core, the log, recovery, snapshots and failover.

    This takes a few minutes. Snapshots hold 200 MB of chat state, and each failover kills the leader of three nodes.

    Examples:
        telegraft bench core --dir /var/tmp
        telegraft bench core --quick --trials 0
    """
    if problem := slow_checksum_warning():
        print_warning(f"{problem}, which affects all log benchmarks: {SLOW_CHECKSUM_ADVICE}.")
    if trials is None:
        trials = failover.QUICK_TRIALS if quick else failover.TRIALS
    require_folder(directory, "--dir")
    figures: list[Figure] = []
    with (
        exit_on_error(NodeFailed, SnapshotAbandoned, StorageError, sqlite3.Error),
        tempfile.TemporaryDirectory(prefix="telegraft-bench-", dir=directory) as folder,
    ):
        for benchmark in (raft_core.figures, storage.log_figures, storage.snapshot_figures):
            figures += benchmark(Path(folder), quick=quick, log=log)
        if trials:
            figures += failover.figures(Path(folder), trials, log=log)
    show_figures(figures, json, quick=quick)
