"""Holds the core of a whole node to the same contract as the bare cores."""

from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.model_checks.raft_cores.contract import CoreContract
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.spec.raft.obligations.leadership import HUNG_DISK, NO_QUORUM

COVERAGE = tuple(f"leader stepped down because {cause}" for cause in (HUNG_DISK, NO_QUORUM))


def check_contract(process: NodeProcess, journal: Journal) -> None:
    driver = process.node.raft.driver
    contract = CoreContract(driver.core)

    def on_step(core: Core, event: Event, effects: Effects) -> None:
        if process.has_ended or journal.internal_failure is not None:
            return
        try:
            contract.check(event, effects)
        except Violation as violation:
            journal.fail_internally(violation.invariant, violation.detail, core.node_id)

        if contract.step_downs:
            cause = contract.step_downs.pop()
            journal.coverage[f"leader stepped down because {cause}"] += 1
            journal.note("internal", f"node {core.node_id} steps down because {cause}", core.node_id)

    journal.observe(driver.on_step, on_step)
