"""Node endpoints: status, health checks and metrics."""

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.routing import Operation
from telegraft.impl.http import problems
from telegraft.impl.http.application import Response
from telegraft.impl.http.problems import Problem
from telegraft.impl.node.alarms import LONG_ROUND_TRIP

METRICS_MEDIA_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""The text format of Prometheus."""

NO_LEADER = "The node knows no leader: it is starting, or cut off from the majority of its peers."

NOT_A_MEMBER = {
    "waiting": "The node is not a member of a cluster yet: run telegraft member add URL-OF-THIS-NODE --cluster URL. If "
    "another data directory of node {status.node_id} is still a member, first run telegraft member remove "
    "{status.node_id}.",
    "removed": "The node was removed from the cluster: stop it.",
    "superseded": "Another data directory has superseded this one (incarnation {status.incarnation}) as node "
    "{status.node_id}: stop this node, and see its log.",
}
"""Membership state -> why the node is not ready. Such a node cannot serve linearizable reads even if it knows a leader.
"""

NO_READS = {
    "disk-full": "The node's disk is full, so it serves only stale reads: free some disk space.",
    "catching-up": "The node has not applied the log yet: wait, and watch applied_index in /v1/status.",
    "read-timeout": "The node knows a leader, but its reads time out: check the network between the nodes in both "
    "directions, and the alarms in /v1/status.",
}


class NodeEndpoints(EndpointGroup):
    @Operation("GET", "/v1/status", is_public=True, cost=costs.FREE)
    async def status(self) -> schemas.Status:
        """Get this node's status and its view of the cluster."""
        return schemas.status(self._service.status())

    @Operation(
        "GET", "/metrics", problems=(problems.NOT_FOUND,), media_type="text/plain", is_public=True, cost=costs.LIST
    )
    async def metrics(self) -> Response:
        """Get this node's metrics in Prometheus format."""
        if self._context.metrics is None:
            raise Problem(problems.NOT_FOUND, "This server has no metrics.")
        await self._context.preloader.load(self._context.load_metrics)
        return Response(200, {"Content-Type": METRICS_MEDIA_TYPE}, self._context.metrics())

    @Operation("GET", "/livez", is_public=True, cost=costs.FREE)
    async def livez(self) -> schemas.Health:
        """Liveness check: succeeds if the process is serving requests."""
        return schemas.Health(status="alive")

    @Operation("GET", "/readyz", problems=(problems.NOT_READY,), is_public=True, cost=costs.FREE)
    async def readyz(self) -> schemas.Health:
        """Readiness check: succeeds if the node knows a leader and can serve users."""
        status = self._service.status()
        if alarm := status.alarms.get(status.refuses_reads):
            detail = f"The node is out of service: {alarm}."
            raise Problem(problems.NOT_READY, detail, members={"reason": status.refuses_reads})
        if status.membership in NOT_A_MEMBER:
            raise Problem(problems.NOT_READY, NOT_A_MEMBER[status.membership].format(status=status))
        if not status.leader_id:
            distance = status.alarms.get(LONG_ROUND_TRIP.name)
            raise Problem(problems.NOT_READY, f"The node knows no leader, and {distance}." if distance else NO_LEADER)
        if status.refuses_reads:
            raise Problem(problems.NOT_READY, NO_READS[status.refuses_reads], members={"reason": status.refuses_reads})
        return schemas.Health(status="ready")
