"""One node of PySyncObj with its journal, behind as little HTTP as the generator needs.

``python -m harness.bench.load.pysyncobj_node HTTP_PORT JOURNAL OWN_ADDRESS ADDRESS...`` runs until it is killed.
PySyncObj has a thread of its own, which answers a request when its value is applied; this one reads them. ``POST /put``
appends the body to a replicated list; ``POST /leader`` tells whether this node leads.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import sys
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from harness.bench.load.http1 import NotHttp, body_of, end_of

HOST = "127.0.0.1"


class Values(SyncObj):  # type: ignore[misc]  # PySyncObj has no types
    """The replicated list."""

    def __init__(self, own: str, others: list[str], journal: str) -> None:
        # Without batches a command is sent on at once, instead of with the next tick.
        super().__init__(own, others, SyncObjConf(journalFile=journal, appendEntriesUseBatch=False))
        self.values: list[bytes] = []

    @replicated  # type: ignore[untyped-decorator]
    def put(self, value: bytes) -> None:
        """Append a value."""
        self.values.append(value)


def answer(connection: socket.socket, status: int, body: bytes) -> None:
    with contextlib.suppress(OSError):  # the client has gone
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
                elif is_whole(request):
                    received[ready] = b""
                    serve(values, ready, request)


def is_whole(request: bytes) -> bool:
    """Whether a request has ended; one that names no length has no body."""
    try:
        return end_of(request) > 0
    except NotHttp:
        return True


def serve(values: Values, connection: socket.socket, request: bytes) -> None:
    """Answer one request, now or when its value is applied."""

    def applied(result: None, error: int) -> None:
        answer(connection, 503 if error else 200, b"")

    if request.startswith(b"POST /leader "):
        leads = values._isLeader() and values.isReady()
        answer(connection, 200, b"yes" if leads else b"no")
    elif request.startswith(b"POST /put "):
        values.put(body_of(request), callback=applied)
    else:
        answer(connection, 404, b"")


if __name__ == "__main__":
    main(sys.argv[1:])
