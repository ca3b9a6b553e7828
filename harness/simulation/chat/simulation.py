"""Puts the chat's nodes, clients, faults and checks together, and takes them through the phases of a run.

A run sets up the cluster and its users, runs the clients under the plan's faults, heals everything, and checks that the
cluster recovers. Checks observe it throughout, and the first violation ends it.

The history is also checked for linearizability, up to the first call that its model lacks, such as closing an account.
"""

from functools import partial
from pathlib import Path

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.attempts import AttemptChecker
from telegraft.harness.simulation.chat.checks.audits import Audits
from telegraft.harness.simulation.chat.checks.bounds import Bounds
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.checks.idle import IdleChecker
from telegraft.harness.simulation.chat.checks.lost_history import check_lost_history
from telegraft.harness.simulation.chat.checks.serving import check_latency
from telegraft.harness.simulation.chat.checks.timestamps import Timestamps
from telegraft.harness.simulation.chat.checks.traces import Traces
from telegraft.harness.simulation.chat.checks.verification import check_verification
from telegraft.harness.simulation.chat.clients import ChatClients
from telegraft.harness.simulation.chat.faults import second_bootstrap
from telegraft.harness.simulation.chat.faults.service_errors import InjectedBug
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.chat.nemesis import ChatNemesis
from telegraft.harness.simulation.chat.plugin_clients import KILLED, PluginClients
from telegraft.harness.simulation.chat.workloads.catalog import WORKLOADS
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.retired import runnable
from telegraft.harness.simulation.runtime.guard import forbid_escapes
from telegraft.harness.simulation.simulation import MAX_OVERTIME_S, Simulation

COMPANION_KILL_RATE = 0.1
"""The share of its batches and commits after which a separate state-machine process dies, while faults last."""


class ChatSimulation(Simulation):
    """A simulation of chat nodes, which run the built-in state machine or a plug-in."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        super().__init__(plan)
        self._kills = substream(plan.seed, "state machine kills")
        self.cluster = self._new_cluster(ChatCluster, plan, folder)
        if plan.out_of_process and not plan.state_machine:
            self.cluster.options["chat_process"] = "separate"
        for machine, size_bytes in zip(self.cluster.machines.values(), plan.trace_bytes, strict=False):
            machine.trace_bytes = size_bytes

        # Each check registers its observers, which run in this order.
        self.nemesis = ChatNemesis(plan, self.cluster, self.journal)
        self._observe_nodes(self.cluster, self.nemesis.supervisor)
        self._observe_chat(plan, self.cluster)

    def _observe_chat(self, plan: Plan, cluster: ChatCluster) -> None:
        """Create the chat's checks and clients. The log must come before those that read it."""
        self._logs.ignores.append(partial(second_bootstrap.explains, self.journal))
        self._logs.injected_errors = (InjectedBug,)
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
        self._simulate(out, self.clients.history)
        self.operations = self.clients.recorder.operations_completed
        if self.journal.failure is None:
            self.clients.check_history(out / "history.jsonl")

    async def _main(self) -> None:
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
            await check_verification(self.cluster, self.journal, self._trials.random, self.log.entries)

        # This check destroys committed entries beyond repair, so it must come last.
        if self.plan.loses_history:
            await check_lost_history(self.cluster, self.journal, substream(self.plan.seed, "lost history"))

    def _kills_companion(self, process: ChatProcess) -> bool:
        """Decide at random whether a node's state-machine process dies now, and if so, record that in the journal."""
        if self.plan.mode == "calm" or process.has_ended:
            return False
        is_first = not self.journal.coverage[KILLED]  # is certain, however short the plan
        if self._kills.random() >= COMPANION_KILL_RATE and not is_first:
            return False
        self.journal.note("fault", f"the state machine's process on node {process.node_id} is killed", process.node_id)
        self.journal.coverage[KILLED] += 1
        return True
