"""A store for tests: node 1 keeps a log of writes, and the others copy it at each start and then forward requests.

With the bug, a node that finds an interrupted copy and cannot reach node 1 takes that copy for the whole log.
"""

import json
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

LOG = Path("log")
PARTIAL = Path("partial")
PADDING = " " * 600
CHUNKS = 20

lock = threading.Lock()


def ask_primary(*request):
    with socket.create_connection(("127.0.0.1", PRIMARY), 0.5) as connection, connection.makefile() as replies:
        connection.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(replies.readline())


def answer(f, key, value=None):
    with lock:
        if f == "write":
            with LOG.open("a") as log:
                log.write(json.dumps([key, value]) + "\n")
            return None
        lines = LOG.read_text().splitlines(keepends=True)
    if f == "copy":
        return "".join(lines[key::CHUNKS]), PADDING
    return dict(map(json.loads, lines)).get(key)


def catch_up():
    """Return the function that answers requests."""
    was_interrupted = PARTIAL.exists()
    while True:
        try:
            for chunk in range(CHUNKS):
                lines, _ = ask_primary("copy", chunk)
                with PARTIAL.open("a" if chunk else "w") as partial:
                    partial.write(lines)
        except OSError, ValueError:
            if HAS_BUG and was_interrupted:
                PARTIAL.rename(LOG)
                return answer
            time.sleep(0.05)
        else:
            PARTIAL.rename(LOG)
            return ask_primary


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(json.dumps(respond(*json.loads(line))).encode() + b"\n")


if __name__ == "__main__":
    PORT, PRIMARY = map(int, sys.argv[1:3])
    HAS_BUG = sys.argv[3] == "True"

    LOG.touch()
    respond = catch_up() if PRIMARY else answer
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("127.0.0.1", PORT), Handler).serve_forever()
