"""Lists the workloads about operations, and the events that they must cause."""

from __future__ import annotations

from harness.simulation.workloads.operations import clocks, downloads, health, logins, restores, trace_files, upgrades
from harness.simulation.workloads.workload import WorkloadKinds

KINDS: WorkloadKinds = {
    "bootstrap": logins.run_bootstrap,
    "required-login": logins.run_required_login,
    "restores": restores.run_restores,
    "health": health.run_health,
    "clocks": clocks.run_clocks,
    "upgrades": upgrades.run_upgrades,
    "downloads": downloads.run_downloads,
    "trace-files": trace_files.run_trace_files,
}

COVERAGE = (
    *logins.COVERAGE,
    *restores.COVERAGE,
    *health.COVERAGE,
    *clocks.COVERAGE,
    *upgrades.COVERAGE,
    *downloads.COVERAGE,
)
