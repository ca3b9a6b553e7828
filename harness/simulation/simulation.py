"""Defines what every simulation does, whichever application its nodes run.

``Simulation`` creates a plan's cluster, attaches the checks of Raft and storage, runs in virtual time, and computes the
digest. ``ChatSimulation`` and ``ServiceSimulation`` add their clients and their own checks, and define the phases.
"""

import struct
from abc import ABC, abstractmethod
from io import BytesIO
from pathlib import Path

from telegraft.harness.simulation.checks.membership import observe_membership
from telegraft.harness.simulation.checks.node import check_components
from telegraft.harness.simulation.checks.node_logs import NodeLogs
from telegraft.harness.simulation.checks.peer_links import PeerLinks
from telegraft.harness.simulation.checks.raft import RaftInvariants
from telegraft.harness.simulation.checks.recovery import RecoveryTrials
from telegraft.harness.simulation.checks.snapshots import SnapshotChecks
from telegraft.harness.simulation.checks.status import Statuses
from telegraft.harness.simulation.checks.storage import check_storage
from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.small_limits import limits_of
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.runtime.network import LinkConditions, Socket
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.raft import Core
from telegraft.impl.runtime.output import leaf_exceptions

MAX_OVERTIME_S = 300.0
"""Simulated time after the plan's end at which a run is given up. Every phase has a shorter limit of its own."""


class Simulation(ABC):
    """The cluster, clients, faults and checks of one plan."""

    operations = 0
    """How many operations the clients have completed, once ``run`` has returned."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.clock = VirtualClock()
        self.journal = Journal(self.clock)

    @abstractmethod
    def run(self, out: Path) -> None:
        """Run the simulation. Leave its results in ``journal``, and the nodes' logs and the history in ``out``."""

    @abstractmethod
    async def _main(self) -> None:
        """Run the phases of the simulation in order. The first failure cancels them."""

    def _new_cluster[C: SimulatedCluster](self, kind: type[C], plan: Plan, folder: Path) -> C:
        """Return the cluster that a plan describes, with all machines stopped. SQLite's files go into ``folder``."""
        options = dict(plan.options)
        options.pop("check_invariants", None)  # always on

        cluster = kind(
            self.clock,
            folder,
            plan.voters,
            seed=plan.seed,
            timing_seed=plan.timing_seed,
            options=options,
            conditions=LinkConditions(plan.latency_s, plan.window_bytes, plan.split_rate),
            disk_latency_s=plan.disk_latency_s,
            limits=limits_of(plan.limits),
            tls=plan.tls,
        )
        cluster.set_links(plan.peer_link, plan.client_link, distant_node=plan.distant_node)

        for machine, error_ms in zip(cluster.machines.values(), plan.clock_errors_ms, strict=False):
            machine.set_clock(error_ms)
        cluster.network.on_send.append(self._digest_segment)
        return cluster

    def _observe_nodes(self, cluster: SimulatedCluster, supervisor: Supervisor) -> None:
        """Create the checks that hold for any state machine. Their observers run in this order."""
        self.journal.observe(cluster.on_start, self._inform_fault_model)
        self._raft = RaftInvariants(cluster, self.journal)
        check_components(cluster, self._raft, self.journal)
        self._peer_links = PeerLinks(cluster, self.journal)
        cluster.network.on_unsupported.append(self.journal.fail_check)
        SnapshotChecks(cluster, self.journal)
        check_storage(cluster, supervisor, self.journal)
        self._trials = RecoveryTrials(cluster, supervisor, self._raft, self.journal)
        observe_membership(cluster, self.journal)
        Statuses(cluster, self.journal)
        self._logs = NodeLogs(cluster, self.journal)

    def _inform_fault_model(self, process: NodeProcess) -> None:
        fault_model = process.machine.cluster.fault_model
        raft = process.node.raft

        def note(core: Core, *_: object) -> None:
            if not process.has_ended:
                fault_model.note_step(process.machine, core, is_in_service=raft.alarms.blocking is None)

        self.journal.observe(raft.driver.on_step, note)

    def _simulate(self, out: Path, history: BytesIO) -> None:
        scheduling_seed = self.plan.seed + (self.plan.timing_seed << 32)
        self.clock.on_error = self._fail_with
        try:
            with self._logs.capturing():
                run_deterministically(self._main, self.clock, scheduling_seed)
        except Exception as error:
            self._fail_with(error)

        (out / "nodes.log").write_text("".join(self._logs.lines), encoding="utf-8", errors="backslashreplace")
        (out / "history.jsonl").write_bytes(history.getvalue())
        self.journal.digest.update(history.getvalue())

    def _digest_segment(self, sock: Socket, data: bytes) -> None:
        content = b"" if self.plan.tls else data  # ciphertext differs between runs of the same plan
        self.journal.digest.update(struct.pack("dI", self.clock.now, len(data)) + content)

    def _fail_with(self, error: Exception) -> None:
        cause = next(iter(leaf_exceptions(error)))
        self.journal.fail_with(cause, "exception", f"the run ends with {type(cause).__name__}: {cause}")
