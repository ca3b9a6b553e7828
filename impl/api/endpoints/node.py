"""Node endpoints: status, health checks and metrics."""

from __future__ import annotations

from collections.abc import Callable

from starlette.responses import Response

from impl.api import schemas
from impl.api.routing import operation
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.problems import Problem

METRICS_MEDIA_TYPE = "text/plain; version=0.0.4"
"""The text format of Prometheus."""

NO_LEADER = "The node knows no leader: it is starting, or cut off from the majority of its peers."

NO_PLACE = {
    "waiting": "The node is no member of a group yet: telegraft member add URL-OF-THIS-NODE --cluster URL. If another "
    "data directory of node {status.node_id} is a member still, remove that first: telegraft member remove "
    "{status.node_id}.",
    "removed": "The node was removed from the group: stop it.",
    "superseded": "The group knows another data directory as node {status.node_id}, so this one (incarnation "
    "{status.incarnation}) has no say: stop it. The node's log says more.",
}
"""Membership state -> why the node is not ready. Such a node cannot serve linearizable reads even if it knows a leader.
"""

NO_USERS = (
    "Others can reach the node, and nobody has to log in to its group, so it serves no users: the node's log says what "
    "to do."
)

NO_READS = "The disk of the node is full, and it answers stale reads only: make room there."


class NodeEndpoints:
    """The node endpoints. Without ``metrics``, ``/metrics`` returns 404."""

    def __init__(self, service: ChatService, metrics: Callable[[], bytes] | None) -> None:
        self._service = service
        self._metrics = metrics

    @operation("GET", "/v1/status", is_public=True)
    async def status(self) -> schemas.Status:
        """Get this node's status and its view of the cluster."""
        return schemas.status(self._service.status())

    @operation("GET", "/metrics", problems=(problems.NOT_FOUND,), media_type="text/plain", is_public=True)
    async def metrics(self) -> Response:
        """Get this node's metrics in Prometheus format."""
        if self._metrics is None:
            raise Problem(problems.NOT_FOUND, "This server has no metrics.")
        return Response(self._metrics(), media_type=METRICS_MEDIA_TYPE)

    @operation("GET", "/livez", is_public=True)
    async def livez(self) -> schemas.Health:
        """Liveness check: succeeds if the process is serving requests."""
        return schemas.Health(status="alive")

    @operation("GET", "/readyz", problems=(problems.NOT_READY,), is_public=True)
    async def readyz(self) -> schemas.Health:
        """Readiness check: succeeds if the node knows a leader and can serve users."""
        status = self._service.status()
        why = NO_PLACE.get(status.membership, "" if status.leader_id else NO_LEADER)
        if why:
            raise Problem(problems.NOT_READY, why.format(status=status))
        if status.refuses_users:
            raise Problem(problems.NOT_READY, NO_USERS, members={"reason": status.refuses_users})
        if status.refuses_reads:
            raise Problem(problems.NOT_READY, NO_READS, members={"reason": status.refuses_reads})
        return schemas.Health(status="ready")
