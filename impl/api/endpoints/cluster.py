"""Cluster endpoints: membership, leadership transfer, comparison of states and snapshot download."""

import structlog

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import Fresh
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat.commands import MayBackUp
from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.application import Receive, Response, Scope, Send
from telegraft.impl.http.limits import CHANGE_TIMEOUT_S, SNAPSHOT_TIMEOUT_S
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.responses import encoded
from telegraft.impl.node.service import ClusterService, NotDone
from telegraft.impl.raft.messages import Member

log = structlog.get_logger()


class ClusterEndpoints(EndpointGroup):
    @property
    def _cluster(self) -> ClusterService:
        if self._context.cluster is None:
            raise Problem(problems.NOT_FOUND, "This server is not part of a cluster.")
        return self._context.cluster

    @Operation("GET", "/v1/cluster", problems=(problems.CHANGE_REFUSED, problems.NOT_FOUND), admin_only=True)
    async def cluster(self) -> schemas.Cluster:
        """Get the members with their health and replication progress, as seen by the leader. Works through any node."""
        return schemas.cluster(await self._cluster.cluster(timeout_s=self._request_timeout_s, confirm=True))

    @Operation(
        "GET",
        "/v1/cluster/health",
        problems=(problems.CHANGE_REFUSED, problems.NOT_DONE, problems.NOT_FOUND),
        is_public=True,
    )
    async def cluster_health(self) -> schemas.ClusterHealth:
        """Get the same with an overall `status`. Needs no token. Fails with 503 if the node reaches no leader."""
        return schemas.cluster_health(await self._cluster.cluster(timeout_s=self._request_timeout_s, confirm=True))

    @Operation("POST", "/v1/cluster/changes", problems=(problems.CHANGE_REFUSED, problems.NOT_FOUND), admin_only=True)
    async def change_cluster(self, body: schemas.ClusterChange) -> schemas.ClusterChanged:
        """Set the members and voters, provided that the current configuration is the expected one."""
        members = tuple(
            Member(member.node_id, _incarnation(member.incarnation), member.peer, member.url)
            for member in sorted(body.members, key=lambda member: member.node_id)
        )
        index = await self._cluster.reconfigure(
            body.expected_index,
            body.expected_term,
            members,
            tuple(sorted(body.voters)),
            timeout_s=CHANGE_TIMEOUT_S,
            force=body.force,
        )
        return schemas.ClusterChanged(configuration_index=index)

    @Operation("POST", "/v1/cluster/transfer", problems=(problems.CHANGE_REFUSED, problems.NOT_FOUND), admin_only=True)
    async def transfer_leadership(self, body: schemas.LeadershipTransfer) -> schemas.LeadershipTransferred:
        """Transfer leadership to another voter."""
        await self._cluster.transfer(body.target, timeout_s=CHANGE_TIMEOUT_S)
        return schemas.LeadershipTransferred(target=body.target)

    @Operation(
        "POST",
        "/v1/cluster/comparisons",
        problems=(problems.CHANGE_REFUSED, problems.NOT_FOUND),
        admin_only=True,
        cost=costs.BACKUP,
    )
    async def compare_states(self) -> schemas.StatesCompared:
        """Compare the members' states at one log index. Responds once they have read all their data."""
        view = await self._cluster.compare()
        return schemas.StatesCompared(verdict=view.verdict, index=view.index, members=view.members)

    @Operation(
        "GET",
        "/v1/cluster/snapshot",
        problems=(problems.NOT_DONE, problems.NOT_FOUND, problems.FOREIGN_PAGE),
        media_type="application/octet-stream",
        admin_only=True,
        permission=MayBackUp,
        cost=costs.BACKUP,
    )
    async def download_snapshot(self, fresh: Fresh) -> Response:
        """Download this node's latest snapshot for `telegraft restore`; with `fresh`, take a new one first.

        It needs an administrator's session, or an API token with the scope `backup`.
        """
        return _Download(self._cluster, self._context.environment.limits.backup_piece_bytes, fresh=fresh)


def _incarnation(text: str) -> int:
    number = schemas.parse_id(text)
    if number is None:
        raise problems.invalid([("members.incarnation", f"{text[:64]!r} is not a valid incarnation: see /v1/status")])
    return number


class _Download(Response):
    """Streams a snapshot file. ``Content-Length`` lets the client detect truncation."""

    def __init__(self, service: ClusterService, piece_bytes: int, *, fresh: bool) -> None:
        super().__init__(200, {"Content-Type": "application/octet-stream"})
        self._service = service
        self._piece_bytes = piece_bytes
        self._fresh = fresh

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async with self._service.backup(fresh=self._fresh, timeout_s=SNAPSHOT_TIMEOUT_S) as snapshot:
            headers = {
                "Content-Length": str(snapshot.view.size_bytes),
                header_formats.SNAPSHOT_INDEX_HEADER: str(snapshot.view.index),
                header_formats.SNAPSHOT_CONFIRMED_HEADER: "true" if snapshot.view.is_confirmed else "false",
                header_formats.CLUSTER_HEADER: snapshot.view.cluster,
            }
            # Read the first piece before sending the headers, so that a failure can still be reported as a 503.
            piece = await snapshot.read(0, self._piece_bytes)
            self.headers += encoded(headers.items())
            await self.start(send)
            if scope["method"] == "HEAD":
                await send({"type": "http.response.body", "body": b"", "more_body": False})
                return

            offset = len(piece)
            while offset < snapshot.view.size_bytes:
                await send({"type": "http.response.body", "body": piece, "more_body": True})
                try:
                    piece = await snapshot.read(offset, self._piece_bytes)
                except NotDone as error:
                    log.warning("a backup download is aborted", why=error.detail)
                    return  # the server aborts a response that is left unfinished
                offset += len(piece)
            await send({"type": "http.response.body", "body": piece, "more_body": False})
