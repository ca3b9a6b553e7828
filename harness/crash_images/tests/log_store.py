"""A durable store for every built-in workload: it logs each update, and replays the log when it starts.

Its arguments are the model, a folder outside its directory, and the traits that the code below names.
"""

import json
import mmap
import os
import random
import sys
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from runpy import run_path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Lock, Thread

Store = run_path(str(Path(__file__).resolve().parents[2] / "systems/service/tests/line_store.py"))["Store"]

COMPACTION_INTERVAL = 10


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


class Bank:
    def __init__(self):
        self.balances = {"ann": 60, "bob": 40, "eve": 50}

    def answer(self, line):
        reply = self.balances
        if move := json.loads(line)["value"]:
            reply = self.balances[move["from"]] >= move["amount"]
            self.balances[move["from"]] -= reply * move["amount"]
            self.balances[move["to"]] += reply * move["amount"]
        return json.dumps({"type": "ok", "value": reply}).encode() + b"\n"


class LogStore:
    def __init__(self, model, outside, *traits):
        self.traits = traits
        self.outside = Path(outside)
        self.state = Bank() if model == "bank-total" else Store(model)
        self.log = self.outside / "log" if "log-outside" in traits else Path("log")
        self.updates = count(1)
        self.rng = random.Random(1)
        self.lock = Lock()
        self.is_slow = Path("mark").exists()

        self.inspect_files()
        self.log.touch()
        if "mapped-outside" in traits:
            descriptor = os.open(self.outside / "mapped", os.O_RDWR | os.O_CREAT)
            os.ftruncate(descriptor, 1)
            self.mapped = mmap.mmap(descriptor, 1)

        if "rewrites-version" in traits:
            assert not Path("version").exists() or Path("version").read_text() == "1"
            Path("version").write_text("1")

        self.is_loaded = "lazy" not in traits
        lines = self.read_log() if self.is_loaded and "in-memory" not in traits else []
        worker = Thread(target=self.replay, args=[lines])
        worker.start()
        if "late-worker" not in traits:
            worker.join()

    def read_log(self):
        if "skips-bad-end" in self.traits:
            size = self.log.stat().st_size
            with self.log.open("rb", buffering=0) as log:
                text = log.read(size // 2)
                with suppress(OSError):
                    text += log.read(size)
            return text.split(b"\n")[:-1]
        try:
            return self.log.read_bytes().splitlines()
        except OSError:
            if "drops-bad-log" in self.traits:
                self.log.unlink()
            elif "skips-bad-log" not in self.traits:
                raise
            return []

    def inspect_files(self):
        if "works-once" in self.traits:
            Path("once").mkdir()
        if Path("mark").exists():
            if "marker-outside" in self.traits:
                (self.outside / "marker").rmdir()
            if "journal-outside" in self.traits:
                (self.outside / "journal").read_text()
            Path("mark").unlink()
            assert "exits-once" not in self.traits

    def replay(self, lines):
        time.sleep(0.5 if lines and "late-worker" in self.traits else 0)
        with self.lock:
            for line in lines:
                self.state.answer(line)

    def answer(self, line):
        f = json.loads(line)["f"]
        if f == "healthy":
            return b'{"type": "ok", "value": %s}\n' % (b"false" if self.stalls("unhealthy") else b"true")
        if self.stalls("loading"):
            return b'{"type": "fail", "error": "status 503"}\n'
        time.sleep(3600 * self.stalls("silent"))

        with self.lock:
            if not self.is_loaded:
                for logged in self.read_log():
                    self.state.answer(logged)
                self.is_loaded = True
            if f == "dequeue" and "skips-bad-log" in self.traits:  # a replay must not remove what it has skipped
                reply = self.state.answer(line)
                if json.loads(reply)["value"] is not None:
                    self.append(line)
                return reply
            if f not in ("read", "get"):
                self.append(line)
            return self.state.answer(line)

    def stalls(self, trait):
        return self.is_slow and trait in self.traits

    def append(self, line):
        if "compacts" in self.traits and next(self.updates) % COMPACTION_INTERVAL == 0:
            self.compact()
        if "marks" in self.traits:
            self.mark()
        with (self.outside / "messages").open("ab") as messages:  # which nothing reads
            messages.write(line)
        with self.log.open("ab") as log:
            log.write(line)
        if "unsynced" not in self.traits:
            sync(self.log)

    def mark(self):
        """Leave a trace that only some images have."""
        if "marker-outside" in self.traits:
            (self.outside / "marker").mkdir()
        if "journal-outside" in self.traits:
            (self.outside / "journal").write_text("undo")
        Path("mark").touch()
        Path("mark").unlink()
        (self.outside / "journal").unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            (self.outside / "marker").rmdir()

    def compact(self):
        new = Path("".join(self.rng.choices("abcdefgh", k=8)) if "random-names" in self.traits else "new")
        new.write_bytes(self.log.read_bytes())
        if "unsynced-copy" not in self.traits:
            sync(new)
        if "removes-first" in self.traits:
            self.log.unlink()
        new.rename(self.log)
        sync(".")


class Handler(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(store.answer(line))


if __name__ == "__main__":
    store = LogStore(*sys.argv[1:])
    time.sleep(3600 * store.stalls("listens-late"))
    ThreadingTCPServer.request_queue_size = 128
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("0.0.0.0", 8000), Handler).serve_forever()
