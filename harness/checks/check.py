"""Defines ``Check``: the moments at which a check may observe a run, and how it reports what it has found."""

from collections.abc import Iterable
from typing import Any

from telegraft.harness.checks.run_view import EarlyEnd, RunView
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.faults.family import Target
from telegraft.harness.params.base import Params
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Explanation, Finding, Findings

type Found = Iterable[Finding]
type Explained = Iterable[Explanation]


class Check[P: Params = Params, C: SupervisedCluster[Any] = SupervisedCluster[Any]]:
    """A check affects the verdict only through what ``judge`` yields. Most need no other method.

    It is created before the nodes start. After an error or a signal, the run skips to ``before_stop``.
    """

    def __init__(self, run: RunView[P, C]) -> None:
        self.run = run
        self.params = run.params
        self.cluster = run.cluster

    def judge(self, history: HistoryCheck) -> Found:
        """Yield the findings, given the check of the history. This is called even if the nodes never started."""
        return ()

    def explain(self, findings: Findings) -> Explained:
        """Yield what depends on the findings of all checks, which have already decided the verdict."""
        return ()

    # --- to observe the nodes, in the order of the calls ---

    async def while_running(self) -> None:
        """Runs beside the nodes, and is canceled once they have stopped."""

    async def before_workload(self) -> None:
        """The cluster is healthy and set up. May raise ``SetUpFailed``."""

    async def during_workload(self) -> EarlyEnd | None:
        """Runs beside the clients, and is canceled after the final reads. Returning a cause ends the faults."""

    async def before_faults(self, target: Target) -> None:
        """The clients are working."""

    def node_changed(self, node: SupervisedNode) -> None:
        """The node has a new state."""

    async def after_faults(self, target: Target) -> None:
        """The clients are still working."""

    async def after_final_reads(self) -> None:
        """The clients have stopped, and the nodes are still running."""

    async def before_stop(self) -> None:
        """Nothing else uses the nodes any more, so the check may kill them. The last check is called first."""

    async def after_stop(self) -> None:
        """The nodes have stopped."""
