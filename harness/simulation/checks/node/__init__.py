"""Checks the promises of a single node that a retry or the next heartbeat would hide from its clients."""

from telegraft.harness.simulation.checks.node import contract, requests
from telegraft.harness.simulation.checks.node.readiness import ReadinessCheck
from telegraft.harness.simulation.checks.node.ticks import TickCheck
from telegraft.harness.simulation.checks.node.watch import Watch
from telegraft.harness.simulation.checks.raft import RaftInvariants
from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal

COVERAGE = (*contract.COVERAGE, *requests.COVERAGE)


def check_components(cluster: SimulatedCluster, raft: RaftInvariants, journal: Journal) -> None:
    """Observe every node that starts from now on."""
    causes = requests.Causes()

    def observe(process: NodeProcess) -> None:
        watch = Watch(f"node {process.node_id}", process, journal)
        contract.check_contract(process, journal)
        TickCheck(watch)
        ReadinessCheck(watch)
        requests.RequestCheck(watch, raft, causes)

    journal.observe(cluster.on_start, observe)
