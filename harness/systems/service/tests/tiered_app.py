"""Stand-ins for an application that keeps sets, its database and a worker. The arguments name the role and its flaws.

The application connects for each request, and needs three round trips for an add, of which only the last commits.
"""

import json
import os
import signal
import socket
import sys
import time
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

ROLE, *FLAWS = sys.argv[1:]

rows = []


class Database(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            verb, *words = line.decode().split()
            if verb == "commit":
                os.write(log, line)
                if "syncs" in FLAWS:
                    os.fsync(log)
                rows.append(words)
            found = [int(value) for key, value in rows if key == words[0]] if verb == "read" else []
            self.wfile.write(json.dumps(found[:10] if "pages" in FLAWS else found).encode() + b"\n")


def call(*lines):
    with socket.create_connection(("db", 7000), timeout=5) as connection, connection.makefile("rb") as replies:
        for line in lines:
            connection.sendall(f"{line}\n".encode())
            if not (reply := replies.readline()):
                raise ConnectionError
        return reply


def add(key, value):
    if "queues" in FLAWS:
        return call(f"commit queue {value}")
    opening = () if "one-trip" in FLAWS else ("login", "begin")  # with one round trip, any lost reply is the commit's
    if "retries" in FLAWS:
        with suppress(OSError):
            return call(*opening, f"commit {key} {value}")
    return call(*opening, f"commit {key} {value}")


class Application(StreamRequestHandler):
    def handle(self):
        method, path, _ = self.rfile.readline().decode().split()
        while self.rfile.readline().strip():
            pass
        words = path.split("/")[1:]
        body = add(*words) if method == "POST" else call(f"read {words[0]}")
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def handle_error(self, request, client_address):
        """Only close the connection."""


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    if ROLE == "db":
        log = os.open("rows", os.O_RDWR | os.O_CREAT | os.O_APPEND)
        rows += [line.split()[1:] for line in os.read(log, 2**24).decode().splitlines()]
        if rows and "fragile" in FLAWS:
            sys.exit("the rows are corrupt")
        Server(("0.0.0.0", 7000), Database).serve_forever()
    if ROLE == "app":
        Server(("0.0.0.0", 8000), Application).serve_forever()
    while True:  # a worker, which exits without its database
        call("poll")
        time.sleep(0.05)
