"""A cluster of Telegraft under test: one operating-system process per node, started, broken and ended by the harness.

Theory of operation
-------------------
Each node is the real program with a real config file, on a disk that the harness can break and, if asked for, with a
planted bug (``harness.chat.node_main``). Its config points every peer at a proxy and tells clients of the proxies
in front of the nodes, so that all traffic but the harness's own status polls can be cut.

The output of all processes of a node, stdout and stderr, goes to one file, ``nodes/N.log``. The harness waits for the
ready line there: a file never blocks the node that writes it, as a full pipe would. Each node has its own process
group: Ctrl-C reaches only the harness, which then ends the nodes in order. Each node asks the kernel to kill it when
the harness ends, so none outlives the harness, not even a paused one.

What holds for the nodes of any system is in ``harness.cluster.node``.
"""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import tomli_w
import trio

from harness.chat.tls import Encryption
from harness.cluster.child_processes import children_of
from harness.cluster.disk_control import DiskControl
from harness.cluster.links import Links
from harness.cluster.node import HOST, POLL_S, AnyCluster, AnyNode, NodeFailed, NodeState
from harness.cluster.ports import free_ports
from harness.cluster.proxy import Address
from harness.run.machine_load import TimeLimit
from impl.chat.out_of_process.server import address_of
from impl.cli.init import format_node
from impl.runtime.config import load_config
from impl.storage.identity import IDENTITY_FILE
from impl.storage.initialization import STATE_FILE
from model_checks.mutants.demo_bugs import AFTER_SNAPSHOTS

READY_TIMEOUT_S = 60.0
"""From exec to ready: a second when idle, half a minute when three Pythons start on two cores that others keep busy."""

SEGMENT_BYTES = 16 * 1024
"""A segment holds the messages of a second or two. A disk that is full for longer has no room for the next one."""

OPTIONS: dict[str, Any] = {"snapshot_entries": 300, "keep_entries": 50}
"""Snapshots within seconds, and little log kept, so that a node which was away needs one. Not with most planted bugs:
some need the log from its beginning."""

SOCKET_PATH_BYTES = 100
"""The longest path of a socket that all systems take."""


@dataclass
class Node(AnyNode):
    """One node: its addresses, its files and its current process."""

    node_id: int
    http: Address
    peer: Address
    config_path: Path
    log_path: Path
    data_dir: Path
    command: list[str]
    state: NodeState = "down"
    process: subprocess.Popen[bytes] | None = None
    crashed: str = ""  # why it ended by itself since the last start, or empty
    disorders: list[str] = field(default_factory=list)  # in words, of all its processes; see ``take_disorders``
    starts: int = 0
    segment_bytes: int = 0  # of the first segment of a founder's log; 0: the default
    is_apart: bool = False  # whether its state machine has a process of its own
    joins: bool = False  # whether its directory, when it is made, is that of a node that joins a group
    move_on_after: TimeLimit = trio.move_on_after  # applies the time limits of this module
    _log_offset: int = field(default=0, repr=False)

    def __post_init__(self) -> None:
        self.disk = DiskControl(disk_control_path(self.config_path))

    @property
    def processes(self) -> Sequence[subprocess.Popen[bytes]]:
        return () if self.process is None else (self.process,)

    def state_machines(self) -> list[int]:
        return children_of(self.process.pid) if self.is_apart and self.state == "up" and self.process else []

    async def start(self) -> None:
        """Start the process and wait until it says it is ready. Raises ``NodeFailed``."""
        if self.state != "down":
            return
        self.log_path.touch()
        await self._format()
        self._log_offset = self.log_path.stat().st_size
        with self.log_path.open("ab") as log:
            # Not trio's open_process: it forks in a worker thread, and "parent" in --end-with-parent is the forking
            # *thread*, which ends after some idle seconds.
            self.process = subprocess.Popen(  # noqa: ASYNC220
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
                env=node_environment(),
            )
        self.starts += 1
        self.crashed = ""
        self.state = "up"
        with self.move_on_after(READY_TIMEOUT_S) as scope:
            await self._wait_ready()
        if scope.cancelled_caught:
            await self.kill()
            raise NodeFailed(
                f"node {self.node_id} was not ready after {READY_TIMEOUT_S:g} s; its log ends:\n{self.log_tail()}"
            )

    async def _format(self) -> None:
        """Make the data directory ready, if that has not been done. Raises ``NodeFailed``."""
        if not self.config_path.exists() or (self.data_dir / IDENTITY_FILE).exists():
            return
        if self.segment_bytes and not self.joins:
            await trio.to_thread.run_sync(format_founder, self.config_path, self.segment_bytes)
            return
        command = [sys.executable, "-P", "-m", "impl.cli.app", "init", "--config", str(self.config_path.resolve())]
        command += ["--join"] if self.joins else []
        done = await trio.run_process(
            command, capture_stdout=True, capture_stderr=True, check=False, env=node_environment()
        )
        if done.returncode != 0:
            said = (done.stdout + done.stderr).decode(errors="replace").strip()
            raise NodeFailed(f"node {self.node_id}: its data directory cannot be made ready: {said}")

    async def _wait_ready(self) -> None:
        while self.state != "down" and not self._said_ready():  # down: a kill overtook the start
            self.note_crash()
            await trio.sleep(POLL_S)
        if self.crashed:
            raise NodeFailed(self.crashed)

    def _said_ready(self) -> bool:
        with self.log_path.open("rb") as log:
            log.seek(self._log_offset)
            lines = log.read().splitlines(keepends=True)
        return any(line.endswith(b"\n") and is_ready_line(line) for line in lines)


class Cluster(AnyCluster[Node]):
    """Nodes of Telegraft."""

    def __init__(self, nodes: dict[int, Node], links: Links, tls: ssl.SSLContext | None = None) -> None:
        """``tls`` is that of clients, if the nodes speak it."""
        super().__init__(nodes, links)
        self.tls = tls

    def client_urls(self) -> dict[int, str]:
        """The URLs for clients: those of the proxies in front of the nodes."""
        return {node: url(address, self.tls) for node, address in self.links.client_address.items()}

    def direct_url(self, node_id: int) -> str:
        """The URL of a node itself, past its proxy."""
        return url(self.nodes[node_id].http, self.tls)


async def prepare(
    directory: Path,
    *,
    nodes: int,
    name: str,
    bug: str = "",
    traces: Path | None = None,
    options: dict[str, Any] | None = None,
    secured: bool = False,
    apart: int = 0,
) -> Cluster:
    """Choose ports, open the proxies and write the config files below ``directory``/nodes. Nothing is started yet.

    ``traces``: the folder in which each node N writes down its steps, as node-N.jsonl; None: nowhere. ``options`` are
    further keys that all config files have. ``secured`` nodes speak TLS with each other and with clients. ``apart`` is
    the node whose state machine has a process of its own, 0 for none. No node has one if the path of the folder is too
    long for a socket.
    """
    home = directory / "nodes"
    home.mkdir(parents=True, exist_ok=True)
    ports = free_ports(2 * nodes)
    ids = range(1, nodes + 1)
    http = {i: (HOST, ports[2 * i - 2]) for i in ids}
    peer = {i: (HOST, ports[2 * i - 1]) for i in ids}
    links = Links(peer, http)
    await links.open()
    encryption = Encryption(home / "certificates", name) if secured else None
    tls = None if encryption is None else encryption.of_clients()
    members: dict[int, Node] = {}
    for i in ids:
        # The node itself has its real addresses, everybody else is reached through proxies.
        config: dict[str, Any] = {
            "cluster": name,
            "peers": {str(j): text(peer[j] if j == i else links.peer_address[i, j]) for j in ids},
            "peer_urls": {str(j): url(links.client_address[j], tls) for j in ids},
            **(OPTIONS if bug in ("", AFTER_SNAPSHOTS) else {}),
            **(options or {}),
            **({} if encryption is None else encryption.options_of(i)),
        }
        if traces is not None:
            config["trace_file"] = str((traces / f"node-{i}.jsonl").resolve())
        socket_path = address_of(home.resolve() / f"{i}.data" / STATE_FILE)
        is_apart = i == apart and len(os.fsencode(socket_path)) <= SOCKET_PATH_BYTES
        if is_apart:
            config["chat_process"] = "child"
        members[i] = prepare_node(home, i, http[i], peer[i], config, bug, SEGMENT_BYTES)
        members[i].is_apart = is_apart
    return Cluster(members, links, tls)


def prepare_node(
    home: Path, node_id: int, http: Address, peer: Address, config: dict[str, Any], bug: str, segment_bytes: int = 0
) -> Node:
    """Write the config file of a node; ``config`` has the keys that do not follow from the other arguments."""
    config_path, data_dir = home / f"{node_id}.toml", home / f"{node_id}.data"
    own = {"node_id": node_id, "data_dir": str(data_dir.resolve()), "http": text(http), "peer": text(peer)}
    config_path.write_text(tomli_w.dumps(own | config))
    return Node(
        node_id=node_id,
        http=http,
        peer=peer,
        config_path=config_path,
        log_path=home / f"{node_id}.log",
        data_dir=data_dir,
        command=node_command(config_path, bug, segment_bytes),
        segment_bytes=segment_bytes,
    )


def node_command(config_path: Path, bug: str, segment_bytes: int = 0) -> list[str]:
    """The command line of a node that ends with this process; ``segment_bytes`` 0: the default."""
    command = [sys.executable, "-P", "-m", "harness.chat.node_main", "--config", str(config_path.resolve())]
    command += ["--disk", str(disk_control_path(config_path).resolve())]
    command += ["--end-with-parent", "--parent-id", str(os.getpid())]
    command += ["--segment-bytes", str(segment_bytes)] if segment_bytes else []
    return [*command, "--bug", bug] if bug else command


def format_founder(config_path: Path, segment_bytes: int) -> None:
    """Do what ``telegraft init`` does for a founding member, with another size of the log's first segment."""
    format_node(load_config(config_path), join=False, segment_bytes=segment_bytes)


def disk_control_path(config_path: Path) -> Path:
    """The control file of a node's disk, beside its configuration; see ``harness.chat.faulty_disk``."""
    return config_path.with_suffix(".disk")


def node_environment() -> dict[str, str]:
    """This process's environment without the variables that would override the config files."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("TELEGRAFT_")}
    return {**kept, "PYTHONUNBUFFERED": "1"}


def text(address: Address) -> str:
    return f"{address[0]}:{address[1]}"


def url(address: Address, tls: ssl.SSLContext | None) -> str:
    """The URL of a node at this address; ``tls`` is None for nodes that do not speak it."""
    return f"{'http' if tls is None else 'https'}://{text(address)}"


def is_ready_line(line: bytes) -> bool:
    """Whether a line of a node's output says that it serves."""
    if not line.startswith(b"{"):
        return False
    try:
        record = json.loads(line)
    except ValueError:
        return False
    return isinstance(record, dict) and record.get("event") == "ready"
