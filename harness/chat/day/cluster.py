"""The cluster of the day: three nodes that found a group, two that join it later, and fresh ones that replace any."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import tomli_w

from harness.chat.cluster import Node
from harness.chat.direct_cluster import DirectCluster, prepare_direct

FOUNDERS = (1, 2, 3)
SPARES = (4, 5)

OPTIONS: dict[str, Any] = {"snapshot_entries": 2_000, "keep_entries": 200}
"""Snapshots are taken often, and little of the log is kept: a joining node needs a snapshot."""


class DayCluster(DirectCluster):
    """Nodes that are no ``members`` are not started yet, or have been removed."""

    def __init__(self, nodes: dict[int, Node]) -> None:
        super().__init__(nodes)
        self.members = set(FOUNDERS)
        self._incarnations = dict.fromkeys(nodes, 1)

    async def start(self, node_ids: Iterable[int] | None = None) -> None:
        await super().start(sorted(self.members) if node_ids is None else node_ids)

    def urls_up(self) -> list[str]:
        """The URLs for clients of the members whose processes are up."""
        urls = self.client_urls()
        return [urls[node] for node in sorted(self.members) if self.nodes[node].state == "up"]

    def renew(self, node: int) -> None:
        """Make the node, which must be down, a fresh one: at its next start it joins, with a new directory."""
        self._incarnations[node] += 1
        process = self.nodes[node]
        process.data_dir = process.data_dir.with_name(f"{node}.data-{self._incarnations[node]}")
        process.joins = True
        self.set_option(node, "data_dir", str(process.data_dir.resolve()))

    def set_option(self, node: int, key: str, value: Any) -> None:
        """Change one key of a node's configuration file; the node reads it when it starts."""
        path = self.nodes[node].config_path
        path.write_text(tomli_w.dumps({**tomllib.loads(path.read_text()), key: value}))


def prepare_day(directory: Path, name: str, options: dict[str, Any] | None = None) -> DayCluster:
    """Choose ports and write the config files of founders and spares, all with these further keys. Nothing is started
    yet."""
    options = OPTIONS | (options or {})
    return DayCluster(
        prepare_direct(directory, nodes=len(FOUNDERS), spares=len(SPARES), name=name, options=options).nodes
    )
