"""Lets people watch a run in the web UI: a stable address for the cluster, and a live list of the faults.

The web UI asks its node for ``faults.json``. During a run the guests' proxies answer in place of the nodes
(``Link.interceptor``). TLS runs do not display faults, because the proxies cannot decrypt traffic.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, Final

import msgspec
import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.cluster.network.direct_stream import CHUNK_BYTES
from telegraft.harness.cluster.network.proxy import Link, PrefixedStream
from telegraft.harness.run.node_status import StatusObserver

REQUEST: Final = b"GET /page/faults.json HTTP/1.1\r\n"
"""The web UI's request line. It cannot occur in a request body, because JSON escapes line breaks."""

RESPONSE: Final = (
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\nCache-Control: no-store\r\n\r\n%b"
)

MAX_FAULTS: Final = 50
"""The number of recent faults that the web UI can display."""


PAGE: Final = b"GET / "
"""The start of a request for the web UI."""

REDIRECT: Final = (
    b"HTTP/1.1 307 Temporary Redirect\r\nLocation: %b/\r\nContent-Length: 0\r\nCache-Control: no-store\r\n"
    b"Connection: close\r\n\r\n"
)

WAIT_S: Final = 0.1
"""Poll interval while waiting for a reachable node."""


class FaultFeed:
    """The most recent faults, ordered by start time."""

    def __init__(self, clock_s: Callable[[], float] = time.time) -> None:
        """``clock_s`` must return Unix time."""
        self._clock_s = clock_s
        self._faults: dict[int, dict[str, Any]] = {}
        self._unscheduled_ids = count(-1, -1)  # ids of unscheduled faults; scheduled ones are non-negative

    def note(self, index: int, what: str, *, started: bool) -> None:
        """Record that a scheduled fault has started or healed."""
        now_ms = round(self._clock_s() * 1000)
        if started:
            self._faults[index] = {"what": what, "began_ms": now_ms, "ended_ms": None}
            if len(self._faults) > MAX_FAULTS:
                del self._faults[next(iter(self._faults))]
        elif index in self._faults:
            self._faults[index]["ended_ms"] = now_ms

    def note_unscheduled(self, what: str, *, lasts: bool = False) -> None:
        """Record an unscheduled fault, which is instantaneous unless it ``lasts`` until the end of the run."""
        index = next(self._unscheduled_ids)
        self.note(index, what, started=True)
        if not lasts:
            self.note(index, what, started=False)

    def answer_to(self, request: bytes) -> bytes | None:
        """Return the HTTP response to a request for ``faults.json``, or None for any other request."""
        if not (request.startswith(REQUEST) and request.endswith(b"\r\n\r\n")):
            return None
        body = msgspec.json.encode([{"id": index, **fault} for index, fault in self._faults.items()])
        return RESPONSE % (len(body), body)


class RedirectServer(Link):
    """One address that always leads to a node that is up; ``open`` returns it.

    A browser is redirected to the node, and the web UI then finds the others itself. Other connections are proxied."""

    def __init__(self, cluster: Cluster, observer: StatusObserver) -> None:
        super().__init__("people", ("", 0))
        self._cluster = cluster
        self._observer = observer

    async def handle_connection(self, near: trio.abc.HalfCloseableStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            first = bytes(await near.receive_some(CHUNK_BYTES))
            if not first.startswith(PAGE):
                await super().handle_connection(PrefixedStream(near, first))
                return
            url = self._cluster.guest_url(await self._reachable())
            await near.send_all(REDIRECT % url.encode("ascii"))
        await trio.aclose_forcefully(near)

    async def dial(self) -> trio.abc.HalfCloseableStream:
        return await trio.open_tcp_stream(*self._cluster.nodes[await self._reachable()].http)

    async def _reachable(self) -> int:
        """Wait for a responsive node that clients can reach and return it, preferring the leader."""
        while True:
            reachable = [node for node in self._observer.views if self._is_reachable(node)]
            if reachable:
                leader = self._observer.leader()
                return leader if leader in reachable else reachable[0]
            await trio.sleep(WAIT_S)

    def _is_reachable(self, node: int) -> bool:
        if not self._observer.views[node].responsive or self._cluster.nodes[node].state != "up":
            return False
        link = self._cluster.guest_links[node]
        return all(valve.is_open for valve in link.valves.values())
