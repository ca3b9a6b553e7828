"""The client of zookeeper.toml. It needs kazoo."""

import json
import os
import socket
import sys

from kazoo.client import KazooClient

ADDRESS = (os.environ["HOST"], int(os.environ["PORT"]))
TIMEOUT_S = 2

client = KazooClient("{}:{}".format(*ADDRESS), connection_retry={"max_tries": -1, "max_delay": 0.3})


def execute(f: str, key: str, value: int) -> object:
    if f in ("healthy", "leader"):
        with socket.create_connection(ADDRESS, TIMEOUT_S) as connection:
            connection.sendall(b"srvr")
            return ("Mode: leader" if f == "leader" else "Mode: ") in connection.makefile().read()

    client.start(TIMEOUT_S)
    client.ensure_path_async(key).get(timeout=TIMEOUT_S)
    if f == "write":
        client.set_async(key, str(value).encode()).get(timeout=TIMEOUT_S)
        return None
    if f == "read":
        client.set_async("/", b"").get(timeout=TIMEOUT_S)  # only a write makes sure that the server is up to date
        data, _ = client.get_async(key).get(timeout=TIMEOUT_S)
        return int(data) if data else None
    raise NotImplementedError(f)


for line in sys.stdin:
    try:
        answer = {"type": "ok", "value": execute(**json.loads(line))}
    except Exception as error:
        answer = {"type": "info", "error": repr(error)}
    print(json.dumps(answer), flush=True)
