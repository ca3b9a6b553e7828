"""A replicated store for every built-in workload with keys, which speaks the protocol of a client program.

Node 1 always leads, and logs every update. The others forward updates to it, but answer reads from their own copy once
they have caught up. One that lags by more than ``ENTRIES_KEPT`` gets a snapshot.

Its arguments are the model, and the bugs that the code below names.
"""

import json
import os
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path
from runpy import run_path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Lock, Thread

Store = run_path(str(Path(__file__).resolve().parents[2] / "systems/service/tests/line_store.py"))["Store"]

ENTRIES_KEPT = 30
POLL_S = 0.1

LOG = Path("log")
SNAPSHOT = Path("snapshot")


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def replace(path, value):
    new = path.with_suffix(".new")
    new.write_text(json.dumps(value) + "\n")
    sync(new)
    new.rename(path)
    sync(".")


def ask_leader(request):
    with socket.create_connection(("node1", 8000), timeout=2) as connection, connection.makefile() as replies:
        connection.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(replies.readline())


def ok(value):
    return {"type": "ok", "value": value}


class Replica:
    """A snapshot is a list of updates. The log has the number of those before it, and then one in each line."""

    def __init__(self, model, *bugs):
        self.model = model
        self.bugs = bugs
        self.lock = Lock()
        if not LOG.exists():
            replace(LOG, 0)
        sync(LOG)

        base, *entries = map(json.loads, LOG.read_text().splitlines())
        snapshot = json.loads(SNAPSHOT.read_text()) if SNAPSHOT.exists() else []
        if base > len(snapshot):
            sys.exit(f"fatal: the log begins at {base}, but the snapshot ends at {len(snapshot)}")
        if base < len(snapshot):  # a crash has interrupted an installation
            replace(LOG, len(snapshot))
            entries = []
        self.load([*snapshot, *entries])

    def load(self, updates):
        self.state = Store(self.model)
        self.updates = []
        for update in updates:
            self.apply(update)

    def apply(self, update):
        self.updates.append(update)
        return self.execute(update)

    def execute(self, request):
        return json.loads(self.state.answer(json.dumps(request)))

    def append(self, updates):
        with LOG.open("ab", buffering=0) as log:
            log.write("".join(json.dumps(update) + "\n" for update in updates).encode())
        if "unsynced" not in self.bugs:
            sync(LOG)
        return [self.apply(update) for update in updates]


class Leader(Replica):
    def answer(self, request):
        with self.lock:
            match request["f"]:
                case "healthy" | "leader":
                    return ok(True)
                case "read" | "get":
                    return self.execute(request)
                case "fetch" if len(self.updates) - request["after"] > ENTRIES_KEPT:
                    return {"snapshot": self.updates.copy()}
                case "fetch":
                    return {"entries": self.updates[request["after"] :]}
            return self.append([request])[0]


class Follower(Replica):
    def answer(self, request):
        if request["f"] == "leader":
            return ok(False)
        is_update = request["f"] not in ("healthy", "read", "get")
        try:
            if is_update:
                return ask_leader(request)
            with self.lock:
                self.catch_up()
                return self.execute(request)
        except OSError, ValueError:
            return {"type": "info" if is_update else "fail", "error": "the leader does not respond"}

    def follow(self):
        while True:
            with suppress(OSError, ValueError), self.lock:
                self.catch_up()
            time.sleep(POLL_S)

    def catch_up(self):
        news = ask_leader({"f": "fetch", "after": len(self.updates)})
        if news.get("entries"):
            self.append(news["entries"])
        elif snapshot := news.get("snapshot"):
            self.install(snapshot)

    def install(self, snapshot):
        steps = [(SNAPSHOT, snapshot), (LOG, len(snapshot))]
        for path, value in reversed(steps) if "trims-first" in self.bugs else steps:
            replace(path, value)
        self.load(snapshot)


class Handler(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(json.dumps(replica.answer(json.loads(line))).encode() + b"\n")


if __name__ == "__main__":
    if socket.gethostname() == "node1":
        replica = Leader(*sys.argv[1:])
    else:
        replica = Follower(*sys.argv[1:])
        Thread(target=replica.follow, daemon=True).start()
    ThreadingTCPServer.request_queue_size = 128
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("0.0.0.0", 8000), Handler).serve_forever()
