"""The cluster of the scripted day: three initial members and two spares, any of which can be replaced."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import tomli_w

from harness.chat.cluster import Node
from harness.chat.direct_cluster import DirectCluster, prepare_direct

INITIAL_MEMBERS = (1, 2, 3)
SPARES = (4, 5)

OPTIONS: dict[str, Any] = {"snapshot_entries": 2_000, "keep_entries": 200}
"""Frequent snapshots and a short log, so that a joining node needs a snapshot."""


class DayCluster(DirectCluster):
    """A cluster with changing membership. Nodes outside ``members`` have not joined yet or have been removed."""

    def __init__(self, nodes: dict[int, Node]) -> None:
        super().__init__(nodes)
        self.members = set(INITIAL_MEMBERS)
        self._incarnations = dict.fromkeys(nodes, 1)

    async def start(self, node_ids: Iterable[int] | None = None) -> None:
        await super().start(sorted(self.members) if node_ids is None else node_ids)

    def urls_up(self) -> list[str]:
        """Return the client URLs of the running members."""
        urls = self.client_urls()
        return [urls[node] for node in sorted(self.members) if self.nodes[node].state == "up"]

    def renew(self, node: int) -> None:
        """Give a stopped node a new data directory, so that it joins as a new node at its next start."""
        self._incarnations[node] += 1
        process = self.nodes[node]
        process.data_dir = process.data_dir.with_name(f"{node}.data-{self._incarnations[node]}")
        process.joins = True
        self.set_option(node, "data_dir", str(process.data_dir.resolve()))

    def set_option(self, node: int, key: str, value: Any) -> None:
        """Set a key in a node's config file; it takes effect at the next start."""
        path = self.nodes[node].config_path
        path.write_text(tomli_w.dumps({**tomllib.loads(path.read_text()), key: value}))


def prepare_day(directory: Path, name: str, options: dict[str, Any] | None = None) -> DayCluster:
    """Choose ports and write all config files, with the extra keys in ``options``, without starting the nodes."""
    options = OPTIONS | (options or {})
    return DayCluster(
        prepare_direct(directory, nodes=len(INITIAL_MEMBERS), spares=len(SPARES), name=name, options=options).nodes
    )
