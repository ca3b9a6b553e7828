"""``telegraft cluster up`` with real processes: manual kills and operator mistakes."""

import os
import signal
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from telegraft.harness.tests.local_cluster import PATIENCE_S, Cluster
from telegraft.impl.cli.cluster.dev_cluster import node_command
from telegraft.impl.raft.messages import NodeId

pytestmark = pytest.mark.long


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


def test_node_that_lost_its_data_is_reported_with_replacement_steps(running: Cluster) -> None:
    (running.folder / "cluster" / "node-2" / "data").rename(running.folder / "lost")
    os.kill(running.pids()[2], signal.SIGKILL)
    running.wait(lambda: "telegraft member remove 2 --cluster" in running.output.read_text())
    assert "node 2  exited: its data in" in running.output.read_text()


def telegraft(*words: str, **environment: str) -> str:
    """What a command answers."""
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", *words]
    environment = {**os.environ, **environment}
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, env=environment, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_tls_cluster_serves_and_reloads_a_renewed_certificate(tmp_path: Path) -> None:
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
