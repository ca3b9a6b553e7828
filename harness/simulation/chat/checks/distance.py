"""Checks what a cluster promises on links that stay slow, as long as no fault disturbs it.

Work succeeds within a stated number of round trips, plus the time that its bytes need on the narrowest link. No node
starts an election, and a node that stays ready serves reads.
"""

import math
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import httpx2
import trio

from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS
from telegraft.harness.simulation.chat.http_transport import INTERCEPTOR, Interceptor, Send, intercepted_by
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.api.routing import Operation
from telegraft.impl.http.limits import DOWNLOAD_BYTES_PER_S
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


class Promise(NamedTuple):
    """How long some work may take, apart from its bytes."""

    property: str
    peer_round_trips: float
    client_round_trips: float
    local_s: float
    """For disks, ticks and other waits that do not grow with the distance."""
    bytes_per_s: float = math.inf
    """The rate limit, which counts like a further link."""


MESSAGE = Promise("slow-request", 2.2, 2, 0.1)
"""A lone write or read: to the leader, and from there to a majority. The client may have to connect first."""

REQUEST = Promise("slow-request", 12, 3, 0.5)
"""Any request among others. It may take several steps, such as looking up its token, and wait for a batch."""

FIRST_REQUEST = REQUEST._replace(client_round_trips=5)
"""A new client assumes a fast link, and may give up its first attempts to connect."""

DELIVERY = Promise("slow-request", 1, 2, 0.2)
"""From the response to a message until a subscriber has it."""

MESSAGE_BESIDE_BULK = Promise("slow-request", 4, 2, 1.0)
UPLOAD = Promise("slow-upload", 24, 12, 0.5, DEFAULT_LIMITS.paced_upload_bytes_per_s)
DOWNLOAD = Promise("slow-download", 4, 4, 0.2, DOWNLOAD_BYTES_PER_S)
CATCH_UP = Promise("slow-catch-up", 14, 0, 1.5)
"""From the start of a node, which its leader has yet to dial."""

FAILOVER = Promise("stalled-leader", 30, 2, 3.0)
"""A write behind an entry that the leader cannot send. On long links, the election may take many attempts."""

TIME_FACTOR = 1.3
"""How much longer bytes may take than the link needs for them."""

BYTES_FACTOR = 1.1
"""How much more a node may be sent than it lacks."""

HEAD_BYTES = 1024
"""About the headers of a request and its response."""

UNREADY_S = 10.0
"""The time in which a node notices that its reads fail: more than twice the timeout of a request."""


@dataclass
class _Exchange:
    """One HTTP request and its response."""

    text: str
    size_bytes: int
    begin_s: float
    end_s: float = math.inf


class DistanceChecks:
    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal) -> None:
        self.peers = plan.peer_link or Link()
        self.clients = plan.client_link or Link()
        self._jitter_s = 2 * max(plan.latency_s)
        self._cluster = cluster
        self._journal = journal
        self._failing_since_s: dict[int, float] = {}  # by node, while it is ready

    def limit_s(self, promise: Promise, peer_bytes: int = 0, client_bytes: int = 0) -> float:
        """Return the time for work that sends this much between two nodes, and between a client and a node."""
        peer_s = promise.peer_round_trips * (self.peers.round_trip_s + self._jitter_s)
        handshakes = 1 if self._cluster.tls else 0
        client_s = (promise.client_round_trips + handshakes) * (self.clients.round_trip_s + self._jitter_s)
        client_bytes_per_s = min(self.clients.bytes_per_s, promise.bytes_per_s)
        bytes_s = max(peer_bytes / self.peers.bytes_per_s, client_bytes / client_bytes_per_s)
        return promise.local_s + peer_s + client_s + TIME_FACTOR * bytes_s

    def fail(self, name: str, detail: str) -> None:
        self._journal.fail(name, f"{detail} (between nodes: {self.peers}; to clients: {self.clients})")

    @contextmanager
    def within(self, promise: Promise, work: str, *, peer_bytes: int = 0, client_bytes: int = 0) -> Iterator[None]:
        """Fail the run unless the block succeeds in time."""
        limit_s = self.limit_s(promise, peer_bytes, client_bytes)
        with trio.move_on_after(limit_s) as timeout:
            try:
                yield
            except (*CLIENT_ERRORS, httpx2.HTTPError) as error:
                self.fail("distant-request-failed", f"{work} fails: {error}")
        if timeout.cancelled_caught:
            self.fail(promise.property, f"{work} takes more than {limit_s:.2f} s")

    def uploading(self, work: str, size_bytes: int) -> AbstractContextManager[None]:
        return self.within(UPLOAD, f"{work} ({size_bytes:,} bytes)", peer_bytes=size_bytes, client_bytes=size_bytes)

    def downloading(self, work: str, size_bytes: int) -> AbstractContextManager[None]:
        return self.within(DOWNLOAD, f"{work} ({size_bytes:,} bytes)", client_bytes=size_bytes)

    @contextmanager
    def timing_attempts(self) -> Iterator[None]:
        """Hold each HTTP request of the block to ``REQUEST``, and allow it no failure that a retry would hide."""
        exchanges: list[_Exchange] = []
        inner = INTERCEPTOR.get()
        assert inner is not None
        with intercepted_by(partial(self._intercept, inner, exchanges)):
            yield

        for exchange in exchanges:
            sharing = [each for each in exchanges if each.begin_s <= exchange.end_s and each.end_s >= exchange.begin_s]
            size_bytes = sum(each.size_bytes for each in sharing)
            limit_s = self.limit_s(REQUEST, 2 * size_bytes, size_bytes)  # to the leader, and then from it
            taken_s = exchange.end_s - exchange.begin_s
            if taken_s > limit_s:
                self.fail(REQUEST.property, f"{exchange.text} takes {taken_s:.2f} s instead of {limit_s:.2f}")

    async def _intercept(
        self,
        inner: Interceptor,
        exchanges: list[_Exchange],
        request: httpx2.Request,
        operation: Operation,
        path: dict[str, str],
        send: Send,
    ) -> httpx2.Response:
        size_bytes = HEAD_BYTES + int(request.headers.get("Content-Length", 0))
        exchange = _Exchange(f"{request.method} {request.url}", size_bytes, trio.current_time())
        exchanges.append(exchange)
        try:
            response = await inner(request, operation, path, send)
        finally:
            exchange.end_s = trio.current_time()

        exchange.size_bytes += response.num_bytes_downloaded
        if response.is_server_error:
            detail = shortened(response.json()["detail"], 300)
            self.fail("distant-request-failed", f"{exchange.text} gets {response.status_code}: {detail}")
        return response

    async def forbid_elections(self) -> None:
        """Until canceled, fail the run if the leader steps down or any node begins a new term."""
        leader_id = self._cluster.leader_id()
        term = self._highest_term()
        await wait_out(lambda: self._cluster.leader_id() == leader_id and self._highest_term() == term, math.inf)
        self.fail("needless-election", f"node {leader_id} loses its leadership of term {term}")

    def _highest_term(self) -> int:
        return max(node.raft.driver.core.term for node in self._cluster.nodes.values())

    def check_sent(self, work: str, sent_bytes: int, needed_bytes: int) -> None:
        if sent_bytes > BYTES_FACTOR * needed_bytes:
            self.fail("wasted-bandwidth", f"{work} takes {sent_bytes:,} bytes instead of {needed_bytes:,}")

    def check_readiness(self, node_id: int, begin_s: float, *, has_read: bool, is_ready: bool) -> None:
        """Take the outcome of a read that began at ``begin_s``, and what its node then said about itself."""
        if has_read or not is_ready:
            self._failing_since_s.pop(node_id, None)
            return

        failing_s = trio.current_time() - self._failing_since_s.setdefault(node_id, begin_s)
        if failing_s > UNREADY_S:
            detail = f"node {node_id} says that it is ready, but has served no read for {failing_s:.1f} s"
            self._journal.fail("wrong-readiness", detail)
