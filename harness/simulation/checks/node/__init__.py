"""Checks the promises that the components of a node make to each other, at their public methods.

A retry or the next heartbeat hides most wrong or late internal answers from clients. Here each answer needs a cause
that was present at the time, and must come in the instant in which it is due: computation takes no virtual time.
"""

from __future__ import annotations

from harness.simulation.checks.node import driver, reads, routing, writes
from harness.simulation.checks.node.applier import ApplierCheck
from harness.simulation.checks.node.readiness import ReadinessCheck
from harness.simulation.checks.node.retries import RetryCheck
from harness.simulation.checks.node.ticks import TickCheck
from harness.simulation.checks.node.watch import NodeWatch
from harness.simulation.checks.raft import RaftInvariants
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal

COVERAGE = (*driver.COVERAGE, *reads.COVERAGE, *routing.COVERAGE, *writes.COVERAGE)


def check_components(cluster: SimulatedCluster, raft: RaftInvariants, journal: Journal) -> None:
    """Observe the components of every node that starts from now on."""

    def observe(process: NodeProcess) -> None:
        watch = NodeWatch(process, journal)
        driver.DriverCheck(watch)
        TickCheck(watch)
        ReadinessCheck(watch)
        ApplierCheck.of_node(watch)
        reads.ReadCheck(watch, lambda: raft.commit_index)
        RetryCheck(watch)
        writes.WriteCheck(watch)
        routing.ForwardingCheck(watch)
        routing.ServingCheck(watch)

    cluster.on_start.append(observe)
