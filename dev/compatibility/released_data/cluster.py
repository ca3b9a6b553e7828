"""Runs three chat nodes of any release, in directories that hold no path of this machine."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import tomli_w

from telegraft.harness.cluster.network.ports import free_ports

NODES = (1, 2, 3)
PLUGIN = Path(__file__).resolve().parents[3] / "docs" / "examples" / "kv.py"
TIMEOUT_S = 120
POLL_S = 0.2

CLOCK_FILE = "clock"
CLOCK_NOTICE_S = 5
"""The time in which the nodes agree that their clocks have changed."""

LAUNCHER = """
import os, sys, time

format_number = int(sys.argv.pop(1))
clock_file = sys.argv.pop(1)
true_ns = time.time_ns
time.time_ns = lambda: true_ns() - os.path.getsize(clock_file) * 60 * 10**9
if format_number >= 10:
    from telegraft.impl.node.disk import eraser

    eraser.FIRST_ERASURE_S = 0
elif format_number >= 8:
    from telegraft.impl.chat.node import maintenance

    maintenance.FIRST_ERASURE_S = 0

from telegraft.impl.__main__ import main

main()
"""
"""The ``telegraft`` command. It scrubs its database at once, and its clock is a minute slow per byte of a file."""


@dataclass
class NodeProcess:
    command: list[str]
    home: Path
    environment: dict[str, str]
    _process: subprocess.Popen[bytes] | None = None

    def start(self, *options: str) -> None:
        self._process = subprocess.Popen([*self.command, *options], cwd=self.home, env=self.environment)

    def stop(self) -> None:
        if self._process is not None:
            self._process.terminate()
            self._process.wait()


@dataclass(frozen=True)
class Cluster:
    format: int
    urls: dict[int, str]
    folder: Path
    http: httpx2.Client
    processes: dict[int, NodeProcess]

    @contextmanager
    def stopped(self, node_id: int) -> Iterator[Path]:
        """Stop a node and yield its data directory. Afterward, start it and wait until it is ready."""
        process = self.processes[node_id]
        process.stop()
        yield process.home / "data"
        process.start()
        self.request(node_id, "GET", "/readyz")

    def set_clocks_back(self) -> None:
        """Make the cluster correct the time of its log."""
        with self.folder.with_name(CLOCK_FILE).open("ab") as file:
            file.write(b"-")
        time.sleep(CLOCK_NOTICE_S)

    def request(self, node_id: int, method: str, path: str, **arguments: Any) -> httpx2.Response:
        """Send a request, and repeat it for as long as it has no effect."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(httpx2.ConnectError):
                response = self.http.request(method, self.urls[node_id] + path, **arguments)
                if response.status_code not in (429, 503):
                    return response
            time.sleep(POLL_S)
        raise TimeoutError(f"node {node_id} does not serve {method} {path}")


@contextmanager
def running_cluster(python: Path, format_number: int, folder: Path) -> Iterator[Cluster]:
    """Bootstrap a cluster in ``folder``, and stop it in order at the end."""
    addresses = iter(f"127.0.0.1:{port}" for port in free_ports(2 * len(NODES)))
    clients = {node_id: next(addresses) for node_id in NODES}
    peers = {str(node_id): next(addresses) for node_id in NODES}
    clock_file = folder.with_name(CLOCK_FILE)
    clock_file.touch()

    command = [str(python), "-P", "-c", LAUNCHER, str(format_number), str(clock_file)]
    environment = os.environ | {"TELEGRAFT_STATE_MACHINE": str(PLUGIN)}
    if format_number >= 9:
        key_file = str(folder.with_name("push.key"))
        subprocess.run([*command, "push-key", key_file], cwd=folder.parent, check=True, timeout=TIMEOUT_S)
        environment["TELEGRAFT_PUSH_KEY_FILE"] = key_file
        environment["TELEGRAFT_PUSH_CONTACT"] = "mailto:ops@example.org"
        environment["TELEGRAFT_PUSH_HOSTS"] = json.dumps([f"http://{clients[1]}"])

    command += ["node", "--config", "node.toml"]
    processes = {node_id: NodeProcess(command, folder / f"node-{node_id}", environment) for node_id in NODES}
    with ExitStack() as stack:
        for node_id, process in processes.items():
            process.home.mkdir(parents=True)
            config = {
                "cluster": "released",
                "node_id": node_id,
                "data_dir": "data",
                "http": clients[node_id],
                "peer": peers[str(node_id)],
                "peers": peers,
            }
            if format_number >= 12:
                config["trust_user_header"] = True
            (process.home / "node.toml").write_text(tomli_w.dumps(config), encoding="utf-8")
            process.start("--bootstrap")
            stack.callback(process.stop)

        urls = {node_id: f"http://{address}" for node_id, address in clients.items()}
        http = stack.enter_context(httpx2.Client(timeout=TIMEOUT_S, trust_env=False))
        cluster = Cluster(format_number, urls, folder, http, processes)
        for node_id in NODES:
            cluster.request(node_id, "GET", "/readyz")
        yield cluster
