"""Three real nodes, controlled from the thread that drives the browser."""

import tempfile
from collections.abc import Callable
from pathlib import Path

import httpx2
import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.demo.web_access import FaultFeed
from telegraft.harness.chat.system import prepare
from telegraft.harness.cluster.network.proxy import BOTH
from telegraft.harness.cluster.network.wire import Distance, Wire
from telegraft.impl.cli.cluster.dev_cluster import node_command
from telegraft.impl.ui.web.scripts import ENTRY_POINT, bundle
from telegraft.impl.ui.web.static_files import modules, served, with_version

SCRIPT_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Type: text/javascript; charset=utf-8\r\nContent-Length: %d\r\n\r\n%b"


class Nodes:
    def __init__(self, cluster: Cluster) -> None:
        self.urls = cluster.client_urls()
        """For browsers, through proxies."""
        self.direct_urls = {node_id: cluster.direct_url(node_id) for node_id in cluster.nodes}
        self.faults = FaultFeed()
        self._cluster = cluster
        self._scripts: dict[str, str] = {}  # that are replaced, by name
        cluster.links.intercept_clients(self._answer_to)

    def replace_script(self, name: str, script: str) -> None:
        """Have the proxies serve this script in place of the nodes'. Playwright's routes would slow every request."""
        self._scripts[name] = script

    def _answer_to(self, request: bytes) -> bytes | None:
        if not (self._scripts and request.startswith(f"GET /page/{ENTRY_POINT}".encode())):
            return self.faults.answer_to(request)
        patched = bundle({**modules(), **self._scripts}, ENTRY_POINT)
        script = with_version(patched.encode(), served(ENTRY_POINT).version)
        return SCRIPT_RESPONSE % (len(script), script)

    def is_up(self, node_id: int) -> bool:
        return self._cluster.nodes[node_id].state == "up"

    def leader(self) -> int | None:
        for node_id, url in self.direct_urls.items():
            if self.is_up(node_id) and httpx2.get(f"{url}/v1/status", trust_env=False).json()["role"] == "leader":
                return node_id
        return None

    def kill(self, node_id: int) -> None:
        trio.from_thread.run(self._cluster.nodes[node_id].kill)

    def restart(self) -> None:
        """Start the nodes that are down, and wait for them."""
        trio.from_thread.run(self._cluster.start)

    def reset_connections(self) -> None:
        """Break the browsers' connections."""
        trio.from_thread.run_sync(self._cluster.links.reset_clients, self._cluster.node_ids)

    def set_distance(self, distance: Distance) -> list[Wire]:
        """Put the browsers' new connections behind one slow link, and return its two directions."""
        wires = {direction: Wire(distance) for direction in BOTH}
        for link in self._cluster.links.client.values():
            link.wires = wires
            link.interceptor = None  # it would put off the handshake until the first request
        return list(wires.values())

    def take_crashes(self) -> list[str]:
        for node in self._cluster.nodes.values():
            trio.from_thread.run_sync(node.note_crash)
        return [failure.message.text for failure in self._cluster.take_failures()]


async def run_with_nodes[T](test: Callable[[Nodes], T]) -> T:
    """Start a cluster, run a blocking test on a thread, and stop the cluster."""
    with tempfile.TemporaryDirectory() as home:
        cluster = await prepare(Path(home), nodes=3, name="page")
        for node in cluster.nodes.values():
            node.command = node_command(node.config_path)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.links.serve)
            try:
                await cluster.start()
                result = await trio.to_thread.run_sync(test, Nodes(cluster), abandon_on_cancel=True)
            finally:
                await cluster.stop()
            nursery.cancel_scope.cancel()
    return result
