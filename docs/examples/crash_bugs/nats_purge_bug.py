"""Purged messages return to a replicated stream of NATS 2.15.1 after all servers were killed.

The stream is purged by subject, and later down to its last two messages. Both purges are acknowledged, and every write
is synced. After the kill, the messages that the second purge had removed are back on all three servers. The control
stops the servers with SIGINT instead.
"""

import json
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from crash import exchange, http, wait_until

CLIENTS = 24300
ROUTES = 24310
MONITORS = 24320
NODES = (1, 2, 3)


@contextmanager
def cluster(folder: Path, stop: signal.Signals) -> Iterator[None]:
    routes = [f"nats://127.0.0.1:{ROUTES + node}" for node in NODES]
    with ExitStack() as stack:
        servers = []
        for node in NODES:
            settings = {
                "server_name": f"n{node}",
                "listen": f"127.0.0.1:{CLIENTS + node}",
                "http": f"127.0.0.1:{MONITORS + node}",
                "jetstream": {"store_dir": str(folder / str(node)), "sync_interval": "always"},
                "cluster": {"name": "c", "listen": f"127.0.0.1:{ROUTES + node}", "routes": routes},
            }
            file = folder / f"{node}.conf"
            file.write_text(json.dumps(settings))
            servers.append(
                stack.enter_context(subprocess.Popen(["nats-server", "-c", file], stderr=subprocess.DEVNULL))
            )
        try:
            yield
        finally:
            for server in servers:
                server.send_signal(stop)


def request(subject: str, **fields: Any) -> None:
    def is_acknowledged() -> bool:
        body = json.dumps(fields)
        inbox = uuid.uuid4().hex
        commands = ["CONNECT {}", f"SUB {inbox} 1", f"PUB {subject} {inbox} {len(body)}", body]
        reply = exchange(CLIENTS + 1, "\r\n".join(commands), r"(\{.*)")
        return bool(reply) and "error" not in json.loads(reply)

    wait_until(is_acknowledged)


def publish() -> None:
    for number in range(5):
        request(f"orders.{number % 2}")


def messages() -> list[int]:
    time.sleep(3)  # for the followers
    accounts = (http(MONITORS + node, "/jsz?streams=true")["account_details"][0] for node in NODES)
    return [account["stream_detail"][0]["state"]["messages"] for account in accounts]


for label, stop in (("crash", signal.SIGKILL), ("control", signal.SIGINT)):
    with TemporaryDirectory() as name:
        with cluster(Path(name), stop):
            request("$JS.API.STREAM.CREATE.orders", name="orders", subjects=["orders.*"], num_replicas=3)
            publish()
            request("$JS.API.STREAM.PURGE.orders", filter="orders.0")
            publish()
            request("$JS.API.STREAM.PURGE.orders", keep=2)
            publish()
            before = messages()
        with cluster(Path(name), signal.SIGKILL):
            request("$JS.API.STREAM.INFO.orders")
            print(f"{label}: the servers had {before} messages before, and have {messages()} now")
