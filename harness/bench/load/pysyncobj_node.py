"""Runs one PySyncObj node behind a minimal HTTP server, until it is killed.

Usage: ``python -m telegraft.harness.bench.load.pysyncobj_node HTTP_PORT JOURNAL OWN_ADDRESS ADDRESS...``. ``POST /put``
appends the body to a replicated list, and PySyncObj's thread responds once it is applied. ``POST /leader`` returns
whether this node is the leader.
"""

import contextlib
import selectors
import socket
import sys
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from telegraft.harness.http1 import InvalidHttp, message_body, message_length

HOST = "127.0.0.1"


class Values(SyncObj):  # type: ignore[misc]  # PySyncObj has no types
    """The replicated list."""

    def __init__(self, own: str, others: list[str], journal: str) -> None:
        # Without batching, a command is replicated at once instead of at the next tick.
        super().__init__(own, others, SyncObjConf(journalFile=journal, appendEntriesUseBatch=False))
        self.values: list[bytes] = []

    @replicated  # type: ignore[untyped-decorator]
    def put(self, value: bytes) -> None:
        """Append a value."""
        self.values.append(value)


def respond(connection: socket.socket, status: int, body: bytes) -> None:
    with contextlib.suppress(OSError):  # the client has disconnected
        connection.sendall(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))


def main(arguments: list[str]) -> None:
    port, journal, own, *others = arguments
    values = Values(own, others, journal)
    received: dict[socket.socket, bytes] = {}

    with socket.create_server((HOST, int(port)), backlog=1024) as listener, selectors.DefaultSelector() as selector:
        selector.register(listener, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                ready: Any = key.fileobj
                if ready is listener:
                    connection, _ = listener.accept()
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    selector.register(connection, selectors.EVENT_READ)
                    received[connection] = b""
                    continue

                try:
                    data = ready.recv(65536)
                except OSError:
                    data = b""
                request = received[ready] = received[ready] + data
                if not data:
                    selector.unregister(ready)
                    del received[ready]
                    ready.close()
                elif is_complete(request):
                    received[ready] = b""
                    serve(values, ready, request)


def is_complete(request: bytes) -> bool:
    """Return whether the request is complete. One without a length has no body."""
    try:
        return message_length(request) > 0
    except InvalidHttp:
        return True


def serve(values: Values, connection: socket.socket, request: bytes) -> None:
    """Respond to one HTTP request. A put gets its response later, once PySyncObj has applied the value."""

    def applied(result: None, error: int) -> None:
        respond(connection, 503 if error else 200, b"")

    if request.startswith(b"POST /leader "):
        leads = values._isLeader() and values.isReady()
        respond(connection, 200, b"yes" if leads else b"no")
    elif request.startswith(b"POST /put "):
        values.put(message_body(request), callback=applied)
    else:
        respond(connection, 404, b"")


if __name__ == "__main__":
    main(sys.argv[1:])
