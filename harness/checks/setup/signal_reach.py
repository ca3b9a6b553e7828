"""Checks that a kill or a pause reaches the processes that listen on a node's ports (Linux).

A command such as ``docker start -a`` only asks an engine to start the server, so signals to it and its descendants
leave the server running. Such a fault is *unreached*. A port on which nothing listens yet is no evidence either way.

If only later commands hold the ports, they may be a gateway to a server on a Unix socket. A pause, which stops the
first command, is then presumed unreached until the calls show otherwise (``paused_calls``). If that socket belongs to
none of the node's processes, kills are unreached too.

The sockets of a process are hidden if it has another user or is exiting. If a node has such a process, a listener is
foreign only if another process is seen to hold it, or if it outlives a kill.
"""

import os
from collections import defaultdict
from collections.abc import Collection, Iterable
from pathlib import Path

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.setup.paused_calls import PausedCalls
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.proxy import Address
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.faults.ledger import Entry, Unreached
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NotReached
from telegraft.harness.workloads.recorded_calls import Caller

ADVICE = "The node's command must run the server itself, and not ask an engine such as Docker or systemd to start it"


class NodeReach:
    """Follows one node that binds ``addresses``; with ``own_network``, in a network namespace of its own."""

    def __init__(
        self, node: SupervisedNode, addresses: Collection[Address], *, with_udp: bool = False, own_network: bool = False
    ) -> None:
        self._node = node
        self._addresses = addresses
        self._with_udp = with_udp
        self._own_network = own_network
        self._killed: set[int] = set()  # the listeners without a known owner at the last kill
        self._ports = {port for _, port in addresses}
        self._foreign_socket = ""  # the name of the Unix socket behind a gateway, if another process serves it

    def note_healthy(self, directory: Path | None = None) -> None:
        """Expect only the ports that the node uses now, and look for a server behind them. ``directory`` is the node's.

        A node need not use all ports that are declared.
        """
        listeners = self._listeners()
        self._ports = set(listeners.values()) or self._ports
        if self._are_all_in_other_commands(listeners):
            self._foreign_socket = self._foreign_server_socket(directory)

    def state_changed(self) -> Unreached | None:
        """Examine the node just before a kill, or just after a pause or a start."""
        node = self._node
        if not node.pids or node.has_exited:
            return None
        if node.state == "up":
            return self._survivor()

        listeners = self._listeners()
        unowned = _not_held(listeners, node.all_pids())
        if foreign := self._foreign(unowned):
            return self._outside(f"port {listeners[min(foreign)]}")
        if self._foreign_socket:
            return self._outside(f"the socket {self._foreign_socket}")
        if node.state == "down":
            self._killed = unowned
        elif not unowned and self._are_all_in_other_commands(listeners):
            reason = f"only the first command of node {node.node_id} is paused, and it has none of the node's ports"
            return Unreached(f"{reason}; the calls do not show that the node stopped serving")
        return None

    def _listeners(self) -> dict[int, int]:
        """Map the inode of each socket that listens on an address of the node to its port."""
        if not self._node.pids:  # it is being restarted
            return {}
        member = self._node.pids[0] if self._own_network else None
        return {
            end.inode: port
            for end in socket_owners.listeners(member, with_udp=self._with_udp)
            for host, port in self._addresses
            if end.port == port and end.host in (host, *socket_owners.WILDCARDS)
        }

    def _foreign(self, unowned: set[int]) -> set[int]:
        """Return those of the listeners that certainly belong to no process of the node."""
        if not unowned:
            return set()

        # The node still runs, so it may have passed a socket to a new child, or closed it.
        pids = self._node.all_pids()
        foreign = _not_held(unowned, pids)
        if any(map(socket_owners.hides_descriptors, pids)):
            others = socket_owners.all_processes()
            others -= {*pids, *self._node.all_pids()}
            foreign -= _not_held(foreign, others)
        return foreign & self._listeners().keys()

    def _survivor(self) -> Unreached | None:
        killed = self._killed
        self._killed = set()
        if not killed:
            return None
        survivors = [port for inode, port in self._listeners().items() if inode in killed]
        return self._outside(f"port {survivors[0]}") if survivors else None

    def _are_all_in_other_commands(self, listeners: dict[int, int]) -> bool:
        if not listeners or not self._ports.issubset(listeners.values()):
            return False  # the server may not have bound its port yet
        return _not_held(listeners, self._node.server_pids()) == listeners.keys()

    def _foreign_server_socket(self, directory: Path | None) -> str:
        """Return the name of a Unix socket of the node on which only another process listens, or "".

        A socket counts as the node's if it is in its directory, or if a later command names it or is connected to it.
        """
        node = self._node
        listeners = socket_owners.unix_listeners()
        own_listeners = socket_owners.unix_listeners(node.pids[0])  # the node may have a network of its own
        if _not_held(own_listeners, node.server_pids()) != own_listeners.keys():
            return ""  # the first command is a server, whatever else the others use
        if any(map(socket_owners.hides_descriptors, node.all_pids())):
            return ""

        peers = socket_owners.unix_peers()
        ends = socket_owners.descriptors(set(node.all_pids()) - set(node.server_pids()))
        connected = {peers[peer][0] for _, peer in (peers[end] for end in ends.keys() & peers.keys()) if peer in peers}
        words = [word for command in node.first_commands[1:] for word in command]

        for inode in sorted(_not_held(listeners, node.all_pids())):
            name = listeners[inode]
            is_named = os.path.isabs(name) and any(name in word for word in words)
            if is_named or name in connected or (directory and _is_in(directory, name, inode)):
                return name
        return ""

    def _outside(self, socket: str) -> Unreached:
        reason = f"{socket} of node {self._node.node_id} belongs to a process that its commands did not start"
        return Unreached(reason, doubt=f"kills and pauses do not reach the server: {reason}. {ADVICE}")


def _is_in(directory: Path, name: str, inode: int) -> bool:
    """Return whether a Unix socket lies in a directory. A relative name begins at its owner's working directory."""
    path = Path(name)
    if not path.is_absolute():
        if not os.path.lexists(directory / name):
            return False
        owner = socket_owners.descriptors(socket_owners.all_processes()).get(inode)
        if owner is None:
            return False
        path = socket_owners.PROC / str(owner[0]) / "cwd" / name
    return Path(os.path.realpath(path)).is_relative_to(directory.resolve())


def _not_held(inodes: Iterable[int], pids: Iterable[int]) -> set[int]:
    """Return the sockets that none of these processes is seen to hold."""
    left = set(inodes)
    for pid in pids:
        if not left:  # a kill is waiting, and the first process usually has them all
            break
        left -= socket_owners.descriptors([pid]).keys()
    return left


class SignalReach(SystemCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._nodes: dict[int, NodeReach] = {}
        self._calls = PausedCalls()
        self._unreached: defaultdict[Entry, dict[int, Unreached]] = defaultdict(dict)  # by victim

    async def before_workload(self) -> None:
        for number, node in self.cluster.nodes.items():
            self._nodes[number] = NodeReach(
                node,
                self.cluster.listen_addresses(number),
                with_udp=bool(self.system.udp_ports),
                own_network=self.system.own_network,
            )
            self._nodes[number].note_healthy(self.cluster.all_sites[number].directory)

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        return self._calls.watching(caller, reads)

    def node_changed(self, node: SupervisedNode) -> None:
        self._calls.node_changed(node.node_id, node.state)
        if node.node_id in self._nodes and (unreached := self._nodes[node.node_id].state_changed()):
            for fault in self.run.recorder.ledger.entries:
                victims = fault.pauses if node.state == "paused" else fault.kills
                if fault.is_active and node.node_id in victims:
                    self._unreached[fault][node.node_id] = unreached

    def has_reached(self, fault: Entry) -> bool:
        return fault not in self._unreached

    def judge(self, history: HistoryCheck) -> Found:
        silenced = self._calls.silenced_nodes()
        for fault, causes in self._unreached.items():
            for node, cause in causes.items():
                has_stopped_service = node in fault.pauses and node in silenced
                if cause.doubt or not has_stopped_service:
                    yield NotReached(fault, cause)
