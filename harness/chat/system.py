"""Telegraft as a ``System``: how its nodes are configured and started, and its optional capabilities.

Every run with proxies builds its cluster from this class. ``--system chat`` uses the generic workloads, with one chat
per key and one message per value: a register is the newest message of its chat, and a set is all of them. Without
``--system``, the chat's own workload and oracle are used (``telegraft.harness.chat.clients``).
"""

import os
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from string import punctuation
from typing import Any, ClassVar, cast
from urllib.parse import quote

import httpx2
import trio

from telegraft.harness.chat.cluster import (
    GUEST_PORT,
    SEGMENT_BYTES,
    Cluster,
    Node,
    format_address,
    node_command,
    prepare_node,
)
from telegraft.harness.cluster.network.links import CLIENTS, Links
from telegraft.harness.systems.clusters.system_cluster import prepare as prepare_system
from telegraft.harness.systems.http_pool import HttpPool
from telegraft.harness.systems.system import HOST, Capabilities, NotDone, Site, System
from telegraft.impl.chat.out_of_process.server import address_of
from telegraft.impl.client import errors
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.async_exchange import AsyncHttp
from telegraft.impl.client.http.connections import decode_status
from telegraft.impl.client.http.exchange import HttpRequest, HttpResponse
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.node.service import Consistency, NodeStatus
from telegraft.impl.storage.initialization import STATE_FILE
from telegraft.model_checks.mutants.demo_bug_names import AFTER_SNAPSHOTS
lazy from telegraft.impl.cli.certificates import Authority

STATUS_TIMEOUT_S = 0.5
ATTEMPT_TIMEOUT_S = 1.0
TIMEOUT_S = 2.0

MESSAGE = "text"
"""The kind of user-written messages; a chat's log also records its creation."""


OPTIONS: dict[str, Any] = {"snapshot_entries": 300, "keep_entries": 50}
"""Frequent snapshots and a short log, so that a lagging node needs a snapshot. Not used with most injected bugs,
because some need the full log."""

SOCKET_PATH_BYTES = 100
"""The longest Unix socket path that is portable."""


@dataclass(frozen=True)
class NodeSettings:
    """The settings of a run that go into the nodes' config files and command lines."""

    cluster: str = "tested"
    bug: str = ""  # an injected bug
    options: Mapping[str, Any] = field(default_factory=dict)  # further keys of every config file
    secured: bool = False  # TLS for peers and clients
    out_of_process_node: int = 0  # the node whose state machine runs in a child process, if its socket path fits
    folder_per_node: bool = True  # whether the config file and data are in ``nodes/N/`` or directly in ``nodes/``


class PooledHttp(AsyncHttp):
    """Sends plain requests through an ``HttpPool``, so that the harness can load the nodes harder."""

    def __init__(self, transport: httpx2.AsyncBaseTransport | None, tls: ssl.SSLContext | None) -> None:
        super().__init__(transport, tls)
        self._pool = HttpPool()

    async def send(self, request: HttpRequest) -> HttpResponse:
        if request.is_streamed or not request.url.startswith("http://"):
            return await super().send(request)
        response = await self._pool.request(
            request.method,
            request.url,
            quote(request.path, safe=punctuation),
            request.headers,
            request.body,
            deadline=request.timer.deadline,
            connect_timeout_s=request.timer.connect_timeout_s,
        )
        return HttpResponse(response.status, response.headers, response.body)

    async def aclose(self) -> None:
        self._pool.close()
        await super().aclose()


class PooledClient(Client):
    """The client of the generic workloads. The chat's own workload tests the unmodified ``Client``."""

    @staticmethod
    def _http_factory(
        transport: httpx2.AsyncBaseTransport | None, tls: ssl.SSLContext | None
    ) -> Callable[[], PooledHttp]:
        return lambda: PooledHttp(transport, tls)


class Chat(System):
    """The adapter through which the harness configures, starts and calls Telegraft."""

    name = "chat"
    ports = ("http", "peer")
    models = ("register", "set")
    options: ClassVar[Mapping[str, str]] = {"stale-reads": "read from the local state of any node, which may be stale"}
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "stale-reads": "invalid"}
    max_value_bytes = 1024  # a read of a set fetches all its values
    capabilities = Capabilities(disk_faults=True, traces=True)

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._consistency: Consistency = "stale" if self.is_on("stale-reads") else "linearizable"
        self.settings = NodeSettings()
        self.tls: ssl.SSLContext | None = None  # for clients, once secured nodes are configured
        self._user = 0
        self._chats: dict[str, int] = {}  # by key

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        config_path = self._home(site) / f"{site.node}.toml"
        return [node_command(config_path, self.settings.bug, SEGMENT_BYTES, site.disk_control)]

    def _home(self, site: Site) -> Path:
        """Return the folder that contains the node's config file and data directory."""
        return site.directory if self.settings.folder_per_node else site.directory.parent

    def supervised_node(self, site: Site) -> Node:
        """Write the node's config file, in which every other node is reached through a proxy."""
        settings = self.settings
        home = self._home(site)
        home.mkdir(exist_ok=True)
        data_dir = home / f"{site.node}.data"
        if not settings.folder_per_node:
            site.directory = data_dir
        scheme = "https" if settings.secured else "http"

        def peer_port(other: Site) -> int:
            return site.bind["peer"] if other is site else site.peer_proxies.get(other.node) or other.advertise["peer"]

        config: dict[str, Any] = {
            "cluster": settings.cluster,
            "peers": {str(j): format_address((HOST, peer_port(other))) for j, other in site.sites.items()},
            "peer_urls": {str(j): _url(other.advertise, scheme) for j, other in site.sites.items()},
        }
        if settings.bug in ("", AFTER_SNAPSHOTS):
            config |= OPTIONS
        config |= settings.options
        if settings.secured:
            config |= self._certify(site.node, site.directory.parent / "certificates")

        if site.trace is not None:
            config["trace_file"] = str(site.trace)
        socket_path = os.fsencode(address_of(data_dir / STATE_FILE))
        is_out_of_process = site.node == settings.out_of_process_node and len(socket_path) <= SOCKET_PATH_BYTES
        if is_out_of_process:
            config["chat_process"] = "child"
        http = (HOST, site.bind["http"])
        peer = (HOST, site.bind["peer"])
        node = prepare_node(home, site.node, http, peer, config, site.log)
        node.segment_bytes = SEGMENT_BYTES
        node.command = list(self.commands(site)[0])
        node.is_out_of_process = is_out_of_process
        return node

    def _certify(self, node_id: int, folder: Path) -> dict[str, str]:
        """Issue the node's certificate and return its TLS config keys.

        A certificate names no port, so it is valid behind the proxies and after a restart on other ports."""
        authority = Authority(folder, self.settings.cluster)
        if not authority.file_of(node_id).exists():
            authority.certify(node_id, [])
        self.tls = ssl.create_default_context(cafile=authority.file)
        own = str(authority.file_of(node_id).resolve())
        return {"peer_certificate": own, "peer_ca": str(authority.file.resolve()), "http_certificate": own}

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        statuses = await self._statuses(sites)
        return len(statuses) == len(sites) and len({status.leader_id for status in statuses} - {0}) == 1

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        leading = {status.term: status.node_id for status in await self._statuses(sites) if status.role == "leader"}
        return leading[max(leading)] if leading else None

    async def _statuses(self, sites: Mapping[int, Site]) -> list[NodeStatus]:
        """Return the status of each node that responds."""
        statuses = []
        with closing(HttpPool()) as pool:
            for site in sites.values():
                deadline = trio.current_time() + STATUS_TIMEOUT_S
                with suppress(httpx2.RequestError, ValueError):
                    response = await pool.request("GET", _url(site.bind), "/v1/status", {}, None, deadline=deadline)
                    statuses.append(decode_status(response.body))
        return statuses

    async def set_up(self, sites: Mapping[int, Site]) -> None:
        async with Client([_url(site.bind) for site in sites.values()]) as client:
            self._user = (await client.create_user("tester")).user_id
        self._chats.clear()

    async def connect(self, site: Site) -> Client:
        client = PooledClient(
            {site.node: _url(site.advertise)},
            user_id=self._user,
            timeout_s=TIMEOUT_S,
            attempt_timeout_s=ATTEMPT_TIMEOUT_S,
        )
        try:
            await client.status()
        except BaseException:
            await client.aclose()
            raise
        return client

    async def close(self, connection: Client) -> None:
        await connection.aclose()

    async def ask(self, connection: Client, f: str, key: str, value: Any) -> Any:
        try:
            chat = await self._chat(connection, key)
            if f != "read":
                await connection.send(chat, self.pad(value))
                return None
            if self.model == "set":
                return await self._all_values(connection, chat)
            newest = await connection.read(chat, before=ID_MAX, limit=1, consistency=self._consistency)
        except errors.NotDone as error:
            raise NotDone(f"{error.reason}: {error}") from error
        return next((int(self.unpad(message.text)) for message in newest.items if message.kind == MESSAGE), None)

    async def _chat(self, client: Client, key: str) -> int:
        """Return the chat for a key, creating it if needed. A shared transaction id makes concurrent creation safe."""
        if key not in self._chats:
            try:
                self._chats[key] = (await client.create_chat(key, txn_id=f"chat-{key}")).chat_id
            except errors.OutcomeUnknown as error:
                raise NotDone(f"the chat may not exist yet: {error}") from error
        return self._chats[key]

    async def _all_values(self, client: Client, chat: int) -> list[int]:
        """Return the values of all messages. The log is append-only, so paging is equivalent to one read at the time of
        the last page."""
        values: list[int] = []
        after = 0
        while True:
            page = await client.read(chat, after=after, limit=PAGE_MAX_ITEMS, consistency=self._consistency)
            values += [int(self.unpad(message.text)) for message in page.items if message.kind == MESSAGE]
            if len(page.items) < PAGE_MAX_ITEMS:
                return values
            after = page.items[-1].seq

    def version(self) -> str:
        return metadata.version("telegraft")


def _url(ports: Mapping[str, int], scheme: str = "http") -> str:
    return f"{scheme}://{HOST}:{ports['http']}"


async def prepare(
    directory: Path,
    *,
    nodes: int,
    name: str,
    bug: str = "",
    options: Mapping[str, Any] | None = None,
    secured: bool = False,
    out_of_process_node: int = 0,
    has_guests: bool = False,
    **instruments: Any,
) -> Cluster:
    """Create a Telegraft cluster with dedicated proxies, without starting it.

    With ``has_guests``, each node gets a second proxy for clients, and advertises only that one. So a web UI or a
    terminal that learns the nodes from each other stays at the guests' addresses. Other clients get ``client_urls``.

    See ``NodeSettings`` for the other arguments; ``instruments`` are passed to
    ``telegraft.harness.systems.clusters.system_cluster.prepare``."""
    options = dict(options or {})
    guests = Links({(CLIENTS, node, GUEST_PORT): (HOST, 0) for node in range(1, nodes + 1) if has_guests})
    await guests.open()
    if has_guests:
        scheme = "https" if secured else "http"
        options["peer_urls"] = {str(j): f"{scheme}://{format_address(at)}" for j, at in guests.client_address.items()}

    system = Chat()
    system.settings = NodeSettings(name, bug, options, secured, out_of_process_node, folder_per_node=False)
    cluster = await prepare_system(system, directory, nodes, dedicated_proxies=True, **instruments)
    for node, link in guests.client.items():
        link.target = cluster.links.client[node].target
    cluster.links.routes |= guests.routes
    cluster.links.addresses |= guests.addresses
    return Cluster(cast("dict[int, Node]", cluster.nodes), cluster.links, system.tls)
