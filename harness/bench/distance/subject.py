"""Defines what the measurements need from a system. Clients are beside their node: they bypass the proxies."""

import re
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar, NamedTuple

from telegraft.harness.bench.load.cluster import Endpoints, fetch
from telegraft.harness.bench.load.generator import Address, Workload
from telegraft.harness.cluster.node import HOST, SupervisedNode
from telegraft.harness.systems.system import Site

MIB = 1024 * 1024

FILL_CLIENTS = 128
"""The clients that write what an absent node will have to catch up on."""

TIMEOUT_S = 60.0
"""How long a transfer may take, in addition to twice the time that the link needs for it."""


class Progress(NamedTuple):
    """How far a node is, and how many snapshots it has received since it started."""

    applied_index: int
    snapshots: int


class Subject(ABC):
    """A cluster to measure. Methods take node ids, and raise ``BenchmarkError`` if a request fails."""

    splits_files: ClassVar[bool] = False
    """Whether a file takes several requests, which are sent either ``at_once`` or one after another."""

    nodes: Sequence[SupervisedNode]  # in the order of their ids; the caller starts and kills them
    writes: Workload  # each stores ``TEXT``; set ``leader`` to the position of the node that gets the requests
    reads: Workload  # each is linearizable; the same

    def __init__(self, sites: Mapping[int, Site]) -> None:
        self.addresses = {node: (HOST, site.bind["client"]) for node, site in sites.items()}

    @abstractmethod
    def endpoints(self) -> Endpoints:
        """Return the nodes and their current leader."""

    @abstractmethod
    def prepare(self, endpoints: Endpoints) -> None:
        """Create ``writes``, ``reads`` and the data that they need."""

    @abstractmethod
    def term(self, node: int) -> int: ...

    @abstractmethod
    def progress(self, node: int) -> Progress: ...

    @abstractmethod
    def count_writes(self, node: int) -> int:
        """Return how many of the ``writes`` are intact in the node's own state."""

    @abstractmethod
    def upload(self, node: int, content: bytes, timeout_s: float, *, at_once: bool = False) -> list[str]:
        """Store a file, and return the names of its parts."""

    @abstractmethod
    def download(self, node: int, parts: Sequence[str], timeout_s: float, *, at_once: bool = False) -> bytes:
        """Return a file, with linearizable reads."""

    @abstractmethod
    def discard_log(self, leader: int, follower: int) -> int:
        """Make both nodes discard the log that they have now, and return the size of the leader's snapshot."""


def read_metrics(address: Address, *names: str) -> list[int]:
    """Return the value of each metric, summed over its labels."""
    text = fetch(address, "GET", "/metrics").decode()
    return [round(sum(map(float, re.findall(rf"\n{name}(?:{{.*}})? (\S+)", text)))) for name in names]
