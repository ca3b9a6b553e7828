"""Defines what a fault is given when it runs.

A fault is a coroutine that breaks something, waits, and heals it, also when it is canceled. If it can have no effect,
for example because its target is already down, it returns without being counted.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from random import Random

import trio

from telegraft.harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Fault
lazy from telegraft.harness.simulation.cluster.supervisor import Supervisor

WRITES = ("write",)
SYNCS = ("sync", "sync_directory")
RARE_OPERATIONS = ("create", "allocate", "rename", "remove", "truncate", "sync_directory")


type _Supervisor = Supervisor  # a field would load the lazy name itself


@dataclass
class Injection:
    """One fault or operator action in progress."""

    fault: Fault
    cluster: SimulatedCluster
    supervisor: _Supervisor
    journal: Journal
    target: Machine
    random: Random
    occasion: str = ""
    """The end of the event's text if the fault is aimed, such as " as node 2 takes a snapshot"."""
    is_action: bool = False
    """Whether it is an operator action."""

    @property
    def target_name(self) -> str:
        return f"node {self.target.node_id}"

    def others(self) -> list[Machine]:
        """Return the machines other than the target, in random order."""
        others = [machine for machine in self.cluster.machines.values() if machine is not self.target]
        return self.random.sample(others, len(others))

    def count(self) -> None:
        """Record in the journal's counters that this fault or operator action has taken effect."""
        kind = self.fault.kind
        if not self.is_action:
            self.journal.faults[kind] += 1
            self.journal.coverage[f"fault: {kind}"] += 1
        else:
            self.journal.coverage[f"operator: {kind}"] += 1
        if self.fault.trigger:
            self.journal.coverage[f"aimed: {self.fault.trigger}"] += 1

    def strike(self, text: str) -> None:
        """Record and count a fault that takes effect at once."""
        self.journal.note("fault", text + self.occasion, self.target.node_id)
        self.count()

    async def sustain(self, begins: str, ends: str = "", has_effect: Callable[[], object] = lambda: True) -> None:
        """Wait for the fault's duration, and then count the fault if ``has_effect()`` is true.

        ``begins`` and ``ends`` are the journal's texts for the start and the end of the fault. A fault that stops a
        node needs no ``ends``, because the supervisor records the restart.
        """
        self.journal.note("fault", begins + self.occasion, self.target.node_id)
        try:
            await trio.sleep(self.fault.duration_s)
        finally:
            if has_effect():
                self.count()
            if ends:
                self.journal.note("heal", ends, self.target.node_id)

    async def at_disk_operation(
        self,
        names: Iterable[str],
        action: Callable[[NodeProcess, str], None],
        accepts: Callable[[Path], bool] = lambda _: True,
    ) -> str:
        """Call ``action(process, operation)`` inside one of the target's next few disk operations.

        Only the operations listed in ``names`` count, and only on paths that it ``accepts``. Wait for that call, and
        return a description of the operation, such as "sync (snapshot)".
        """
        remaining = self.random.choice((1, 1, 2, 3, 5))
        struck = trio.Event()
        description = ""

        def observe(process: NodeProcess, operation: str, path: Path) -> None:
            nonlocal remaining, description
            if process.machine is not self.target or operation not in names or not accepts(path):
                return
            remaining -= 1
            if remaining == 0:
                file_kind = path.name.split("-")[0]
                description = f"{operation.replace('sync_directory', 'directory sync')} ({file_kind})"
                struck.set()
                action(process, operation)

        self.supervisor.on_disk_operation.append(observe)
        try:
            await struck.wait()
        finally:
            self.supervisor.on_disk_operation.remove(observe)
        return description


FaultKinds = dict[str, Callable[[Injection], Awaitable[None]]]


def ids_of(machines: Iterable[Machine]) -> str:
    return "+".join(str(node_id) for node_id in sorted(machine.node_id for machine in machines))


async def stop_target(injection: Injection, stop: Callable[[Machine], None], text: str) -> None:
    """Stop a running target by calling ``stop``, and keep it down for the fault's duration."""
    if injection.target.process is not None:
        with injection.supervisor.holding(injection.target):
            stop(injection.target)
            await injection.sustain(f"{injection.target_name} {text}")
