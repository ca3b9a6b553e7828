"""What a node keeps through its restarts, if it has a network of its own."""

import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.machines import namespaces
from telegraft.harness.cluster.machines.image import ImageError
from telegraft.harness.cluster.machines.namespaces import Namespace
from telegraft.harness.cluster.machines.node_network import NodeNetwork
from telegraft.harness.cluster.machines.node_root import NodeRoot


@dataclass
class Machine:
    host_name: str
    network: NodeNetwork
    install: Callable[[], NodeRoot]  # sets up the files for a first start
    variables: Mapping[str, str] = field(default_factory=dict)
    explain: Callable[[str], str] = lambda log_tail: ""

    @cached_property
    def root(self) -> NodeRoot:
        return self.install()

    def prepare(self, host_environment: Mapping[str, str]) -> dict[str, str]:
        """Set up the files unless that is done, and return the node's environment. Raises ``NodeFailed``."""
        try:
            inherited = self.root.environment or host_environment
        except ImageError as error:
            raise NodeFailed(f"{self.host_name}: {error}") from error
        return {**inherited, "HOSTNAME": self.host_name, **self.variables}

    async def power_on(self) -> None:
        """Undo a power loss, if there was one. Raises ``NodeFailed``."""
        try:
            await self.network.restore_power()
        except OSError as error:
            raise NodeFailed(f"{self.host_name}: its network cannot be set up after a power loss: {error}") from error

    def enter(self) -> None:
        """Move a newly forked process to this machine."""
        self.network.enter()
        namespaces.unshare(Namespace.HOST_NAME | Namespace.IPC)
        socket.sethostname(self.host_name)
        self.root.enter()

    def advice(self, log_tail: str) -> str:
        """Return what to do about the error with which the node has exited, or ""."""
        return self.root.advice(log_tail) or self.explain(log_tail)
