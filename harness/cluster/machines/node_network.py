"""The network namespace of one node, which lasts until the node loses power.

The kernel outlives a power loss. It would go on closing the node's connections, and keep their ports in use. So the
node restarts in a new namespace, which knows none of them, as after a boot.
"""

import os
from contextlib import ExitStack

import trio

from telegraft.harness.cluster.machines.private_network import create_interface, new_network
from telegraft.harness.cluster.network.forwarder import Forwarder
from telegraft.harness.cluster.network.packets import MAX_PACKET_BYTES, NETMASK, address_of


class NodeNetwork:
    """Methods raise ``OSError``."""

    def __init__(self, node: int) -> None:
        self._node = node
        self.forwarder: Forwarder  # set once all nodes have their devices
        self._replaced = ExitStack()  # the descriptors of earlier namespaces, which the forwarder may still read
        self._create()

    def _create(self) -> None:
        with ExitStack() as descriptors, new_network() as namespace:
            descriptors.callback(os.close, namespace)
            self.device = create_interface(address_of(self._node), NETMASK, MAX_PACKET_BYTES)
            descriptors.callback(os.close, self.device)
            self._namespace = namespace
            self._descriptors = descriptors.pop_all()

    def enter(self) -> None:
        os.setns(self._namespace)

    def cut_power(self) -> None:
        """Silence the node. Call this before its processes are killed."""
        self.forwarder.cut_power(self._node)

    async def restore_power(self) -> None:
        """If the node has no power, connect it again, with a new namespace."""
        if self.forwarder.has_power(self._node):
            return

        self._replaced.push(self._descriptors)
        await trio.to_thread.run_sync(self._create)
        await trio.lowlevel.checkpoint_if_cancelled()  # if the run was interrupted meanwhile, the forwarder has ended

        self.forwarder.restore_power(self._node, self.device)
        await trio.to_thread.run_sync(self._replaced.close)  # removing a device takes the kernel a while

    def close(self) -> None:
        self._replaced.close()
        self._descriptors.close()
