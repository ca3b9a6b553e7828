"""NATS 2.15.1 deletes a JetStream stream if it cannot open (`emfile`) or read (`eio`) a message block at its start.

The script runs a single server, which reads its blocks because it was killed before. No cluster was tried. Without any
injection, the messages are also lost if the stream's directory is read-only for one start.
"""

import json
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from crash import Crash, exchange, main, server

PORT = 24240


def request(subject: str, body: str = "") -> Any:
    commands = ["CONNECT {}", "SUB inbox 1", f"PUB {subject} inbox {len(body)}", body]
    return json.loads(exchange(PORT, "\r\n".join(commands), r"(\{.*)"))


def nats() -> AbstractContextManager[None]:
    command = f"nats-server --addr 127.0.0.1 --port {PORT} --jetstream --store_dir {Path.cwd()}"
    return server(command, PORT, lambda: request("$JS.API.INFO"))


def prepare() -> None:
    with nats():
        request("$JS.API.STREAM.CREATE.orders", json.dumps({"name": "orders"}))
        for number in range(1, 61):
            assert request("orders", "order")["seq"] == number


def write() -> None:
    with nats():
        pass


def read() -> str:
    with nats():
        messages = request("$JS.API.STREAM.INFO.orders").get("state", {}).get("messages", 0)
    return f"{messages} of 60 messages; block files: {len(list(Path().rglob('*.blk')))}"


BLOCK = "jetstream/*/streams/orders/msgs/1.blk"
main(
    prepare,
    write,
    read,
    emfile=Crash("openat:when=1", BLOCK, error="EMFILE"),
    eio=Crash("read,pread64:when=1", BLOCK, error="EIO"),
)
