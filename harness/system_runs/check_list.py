"""Lists the checks of a run. Their order does not matter."""

from pkgutil import resolve_name

from telegraft.harness.checks.check import Check
from telegraft.harness.checks.commands import (
    actions,
    check_command,
    digest_command,
    doubled_requests,
    load_command,
    steps,
)
from telegraft.harness.checks.history import (
    client_retries,
    fail_fast,
    failed_calls,
    late_updates,
    lost_writes,
    mostly_failing,
    paged_reads,
)
from telegraft.harness.checks.setup import (
    crash_loops,
    graceful_stops,
    proxies,
    refused_calls,
    service_client,
    service_cluster,
    shared_files,
    shared_sockets,
    signal_reach,
    smoke_test,
    tiers,
)
from telegraft.harness.crash_images import unreadable_nodes
from telegraft.harness.crash_images.check import CrashImages
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.workload import BuiltInWorkload

OF_EVERY_SYSTEM: list[type[Check]] = [
    actions.Actions,
    client_retries.ClientRetries,
    CrashImages,
    crash_loops.CrashLoops,
    fail_fast.FailFast,
    failed_calls.FailedCalls,
    graceful_stops.GracefulStops,
    late_updates.LateUpdates,
    lost_writes.Losses,
    mostly_failing.MostlyFailing,
    proxies.Proxies,
    refused_calls.RefusedCalls,
    shared_files.DataFiles,
    shared_sockets.SharedSockets,
    signal_reach.SignalReach,
    smoke_test.Smoke,
    tiers.Tiers,
    unreadable_nodes.UnreadableNodes,
]

OF_TOML_FILES: list[type[Check]] = [
    check_command.CheckCommand,
    digest_command.DigestCommand,
    doubled_requests.DoubledRequests,
    load_command.LoadCommand,
    paged_reads.PagedReads,
    service_client.ServiceClient,
    service_cluster.ServiceCluster,
    steps.Steps,
]


def checks_of(system: System) -> list[type[Check]]:
    workload = system.workload()
    of_workload = workload.run_checks() if isinstance(workload, BuiltInWorkload) else ()
    of_subject = OF_TOML_FILES if isinstance(system, DescribedService) else ()
    return [*OF_EVERY_SYSTEM, *of_subject, *map(resolve_name, of_workload)]
