"""Polls the status of Telegraft's own nodes."""

import httpx2
import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.run.node_status import NodeView, StatusObserver
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.client.http.connections import open_http, status_of
from telegraft.impl.node.service import NodeStatus

POLL_INTERVAL_S = 0.15
"""A shorter leadership may be missed, but faster polling costs too much CPU on two cores."""

POLL_TIMEOUT_S = 0.5
"""A healthy node answers in milliseconds."""


class Observer(StatusObserver):
    """Polls each node's status, bypassing the proxies. Each response reports the node's role and term atomically."""

    def __init__(self, cluster: Cluster, recorder: Recorder, time_scale: float = 1.0) -> None:
        """Scale the poll interval and timeout by ``time_scale``."""
        super().__init__(cluster.node_ids, recorder)
        self._time_scale = time_scale
        self._cluster = cluster

    async def run(self) -> None:
        timeout_s = POLL_TIMEOUT_S * self._time_scale
        async with open_http(timeout_s, tls=self._cluster.tls) as http, trio.open_nursery() as nursery:
            for node in self._cluster.node_ids:
                nursery.start_soon(self._poll, http, node)

    async def _poll(self, http: httpx2.AsyncClient, node: int) -> None:
        url = self._cluster.direct_url(node)
        while True:
            is_up = self._cluster.nodes[node].state == "up"
            status = await status_of(http, url) if is_up else None
            if status is None:
                self.views[node].responsive = False
            else:
                self.note(node, status)
            await trio.sleep(POLL_INTERVAL_S * self._time_scale)

    def note(self, node: int, status: NodeStatus) -> None:
        """Record a node's status."""
        self.views[node] = NodeView(True, status.role, status.term, status.commit_index, status.applied_index)
        if status.role == "leader":
            self.record_leader(node, status.term)
