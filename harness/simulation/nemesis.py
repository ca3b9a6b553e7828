"""Starts the faults and operator actions of a plan at their times and on their targets."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from random import Random

import trio

from telegraft.harness.simulation.checks.liveness import Liveness
from telegraft.harness.simulation.cluster.machines import SimulatedCluster
from telegraft.harness.simulation.cluster.moments import MOMENTS, Moments
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.faults import storage_outages
from telegraft.harness.simulation.faults.injection import Injection


class Nemesis(ABC):
    """Times and aims the faults of a plan. A subclass has the operator, and leads the cluster back to health.

    Create it before the cluster runs.
    """

    def __init__(self, plan: Plan, cluster: SimulatedCluster, journal: Journal) -> None:
        self._plan = plan
        self._cluster = cluster
        self._journal = journal
        for _ in range(plan.learners):
            cluster.add_machine()
        self.supervisor = Supervisor(cluster, journal)
        self.supervisor.exit_explanations.append(storage_outages.explains_exit)
        self._moments = Moments(cluster, self.supervisor, journal)
        self._liveness = Liveness(cluster, journal)
        cluster.fault_model.spreads_damage = plan.spreads_damage

    async def _run_faults(self, send_burst: Callable[[Fault], Awaitable[None]] | None = None) -> None:
        """Run each fault in its own task until the plan's duration has passed. ``send_burst`` adds a fault's load."""
        with trio.move_on_after(self._plan.duration_s):  # a canceled fault heals itself
            async with trio.open_nursery() as nursery:
                for fault in self._plan.faults:
                    nursery.start_soon(self._inject, fault, trio.current_time())
                    if fault.load and send_burst is not None:
                        nursery.start_soon(send_burst, fault)
                await trio.sleep_forever()

    def _target_of(self, fault: Fault, random: Random) -> int:
        """Return the id of the node that a fault would hit now. A trigger overrides this choice when it fires."""
        node_id = fault.node or self._cluster.leader_id() or 1
        if fault.hits_peer and not fault.trigger:
            return self._peer_of(node_id, random)
        return node_id

    async def _inject(self, fault: Fault, started_s: float) -> None:
        """Wait for a fault's start time and trigger, choose its target, and execute it.

        ``fault.at_s`` counts from ``started_s``. An operator action may fail, except in a calm run, which has no
        faults.
        """
        await trio.sleep_until(started_s + fault.at_s)
        random = Random(fault.seed)
        node_id = self._target_of(fault, random)

        occasion = ""
        if fault.trigger:
            process = await self._moments.wait_for(fault.trigger)
            node_id = self._peer_of(process.node_id, random) if fault.hits_peer else process.node_id
            occasion = f" as node {process.node_id} {MOMENTS[fault.trigger]}"
        if fault.trigger or fault.delay_s:
            await trio.sleep(fault.delay_s)

        target = self._cluster.machines.get(node_id)
        if target is None:
            return  # the target's machine has not been added yet

        injection = Injection(fault, self._cluster, self.supervisor, self._journal, target, random, occasion=occasion)
        await self._execute(injection)

    @abstractmethod
    async def _execute(self, injection: Injection) -> None:
        """Execute a fault or an operator action whose time has come."""

    def _peer_of(self, node_id: int, random: Random) -> int:
        """Return the id of the peer on which a node depends most, or of a random peer if there is none.

        For a leader, that is the target of its leadership transfer. For any other node, it is its leader or else the
        candidate that it voted for.
        """
        node = self._cluster.nodes.get(node_id)
        if node is not None:
            core = node.raft.driver.core
            peer = core.leader_id or core.voted_for
            if core.leader:
                peer = core.leader.transferring_to
            if peer not in (0, node_id):
                return peer

        others = [other for other in self._cluster.machines if other != node_id]
        return random.choice(others or [node_id])
