"""Defines what a workload is given when it runs.

A workload is a coroutine that puts one subsystem under pressure. It starts together with the plan's faults, and the
cluster's recovery is checked once it has returned.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from random import Random

from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.clients import Clients
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.supervisor import Supervisor


@dataclass(frozen=True, kw_only=True)
class Workload:
    """One workload in progress."""

    steps: int
    """How much it does. Fewer steps must repeat the beginning of more, so that a failure can be shrunk."""
    random: Random
    plan: Plan
    cluster: ChatCluster
    supervisor: Supervisor
    clients: Clients
    log: CommittedLog
    journal: Journal


WorkloadKinds = dict[str, Callable[[Workload], Awaitable[None]]]
