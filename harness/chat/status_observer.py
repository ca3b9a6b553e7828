"""The observer: polls the status of every node of Telegraft, on the node's own port and past all proxies.

Each node is polled several times a second with a short timeout: a node that is down, stopped or busy does not answer.
It reports its role and term at one instant, so that two nodes that ever reported to lead one term have both led it.
"""

from __future__ import annotations

import httpx2
import trio

from harness.chat.cluster import Cluster
from harness.recorder import Recorder
from harness.run.node_status import NodeView, Watch
from impl.client.connections import open_http, status_of
from impl.node.service import NodeStatus

POLL_INTERVAL_S = 0.15
"""A leader that leads for less may go unseen; polling faster costs the two-core machine more than it shows."""

POLL_TIMEOUT_S = 0.5
"""A healthy node answers in milliseconds."""


class Observer(Watch):
    """Polls a cluster and keeps the results."""

    def __init__(self, cluster: Cluster, recorder: Recorder, time_scale: float = 1.0) -> None:
        """``time_scale`` multiplies the interval of the polls and their timeout."""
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
                self.views[node].answers = False
            else:
                self.note(node, status)
            await trio.sleep(POLL_INTERVAL_S * self._time_scale)

    def note(self, node: int, status: NodeStatus) -> None:
        """Record one answer."""
        self.views[node] = NodeView(True, status.role, status.term, status.commit_index, status.applied_index)
        if status.role == "leader":
            self.leads(node, status.term)
