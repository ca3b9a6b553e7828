"""Lists the storage workloads. Each fails the property of its own name."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from harness.simulation.workloads.storage import (
    directory,
    log,
    log_guard,
    log_reader,
    log_repair,
    log_rules,
    log_writer,
    real_disk,
    snapshot_store,
)
from harness.simulation.workloads.storage.rig import Rig, run_rounds
from harness.simulation.workloads.workload import WorkloadKinds

_ROUNDS: dict[str, Callable[[Rig], Awaitable[None] | None]] = {
    "write-ahead-log": log.run_round,
    "log-rules": log_rules.run_round,
    "log-repair": log_repair.run_round,
    "snapshot-store": snapshot_store.run_round,
    "data-directory": directory.run_round,
    "real-disk": real_disk.run_round,
    "log-writer": log_writer.run_round,
    "log-reader": log_reader.run_round,
}

KINDS: WorkloadKinds = {name: partial(run_rounds, name, run_round) for name, run_round in _ROUNDS.items()}
KINDS[log_guard.NAME] = log_guard.run

COVERAGE = (
    "storage: crash",
    "storage: failed call",
    "storage: torn write",
    "storage: reserve used",
    "storage: log repaired",
    "storage: repair refused",
)
