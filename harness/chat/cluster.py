"""Telegraft nodes under test: their config files, command lines, data directories and URLs.

Each node is the real program with a real config file, on a disk that the harness can break, and optionally with an
injected bug (``telegraft.harness.chat.node_main``).
"""

import json
import os
import ssl
import sys
import tomllib
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import tomli_w
import trio
from pydantic import ValidationError

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.links import CLIENTS, Links
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.cluster.network.proxy import Address, Link
from telegraft.harness.cluster.node import HOST, SupervisedCluster, SupervisedNode
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.runtime.processes.supervisor import Process, children_of
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.identity import IDENTITY_FILE
from telegraft.impl.storage.initialization import STATE_FILE

SEGMENT_BYTES = 16 * 1024
"""Holds a second or two of messages, so a disk that stays full for longer cannot allocate the next segment."""

ENTRIES_SUFFIX = ".entries"
"""Of the file beside a node's config file to which it copies the entries that it applies."""

GUEST_PORT = "guests"
"""Names the second route from clients to a node, for those whose requests a run does not record."""


@dataclass(eq=False)
class Node(SupervisedNode):
    """The process, addresses and files of one Telegraft node."""

    node_id: int
    http: Address
    peer: Address
    config_path: Path
    log_path: Path
    data_dir: Path
    command: list[str]
    segment_bytes: int = 0  # the size of the first log segment; 0 selects the default
    is_out_of_process: bool = False  # whether the state machine runs in a child process
    joins: bool = False  # whether a new data directory joins an existing cluster

    def __post_init__(self) -> None:
        super().__init__(
            self.node_id, self.log_path, lambda: [self.command], is_ready_line=is_ready_line, graceful=True
        )

    @property
    def process(self) -> Process | None:
        """The most recently started process."""
        return next(iter(self.processes), None)

    def prepare_for_replay(self, setup_file: Path, *, has_real_passwords: bool) -> None:
        """Make the node copy the entries that it applies, and run an hour behind for as long as a file exists."""
        self.command += ["--copy-entries", str(self.config_path.with_suffix(ENTRIES_SUFFIX).resolve())]
        self.command += ["--behind-while", str(setup_file.resolve())]
        if not has_real_passwords:
            self.command.append("--cheap-hashes")

    def harness_files(self) -> list[Path]:
        return [*super().harness_files(), self.config_path.with_suffix(ENTRIES_SUFFIX)]

    def state_machines(self) -> list[int]:
        return self.killable_children() if self.is_out_of_process else []

    def data_files(self) -> list[Path]:
        """Return the node's files, except the search index, which is not replicated and has no checksums."""
        return [path for path in self.data_dir.rglob("*") if not path.name.startswith(f"{STATE_FILE}-search")]

    def killable_children(self) -> list[int]:
        """Return the ids of the child processes that may be killed while the node runs."""
        # A node whose state machine dies during its start exits, which would count as a crash.
        if self.process is None or self.state != "up" or not self._is_ready():
            return []
        return children_of(self.process.pid)

    async def before_start(self) -> None:
        """Initialize the data directory if it is new. Raises ``NodeFailed``."""
        if not self.config_path.exists() or (self.data_dir / IDENTITY_FILE).exists():
            return
        values = tomllib.loads(self.config_path.read_text())
        segment_bytes = self.segment_bytes or DEFAULT_LIMITS.segment_bytes
        try:
            config = NodeConfig.model_validate(values, context={})  # ignores environment variables, as the node does
            await trio.to_thread.run_sync(partial(format_node, config, join=self.joins, segment_bytes=segment_bytes))
        except (ValidationError, ConfigError, StorageError) as error:
            raise NodeFailed(f"node {self.node_id}: cannot initialize the data directory: {error}") from error


class Cluster(SupervisedCluster[Node]):
    """A cluster of Telegraft nodes."""

    def __init__(self, nodes: dict[int, Node], links: Links | None = None, tls: ssl.SSLContext | None = None) -> None:
        """Pass the clients' TLS context as ``tls`` if the nodes serve HTTPS."""
        super().__init__(nodes, links)
        self.tls = tls

    def listen_addresses(self, node_id: int) -> set[Address]:
        """Return the addresses that a node binds, also in a cluster without proxies."""
        return {self.nodes[node_id].http, self.nodes[node_id].peer}

    def client_urls(self) -> dict[int, str]:
        """Return each node's client URL, which points at its proxy if the cluster has proxies."""
        if not self.links.client:
            return {node: self.direct_url(node) for node in self.nodes}
        return {node: url(address, self.tls) for node, address in self.links.client_address.items()}

    @property
    def guest_links(self) -> dict[int, Link]:
        """The proxy through which guests reach each node. Faults between clients and nodes affect it too."""
        return {node: link for (_, node, port), link in self.links.routes.items() if port == GUEST_PORT}

    def guest_url(self, node_id: int) -> str:
        return url(self.links.addresses[CLIENTS, node_id, GUEST_PORT], self.tls)

    def direct_url(self, node_id: int) -> str:
        """Return a node's own URL, bypassing its proxy."""
        return url(self.nodes[node_id].http, self.tls)


def prepare_node(
    home: Path, node_id: int, http: Address, peer: Address, config: dict[str, Any], log: Path | None = None
) -> Node:
    """Write a node's config file in ``home``, with the extra keys in ``config``, and return the node."""
    config_path = home / f"{node_id}.toml"
    data_dir = home / f"{node_id}.data"
    own = {
        "node_id": node_id,
        "data_dir": str(data_dir.resolve()),
        "http": format_address(http),
        "peer": format_address(peer),
        "trust_user_header": True,
    }
    options = own | config
    if not options["trust_user_header"]:
        del options["trust_user_header"]  # it is the default, and a benchmark's baseline may reject the key
    config_path.write_text(tomli_w.dumps(options))
    log = log or home / f"{node_id}.log"
    return Node(node_id, http, peer, config_path, log, data_dir=data_dir, command=node_command(config_path))


def prepare_direct(
    directory: Path, *, nodes: int, name: str, spares: int = 0, options: dict[str, Any] | None = None
) -> Cluster:
    """Create a cluster without proxies, with its files in ``directory``/nodes, and do not start it.

    The first ``nodes`` bootstrap the cluster and the ``spares`` join later. ``options`` go into every config file.
    """
    home = directory / "nodes"
    home.mkdir(parents=True, exist_ok=True)
    ports = free_ports(2 * (nodes + spares))
    ids = range(1, nodes + spares + 1)
    initial = range(1, nodes + 1)
    http: dict[int, Address] = {i: (HOST, ports[2 * i - 2]) for i in ids}
    peer: dict[int, Address] = {i: (HOST, ports[2 * i - 1]) for i in ids}
    members: dict[int, Node] = {}
    for i in ids:
        known = initial if i in initial else ()
        peers = {str(j): format_address(peer[j]) for j in known}
        config = {"cluster": name, "peers": peers, "peer_urls": {str(j): url(http[j], None) for j in known}}
        members[i] = prepare_node(home, i, http[i], peer[i], config | (options or {}))
    return Cluster(members)


def node_command(config_path: Path, bug: str = "", segment_bytes: int = 0, disk: Path | None = None) -> list[str]:
    """Return the command line of a node that exits with this process; ``segment_bytes=0`` selects the default.

    ``disk`` is the control file for disk faults, by default next to the config file."""
    command = [sys.executable, "-P", "-m", "telegraft.harness.chat.node_main", "--config", str(config_path.resolve())]
    command += ["--disk", str((disk or config_path.with_suffix(".disk")).resolve())]
    command += ["--end-with-parent", "--parent-id", str(os.getpid())]
    command += ["--segment-bytes", str(segment_bytes)] if segment_bytes else []
    return [*command, "--bug", bug] if bug else command


def format_address(address: Address) -> str:
    return f"{address[0]}:{address[1]}"


def url(address: Address, tls: ssl.SSLContext | None) -> str:
    return f"{'http' if tls is None else 'https'}://{format_address(address)}"


def is_ready_line(line: bytes) -> bool:
    """Return whether a line of node output is the ``ready`` log event."""
    try:
        record = json.loads(line)
    except ValueError:
        return False
    return isinstance(record, dict) and record.get("event") == "ready"
