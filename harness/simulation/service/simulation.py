"""Runs one plan on embedded nodes.

The clients work under the faults, then on the healed cluster, and then on a new one that is restored from its backup.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio
from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.checks.repairs import AFTER_RESTORE
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.guard import forbid_escapes
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.harness.simulation.service import coverage
from telegraft.harness.simulation.service.clients import ServiceClients
from telegraft.harness.simulation.service.committed_commands import CommittedCommands
from telegraft.harness.simulation.service.diagnosis import UNUSABLE, ServiceUnusable
from telegraft.harness.simulation.service.history import model_of
from telegraft.harness.simulation.service.loading import BUILT_IN, load_service
from telegraft.harness.simulation.service.machines import ServiceCluster
from telegraft.harness.simulation.service.nemesis import ServiceNemesis
from telegraft.harness.simulation.service.operators import Backup
from telegraft.harness.simulation.service.other_process import check_in_other_process
from telegraft.harness.simulation.service.replica_damage import check_damaged_replica
from telegraft.harness.simulation.simulation import MAX_OVERTIME_S, Simulation

HEALTHY_COMMANDS = 4
"""The commands on a healthy cluster, because the faults may have prevented all earlier ones."""

MAX_HEALTHY_S = 40.0
"""How long a run waits for those, because the operations may sleep."""


class ServiceSimulation(Simulation):
    """A simulation of embedded nodes, which run a user's service or the built-in one."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        super().__init__(plan)
        self._folder = folder

    def run(self, out: Path) -> None:
        try:
            with _seeded_global_generator(self.plan.seed):
                self._run(out)
        except ServiceUnusable as error:
            self.journal.fail(UNUSABLE, str(error))

    def _run(self, out: Path) -> None:
        plan = self.plan
        service = load_service(plan.service)
        model = None if service.model is None else model_of(service.model)
        self._commands = CommittedCommands(service, self.clock, self.journal)
        if self.journal.failure is not None:
            return

        cluster = self._new_cluster(ServiceCluster, plan, self._folder / "first")
        cluster.install(self._commands, service.version)
        self._clients = ServiceClients(plan, cluster, self.journal)
        self._put_under_test(cluster)

        history = self._clients.history
        self._simulate(out, history.file)
        self.operations = history.recorder.operations_completed
        if self.journal.failure is None and plan.hash_seed:
            with self._commands.diagnosing():
                check_in_other_process(plan.service, self._commands.reference, plan.hash_seed, self._folder)
        if self.journal.failure is None and model is not None:
            history.check(model, self.journal)

    def _put_under_test(self, cluster: ServiceCluster) -> None:
        """Give the clients' cluster its nemesis and its checks."""
        self._nemesis = ServiceNemesis(self.plan, self._clients)
        self.cluster = cluster
        self._observe_nodes(cluster, self._nemesis.supervisor)

    async def _main(self) -> None:
        with forbid_escapes(), self.journal.cancel_scope, trio.fail_after(self.plan.duration_s + MAX_OVERTIME_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._clients.run)
                async with self.cluster.running():
                    await self._run_under_faults()
                    await self._serve_without_faults()
                    await self._check_at_rest()
                    backup = await self._last_backup() if self.plan.restored_voters else None
                if backup is not None:
                    await self._restore(backup)
                nursery.cancel_scope.cancel()

    async def _run_under_faults(self) -> None:
        await self._nemesis.settle()
        self._clients.resume()
        await self._nemesis.run_and_heal()

    async def _serve_without_faults(self, commands: int = 0) -> None:
        """Let the clients make a few more calls, and require that all their calls end."""
        limit_s = self._nemesis.limit_s
        wanted = max(commands, HEALTHY_COMMANDS)
        last_command = len(self._commands.by_index) + wanted
        calls = self._clients.history.calls
        last_call = len(calls) + 3 * wanted  # the operations may make far more queries than commands
        self._clients.resume()
        await wait_out(lambda: len(self._commands.by_index) < last_command and len(calls) < last_call, MAX_HEALTHY_S)
        await self._clients.pause(limit_s)

    async def _check_at_rest(self) -> None:
        await self._nemesis.settle()
        if self.plan.service == BUILT_IN:  # its equal states have equal bytes
            await check_damaged_replica(self._clients, self._nemesis.limit_s)
            await self._raft.check_final_states()

    async def _last_backup(self) -> Backup | None:
        operator = self._nemesis.operator
        with trio.move_on_after(self._nemesis.limit_s):
            backup = await operator.back_up(substream(self.plan.seed, "last backup"))
            # A call that the operations have canceled may still have been committed after the backup.
            return backup if backup.last_index >= max(self._commands.by_index, default=0) else None
        self.journal.fail("liveness", f"a healthy cluster takes no backup: {operator.problem}")
        return None

    async def _restore(self, backup: Backup) -> None:
        """Move the clients to a new cluster, which must continue where the first has stopped."""
        plan = replace(self.plan, voters=self.plan.restored_voters, clock_errors_ms=())
        cluster = self._new_cluster(ServiceCluster, plan, self._folder / "restored")
        cluster.install(self._commands, self._clients.cluster.version, "restored")
        self.journal.note("operator", "the operator restores the backup as a new cluster", *cluster.members)
        for node_id in cluster.members:
            cluster.machine(node_id).restore(backup.content)

        self._commands.continue_from(backup.last_index)
        self._clients.cluster = cluster
        if plan.repeats_faults:
            await self._repeat_faults(cluster)
        else:
            async with cluster.running():
                await self._serve_without_faults(plan.restored_commands)
        self.journal.coverage[coverage.RESTORED] += 1

    async def _repeat_faults(self, cluster: ServiceCluster) -> None:
        lines = self._logs.lines
        self._put_under_test(cluster)
        self._logs.lines = lines
        with self._logs.capturing():
            async with cluster.running():
                await self._run_under_faults()
                await self._serve_without_faults(self.plan.restored_commands)
                await self._nemesis.settle()
        self.journal.cover_if(AFTER_RESTORE, any(machine.may_have_forgotten for machine in cluster.machines.values()))


@contextmanager
def _seeded_global_generator(seed: int) -> Iterator[None]:
    """Make a run repeatable even if its operations use the module ``random`` in place of their client's generator."""
    state = random.getstate()
    random.seed(seed)
    try:
        yield
    finally:
        random.setstate(state)
