"""Puts a plan's cluster, clients, faults and checks together, and takes them through the phases of a run.

A run sets up the cluster and its users, runs the clients under the plan's faults, heals everything, and checks that the
cluster recovers. Checks observe it throughout, and the first violation ends it.
"""

from __future__ import annotations

import struct
from io import BytesIO
from pathlib import Path
from typing import TypeVar

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.attempts import AttemptChecker
from telegraft.harness.simulation.chat.checks.audits import Audits
from telegraft.harness.simulation.chat.checks.bounds import Bounds
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.checks.idle import IdleChecker
from telegraft.harness.simulation.chat.checks.lost_history import check_lost_history
from telegraft.harness.simulation.chat.checks.timestamps import Timestamps
from telegraft.harness.simulation.chat.checks.traces import Traces
from telegraft.harness.simulation.chat.clients import ChatClients
from telegraft.harness.simulation.chat.plugin_clients import KILLED, PluginClients
from telegraft.harness.simulation.chat.workloads.catalog import WORKLOADS
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.harness.simulation.checks.liveness import check_latency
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
from telegraft.harness.simulation.nemesis import Nemesis
from telegraft.harness.simulation.retired import runnable
from telegraft.harness.simulation.runtime.guard import forbid_escapes
from telegraft.harness.simulation.runtime.network import LinkConditions, Socket
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.runtime.output import leaf_exceptions

MAX_OVERTIME_S = 300.0
"""Simulated time after the plan's end at which a run is given up. Every phase has a shorter limit of its own."""

COMPANION_KILL_RATE = 0.1
"""The share of its batches and commits after which a separate state-machine process dies, while faults last."""

C = TypeVar("C", bound=SimulatedCluster)


def new_cluster(kind: type[C], plan: Plan, clock: VirtualClock, folder: Path) -> C:
    """Return the cluster that a plan describes, with all machines stopped. SQLite's files go into ``folder``."""
    options = dict(plan.options)
    options.pop("check_invariants", None)  # always on
    if plan.out_of_process and not plan.state_machine:
        options["chat_process"] = "separate"

    cluster = kind(
        clock,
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
    for machine, size_bytes in zip(cluster.machines.values(), plan.trace_bytes, strict=False):
        machine.trace_bytes = size_bytes
    return cluster


class Simulation:
    """The cluster, clients, faults and checks of one plan."""

    operations = 0
    """How many operations the clients have completed, once ``run`` has returned."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        self.plan = plan
        self.clock = VirtualClock()
        self.journal = Journal(self.clock)
        self._kills = substream(plan.seed, "state machine kills")
        cluster = new_cluster(SimulatedCluster, plan, self.clock, folder)
        cluster.network.on_send.append(self._digest_segment)
        self.cluster = cluster

        # Each check registers its observers, which run in this order.
        self.nemesis = Nemesis(plan, cluster, self.journal)
        self._observe_nodes(plan, cluster)
        self._observe_chat(plan, cluster)

    def _observe_nodes(self, plan: Plan, cluster: SimulatedCluster) -> None:
        """Create the checks that hold for any state machine, so also for embedded nodes."""
        self._raft = RaftInvariants(cluster, self.journal)
        check_components(cluster, self._raft, self.journal)
        self._peer_links = PeerLinks(cluster, self.journal)
        cluster.network.on_unsupported.append(self.journal.fail_check)
        SnapshotChecks(cluster, self.journal)
        check_storage(cluster, self.nemesis.supervisor, self.journal)
        self._trials = RecoveryTrials(cluster, self.nemesis.supervisor, self._raft, self.journal)
        observe_membership(cluster, self.journal)
        Statuses(cluster, self.journal)
        self._logs = NodeLogs(cluster, self.journal)

    def _observe_chat(self, plan: Plan, cluster: SimulatedCluster) -> None:
        """Create the chat's checks and clients. The log must come before those that read it."""
        self.log = CommittedLog(cluster, self.journal, is_specified=not plan.state_machine)
        self.attempts = AttemptChecker(self.log, cluster, self.journal)
        Audits(plan.audit_rate, cluster, self.log, self.journal)
        Bounds(cluster, self.journal)
        self._timestamps = Timestamps(cluster, self.log, self.journal)
        self._idle = IdleChecker(plan, cluster, self.journal)
        self._traces = Traces(cluster, self.journal)

        self.clients: ChatClients | PluginClients
        if plan.state_machine:
            self.clients = PluginClients(plan, cluster, self.journal)
        else:
            self.clients = ChatClients(plan, cluster, self.journal, self.log)

    def run(self, out: Path) -> None:
        """Run the simulation. Leave its results in ``journal``, and the nodes' logs and the history in ``out``."""
        self._simulate(out, self.clients.history)
        self.operations = self.clients.recorder.operations_completed
        if self.journal.failure is None:
            self.clients.check_history(out / "history.jsonl")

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

    async def _main(self) -> None:
        """Run the phases of the simulation in order. The first failure cancels them."""
        self.attempts.install()
        # A user's state machine runs in a real child process, so its module may use the real operating system.
        guard = forbid_escapes(exempt=["telegraft.impl.plugin.process"] if self.plan.state_machine else [])
        with (
            guard,
            self.journal.cancel_scope,
            trio.fail_after(self.plan.duration_s + MAX_OVERTIME_S),
        ):
            async with self.cluster.running():
                await self.nemesis.set_up()
                await self.clients.set_up()
                await self._run_under_faults()
                await self._check_recovery()
                await self._check_at_rest()

    async def _run_under_faults(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.clients.run)
            for name, steps in sorted(runnable(self.plan.workloads).items()):
                nursery.start_soon(WORKLOADS[name], self._new_workload(name, steps))
            self.cluster.kills_companion = self._kills_companion
            await self.nemesis.run(self.clients)
            self.cluster.kills_companion = lambda _: False

    def _new_workload(self, name: str, steps: int) -> Workload:
        return Workload(
            steps=steps,
            random=substream(self.plan.seed, "workload", name),
            plan=self.plan,
            cluster=self.cluster,
            supervisor=self.nemesis.supervisor,
            clients=self.clients,
            log=self.log,
            journal=self.journal,
        )

    async def _check_recovery(self) -> None:
        self._timestamps.correct_clocks()
        await self.nemesis.recover(self.clients.history.getvalue(), self.attempts.revoked_transactions)
        await self.clients.check_recovery()
        await self._timestamps.check_recovery()

    async def _check_at_rest(self) -> None:
        """Run the checks that need a healthy cluster without clients."""
        await self.log.check_purge()  # first, because a digest commits without waking the node's purge
        await self._raft.check_final_states()
        await self.log.check_final_states()
        self.attempts.count_unknown_outcomes()

        await check_latency(self.cluster, self.journal)
        await self._idle.check(self.log.entries)
        await self._peer_links.check_at_rest()
        self._traces.check()
        if self.log.is_specified:
            await self._trials.check_verification(self.log.entries)

        # This check destroys committed entries beyond repair, so it must come last.
        if self.plan.loses_history:
            await check_lost_history(self.cluster, self.journal, substream(self.plan.seed, "lost history"))

    def _kills_companion(self, process: NodeProcess) -> bool:
        """Decide at random whether a node's state-machine process dies now, and if so, record that in the journal."""
        if self.plan.mode == "calm" or process.has_ended:
            return False
        is_first = not self.journal.coverage[KILLED]  # is certain, however short the plan
        if self._kills.random() >= COMPANION_KILL_RATE and not is_first:
            return False
        self.journal.note("fault", f"the state machine's process on node {process.node_id} is killed", process.node_id)
        self.journal.coverage[KILLED] += 1
        return True

    def _digest_segment(self, sock: Socket, data: bytes) -> None:
        content = b"" if self.plan.tls else data  # ciphertext differs between runs of the same plan
        self.journal.digest.update(struct.pack("dI", self.clock.now, len(data)) + content)

    def _fail_with(self, error: Exception) -> None:
        cause = next(iter(leaf_exceptions(error)))
        self.journal.fail_with(cause, "exception", f"the run ends with {type(cause).__name__}: {cause}")
