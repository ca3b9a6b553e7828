"""Tests the embedded counter under faults: telegraft harness run --system docs/examples/embedded_counter_system.py

The counter is checked as a set: each element gets its own bit, and adding the element adds that power of two. A lost
command leaves its bit clear, and so does a command that is applied twice. Every tenth is sent twice on purpose.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

import trio
from telegraft.harness.systems import Client, NotDone, Request, Site, System, Workload

HOST = "127.0.0.1"
KEYS = "abcd"
SERVER = Path(__file__).with_name("embedded_counter_server.py")


async def call(stream: trio.SocketStream, request: dict[str, Any]) -> Any:
    await stream.send_all(json.dumps(request).encode() + b"\n")
    line = b""
    while not line.endswith(b"\n"):
        if not (data := await stream.receive_some()):
            raise ConnectionError("the node closed the connection")
        line += data
    response = json.loads(line)
    if "not_done" in response:
        raise NotDone(response["not_done"])
    if "unknown" in response:
        raise TimeoutError(response["unknown"])
    return response["ok"]


class WatchedSets(Workload):
    """Adds elements, while one client on each node keeps reading, even if that node is cut off."""

    operations = ("read", "add")
    model = "set"

    def generate(self, client: Client) -> Request:
        return self.update_request(client, client.rng.choice(KEYS))

    def watch(self, client: Client) -> Request:
        return self.read_request(client.rng.choice(KEYS))

    def read_request(self, key: str) -> Request:
        return Request("read", key)

    def update_request(self, client: Client, key: str) -> Request:
        return Request("add", key, client.unique())


class EmbeddedCounter(System):
    name = "embedded counter"
    models = ("set",)
    options: ClassVar[Mapping[str, str]] = {
        "stale-reads": "bug: read the local state without consulting the leader",
        "no-request-ids": "bug: retry commands without a request id",
    }
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "stale-reads": "invalid", "no-request-ids": "invalid"}

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self.elements: list[tuple[str, int]] = []  # the key and the value of each bit

    def workload(self) -> Workload:
        return WatchedSets()

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        settings = {
            "port": site.bind["client"],
            "node_id": site.node,
            "peer": f"{HOST}:{site.bind['peer']}",
            "peers": {node: f"{HOST}:{other.advertise['peer']}" for node, other in site.sites.items()},
            "data_dir": str(site.directory / "data"),
            "snapshot_entries": 200,  # so that restarted nodes recover from snapshots
            "keep_entries": 20,
        }
        return [[sys.executable, str(SERVER), json.dumps(settings)]]

    async def leaders(self, sites: Mapping[int, Site]) -> dict[int, list[int]]:
        """Return the term and the leader according to each node that responds."""
        found = {}
        for node, site in sites.items():
            with trio.move_on_after(0.5), suppress(OSError, trio.BrokenResourceError):
                async with await trio.open_tcp_stream(HOST, site.bind["client"]) as stream:
                    found[node] = await call(stream, {})
        return found

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        leaders = [leader for _, leader in (await self.leaders(sites)).values()]
        return len(leaders) == len(sites) and len(set(leaders)) == 1 and leaders[0] != 0

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        return max((await self.leaders(sites)).values(), default=[0, 0])[1] or None

    async def connect(self, site: Site) -> trio.SocketStream:
        return await trio.open_tcp_stream(HOST, site.advertise["client"])

    async def close(self, connection: trio.SocketStream) -> None:
        await connection.aclose()

    async def ask(self, connection: trio.SocketStream, f: str, key: str, value: Any) -> Any:
        if f == "read":
            count = int(await call(connection, {"read": "stale" if self.is_on("stale-reads") else "linearizable"}), 16)
            return [value for bit, (owner, value) in enumerate(self.elements) if owner == key and count >> bit & 1]
        bit = len(self.elements)
        self.elements.append((key, value))
        command = {"add": bit, "id": None if self.is_on("no-request-ids") else str(bit)}
        await call(connection, command)
        if bit % 10 == 0:
            with suppress(NotDone):
                await call(connection, command)
        return None
