"""HTTP to the nodes, for the chat client, the operator's commands and the harness, and the request for a node's status.

*HTTPS.* A TLS context, or two environment variables, decide which nodes are trusted: ``TELEGRAFT_CA`` names the
authority that signed their certificates (by default, the system's authorities are trusted), and
``TELEGRAFT_CLIENT_CERTIFICATE`` a certificate, with its key, for servers that ask for one. All of this is read when the
first https address is asked: reading the system's certificates takes 0.13 s of processor time, and most nodes speak
plain HTTP.

Proxies that the environment names are not used: a client asks the nodes that it was given.
"""

from __future__ import annotations

import os
import ssl

import httpx2
import msgspec

from impl.node.service import NodeStatus
from impl.transport.tls.certificates import CertificateUnusable, words_of

LIMITS = httpx2.Limits(max_connections=100, max_keepalive_connections=20, keepalive_expiry=10.0)
"""The limits of one client, for all nodes together: requests in progress, and connections kept for later requests. Idle
ones are closed before the server closes them (after 30 s): a request that is sent at that moment has an unknown
outcome."""

_WITHOUT_CERTIFICATES = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

decode_status = msgspec.json.Decoder(NodeStatus, strict=False).decode  # 64-bit numbers come as strings


CA_VARIABLE = "TELEGRAFT_CA"
CERTIFICATE_VARIABLE = "TELEGRAFT_CLIENT_CERTIFICATE"


def _tls_of_environment() -> ssl.SSLContext | None:
    """The TLS context of the environment variables; None if they are not set. Raises ``CertificateUnusable``."""
    ca, certificate = os.environ.get(CA_VARIABLE), os.environ.get(CERTIFICATE_VARIABLE)
    if not ca and not certificate:
        return None
    file = ca
    try:
        context = ssl.create_default_context(cafile=ca or None)
        if certificate:
            file = certificate
            context.load_cert_chain(certificate)
    except OSError as error:
        why = words_of(error) if isinstance(error, ssl.SSLError) else error.strerror
        raise CertificateUnusable(f"{file} cannot be used for https: {why}: name a PEM file") from error
    return context


def tls_of_clients() -> ssl.SSLContext:
    """The TLS context for connections to nodes that are made without this module. Raises ``CertificateUnusable``."""
    return _tls_of_environment() or ssl.create_default_context()


def tls_fault(error: BaseException) -> str:
    """The reason why TLS with a node failed, with a remedy; empty if ``error`` has another cause."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, ssl.SSLError):
        cause = cause.__cause__ or cause.__context__
    if cause is None:
        return ""
    if isinstance(cause, ssl.SSLCertVerificationError):
        return f"its certificate is refused ({words_of(cause)}): name its authority with {CA_VARIABLE}"
    return f"TLS with it fails ({words_of(cause)}): a node without a certificate has an address with http://"


class Transport(httpx2.AsyncBaseTransport):
    """Plain HTTP, and HTTPS from the first request that needs it."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        """``tls``: for HTTPS; without it, the environment variables decide."""
        self._tls = tls
        self._plain = httpx2.AsyncHTTPTransport(verify=_WITHOUT_CERTIFICATES, limits=LIMITS, trust_env=False)
        self._secure: httpx2.AsyncHTTPTransport | None = None

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        if request.url.scheme != "https":
            return await self._plain.handle_async_request(request)
        if self._secure is None:
            verify = self._tls or _tls_of_environment() or True
            self._secure = httpx2.AsyncHTTPTransport(verify=verify, limits=LIMITS, trust_env=False)
        return await self._secure.handle_async_request(request)

    async def aclose(self) -> None:
        await self._plain.aclose()
        if self._secure is not None:
            await self._secure.aclose()


def open_http(
    timeout_s: float,
    transport: httpx2.AsyncBaseTransport | None = None,
    *,
    token: str = "",
    tls: ssl.SSLContext | None = None,
) -> httpx2.AsyncClient:
    """An HTTP client, to be closed by the caller. ``timeout_s`` for each step of a request; ``transport`` replaces the
    network; requests are made in the session of the ``token``, if there is one; ``tls`` is used for https."""
    headers = {"Authorization": f"Bearer {token}"} if token else None
    transport = transport or Transport(tls)
    return httpx2.AsyncClient(timeout=timeout_s, transport=transport, headers=headers, trust_env=False)


async def status_of(http: httpx2.AsyncClient, url: str) -> NodeStatus | None:
    """The status of the node at this address; None if it does not answer."""
    try:
        response = await http.get(f"{url}/v1/status")
        return decode_status(response.content)
    except (httpx2.RequestError, ValueError):
        return None
