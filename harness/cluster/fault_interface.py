"""Defines the interface between faults and a cluster, so that faults do not depend on how nodes are supervised."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Protocol

from telegraft.harness.cluster.network.links import Links


class NodeFailed(RuntimeError):
    """A node failed to start or exited unexpectedly. The message quotes the tail of its log."""


class FaultUnsupported(RuntimeError):
    """A fault cannot be injected in this environment. The message gives the cause and the remedy."""


class DamageableNode(Protocol):
    """The interface through which faults change a node's files; ``SupervisedNode`` implements it."""

    def data_files(self) -> list[Path]: ...

    def check_data_folders(self) -> None: ...

    async def start(self) -> None: ...

    async def kill(self) -> None: ...


class FaultableCluster(Protocol):
    """The interface through which fault injection acts on a cluster; ``SupervisedCluster`` implements it."""

    nodes: dict[int, Any]
    links: Links

    async def start(self, node_ids: Iterable[int] | None = None) -> None: ...
