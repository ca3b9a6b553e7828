"""A group of three nodes of PySyncObj on loopback, each with its journal, and the load for it: a value in each request.

The journal is a file in memory that the system writes to the disk when it likes: unlike the others, PySyncObj answers
before anything is synced. It has no linearizable reads.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from importlib.util import find_spec
from pathlib import Path
from typing import ClassVar

from harness.bench.load import processes
from harness.bench.load.generator import Address, Ask, succeeded
from harness.bench.load.http1 import encoded
from harness.bench.load.nodes import Group, NoCluster, asked
from harness.bench.load.workloads import TEXT, Ready
from harness.cluster.ports import free_ports

HOST = "127.0.0.1"
NODES = 3

MISSING = "PySyncObj is left out, as it is not there: python -m pip install pysyncobj"


def is_there() -> bool:
    return find_spec("pysyncobj") is not None


def running(directory: Path) -> AbstractContextManager[Group]:
    """The group, until the end of the block, with its journals in ``directory``. Raises ``NoCluster``."""
    ports = free_ports(2 * NODES)
    addresses = [(HOST, port) for port in ports[:NODES]]
    peers = [f"{HOST}:{port}" for port in ports[NODES:]]
    node = [sys.executable, "-P", "-m", "harness.bench.load.pysyncobj_node"]
    commands = []
    for number, ((_, port), own) in enumerate(zip(addresses, peers, strict=True), 1):
        others = [peer for peer in peers if peer != own]
        commands.append([*node, str(port), str(directory / f"journal-{number}"), own, *others])
    return processes.running(commands, directory / "pysyncobj.log", os.environ, lambda: look(addresses))


def look(addresses: Sequence[Address]) -> Group:
    """The group as it is now. Raises ``NoCluster`` while a node is silent or there is no leader."""
    try:
        leader = [asked(address, "POST", "/leader", b"") for address in addresses].index(b"yes")
    except ValueError:
        raise NoCluster("PySyncObj has no leader yet") from None
    return Group(tuple(range(1, len(addresses) + 1)), tuple(addresses), leader)


class Put:
    """One value in each request, at the leader."""

    per_request: ClassVar[int] = 1

    def __init__(self, group: Group) -> None:
        self.leader = group.leader
        self._requests = [encoded("POST", "/put", {"Host": host}, TEXT.encode()) for host in group.hosts]

    def ask(self, client: int) -> Ask:
        return Ask(self.leader, self._requests[self.leader])

    def is_done(self, answer: bytes) -> bool:
        return succeeded(answer)


WORKLOADS: Mapping[str, Callable[[Group], Ready]] = {"send": Put}
"""By the names of Telegraft's workloads with which they are compared."""
