"""The address for people who come to a run: it leads to a node that is up, whatever the faults do to the others.

Theory of operation
-------------------
A browser that asks for the page is redirected to the URL of such a node; it keeps the part of the link that names the
chat. The page then finds the other nodes by itself, and meets the faults as every client does. All other connections
are carried to such a node: ``telegraft chat`` asks it for the URLs of all nodes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from harness.chat.cluster import Cluster
from harness.cluster.proxy import CHUNK_BYTES, Begun, Link
from harness.run.node_status import Watch

PAGE: Final = b"GET / "
"""Begins the request for the page."""

REDIRECTED: Final = (
    b"HTTP/1.1 307 Temporary Redirect\r\nLocation: %b/\r\nContent-Length: 0\r\nCache-Control: no-store\r\n"
    b"Connection: close\r\n\r\n"
)

WAIT_S: Final = 0.1
"""The pause between two looks for a node that is up."""


class Entrance(Link):
    """Listens at an address of its own, which ``open`` returns."""

    def __init__(self, cluster: Cluster, observer: Watch) -> None:
        super().__init__("people", ("", 0))
        self._cluster = cluster
        self._observer = observer

    async def carry(self, near: trio.abc.HalfCloseableStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            first = bytes(await near.receive_some(CHUNK_BYTES))
            if not first.startswith(PAGE):
                await super().carry(Begun(near, first))
                return
            url = self._cluster.client_urls()[await self._reachable()]
            await near.send_all(REDIRECTED % url.encode("ascii"))
        await trio.aclose_forcefully(near)

    async def dial(self) -> trio.abc.HalfCloseableStream:
        return await trio.open_tcp_stream(*self._cluster.nodes[await self._reachable()].http)

    async def _reachable(self) -> int:
        """A node that answers and that clients can reach, if possible the leader. Waits for one."""
        while True:
            links = self._cluster.links.client
            found = [
                node
                for node, seen in self._observer.views.items()
                if seen.answers
                and self._cluster.nodes[node].state == "up"
                and all(valve.is_open for valve in links[node].valves.values())
            ]
            if found:
                leader = self._observer.leader()
                return leader if leader in found else found[0]
            await trio.sleep(WAIT_S)
