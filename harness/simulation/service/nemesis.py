"""Executes the faults and operator actions of a plan on an embedded cluster."""

import trio

from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.faults.kinds import NODE_KINDS
from telegraft.harness.simulation.nemesis import Nemesis
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.harness.simulation.service.clients import ServiceClients
from telegraft.harness.simulation.service.operators import SERVICE_ACTIONS, ServiceOperator


class ServiceNemesis(Nemesis):
    """A nemesis whose operator calls the embedded nodes directly."""

    def __init__(self, plan: Plan, clients: ServiceClients) -> None:
        super().__init__(plan, clients.cluster, clients.journal)
        self._service_cluster = clients.cluster
        self.operator = ServiceOperator(clients.cluster, clients)
        self.limit_s = self._liveness.limit_s
        """The time in which a healthy cluster must recover."""
        self._unfinished: list[str] = []  # the kinds of the actions that run or wait
        self._turn = trio.StrictFIFOLock()

    async def settle(self) -> None:
        await self._liveness.wait_until_settled(lambda: self._service_cluster.members)
        voters = list(self._cluster.fault_model.configuration.voters)
        if voters != self._service_cluster.members:
            self._journal.fail("wrong-repair", f"of the members {self._service_cluster.members}, only {voters} vote")

    async def run_and_heal(self) -> None:
        """Inject each fault at its time. Then heal them, and wait for the operator and the cluster."""
        await self._run_faults()
        self.operator.has_faults = False
        self.operator.outage.close()
        for machine in self._cluster.machines.values():
            machine.set_clock(0)
        await self.supervisor.wait_until_undisturbed([*self._cluster.machines])

        limit_s = self.limit_s * (len(self._unfinished) + 1)
        if await wait_out(lambda: self._unfinished, limit_s):
            detail = f"{limit_s:g} s after the last fault, the operator's {self._unfinished[0]} is not done"
            self._journal.fail("liveness", f"{detail}: {self.operator.problem}")
        await self.settle()

    async def _execute(self, injection: Injection) -> None:
        kind = injection.fault.kind
        if kind in SERVICE_ACTIONS:
            self._unfinished.append(kind)
            self._cluster.nursery.start_soon(self._act, injection)  # the end of the faults does not cancel it
        else:
            await NODE_KINDS[kind](injection)

    async def _act(self, injection: Injection) -> None:
        async with self._turn:
            await SERVICE_ACTIONS[injection.fault.kind](self.operator, injection)
        self._unfinished.remove(injection.fault.kind)
