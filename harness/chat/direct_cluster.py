"""A Telegraft cluster without proxies, for benchmarks and for the scripted day, which injects no network faults."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from harness.chat.cluster import Cluster, Node, prepare_node, text
from harness.cluster.node import HOST
from harness.cluster.ports import free_ports
from harness.cluster.proxy import Address


class DirectCluster(Cluster):
    """A cluster whose clients connect directly to the nodes."""

    def client_urls(self) -> dict[int, str]:
        return {node_id: f"http://{text(node.http)}" for node_id, node in self.nodes.items()}


def prepare_direct(
    directory: Path, *, nodes: int, name: str, spares: int = 0, bug: str = "", options: dict[str, Any] | None = None
) -> DirectCluster:
    """Choose ports and write the config files under ``directory``/nodes, without starting the nodes.

    The first ``nodes`` bootstrap the cluster and the ``spares`` join later. ``options`` go into every config file.
    """
    home = directory / "nodes"
    home.mkdir(parents=True, exist_ok=True)
    ports = free_ports(2 * (nodes + spares))
    ids = range(1, nodes + spares + 1)
    founders = range(1, nodes + 1)
    http: dict[int, Address] = {i: (HOST, ports[2 * i - 2]) for i in ids}
    peer: dict[int, Address] = {i: (HOST, ports[2 * i - 1]) for i in ids}
    members: dict[int, Node] = {}
    for i in ids:
        config = {
            "cluster": name,
            "peers": {str(j): text(peer[j]) for j in founders} if i in founders else {},
            "peer_urls": {str(j): f"http://{text(http[j])}" for j in founders} if i in founders else {},
            **(options or {}),
        }
        members[i] = prepare_node(home, i, http[i], peer[i], config, bug)
    return DirectCluster(members)
