"""Lists the checks of a run with ``--system``. Their order does not affect the verdict."""

from collections.abc import Callable
from typing import NamedTuple

from telegraft.harness.checks.commands.actions import Actions
from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.commands.doubled_requests import DoubledRequests
from telegraft.harness.checks.commands.load_command import LoadCommand
from telegraft.harness.checks.commands.steps import Steps
from telegraft.harness.checks.history.bank import Bank
from telegraft.harness.checks.history.client_retries import ClientRetries
from telegraft.harness.checks.history.counter_digits import CounterDigits
from telegraft.harness.checks.history.fail_fast import FailFast
from telegraft.harness.checks.history.failed_calls import FailedCalls
from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.history.lost_writes import Losses
from telegraft.harness.checks.history.mostly_failing import MostlyFailing
from telegraft.harness.checks.history.paged_reads import PagedReads
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.request_copier import RequestCopier
from telegraft.harness.checks.setup.control import Control
from telegraft.harness.checks.setup.crash_loops import CrashLoops
from telegraft.harness.checks.setup.graceful_stops import GracefulStops
from telegraft.harness.checks.setup.health_check import HealthCheck
from telegraft.harness.checks.setup.initial_data import EmptyKeys
from telegraft.harness.checks.setup.proxies import Proxies
from telegraft.harness.checks.setup.read_values import WrittenValues
from telegraft.harness.checks.setup.refused_calls import RefusedCalls
from telegraft.harness.checks.setup.service_client import ServiceClient
from telegraft.harness.checks.setup.service_cluster import ServiceCluster
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.setup.shared_sockets import SharedSockets
from telegraft.harness.checks.setup.signal_reach import SignalReach
from telegraft.harness.checks.setup.smoke_test import Smoke
from telegraft.harness.checks.setup.tiers import Tiers
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.checks.system_summary import SystemSummary
from telegraft.harness.crash_images.check import CrashImages
from telegraft.harness.crash_images.unreadable_nodes import UnreadableNodes
from telegraft.harness.run.adapter.waits import SystemState
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.bank_workload import Transfers
from telegraft.harness.workloads.built_in_workloads import WORKLOADS, DigitCounter, Mix


class CheckList(NamedTuple):
    """All checks, and those from which the clients and the faults learn something."""

    checks: list[SystemCheck]
    reach: SignalReach
    keys: EmptyKeys | None
    control: Control | None
    check: CheckCommand | None
    digest: DigestCommand | None
    copier: RequestCopier | None


def checks_of(run: SystemState, system: System, version: Callable[[], str], restarts: Restarts) -> CheckList:
    workload = system.workload()
    is_toml_file = isinstance(system, DescribedService)
    is_built_in = type(workload) in map(type, WORKLOADS.values())  # a subclass's keys may mean something else

    # The checks on which others depend.
    files = DataFiles(run, system)
    tiers = Tiers(run, system, files)
    late = LateUpdates(run, system, tiers)
    reach = SignalReach(run, system)
    check = CheckCommand(run, system) if is_toml_file else None
    digest = DigestCommand(run, system) if is_toml_file else None
    pages = PagedReads(run, system) if is_toml_file else None
    doubled = DoubledRequests(run, system, check) if check else None
    control = Control(run, system) if is_built_in else None
    keys = EmptyKeys(run, system, files) if is_built_in and not isinstance(workload, Transfers) else None

    checks: list[SystemCheck | None] = [
        SystemSummary(run, system, version, run.possible_faults),
        Actions(run, system, check, digest),
        ClientRetries(run, system),
        check,
        digest,
        CrashImages(run, system, check, digest, run.recorder, run.limits.deadline, run.resources),
        CrashLoops(run, system),
        FailFast(run, system, pages),
        FailedCalls(run, system),
        GracefulStops(run, system),
        files,
        tiers,
        late,
        Losses(run, system, late),
        MostlyFailing(run, system),
        Proxies(run, system),
        RefusedCalls(run, system),
        SharedSockets(run, system, files),
        reach,
        Smoke(run, system),
        UnreadableNodes(run, system, restarts, run.limits.deadline),
    ]
    if is_toml_file:
        checks += [
            doubled,
            LoadCommand(run, system),
            pages,
            ServiceClient(run, system),
            ServiceCluster(run, system, files),
            Steps(run, system, run.resources),
        ]

    # The checks of a built-in workload.
    if isinstance(workload, Transfers):
        checks.append(Bank(run, system))
    checks += [control, keys]
    if keys:
        checks.append(HealthCheck(run, system, keys))
    if type(workload) is DigitCounter:
        checks += [WrittenValues(run, system), CounterDigits(run, system)]
    elif type(workload) is Mix and not workload.increments:
        checks.append(WrittenValues(run, system))

    copier = doubled.copier if doubled else None
    return CheckList(list(filter(None, checks)), reach, keys, control, check, digest, copier)
