"""Finds a Unix socket through which one node reaches another, which no fault between them affects (Linux).

A typical cause is a database whose socket is in /tmp: every node binds that path, and the last one serves them all.
The server's end of a connection belongs to the client's network namespace, and has the socket's name.
"""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import permutations

import trio

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.nodes.disks import printable
from telegraft.harness.checks.setup.shared_files import POLL_S, DataFiles
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck


def find(
    nodes: Mapping[int, SupervisedNode], scratch: Sequence[str], names: dict[int, str]
) -> doubts.SocketShared | None:
    """Look at the connections that are open now, except to ``scratch`` paths. Each node must have its own network."""
    members = {number: pid for number, node in nodes.items() if node.state != "down" for pid in node.pids[:1]}
    accepted = {number: socket_owners.unix_connections(pid) for number, pid in members.items()}
    if not any(accepted.values()):
        return None

    bound = {number: set(socket_owners.unix_listeners(pid).values()) for number, pid in members.items()}
    for client, server in permutations(members, 2):
        ends = {inode: path for inode, path in accepted[client].items() if path in bound[server]}
        held = socket_owners.descriptors(nodes[server].all_pids()) if ends else {}
        for inode in ends.keys() & held.keys():
            if not any(fnmatchcase(ends[inode], pattern) for pattern in scratch):
                return doubts.SocketShared(path=printable(ends[inode]), client=client, server=server, node_names=names)
    return None


class SharedSockets(SystemCheck):
    _found: doubts.SocketShared | None = None

    def __init__(self, run: SystemView, system: System, files: DataFiles) -> None:
        super().__init__(run, system)
        self._files = files

    async def during_workload(self) -> None:
        nodes = self.cluster.nodes
        while self.system.own_network and len(nodes) > 1 and not self._found:
            self._found = await trio.to_thread.run_sync(find, nodes, self._files.scratch, self.params.topology.names)
            await trio.sleep(POLL_S)

    def judge(self, history: HistoryCheck) -> Found:
        if self._found and not self._files.shared and self._files.faults_between_nodes:
            yield from self._files.bypassed("the nodes are connected through a Unix socket")
            yield self._found
