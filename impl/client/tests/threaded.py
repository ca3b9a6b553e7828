"""Servers on other threads, for tests of clients that block or that run under asyncio."""

import socket
import threading
from contextlib import contextmanager, suppress

from anyio.from_thread import start_blocking_portal

from telegraft.impl.client.http.exchange import STREAM_READ_TIMEOUT_S
from telegraft.impl.client.tests.nodes import serving

PATIENCE_S = 30
"""How long a test waits for something that should happen at once."""

PATIENT = {"timeout_s": PATIENCE_S, "attempt_timeout_s": PATIENCE_S, "connect_timeout_s": PATIENCE_S}

RECOVERY_S = STREAM_READ_TIMEOUT_S - 1
"""The deadline of a test of recovery. It is below every timeout of a patient client, so none can hide a mistake."""


@contextmanager
def on_trio_thread(context):
    with start_blocking_portal("trio") as portal, portal.wrap_async_context_manager(context) as value:
        yield portal, value


@contextmanager
def threaded_nodes(count=1):
    """The nodes of ``serving``. ``call`` runs a function on their thread, and ``texts`` lists the chat's texts."""
    with on_trio_thread(serving(count)) as (portal, nodes):
        nodes.call = portal.call
        nodes.chat = nodes.service.chat
        nodes.texts = lambda: [one.text for one in portal.call(nodes.service.log) if one.kind == "text"]
        yield nodes


@contextmanager
def raw_server(respond=lambda connection, request: None):
    """Yield the URL of a server that calls ``respond`` for the first bytes of each connection, and keeps it open."""
    connections = []

    def serve():
        while True:
            connection, _ = listener.accept()
            connections.append(connection)
            if stopping.is_set():
                return
            with suppress(OSError):
                respond(connection, connection.recv(65536))

    stopping = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            stopping.set()
            with socket.create_connection(listener.getsockname()):
                thread.join(PATIENCE_S)
            for connection in connections:
                connection.close()
