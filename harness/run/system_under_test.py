"""Defines what a run needs from the system that it tests: a cluster, and clients with their checks."""

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack
from typing import Any

from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.faults.family import Family, FaultPlan, Target
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.params.base import Params
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.state import RunState
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import ADAPTER, Words


class SystemUnderTest[P: Params, C: SupervisedCluster[Any]](ABC):
    """``KINDS`` in ``telegraft.harness.params.base`` names the subclass for each kind of parameters."""

    words: Words = ADAPTER

    def __init__(self, params: P, schedule: Schedule, folder: RunFolder, time_scale: float) -> None:
        self.params = params
        self.schedule = schedule
        self.folder = folder
        self.time_scale = time_scale

    def supports(self, family: Family) -> bool:
        """Return whether faults of this family could be requested."""
        return not self.params.obstacle_to(family)

    @abstractmethod
    async def prepare(self, instruments: dict[str, Any], resources: ExitStack) -> C:
        """Create the cluster without starting it. ``instruments`` are for ``prepare`` in ``system_cluster``."""

    def discard(self, cluster: C) -> None:  # noqa: B027 - optional
        """Make room for another cluster, since this one could not start."""

    @abstractmethod
    def without_nodes(self) -> C:
        """Return the cluster of a run that has none yet. Its checks still judge it if ``prepare`` fails."""

    @abstractmethod
    def observer(self, cluster: C, recorder: Recorder) -> StatusObserver:
        """Create what polls the nodes for their leader, without starting it."""

    @abstractmethod
    def clients(self, run: RunState[P, C], restarts: Restarts) -> Clients[P, C]:
        """Create the clients and their checks, which may depend on that of the ``restarts``."""


class Clients[P: Params, C: SupervisedCluster[Any]](ABC):
    """The run calls the methods in this order."""

    activity = "working"
    """What the display says that they do."""
    script: Callable[[], Awaitable[bool]] | None = None
    """Takes the place of the schedule, and returns whether it has reached its end."""
    scripted_families: Sequence[str] = ()
    """The faults that the script must test."""
    closing_s = 0.0
    """The time after the faults for which a campaign does not cancel the run."""

    def __init__(self, state: RunState[P, C], checks: Sequence[Check[P, C]]) -> None:
        self.state = state
        self.checks = checks

    @abstractmethod
    def connected(self) -> AbstractAsyncContextManager[None]:
        """Set up what the workload needs, and close the connections after the block. May raise ``SetUpFailed``."""

    async def begin(self) -> bool:
        """Do what precedes the concurrent calls, and return whether those and the faults are to follow."""
        return True

    @abstractmethod
    async def run(self) -> None:
        """Issue operations until ``stop`` is called, then finish the pending ones."""

    def fault_target(self) -> Target:
        """Return what the faults act on."""
        state = self.state
        return Target(state.cluster, state.leader, state.params.fault_ports, topology=state.params.topology)

    def time_for_faults_s(self) -> float:
        """Return how long the faults may take from now on."""
        return math.inf

    def fault_changed(self, plan: FaultPlan, description: str, *, has_started: bool) -> None:  # noqa: B027 - optional
        """A fault has started or healed."""

    @abstractmethod
    def stop(self) -> None: ...

    @abstractmethod
    async def final_reads(self) -> bool:
        """Wait for the recovery, read what was written, and note the outcome in ``course``. Return False if that is
        left out, since the run has already failed."""

    @abstractmethod
    async def check_history(self) -> HistoryCheck: ...

    async def classified(self, history: HistoryCheck) -> HistoryCheck:
        """Return the same verdict, with a more specific anomaly if the run's faults show one."""
        return history
