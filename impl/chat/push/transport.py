"""Posts to one push service over HTTP/1.1. It follows no redirect, and takes no proxy from the environment."""

import socket
import ssl
from collections.abc import Iterable, Mapping
from contextlib import aclosing, suppress
from functools import partial
from itertools import zip_longest
from typing import Any, Final

import httpcore2
import trio

from telegraft.impl.chat.push.responses import Response, refusal_reason
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.push_hosts import Destination

MAX_BODY_BYTES: Final = 8192
"""A response's body is read up to this size. The library limits the headers."""

BODY_TIMEOUT_S: Final = 1.0
KEEP_ALIVE_S: Final = 60.0

CONNECT_TIMEOUT_S: Final = 3.0
"""The limit for connecting to one address, and for the TLS handshake."""

_ERRORS: Final = (OSError, httpcore2.NetworkError, httpcore2.ProtocolError, httpcore2.TimeoutException)


def tls_context() -> ssl.SSLContext:
    """Load the system's certificate authorities, which blocks for tens of milliseconds. Raises ``ConfigError``."""
    try:
        return httpcore2.default_ssl_context()
    except OSError as error:
        raise ConfigError(
            f"the certificate authorities for Web Push cannot be loaded ({error.strerror}): set SSL_CERT_FILE to a "
            "readable PEM file, or unset it"
        ) from error


class HttpTransport:
    """The connections to one push service. It can be used again after ``aclose``."""

    def __init__(self, tls: ssl.SSLContext, connections: int) -> None:
        self._pool = httpcore2.AsyncConnectionPool(
            tls, max_connections=connections, keepalive_expiry=KEEP_ALIVE_S, network_backend=_Backend(connections)
        )

    async def post(self, destination: Destination, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request and return its response or failure. The caller limits the time."""
        scheme, host, port = destination.origin
        url = httpcore2.URL(scheme=scheme, host=host, port=port, target=destination.target)
        # The library closes the socket of a handshake that times out, but not of one that is cancelled.
        extensions = {"timeout": {"connect": CONNECT_TIMEOUT_S}}
        request = self._pool.stream("POST", url, headers=[*headers.items()], content=body, extensions=extensions)
        try:
            async with request as response:
                content = await _read_body(response)
        except _ERRORS as error:
            return Response(0, error=_describe(error))

        received = {name.lower(): value for name, value in response.headers}
        result = Response(response.status, retry_after=received.get(b"retry-after", b"").decode("latin-1"))
        if result.is_accepted:
            return result
        return result._replace(reason=refusal_reason(received, content, destination.target))

    async def aclose(self) -> None:
        await self._pool.aclose()


def _describe(error: Exception) -> str:
    """Return the system's words for a failure. Those of a protocol error could quote the endpoint from a response."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, OSError):
            return str(cause)
        cause = cause.__cause__ or cause.__context__
    return type(error).__name__


async def _read_body(response: httpcore2.Response) -> bytes:
    """Read the start of a body. The status counts even if that fails."""
    body = b""
    with trio.move_on_after(BODY_TIMEOUT_S), suppress(*_ERRORS):
        async with aclosing(response.aiter_stream()) as pieces:
            async for piece in pieces:
                body += piece
                if len(body) > MAX_BODY_BYTES:
                    break
    return body[:MAX_BODY_BYTES]


class _Backend(httpcore2.AsyncNetworkBackend):
    """Resolves names on its own threads. Lookups that hang would exhaust trio's pool, which logins and peers need."""

    def __init__(self, threads: int) -> None:
        self._threads = trio.CapacityLimiter(threads)

    async def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,
        local_address: str | None = None,
        socket_options: Iterable[Any] | None = None,
    ) -> httpcore2.AsyncNetworkStream:
        look_up = partial(socket.getaddrinfo, host, port, type=socket.SOCK_STREAM)
        records = await trio.to_thread.run_sync(look_up, abandon_on_cancel=True, limiter=self._threads)
        by_family: dict[int, list[str]] = {}
        for family, _, _, _, address in records:
            by_family.setdefault(family, []).append(str(address[0]))

        # The families alternate, because a whole one may be unreachable.
        *preferred, last = (ip for ips in zip_longest(*by_family.values()) for ip in ips if ip)
        backend = httpcore2.TrioBackend()
        for ip in preferred:
            with suppress(*_ERRORS):
                return await backend.connect_tcp(ip, port, timeout)
        return await backend.connect_tcp(last, port)
