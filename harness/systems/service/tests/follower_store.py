"""A replicated register at port 8000, whose first node leads. The others copy its updates, and forward requests to it.

A follower marks its directory when it copies an update of the workload, as if a crash from then on damaged a file.
The argument says what node 3 and higher do if they start with that mark.
"""

import json
import os
import socket
import sys
import time
from contextlib import suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread

NUMBER = int(socket.gethostname().removeprefix("node"))
MARK = Path("mark")
JOURNAL = Path("journal")

updates = [json.loads(line) for line in JOURNAL.read_text().splitlines()] if JOURNAL.exists() else []
ready = Event()


def ask_leader(path):
    connection = HTTPConnection("node1", 8000, timeout=2)
    try:
        connection.request("GET", path)
        return json.load(connection.getresponse())
    finally:
        connection.close()


def store(update):
    with JOURNAL.open("a") as journal:
        journal.write(json.dumps(update) + "\n")
    updates.append(update)


def fails_in_a_loop():
    Path("download").write_text(json.dumps(ask_leader("/updates/0")))
    print(time.strftime("%X"), "ERROR cannot install the download: the mark exists", flush=True)
    os.remove("download")


def copies_slowly_into_memory():
    updates.append(ask_leader(f"/update/{len(updates)}"))


def follow(recover):
    while True:
        with suppress(OSError, ValueError):
            if recover:
                recover()
            else:
                for update in ask_leader(f"/updates/{len(updates)}"):
                    store(update)
                    if ready.is_set() and NUMBER >= 3 and not update[0].startswith("progress"):
                        MARK.touch()
                ready.set()
        time.sleep(0.1)


def lead(first, second):
    if first == "updates":
        return updates[int(second) :]
    if first == "update":
        return [int(second), *updates[int(second) % len(updates)]]
    if second:
        return store([first, int(second)])
    return next((value for key, value in reversed(updates) if key == first), None)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status = 503
        reply = "not ready"
        with suppress(OSError, ValueError):
            if ready.is_set():
                reply = lead(*self.path[1:].split("/")) if NUMBER == 1 else ask_leader(self.path)
                status = 200
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    if NUMBER == 1:
        ready.set()
    else:
        Thread(target=follow, args=[globals()[sys.argv[1]] if MARK.exists() else None], daemon=True).start()
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
