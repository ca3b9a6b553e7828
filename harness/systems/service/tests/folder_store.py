"""A store for tests, with a file for each key in the folder of its first argument. It replicates nothing.

The further arguments are its quirks. With "chatty", each write also sends its peers as much as a replica would need.
"""

import os
import socket
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from pathlib import Path
from threading import Thread

FOLDER = Path(sys.argv[1])
QUIRKS = sys.argv[2:]
MISSING = b"0" if "zero" in QUIRKS else b"null"

writes = count(1)
reads = count(1)
sender = socket.socket(type=socket.SOCK_DGRAM)


def write(key, value):
    number = next(writes)
    forgets = "forgets" in QUIRKS or ("tires" in QUIRKS and number > 60)  # the control makes no more writes
    forgets |= f"{socket.gethostname()}-forgets" in QUIRKS
    if not forgets or key.startswith("canary") or number % 3:
        with (FOLDER / key).open("ab", buffering=0) as file:
            file.write(f" {value}".encode())
    if "journal" in QUIRKS:
        with (FOLDER / "journal").open("a+") as file:
            file.write(".")
        (FOLDER / "journal").read_text()
    if "chatty" in QUIRKS:
        sender.sendto(bytes(100), ("node2" if socket.gethostname() == "node1" else "node1", 7000))


def read(key):
    file = FOLDER / key
    value = [MISSING, *(file.read_bytes().split() if file.exists() else ())][-1]
    return b'{"value": %s}' % value if "wraps" in QUIRKS and value != MISSING else value


def status_of(key, value):
    if "busy" not in QUIRKS or value or key == "health":
        return 200
    return 404 if not (FOLDER / key).exists() else 200 if next(reads) % 5 else 503


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        key, value = self.path.split("/")[1:]
        if key == "health" and "resets" in QUIRKS:
            for file in FOLDER.iterdir():
                file.unlink()
        is_refused = value and "refuses" in QUIRKS
        if value and not is_refused:
            write(key, value)
        self.send_response_only(500 if is_refused else status_of(key, value))
        self.end_headers()
        self.wfile.write(b"no such table" if is_refused else read(key))


def hold_connections(path):
    """Serve a Unix socket, unless another node does, and connect to it."""
    listener = socket.socket(socket.AF_UNIX)
    client = socket.socket(socket.AF_UNIX)
    with suppress(OSError):
        listener.bind(path)
        listener.listen()
    while client.connect_ex(path):
        time.sleep(0.01)
    accepted = []
    while listener.getsockname():
        accepted.append(listener.accept())
    time.sleep(600)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    if "held" in QUIRKS:
        os.open(FOLDER / "journal", os.O_RDWR | os.O_CREAT)
    if "socket" in QUIRKS:
        Thread(target=hold_connections, args=(QUIRKS[-1],)).start()
    HTTPServer.request_queue_size = 128
    HTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
