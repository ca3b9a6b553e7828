"""Runs production embedded nodes on the simulated machines."""

import signal
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import cast

from telegraft.harness.simulation.cluster.machines import (
    CLUSTER_NAME,
    DATA_DIR,
    PEER_PORT,
    Machine,
    NodeProcess,
    SimulatedCluster,
    node_host,
)
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.service.committed_commands import CommittedCommands, ObservedMachine
from telegraft.impl.embedded.backup import restore_node
from telegraft.impl.embedded.config import EmbeddedConfig, configure
from telegraft.impl.embedded.lifecycle import run_node
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.node import Node
from telegraft.impl.node import reasons
from telegraft.impl.node.disk.data_directory import check_owner
from telegraft.impl.node.service import NotDone, OutcomeUnknown


def peer_address(node_id: int) -> str:
    return f"{node_host(node_id)}:{PEER_PORT}"


class ServiceMachine(Machine):
    """A host whose program opens an embedded node, and closes it at SIGTERM."""

    cluster: ServiceCluster
    observed: ObservedMachine
    """The state machine of its latest process."""

    def __init__(self, cluster: SimulatedCluster, node_id: int) -> None:
        super().__init__(cluster, node_id)
        self._open: tuple[NodeProcess, Node] | None = None

    def config(self) -> EmbeddedConfig:
        members = (self.node_id,) if self.joins else self.cluster.initial_members
        options = {
            "cluster": self.cluster.name,
            "version": self.cluster.version_of(self.node_id),
        }
        peers = {member: peer_address(member) for member in members}
        config = configure(self.node_id, peers, DATA_DIR, self.cluster.options | options)
        return config.model_copy(update={"check_invariants": True})

    def restore(self, backup: bytes) -> None:
        """Give the stopped machine a new disk, with a data directory that is restored from a backup."""
        file = Path("/backup")
        self.disk = SimulatedDisk(self._random.getrandbits(32))
        self.disk.put(file, backup)
        restore_node(self.config(), file, self._environment(NodeProcess(self)))
        self.disk = self.disk.crash(self._random)  # a finished restore must be durable
        self.incarnation = check_owner(self.disk, self.config()).incarnation

    async def _serve(self, process: NodeProcess) -> None:
        config = self.config()
        machine = ObservedMachine(self.cluster.commands, process, config.version)
        self.observed = machine

        def on_start(member: EmbeddedMember) -> None:
            if process.has_ended:
                return  # it was killed during its recovery
            machine.observe(member)
            process.announce(member, member.network)

        async with run_node(machine, config, self._environment(process), on_start=on_start) as node:
            with process.signals.receiver(signal.SIGTERM) as signals:
                if not process.has_ended:
                    self._open = (process, node)
                await anext(signals)

    @property
    def is_open(self) -> bool:
        return self._open is not None and self._open[0] is self.process

    async def call[T](self, function: Callable[[Node], Awaitable[T]]) -> T:
        """Make a call in the program on this machine. If that is killed meanwhile, the outcome is unknown."""
        if self._open is None or not self.is_open:
            raise NotDone(reasons.STOPPED, "its program is not running")

        process, node = self._open
        try:
            with process.entered():
                result = await function(node)
        except Exception:
            if not process.has_ended:
                raise
        if process.has_ended:
            raise OutcomeUnknown("its program has ended")
        return result


class ServiceCluster(SimulatedCluster):
    """A cluster of embedded nodes. Call ``install`` before it runs."""

    machine_class = ServiceMachine

    def install(self, commands: CommittedCommands, version: int, name: str = CLUSTER_NAME) -> None:
        """Choose the program of all machines."""
        self.commands = commands
        self.name = name
        self.version = version
        self.upgraded: set[int] = set()
        """The machines that have the next version, while an upgrade is in progress."""
        self.members = list(self.initial_members)
        """The nodes that the operator has added and not removed."""

    def version_of(self, node_id: int) -> int:
        """Return the version with which a machine's program starts."""
        return self.version + 1 if node_id in self.upgraded else self.version

    def machine(self, node_id: int) -> ServiceMachine:
        return cast("ServiceMachine", self.machines[node_id])
