"""A store for tests: node1 has the data in the folder $DATA, and the others relay to a port that no file declares."""

import os
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock, Thread
from urllib.request import urlopen

DATA = Path(os.environ["DATA"])
IS_STALE = Path("/etc/relay_store.conf").read_text() == "stale"

lock = Lock()
cache = {}


def execute(key, value):
    if socket.gethostname() == "node1":
        with lock, (DATA / key).open("a+b", buffering=0) as file:
            file.write(f" {value}".encode())
            return [b"null", *(DATA / key).read_bytes().split()][-1]
    if value or not IS_STALE or key not in cache:
        cache[key] = urlopen(f"http://node1:7000/{key}/{value}", timeout=1).read()
    return cache[key]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = execute(*self.path.split("/")[1:])
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 128
    Thread(target=ThreadingHTTPServer(("0.0.0.0", 7000), Handler).serve_forever).start()
    ThreadingHTTPServer((socket.gethostname(), 8000), Handler).serve_forever()
