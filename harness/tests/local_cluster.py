"""Runs ``telegraft cluster up`` with real processes, for tests."""

import json
import os
import re
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from telegraft.harness.cluster.network.ports import is_free
from telegraft.impl.raft.messages import NodeId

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
        command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "cluster", "up", "--nodes", "3", *options]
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
