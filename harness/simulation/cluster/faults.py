"""Injects the faults of a plan into a simulated cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random

import trio

from harness.simulation.cluster.machines import Machine, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Fault


class Injection:
    """One fault in progress."""

    def __init__(self, fault: Fault, cluster: SimulatedCluster, journal: Journal, target: Machine) -> None:
        self.fault = fault
        self.cluster = cluster
        self.journal = journal
        self.target = target
        self.random = Random(fault.seed)

    async def last(self, begins: str, ends: str) -> None:
        """Record that the fault has taken effect, and wait until it is due to heal."""
        node_id = self.target.node_id
        self.journal.faults[self.fault.kind] += 1
        self.journal.coverage[f"fault: {self.fault.kind}"] += 1
        self.journal.note("fault", f"node {node_id} {begins}", node_id)
        await trio.sleep(self.fault.duration_s)
        self.journal.note("heal", f"node {node_id} {ends}", node_id)


async def _isolate(injection: Injection) -> None:
    cluster, host = injection.cluster, injection.target.host
    routes = [(host, other.host) for other in cluster.machines.values() if other.host != host]
    routes += [(target, source) for source, target in routes]
    cluster.network.cut(routes)
    await injection.last("is cut off from the other nodes", "is reconnected")
    cluster.network.heal(routes)


async def _kill(injection: Injection) -> None:
    if injection.target.process is not None:
        injection.target.kill()
        await injection.last("is killed", "restarts")
        injection.target.start()


async def _power_loss(injection: Injection) -> None:
    if injection.target.process is not None:
        injection.target.power_off()
        await injection.last("loses power", "restarts")
        injection.target.start()


async def _pause(injection: Injection) -> None:
    if (process := injection.target.process) is not None and not process.is_paused:
        process.pause()
        await injection.last("is paused", "resumes")
        process.resume()


FAULT_KINDS: dict[str, Callable[[Injection], Awaitable[None]]] = {
    "isolate": _isolate,
    "kill": _kill,
    "power-loss": _power_loss,
    "pause": _pause,
}


async def inject_faults(faults: tuple[Fault, ...], cluster: SimulatedCluster, journal: Journal) -> None:
    """Inject each fault at its time, and return when all have healed."""

    async def inject(fault: Fault) -> None:
        await trio.sleep(fault.at_s)
        if (target := cluster.machines.get(fault.node or cluster.leader_id() or 1)) is not None:
            await FAULT_KINDS[fault.kind](Injection(fault, cluster, journal, target))

    async with trio.open_nursery() as nursery:
        for fault in faults:
            nursery.start_soon(inject, fault)
