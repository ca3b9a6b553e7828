"""An initial member that lost its disk must not be able to bootstrap again. Uses real processes.

The scenario once lost acknowledged messages: node 3 stops, nodes 1 and 2 acknowledge writes, all stop, node 1 loses its
disk, and node 2 restarts late.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.tests.command_process import telegraft
from telegraft.harness.tests.local_cluster import PATIENCE_S, Cluster
from telegraft.impl.cli.cluster.dev_cluster import node_command

pytestmark = pytest.mark.long

NO_LEADER_FOR_S = sized(2.0, 4.0)
"""Several election timeouts (0.3 to 0.6 s): who could elect somebody would have."""


@contextmanager
def node(folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """One node as a process, until the end of the block; its log goes where ``cluster up`` puts it."""
    command = node_command(folder / "node.toml")
    with (folder / "node.log").open("ab") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)
    try:
        assert process.stdout is not None
        assert process.stdout.readline(), (folder / "node.log").read_text()
        yield process
    finally:
        process.terminate()
        process.wait(PATIENCE_S)
        assert process.stdout is not None
        process.stdout.close()


class Script:
    """The cluster of the script, and what it has acknowledged."""

    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder)
        self.folders = {number: folder / "cluster" / f"node-{number}" for number in (1, 2, 3)}
        self.user = self.chat = ""
        self.acknowledged: list[str] = []

    def url(self, number: int) -> str:
        return f"http://127.0.0.1:{self.cluster.first + number - 1}"

    def acknowledge_on_two(self) -> None:
        """Node 3 is killed, nodes 1 and 2 acknowledge, then all stop, and node 1 loses its disk."""
        cluster = self.cluster
        with cluster.up("--no-restart"):
            self.user = cluster.persist(1, "POST", "/v1/users", {"username": "ann"})["user_id"]
            self.chat = cluster.persist(1, "POST", "/v1/chats", {"name": "tea"}, self.user)["chat_id"]
            cluster.wait(lambda: 1 in [record["peer"] for record in self.logged(3, "peer recorded")])
            os.kill(cluster.pids()[3], signal.SIGKILL)
            for number in range(12):
                path = f"/v1/chats/{self.chat}/messages/txn-{number}"
                cluster.persist(1 + number % 2, "PUT", path, {"text": f"message {number}"}, self.user)
                self.acknowledged.append(f"message {number}")
        shutil.rmtree(self.folders[1] / "data")

    def texts(self, number: int) -> list[str]:
        page = self.cluster.persist(number, "GET", f"/v1/chats/{self.chat}/messages?after=1&limit=250", user=self.user)
        return [item["text"] for item in page["items"]]

    def leader_seen_by(self, number: int) -> int:
        try:
            return int(self.cluster.call(number, "GET", "/v1/status")["leader_id"])
        except urllib.error.HTTPError as error:
            error.close()
        except OSError:
            pass
        return 0

    def nobody_leads(self, *numbers: int) -> None:
        deadline = time.monotonic() + NO_LEADER_FOR_S
        while time.monotonic() < deadline:
            assert [self.leader_seen_by(number) for number in numbers] == [0] * len(numbers)
            time.sleep(0.1)

    def answer(self, number: int, path: str) -> tuple[int, str]:
        try:
            with urllib.request.urlopen(self.url(number) + path, timeout=10) as answer:
                return int(answer.status), answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def logged(self, number: int, event: str) -> list[dict[str, Any]]:
        lines = (self.folders[number] / "node.log").read_text().splitlines()
        records = [json.loads(line) for line in lines if line.startswith("{")]
        return [record for record in records if record.get("event", "").startswith(event)]


@pytest.fixture
def script(tmp_path: Path) -> Script:
    return Script(tmp_path)


def test_cluster_up_does_not_bootstrap_a_node_again(script: Script) -> None:
    """Nodes 2 and 3 go on, with all that was acknowledged; node 1 stays down, and the printed way replaces it."""
    script.acknowledge_on_two()
    cluster = script.cluster
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "cluster", "up", "--no-restart"]
    with ExitStack() as stack:
        output = stack.enter_context(cluster.output.open("wb"))
        up = subprocess.Popen(command, cwd=cluster.folder, stdout=output, stderr=output)
        stack.callback(up.wait, PATIENCE_S)
        stack.callback(up.terminate)
        cluster.wait(lambda: script.leader_seen_by(2) and script.leader_seen_by(3))
        printed = cluster.output.read_text()
        assert "node 1  cannot be started: its data" in printed
        assert script.texts(3) == script.acknowledged
        steps = [line.split() for line in printed.splitlines() if line.startswith("  telegraft")]
        assert [step[1] for step in steps] == ["member", "init", "node", "member"]
        for step in steps:
            words = [str(cluster.folder / word) if word.endswith("node.toml") else word for word in step[1:]]
            if step[1] == "node":
                stack.enter_context(node(script.folders[1]))
            else:
                done = telegraft(*words)
                assert done.returncode == 0, done.stderr
        assert script.texts(1) == script.acknowledged
        assert cluster.call(1, "GET", "/v1/status")["membership"] == "voter"


def test_an_initial_member_that_is_bootstrapped_again_cannot_vote(script: Script) -> None:
    """Whatever its operator does: node 3, which was away, does not elect with it, and everything is there again with
    node 2."""
    script.acknowledge_on_two()
    done = telegraft("init", "--config", str(script.folders[1] / "node.toml"))
    assert done.returncode == 0, done.stderr
    with node(script.folders[1]), node(script.folders[3]):
        script.nobody_leads(1, 3)
        (refused,) = script.cluster.wait(lambda: script.logged(3, "a peer is refused"))
        assert refused["peer"] == 1
        assert "telegraft member remove 1" in refused["do"]
        script.cluster.wait(lambda: script.cluster.call(1, "GET", "/v1/status")["membership"] == "superseded")
        status, words = script.answer(1, "/readyz")
        assert (status, json.loads(words)["reason"]) == (503, "superseded")
        assert "another data directory has superseded" in words
        assert 'telegraft_network_refused_streams_total{peer="1"}' in script.answer(3, "/metrics")[1]
        with node(script.folders[2]):
            script.cluster.wait(lambda: script.leader_seen_by(3) == 2)
            assert script.texts(3) == script.texts(2) == script.acknowledged
            assert script.answer(1, "/readyz")[0] == 503
