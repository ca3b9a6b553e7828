"""``telegraft cluster up`` with real processes: manual kills and operator mistakes."""

from __future__ import annotations

import json
import os
import re
import signal
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from harness.cluster.ports import is_free
from impl.cli.dev_cluster import node_command
from impl.raft.messages import NodeId

PATIENCE_S = 240.0
"""For anything a busy machine takes its time for."""


def contiguous_ports(count: int) -> int:
    """The first of ``count`` free ports in a row, below those that the kernel hands out."""
    for first in range(21_000 + os.getpid() % 500 * 10, 32_000, count):
        if all(is_free(port, "127.0.0.1") for port in range(first, first + count)):
            return first
    raise AssertionError("no free ports in a row")


class Cluster:
    """A running ``cluster up``, its output, and calls to its API."""

    def __init__(self, folder: Path, *, tls: bool = False) -> None:
        self.folder = folder
        self.scheme = "https" if tls else "http"
        self.ca = folder / "cluster" / "certs" / "ca.pem"
        self.first = contiguous_ports(6)
        self.output = folder / "up.log"

    @contextmanager
    def up(self, *options: str) -> Iterator[None]:
        command = [sys.executable, "-P", "-m", "impl.cli.app", "cluster", "up", "--nodes", "3", *options]
        command += ["--http-port", str(self.first), "--peer-port", str(self.first + 3)]
        self.output.write_text("")
        with self.output.open("ab") as output:
            process = subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output)
        try:
            self.wait(lambda: len(self.pids()) == 3 and self.leader())
            yield
        finally:
            process.terminate()
            process.wait(PATIENCE_S)

    def pids(self) -> dict[NodeId, int]:
        """Of the newest process of each node."""
        found = re.findall(r"^node (\d) .* pid (\d+)$", self.output.read_text(), re.MULTILINE)
        return {int(node): int(pid) for node, pid in found}

    def call(self, node: NodeId, method: str, path: str, body: Any = None, user: str = "") -> Any:
        data = None if body is None else json.dumps(body).encode()
        url = f"{self.url(node)}{path}"
        request = urllib.request.Request(url, data, {"Telegraft-User": user} if user else {}, method=method)
        tls = ssl.create_default_context(cafile=self.ca) if self.scheme == "https" else None
        with urllib.request.urlopen(request, timeout=10, context=tls) as answer:
            return json.load(answer)

    def url(self, node: NodeId) -> str:
        return f"{self.scheme}://127.0.0.1:{self.first + node - 1}"

    def leader(self) -> NodeId:
        """The leader that some node knows, or 0."""
        for node in (1, 2, 3):
            try:
                leader = int(self.call(node, "GET", "/v1/status")["leader_id"])
            except urllib.error.HTTPError as error:
                error.close()
                continue
            except OSError:
                continue
            if leader:
                return leader
        return 0

    def persist(self, node: NodeId, method: str, path: str, body: Any = None, user: str = "") -> Any:
        """A call that is repeated until it succeeds, as a client does."""
        return self.wait(lambda: self.call(node, method, path, body, user))

    def wait(self, attempt: Any) -> Any:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                if result := attempt():
                    return result
            except urllib.error.HTTPError as error:
                error.close()
                if error.code < 500:
                    raise
            except OSError:
                pass  # nobody listens there now
            assert time.monotonic() < deadline, self.output.read_text()
            time.sleep(0.05)


class Killed(NamedTuple):
    """A cluster whose nodes were all killed, and the responses that clients had received."""

    cluster: Cluster
    user: str
    chat: str
    acknowledged: dict[int, int]  # the number of a message -> its place in the chat


@pytest.fixture(scope="module")
def killed(tmp_path_factory: pytest.TempPathFactory) -> Killed:
    """First the leader, then the others, with ``kill -9``."""
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    with cluster.up("--no-restart"):
        user = cluster.persist(1, "POST", "/v1/users", {"username": "bob"})["user_id"]
        chat = cluster.persist(2, "POST", "/v1/chats", {"name": "milk"}, user)["chat_id"]

        def send(node: NodeId, number: int) -> int:
            path = f"/v1/chats/{chat}/messages/txn-{number}"
            return int(cluster.persist(node, "PUT", path, {"text": f"message {number}"}, user)["seq"])

        acknowledged = {number: send(1 + number % 3, number) for number in range(10)}
        leader = cluster.leader()
        os.kill(cluster.pids()[leader], signal.SIGKILL)
        survivor = 1 + leader % 3
        acknowledged |= {number: send(survivor, number) for number in range(10, 20)}
        for node, pid in cluster.pids().items():
            if node != leader:
                os.kill(pid, signal.SIGKILL)
    return Killed(cluster, user, chat, acknowledged)


@pytest.fixture(scope="module")
def running(killed: Killed) -> Iterator[Cluster]:
    """Its nodes, started again, for several tests. The last of them takes a node away."""
    with killed.cluster.up():
        yield killed.cluster


def test_acknowledged_messages_survive_kill_9_of_the_leader_and_of_all(killed: Killed, running: Cluster) -> None:
    for node in (1, 2, 3):
        page = running.persist(node, "GET", f"/v1/chats/{killed.chat}/messages?after=1&limit=250", user=killed.user)
        assert [item["text"] for item in page["items"]] == [f"message {number}" for number in range(20)]
        assert [item["seq"] for item in page["items"]] == list(killed.acknowledged.values()) == list(range(2, 22))


@pytest.mark.long
def test_a_node_that_is_killed_is_started_again(running: Cluster) -> None:
    first = running.pids()[2]
    os.kill(first, signal.SIGKILL)
    running.wait(lambda: running.pids()[2] != first)
    assert running.persist(2, "GET", "/v1/status")["node_id"] == 2
    assert "node 2  killed by SIGKILL; restarts in 3 s" in running.output.read_text()


def test_a_node_does_not_start_on_the_data_of_one_that_runs(running: Cluster) -> None:
    command = node_command(running.folder / "cluster" / "node-1" / "node.toml")
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert done.returncode == 2
    assert "data is in use by another process" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.long
def test_a_node_whose_data_goes_while_others_run_is_named_with_the_steps_that_replace_it(running: Cluster) -> None:
    (running.folder / "cluster" / "node-2" / "data").rename(running.folder / "lost")
    os.kill(running.pids()[2], signal.SIGKILL)
    running.wait(lambda: "telegraft member remove 2 --cluster" in running.output.read_text())
    assert "node 2  exited: its data in" in running.output.read_text()


def telegraft(*words: str, **environment: str) -> str:
    """What a command answers."""
    command = [sys.executable, "-P", "-m", "impl.cli.app", *words]
    environment = {**os.environ, **environment}
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, env=environment, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.long
def test_a_cluster_with_certificates_of_its_own(tmp_path: Path) -> None:
    """Peers and clients use TLS, the commands trust it by a variable, and a renewed certificate needs no restart."""
    cluster = Cluster(tmp_path, tls=True)
    with cluster.up("--tls"):
        user = cluster.persist(1, "POST", "/v1/users", {"username": "bob"})["user_id"]
        chat = cluster.persist(2, "POST", "/v1/chats", {"name": "milk"}, user)["chat_id"]
        assert cluster.persist(3, "PUT", f"/v1/chats/{chat}/messages/t", {"text": "hello"}, user)["seq"] == 2
        assert cluster.url(3) in telegraft("member", "list", "--cluster", cluster.url(2), TELEGRAFT_CA=str(cluster.ca))
        address = ("127.0.0.1", cluster.first)
        first = ssl.get_server_certificate(address)
        telegraft("certs", "local", "1", "--renew", "--dir", str(cluster.ca.parent))
        cluster.wait(lambda: ssl.get_server_certificate(address) != first)
        logs = "".join(file.read_text() for file in tmp_path.glob("cluster/node-*/node.log"))
        assert "TLS with a peer failed" not in logs
        assert "TLS with a client failed" not in logs
