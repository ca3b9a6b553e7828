"""The HTTP server on a simulated host, with an application whose every response follows from its request."""

import zlib
from contextlib import asynccontextmanager
from functools import partial

import trio

from telegraft.impl.http.application import Application
from telegraft.impl.http.asgi import HANDOVER
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.http.responses import CompleteResponse
from telegraft.impl.http.server import serve
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, host_of, simulated_hosts

NAME = "site.invalid"
PROXY = host_of(9)
LIMITS = Limits(connections_max=3, address_connections_max=2, head_max_bytes=2048)
LARGE_BODY = bytes(range(256)) * 600


class ApplicationFailure(Exception):
    pass


def receipt(path, body=b""):
    return b"%b %d %d" % (path.encode(), len(body), zlib.crc32(body))


def responses(wire):
    """Return the complete responses on a connection: the body of each success, and the status of any other."""
    data = wire.received
    parsed = []
    while b"\r\n\r\n" in data:
        head, _, data = data.partition(b"\r\n\r\n")
        status_line, *lines = head.split(b"\r\n")
        headers = dict(line.split(b": ", 1) for line in lines)
        length = int(headers.get(b"content-length", 0))
        if len(data) < length:
            break
        body = data[:length]
        data = data[length:]

        has_chunks = b"transfer-encoding" in headers
        while has_chunks:
            size, _, data = data.partition(b"\r\n")
            length = int(size or b"0", 16)
            if data[length : length + 2] != b"\r\n":
                return parsed
            body += data[:length]
            data = data[length + 2 :]
            has_chunks = length > 0
        status = int(status_line.removeprefix(b"HTTP/1.1 ")[:3])
        parsed.append(body if status == 200 else status)
    return parsed


@asynccontextmanager
async def serving(https=None, client_tls=None):
    """Run a server, which must hold nothing once the block's clients have left."""
    async with simulated_hosts(window_bytes=20_000) as hosts:
        site = Site(hosts, client_tls)
        counters = site.counters
        options = {"limits": LIMITS, "open_files": 2**20, "counters": counters, "https": https, "proxies": [PROXY]}
        hosts.start(hosts.process(host_of(1)), partial(serve, site, f"{host_of(1)}:80", **options))
        yield site

        site.release.set()
        for sock in hosts.network.connections_of(host_of(1)):
            sock.peer.close()
        await trio.sleep(1 + PROMPT_S)
        assert hosts.network.connections_of(host_of(1)) == []
        assert counters.open_connections == counters.waiting_connections == counters.slots == 0
        assert counters.open_requests == 0
        assert sum("exc_info" in line for line in hosts.take_log()) == site.failures


class Site(Application):
    """The path of a request says how the application treats it."""

    def __init__(self, hosts, client_tls):
        self.hosts = hosts
        self.counters = HttpCounters()
        self.executed = []  # the receipt of each request that has arrived whole
        self.failures = 0
        self.release = trio.Event()  # lets the requests for /held finish
        self._client_tls = client_tls

    async def connect(self, data, pieces=(), host=None):
        wire = await self.hosts.dial(host or host_of(2), (host_of(1), 80), self._client_tls, NAME)
        await wire.send(data, pieces)
        return wire

    async def _fail(self, *_):
        self.failures += 1
        raise ApplicationFailure

    async def respond(self, head, channel):
        if head.path == "/fast-error":
            await self._fail()
        if head.path != "/fast":
            return self._application

        body = channel.content or b""
        has_more = channel.content is None
        while has_more:
            piece, has_more = await channel.receive_body()
            body += piece
        self.executed.append(receipt(head.path, body))
        return CompleteResponse(200, b"", self.executed[-1])

    async def _application(self, scope, receive, send):
        path = scope["path"]
        if path == "/error":
            await self._fail()

        body = b""
        has_more = path != "/unread"
        while has_more:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body += message["body"]
            has_more = message["more_body"]
        content = receipt(path, body)
        self.executed.append(content)

        if path == "/held":
            await self.release.wait()
        elif path == "/until-disconnect":
            await receive()
        await send({"type": "http.response.start", "status": 200, "headers": []})
        if path == "/stream-error":
            scope["extensions"][HANDOVER].run = self._fail
            return

        if path in ("/pieces", "/late-error"):
            for piece in (content[:3], b""):
                await send({"type": "http.response.body", "body": piece, "more_body": True})
            content = content[3:]
        if path == "/late-error":
            await self._fail()
        await send({"type": "http.response.body", "body": LARGE_BODY if path == "/large" else content})
