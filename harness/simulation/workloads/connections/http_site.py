"""Runs the HTTP server on a testbed, with an application whose every response follows from its request."""

from __future__ import annotations

import ssl
import zlib
from functools import partial
from typing import NamedTuple

import trio

from harness.simulation.cluster.tls import AUTHORITY, client_context, use_fixed_size_tickets, write_files
from harness.simulation.runtime.certificates import Certificate
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed, InjectedFailure, Program, host_of
from harness.simulation.workloads.connections.wire import Wire, dial
from impl.http.application import Application, ASGIApp, Channel, Receive, Scope, Send
from impl.http.asgi import HANDOVER
from impl.http.counters import HttpCounters
from impl.http.https import Https
from impl.http.parser import Head
from impl.http.responses import CompleteResponse
from impl.http.server import serve
from impl.runtime.limits import Limits
from impl.transport.tls.certificates import CertificateFiles

ADDRESS = (host_of(1), 8000)
NAME = "site.invalid"
PROXY = host_of(9)

LIMITS = Limits(
    connections_max=3,
    address_connections_max=2,
    refusals_max=2,
    head_max_bytes=2048,
    keep_alive_timeout_s=6.0,
    send_timeout_s=1.5,
    graceful_timeout_s=1.0,
)

LARGE_BODY = bytes(range(256)) * 600


def receipt(target: bytes, body: bytes) -> bytes:
    """Return the body of the response to a request."""
    return b"%b %d %d" % (target, len(body), zlib.crc32(body))


class Response(NamedTuple):
    status: int
    body: bytes


def parse_responses(data: bytes) -> list[Response]:
    """Return the complete responses at the beginning of the data. Raises ``ValueError`` if they are not HTTP."""
    responses: list[Response] = []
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
                return responses
            body += data[:length]
            data = data[length + 2 :]
            has_chunks = length > 0
        responses.append(Response(int(status_line.removeprefix(b"HTTP/1.1 ")[:3]), body))
    return responses


async def _fail_in_stream(*_: object) -> None:
    await trio.lowlevel.checkpoint()
    raise InjectedFailure


class Site(Application):
    """A server and its clients. The path of a request says how the application treats it."""

    def __init__(self, bed: Bed, tls_version: ssl.TLSVersion | None) -> None:
        self.bed = bed
        self.executed: list[bytes] = []
        """The receipt of each request that has arrived whole."""
        self.release = trio.Event()
        """Lets the requests for /held finish."""
        self.clients: list[Wire] = []
        self.https: Https | None = None
        self.tls: ssl.SSLContext | None = None
        if tls_version:
            file, key, _ = write_files(bed.folder, Certificate("site", AUTHORITY, (NAME,)))
            self.https = Https(CertificateFiles(file, key), allow_plain=bed.random.random() < 0.5)
            use_fixed_size_tickets(self.https)
            self.tls = client_context()
            self.tls.set_alpn_protocols(["h2", "http/1.1"])
            self.tls.maximum_version = tls_version
        self.start()

    def start(self) -> None:
        self.program = Program(self.bed, ADDRESS[0])
        self.counters = HttpCounters()
        self.shutdown = trio.Event()
        run = partial(
            serve,
            self,
            f"{ADDRESS[0]}:{ADDRESS[1]}",
            shutdown=self.shutdown,
            limits=LIMITS,
            open_files=2**20,
            counters=self.counters,
            https=self.https,
            proxies=[PROXY],
            wall_clock_s=self.bed.clock.current_time,
        )
        self.program.start(run)

    async def respond(self, head: Head, channel: Channel) -> CompleteResponse | ASGIApp:
        if head.path == "/fast-error":
            raise InjectedFailure
        if head.path != "/fast":
            return self._application

        body = channel.content or b""
        has_more = channel.content is None
        while has_more:
            piece, has_more = await channel.receive_body()
            body += piece
        self.executed.append(receipt(head.target, body))
        return CompleteResponse(200, b"", self.executed[-1])

    async def _application(self, scope: Scope, receive: Receive, send: Send) -> None:
        path = scope["path"]
        if path == "/error":
            raise InjectedFailure

        body = b""
        has_more = path != "/unread"
        while has_more:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body += message["body"]
            has_more = message["more_body"]
        content = receipt(b"%b?%b" % (scope["raw_path"], scope["query_string"]), body)
        self.executed.append(content)

        if path == "/held":
            await self.release.wait()
        elif path == "/until-disconnect":
            await receive()
        await send({"type": "http.response.start", "status": 200, "headers": []})
        if path == "/stream-error":
            scope["extensions"][HANDOVER].run = _fail_in_stream
            return

        if path in ("/pieces", "/late-error"):
            for piece in (content[:3], b""):
                await send({"type": "http.response.body", "body": piece, "more_body": True})
            content = content[3:]
        if path == "/late-error":
            raise InjectedFailure
        await send({"type": "http.response.body", "body": LARGE_BODY if path == "/large" else content})

    async def connect(self, host: str = host_of(2)) -> Wire:
        wire = await dial(self.bed, host, ADDRESS, self.tls, NAME)
        self.clients.append(wire)
        return wire

    async def check_idle(self) -> None:
        """Let all clients leave, and check that the server has done nothing unaccounted for and holds nothing."""
        bed = self.bed
        self.release.set()
        self.release = trio.Event()
        while self.clients:
            self.clients.pop().socket.close()
        await trio.sleep(1.0 + PROMPT_S)

        bed.expect("http-execution", "the requests executed without being whole and admitted", self.executed, [])
        counters = self.counters
        held = (counters.open_connections, counters.open_requests, counters.slots, counters.waiting_connections)
        bed.expect("leak", "the server's connections, requests, slots and waiters", held, (0, 0, 0, 0))
        bed.expect("leak", "the server's sockets", len(bed.network.connections_of(ADDRESS[0])), 0)
        self.program.take_lines()


async def open_site(bed: Bed, tls_version: ssl.TLSVersion | None = None) -> Site:
    site = Site(bed, tls_version)
    await trio.sleep(PROMPT_S)
    return site
