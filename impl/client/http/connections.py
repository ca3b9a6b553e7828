"""Opens HTTP and HTTPS connections to nodes, for the client, the operator commands and the harness.

Unless a TLS context is given, ``TELEGRAFT_CA`` names the trusted CA (default: the system's), and
``TELEGRAFT_CLIENT_CERTIFICATE`` a client certificate with its key. They are loaded at the first HTTPS request, because
loading the system's certificates takes 0.13 s of CPU time.

Proxy settings in the environment are ignored.
"""

import os
import re
import socket
import ssl
import time
from collections import deque
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, NamedTuple, TypeAlias

import httpx2
import msgspec
lazy from httpcore2 import AsyncNetworkStream

from telegraft.impl.node.service import NodeStatus
from telegraft.impl.runtime.sockets.socket_progress import Socket
from telegraft.impl.transport.tls.errors import describe_ssl_error
lazy from telegraft.impl.client.errors import CertificateUnusable

MAX_CALLS = 100
"""The calls of one kind that a caller has in progress. A distant node needs many to stay busy."""

MAX_REQUESTS = 128
"""The requests that a client has in flight for all its callers, apart from files. As many again may be exports."""

MAX_SLOW_CALLS = 16
"""The limit for calls that keep a node or the link busy. More would only wait there, and time out."""

MAX_TRANSFERS = 2 * MAX_SLOW_CALLS
"""The downloads that a client has in flight for all its callers. It uploads as many chunks."""

MAX_IDLE_CONNECTIONS = MAX_REQUESTS

MAX_IDLE_S = 10.0
"""Less than the server's 30 s, because a request sent just as the server closes a connection has an unknown outcome."""

SOCKET_EXTENSION = "telegraft.on_socket"
"""Names a function among a request's extensions, which a transport calls with each socket that it may use."""


_WITHOUT_CERTIFICATES = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

decode_status = msgspec.json.Decoder(NodeStatus, strict=False).decode  # 64-bit numbers come as strings


CA_VARIABLE = "TELEGRAFT_CA"
CERTIFICATE_VARIABLE = "TELEGRAFT_CLIENT_CERTIFICATE"

USE_HTTPS = "This port requires HTTPS, but the request used plain HTTP: use https:// in the URL."

USE_CLIENT_PORT = "use the client port, not the peer port"

_PLAIN_HTTP_REJECTION = re.compile(
    rb'"detail": "This port requires HTTPS'  # a node
    rb"|<title>400 The plain HTTP request was sent to HTTPS port"  # nginx
    rb"|^Client sent an HTTP request to an HTTPS server"  # proxies written in Go
)

CERTIFICATE_ADVICE = {
    9: "check the clocks of this machine and of the CA",  # not yet valid
    10: "renew it (telegraft certs --renew), or correct this machine's clock",  # expired
    **dict.fromkeys((62, 64), "use a host name that the certificate lists, or issue one for this host"),
    **dict.fromkeys((85, 86, 89, 92), "clear ssl.VERIFY_X509_STRICT in the verify_flags of the context given as tls"),
}
"""Remedies by OpenSSL's verification code. Any other code calls for another CA."""


def _like_nodes(context: ssl.SSLContext) -> ssl.SSLContext:
    """Accept what nodes accept, such as a CA without a key usage. The chain and the host name are still verified."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def _tls_of_environment() -> ssl.SSLContext | None:
    """Return the TLS context that the environment variables describe, or None. Raises ``CertificateUnusable``."""
    ca = os.environ.get(CA_VARIABLE)
    certificate = os.environ.get(CERTIFICATE_VARIABLE)
    if not ca and not certificate:
        return None
    file = ca
    try:
        context = _like_nodes(ssl.create_default_context(cafile=ca or None))
        if certificate:
            file = certificate
            context.load_cert_chain(certificate)
    except OSError as error:
        why = describe_ssl_error(error) if isinstance(error, ssl.SSLError) else error.strerror
        raise CertificateUnusable(f"{file} cannot be used for HTTPS: {why}; expected a PEM file") from error
    return context


def client_tls_context() -> ssl.SSLContext:
    """Return the environment's TLS context, for callers that open their own sockets. Raises ``CertificateUnusable``."""
    return _tls_of_environment() or _like_nodes(ssl.create_default_context())


def https_context() -> ssl.SSLContext:
    """Return the environment's TLS context, or else the HTTP library's default. Raises ``CertificateUnusable``."""
    return _tls_of_environment() or _like_nodes(httpx2.create_ssl_context(trust_env=False))


def _cause[E: BaseException](error: BaseException | None, kind: type[E]) -> E | None:
    """Return the first exception of this type among an error and its causes."""
    while error is not None and not isinstance(error, kind):
        # A group holds one exception for each address of the host.
        error = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__ or error.__context__
    return error


def describe_failure(error: httpx2.RequestError) -> str:
    """Describe why a request got no response and, where the cause is known, how to fix it."""
    if failure := describe_tls_failure(error):
        return failure
    if lookup := _cause(error, socket.gaierror):
        return f"its host name cannot be resolved ({lookup.strerror}): check the URL"
    if _cause(error, ConnectionRefusedError):
        return "the connection was refused: check the URL, and that the node is running"
    if isinstance(error, httpx2.ConnectTimeout):
        return "the connection timed out: check the URL, the node and the network"
    return f"{type(error).__name__}: {error}" if str(error) else type(error).__name__


def describe_tls_failure(error: BaseException) -> str:
    """Describe a TLS failure and how to fix it. Return an empty string if ``error`` has another cause."""
    cause = _cause(error, ssl.SSLError)
    if cause is None or isinstance(cause, ssl.SSLWantReadError):  # the latter is the context of a timeout or a reset
        return ""
    if isinstance(cause, ssl.SSLCertVerificationError):
        advice = CERTIFICATE_ADVICE.get(cause.verify_code, f"set {CA_VARIABLE} to the file of its CA")
        return f"its certificate was rejected ({describe_ssl_error(cause)}): {advice}"
    advice = "use http:// for a node without a certificate"
    if "ALERT" in (cause.reason or ""):  # the other side speaks TLS
        advice = f"{USE_CLIENT_PORT}; if a proxy requires a client certificate, set {CERTIFICATE_VARIABLE}"
    elif cause.reason != "WRONG_VERSION_NUMBER":  # which a plain HTTP response would cause
        advice = f"{USE_CLIENT_PORT}, and {advice}"
    return f"the TLS handshake failed ({describe_ssl_error(cause)}): {advice}"


def needs_https(status: int, body: bytes) -> bool:
    """Return whether this response rejects plain HTTP at an HTTPS port. No status code says so, so it is recognized
    by the message."""
    return status == 400 and _PLAIN_HTTP_REJECTION.search(body) is not None


_Origin: TypeAlias = tuple[str, bytes, int | None]


class _Idle(NamedTuple):
    origin: _Origin
    connection: httpx2.AsyncHTTPTransport
    since_s: float


class Transport(httpx2.AsyncBaseTransport):
    """An HTTP transport that sets up TLS at the first HTTPS request, and in which no request waits for another.

    The HTTP library's pool examines all its connections for every request. So each connection has a pool of its own,
    which reconnects when necessary.
    """

    def __init__(self, tls: ssl.SSLContext | None = None, *, max_idle_s: float = MAX_IDLE_S) -> None:
        """Use ``tls`` for HTTPS, or by default the context from the environment variables."""
        self._tls = tls
        self._max_idle_s = max_idle_s
        self._connections: dict[httpx2.AsyncHTTPTransport, AsyncNetworkStream | None] = {}  # with the last stream
        self._idle: deque[_Idle] = deque()  # the most recently used first

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        await self._close_surplus()
        url = request.url
        origin = url.scheme, url.raw_host, url.port
        connection = self._take_idle(origin) or self._create(url.scheme)
        stream = self._connections.setdefault(connection, None)
        if on_socket := request.extensions.get(SOCKET_EXTENSION):
            request.extensions["trace"] = partial(_report_new_socket, on_socket)
            if stream is not None:
                on_socket(stream.get_extra_info("socket"))

        try:
            response = await connection.handle_async_request(request)
        except BaseException:
            self._release(origin, connection)
            raise
        self._connections[connection] = response.extensions.get("network_stream")
        assert isinstance(response.stream, httpx2.AsyncByteStream)
        response.stream = _ReleasingStream(response.stream, partial(self._release, origin, connection))
        return response

    def _take_idle(self, origin: _Origin) -> httpx2.AsyncHTTPTransport | None:
        for position, idle in enumerate(self._idle):
            if idle.origin == origin:
                del self._idle[position]
                return idle.connection
        return None

    def _create(self, scheme: str) -> httpx2.AsyncHTTPTransport:
        if scheme == "https" and self._tls is None:
            self._tls = https_context()
        limits = httpx2.Limits(keepalive_expiry=self._max_idle_s)
        return httpx2.AsyncHTTPTransport(verify=self._tls or _WITHOUT_CERTIFICATES, limits=limits, trust_env=False)

    def _release(self, origin: _Origin, connection: httpx2.AsyncHTTPTransport) -> None:
        self._idle.appendleft(_Idle(origin, connection, time.monotonic()))

    async def _close_surplus(self) -> None:
        idle = self._idle
        while idle and (len(idle) > MAX_IDLE_CONNECTIONS or time.monotonic() - idle[-1].since_s > self._max_idle_s):
            connection = idle.pop().connection
            self._connections.pop(connection, None)
            await connection.aclose()

    async def aclose(self) -> None:
        while self._connections:
            connection, _ = self._connections.popitem()
            await connection.aclose()


async def _report_new_socket(on_socket: Callable[[Socket], None], event: str, details: dict[str, Any]) -> None:
    if event == "connection.connect_tcp.complete":
        on_socket(details["return_value"].get_extra_info("socket"))


class _ReleasingStream(httpx2.AsyncByteStream):
    """A response body that releases its connection when it is closed."""

    def __init__(self, stream: httpx2.AsyncByteStream, release: Callable[[], None]) -> None:
        self._stream = stream
        self._release = release

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self._stream)

    async def aclose(self) -> None:
        try:
            await self._stream.aclose()
        finally:
            self._release()


def open_http(
    timeout_s: float,
    transport: httpx2.AsyncBaseTransport | None = None,
    *,
    token: str = "",
    tls: ssl.SSLContext | None = None,
) -> httpx2.AsyncClient:
    """Return an HTTP client, which the caller must close. ``timeout_s`` applies to each phase of a request,
    ``transport`` replaces the network, and ``token`` authenticates every request."""
    headers = {"Authorization": f"Bearer {token}"} if token else None
    transport = transport or Transport(tls)
    return httpx2.AsyncClient(timeout=timeout_s, transport=transport, headers=headers, trust_env=False)


async def status_of(http: httpx2.AsyncClient, url: str) -> NodeStatus | None:
    """Return the status of the node at this URL, or None if it does not respond."""
    try:
        response = await http.get(f"{url}/v1/status")
        return decode_status(response.content)
    except httpx2.RequestError, ValueError:
        return None
