"""Servers and clients on loopback sockets."""

import trio

from telegraft.impl.http import server
from telegraft.impl.http.server import parse_bind
from telegraft.impl.runtime import event_loop


async def serve(*arguments, **named):
    """As in a node: the inner event loop runs the requests."""
    event_loop.install()
    await server.serve(*arguments, **named)


async def connect(address):
    host, port = parse_bind(address)
    return await trio.open_tcp_stream(host, port)


async def flood(scope, receive, send):
    """Answers for ever."""
    await send({"type": "http.response.start", "status": 200, "headers": []})
    while True:
        await send({"type": "http.response.body", "body": b"x" * 65_536, "more_body": True})
