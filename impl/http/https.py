"""HTTPS for the server, with an explanatory error for clients that use plain HTTP.

The handshake is part of a connection's first read, so connection limits and idle timeouts cover it. Every close sends
``close_notify`` (RFC 9112, section 9.8) but does not wait for the client's. ``abort`` sends none, so that the client
can tell that a response is incomplete.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from functools import cached_property

import trio

from impl.http import problems
from impl.http.problems import Problem
from impl.http.responses import final_response
from impl.http.stream import ClientStream
from impl.transport.tls.certificates import CertificateFiles, Certificates, describe_ssl_error, for_clients
from impl.transport.tls.error_log import ErrorLog
from impl.transport.tls.sans_io_server import Codec
from impl.transport.tls.streams import HANDSHAKE_RECORD


class Https:
    """TLS for all connections of one server. With ``allow_plain`` clients may also use plain HTTP."""

    def __init__(self, files: CertificateFiles, *, allow_plain: bool) -> None:
        """Load the certificate. Raises ``CertificateUnusable``."""
        self.certificates = Certificates(files, for_clients)
        self.allow_plain = allow_plain
        self._error_log = ErrorLog("TLS with a client failed")

    def stream(self, inner: trio.abc.Stream, *, send_timeout_s: float) -> ClientStream:
        """Return a ``ClientStream`` that runs TLS over a newly accepted connection."""
        return _HttpsStream(inner, self, send_timeout_s)

    def report(self, reason: ssl.SSLError) -> None:
        self._error_log.warn("clients", describe_ssl_error(reason))


class _HttpsStream(ClientStream):
    def __init__(self, inner: trio.abc.Stream, https: Https, send_timeout_s: float) -> None:
        super().__init__(inner, send_timeout_s=send_timeout_s)
        self._https = https
        self._codec: Codec | None = None  # stays None if the client uses plain HTTP
        self._has_begun = False

    async def receive(self) -> bytes:
        if self._codec is not None and self._codec.has_ended:  # close_notify came with the last data
            return b""
        while data := await super().receive():
            if not self._has_begun:
                self._has_begun = True
                if not data.startswith(HANDSHAKE_RECORD):
                    return await self._handle_plaintext(data)
                self._codec = Codec(self._https.certificates.current)
            if self._codec is None:
                break
            plaintext = self._decrypt(self._codec, data)
            if self._codec.peer_awaits_output:  # other TLS output goes out with the next response
                try:
                    await super().send(self._codec.to_send())
                except trio.BrokenResourceError:
                    return b""  # the socket may still be open, but the handshake cannot go on
            if plaintext is not None:
                return plaintext
        return data

    def receive_now(self) -> bytes | None:
        data = super().receive_now()
        return self._decrypt(self._codec, data) if data and self._codec is not None else data

    def _decrypt(self, codec: Codec, data: bytes) -> bytes | None:
        """Return the plaintext, ``b""`` if the connection has ended, or ``None`` if more data is needed."""
        try:
            return codec.decrypt(data) or (b"" if codec.has_ended else None)
        except ssl.SSLError as reason:
            self._https.report(reason)
            return b""

    async def _handle_plaintext(self, data: bytes) -> bytes:
        """Return a plaintext client's data if plain HTTP is allowed; otherwise reject the client."""
        if self._https.allow_plain:
            return data
        detail = "This port requires HTTPS, but the request used plain HTTP: use https:// in the URL."
        await super().send_last(final_response(Problem(problems.MALFORMED_REQUEST, detail), data))
        return b""

    async def send(self, data: bytes) -> None:
        await super().send(self._encrypted(data))

    async def send_last(self, data: bytes = b"") -> None:
        if self._has_begun:
            with suppress(trio.BrokenResourceError):
                await super().send_last(self._encrypted(data) + self._closure_alert())

    async def aclose(self) -> None:
        self._send_now(self._closure_alert())
        await super().aclose()

    def _closure_alert(self) -> bytes:
        return b"" if self._codec is None else self._codec.close()

    def _encrypted(self, data: bytes) -> bytes:
        if self._codec is None or not data:
            return data
        try:
            return self._codec.encrypt(data)
        except ssl.SSLError as error:
            raise trio.BrokenResourceError("TLS with the client has ended") from error

    @cached_property
    def scheme(self) -> str:
        return "http" if self._codec is None else "https"
