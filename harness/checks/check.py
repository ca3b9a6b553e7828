"""Defines ``Check``: the moments at which a check may observe a run, and what it knows about that run."""

from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeAlias, cast

from telegraft.harness.checks.request_copier import RequestCopier
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.faults.family import assume_success
from telegraft.harness.run.phases import Run
from telegraft.harness.run.system_cluster import SystemCluster
from telegraft.harness.run.system_params import SystemParams
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.merge import Finding
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Caller
from telegraft.harness.workloads.words import words_of
from telegraft.harness.workloads.workload import Workload

Found: TypeAlias = Iterable[Finding]


@dataclass
class Context:
    """The checks of one cluster, and what they exchange with the phases of the run."""

    run: Run[SystemCluster]
    system: System
    params: SystemParams
    checks: dict[type[Check], Check] = field(default_factory=dict)  # each after those that it needs

    # Checks may set these before the workload.
    first_generation: int = 0  # of the workload's keys
    check_options: dict[str, str] = field(default_factory=dict)  # for the check of the history
    copier: RequestCopier | None = None  # for the faults
    wait_until_equal: Callable[[], Awaitable[bool]] = assume_success  # likewise; see ``Target``
    ends_early: bool = False  # without the workload, the faults and the final reads
    history_check: HistoryCheck | None = None  # of a run that ends early, instead of the check of its whole history

    # The run sets these.
    workload: Workload | None = None  # the instance that its clients use
    recovery_index: int = 0  # the length of the history when the health check was called again
    has_ended_faults: bool = False  # a check has called ``end_faults`` before their planned end
    has_failed_fast: bool = False  # only ``--fail-fast`` has made it do so
    has_read_everything: bool = False
    shortfall: Shortfall | None = None
    announce: Callable[[str], None] = lambda text: None  # shows a finding before the verdict
    end_faults: Callable[[], None] = lambda: None  # heals the active faults, and leaves out the others

    @property
    def all_check_options(self) -> dict[str, str]:
        return {**self.params.check_options, **self.check_options}

    def check_here(self, history: Path) -> HistoryCheck:
        """Check a history in this process, which only a built-in model may. Blocks."""
        params = self.params
        deadline_s = self.run.check_deadline_s
        return check_history(history, deadline_s, params.model_name, params.partition_by, self.all_check_options)

    def need[C: Check](self, kind: type[C]) -> C:
        """Return the run's check of this kind. A check that needs another's result calls this when it is created."""
        if kind not in self.checks:
            self.checks[kind] = kind(self)
        return cast("C", self.checks[kind])


class Check:
    """The run calls the methods in this order. After a failure it skips to ``after_stop``, even without a cluster."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.run = context.run
        self.system = context.system
        self.params = context.params
        self.words = words_of(context.system)

    @property
    def cluster(self) -> SystemCluster:
        assert self.run.cluster is not None
        return self.run.cluster

    def before_start(self, cluster: SystemCluster, until_end: ExitStack) -> None:
        """The nodes are about to start."""

    async def while_running(self) -> None:
        """Runs beside the nodes, and is canceled once they have stopped."""

    async def at_early_end(self) -> None:
        """The cluster has not become healthy, or a check has set ``ends_early``."""

    async def before_workload(self, timeout_s: float, until_final_reads: ExitStack) -> None:
        """The cluster is healthy and set up. ``timeout_s`` limits an operation. May raise ``SetUpFailed``."""

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        """Return what a client uses instead of this caller. ``reads`` are the operations that change nothing."""
        return caller

    async def during_workload(self) -> None:
        """Runs beside the clients, and is canceled after the final reads."""

    async def before_clients(self, clients: KeyedWorkload) -> None:
        """The history begins. From now on, a power loss no longer takes writes for those of the first start."""

    async def before_faults(self) -> None:
        """The clients are working."""

    def may_excuse(self, violation: HistoryCheck) -> bool:
        """Return whether more calls of the clients could give an excuse for this violation in the history so far."""
        return False

    def node_changed(self, node: SupervisedNode) -> None:
        """The node has a new state."""

    async def after_faults(self) -> None:
        """The clients are still working."""

    async def after_final_reads(self) -> None:
        """The clients have stopped, and the nodes are still running."""

    async def before_stop(self) -> None:
        """Nothing else uses or watches the nodes any more, so the check may kill them."""

    async def after_stop(self) -> None:
        """The nodes have stopped. A signal cancels this."""

    def judge(self, history: HistoryCheck) -> Found:
        """Return the findings, given the checker's own result. May tell the ledger which faults have tested nothing."""
        return ()

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        """Add hints and keys of its own, given the merged findings. This must not change the verdict."""


class ServiceCheck(Check):
    """A check that needs a TOML file."""

    system: DescribedService
