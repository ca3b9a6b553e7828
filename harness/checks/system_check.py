"""Defines the base classes of the checks of a run with ``--system``."""

from collections.abc import Collection
from pathlib import Path

from telegraft.harness.checks.check import Check
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Caller
from telegraft.harness.workloads.words import words_of

type SystemView = RunView[SystemParams, SystemCluster]


class SystemCheck(Check[SystemParams, SystemCluster]):
    """A check that knows the adapter, and can watch the calls of the generic clients."""

    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run)
        self.system = system
        self.words = words_of(system)

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        """Return what a client uses instead of this caller. ``reads`` are the operations that change nothing."""
        return caller

    async def before_clients(self, clients: KeyedWorkload) -> bool | None:
        """The history begins. A check that tries one client alone returns whether that has worked."""

    async def at_early_end(self) -> None:
        """The cluster has not become healthy, or one client alone has failed. The last check is called first."""


class ServiceCheck(SystemCheck):
    """A check that needs a TOML file."""

    system: DescribedService


def check_options(run: RunView) -> dict[str, str]:
    """Return the options with which the run's history is checked."""
    initial = run.course.initial
    return run.params.check_options | ({} if initial is None else {"initial": initial})


def check_here(run: RunView, history: Path) -> HistoryCheck:
    """Check a history in this process, which only a built-in model may. Blocks."""
    params = run.params
    return check_history(history, params.check_deadline_s, params.model_name, params.partition_by, check_options(run))
