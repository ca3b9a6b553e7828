"""The HTTP transport, against servers that the tests run on loopback."""

import socket
import ssl
import threading
from contextlib import aclosing, asynccontextmanager, suppress

import pytest
import trio
import trustme

from telegraft.impl.chat.push import transport as transport_module
from telegraft.impl.chat.push.responses import Response
from telegraft.impl.chat.push.transport import HttpTransport, tls_context
from telegraft.impl.node.tests.scripted_cluster import until
from telegraft.impl.runtime.push_hosts import Destination, Origin

pytestmark = pytest.mark.long

CREATED = b"HTTP/1.1 201 Created\r\nContent-Length: 2\r\n\r\nok"


class Service:
    def __init__(self, response, tls, port):
        self._response = response
        self._tls = tls
        self.destination = Destination("", Origin("https" if tls else "http", "127.0.0.1", port), "/secret?a=%2b")
        self.connections = 0
        self.closed = 0
        self.received = b""

    async def serve(self, stream):
        self.connections += 1
        if self._tls:
            stream = trio.SSLStream(stream, self._tls, server_side=True, https_compatible=True)
        with suppress(trio.BrokenResourceError):
            async for data in stream:
                self.received += data
                if self.received.endswith(b"body"):
                    await stream.send_all(self._response)
        self.closed += 1


@asynccontextmanager
async def serving(response, tls=None):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    service = Service(response, tls, listener.socket.getsockname()[1])
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, service.serve, [listener])
        with trio.fail_after(30):
            yield service
        nursery.cancel_scope.cancel()


async def post_twice(service, tls=None):
    async with aclosing(HttpTransport(tls or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 2)) as transport:
        await transport.post(service.destination, {}, b"body")
        return await transport.post(service.destination, {}, b"body")


async def test_redirect_and_proxy_variables_lead_to_no_other_server(monkeypatch):
    async with serving(CREATED) as other:
        url = str(other.destination.origin)
        for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
            monkeypatch.setenv(name, url)
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        redirect = f"HTTP/1.1 307 Go\r\nLocation: {url}/\r\nRetry-After: 7\r\nContent-Length: 0\r\n\r\n"
        async with serving(redirect.encode()) as service:
            assert await post_twice(service) == Response(307, "7")

    assert (service.connections, other.connections) == (1, 0)
    assert service.received.startswith(b"POST /secret?a=%2b HTTP/1.1\r\n")


@pytest.mark.parametrize(
    ("response", "status"),
    [
        (b"HTTP/1.1 201 Created\r\nContent-Length: 1000000\r\n\r\n" + b"a" * 1_000_000, 201),
        (b"HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\nnot a chunk\r\n", 201),
        (b"HTTP/1.1 201 Created\r\nA: " + b"a" * 1_000_000, 0),
        (b"POST /secret\r\n\r\n", 0),
        (CREATED[:-1], 201),
    ],
    ids=["long body", "broken body", "long header", "echo", "unfinished body"],
)
async def test_oversized_or_malformed_response_ends_its_connection(response, status):
    async with serving(response) as service:
        result = await post_twice(service)
    assert (result.status, service.connections) == (status, 2)
    assert "secret" not in result.error


@pytest.mark.parametrize(
    ("header", "body", "reason"),
    [
        (b"", b'{"reason":"BadJwtToken"}', ": BadJwtToken"),
        (b"", b'{"code":403,"message":"Invalid token"}', ": Invalid token"),
        (b"X-WNS-Error-Description: Token expired.\r\n", b"", ": Token expired."),
        (b"", b"no /secret?a=%2b\nor 'secret' \x1b[0m \xff", ": no ... or ... ... ..."),
        (b"", b"long " * 5000, ": " + "long " * 40),
        (b"", b"", ""),
    ],
    ids=["reason", "message", "header", "echo", "long", "none"],
)
async def test_refusal_is_described_in_the_words_of_the_service_without_the_endpoint(header, body, reason):
    async with serving(b"HTTP/1.1 403 No\r\n%bContent-Length: %d\r\n\r\n%b" % (header, len(body), body)) as service:
        assert (await post_twice(service)).describe() == f"status 403{reason}"


@pytest.mark.parametrize(("name", "status"), [("127.0.0.1", 201), ("other.invalid", 0)])
async def test_certificate_must_name_the_host(tmp_path, monkeypatch, name, status):
    authority = trustme.CA()
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(name).configure_cert(server)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    async with serving(CREATED, server) as service:
        response = await post_twice(service, tls_context())
    assert response.status == status
    assert ("CERTIFICATE_VERIFY_FAILED" in response.error) == (status == 0)


async def test_cancelled_requests_free_their_connections():
    transport = HttpTransport(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 1)
    async with serving(b"HTTP/1.1 100 Continue\r\n\r\n") as silent, serving(CREATED) as working, aclosing(transport):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(transport.post, silent.destination, {}, b"body")
            await until(lambda: silent.received.endswith(b"body"))
            nursery.cancel_scope.cancel()
        assert await transport.post(working.destination, {}, b"body") == Response(201)


async def test_hanging_handshake_fails_and_closes_its_socket(monkeypatch):
    monkeypatch.setattr(transport_module, "CONNECT_TIMEOUT_S", 0.05)
    async with serving(b"") as service:
        origin = service.destination.origin._replace(scheme="https")
        service.destination = service.destination._replace(origin=origin)
        assert (await post_twice(service)).status == 0
        await until(lambda: service.closed == service.connections)


async def test_address_that_refuses_connections_is_passed_over(monkeypatch):
    connect = trio.open_tcp_stream
    records = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, 0)) for ip in ("down", "127.0.0.1")]
    look_up = socket.getaddrinfo

    async def connect_unless_down(host, port, **options):
        if host == "down":
            raise ConnectionRefusedError
        return await connect(host, port, **options)

    def resolve(host, *arguments, **options):
        return records if host == "push.invalid" else look_up(host, *arguments, **options)

    monkeypatch.setattr(trio, "open_tcp_stream", connect_unless_down)
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    async with serving(CREATED) as service:
        origin = service.destination.origin._replace(host="push.invalid")
        service.destination = service.destination._replace(origin=origin)
        assert await post_twice(service) == Response(201)
    assert f"Host: push.invalid:{origin.port}\r\n".encode() in service.received


async def test_hanging_name_lookups_hold_few_threads_and_none_of_the_shared_pool(monkeypatch):
    release = threading.Event()
    lookups = []

    def hang(host, *_, **__):
        lookups.append(host)
        release.wait(30)
        raise socket.gaierror("no such host")

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    transport = HttpTransport(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 2)
    destination = Destination("", Origin("https", "push.invalid", 443), "/")
    try:
        for _ in range(5):
            with trio.move_on_after(0.02):
                await transport.post(destination, {}, b"")
        assert len(lookups) <= 2
        assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
    finally:
        release.set()
    assert await transport.post(destination, {}, b"") == Response(0, error="no such host")
