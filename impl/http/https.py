"""HTTPS for the server, with an explanatory error for clients that use plain HTTP.

The handshake is part of a connection's first read, so connection limits and idle timeouts cover it.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from functools import cached_property

import trio

from impl.http import problems
from impl.http.problems import Problem
from impl.http.responses import last_answer
from impl.http.stream import LAST_ANSWER_TIMEOUT_S, ClientStream
from impl.transport.tls.certificates import CertificateFiles, Certificates, for_clients, words_of
from impl.transport.tls.codec import Codec
from impl.transport.tls.error_log import Faults
from impl.transport.tls.streams import HANDSHAKE_RECORD


class Https:
    """TLS for all connections of one server. With ``allow_plain`` clients may also speak plain HTTP."""

    def __init__(self, files: CertificateFiles, *, allow_plain: bool) -> None:
        """Raises ``CertificateUnusable``."""
        self.certificates = Certificates(files, for_clients)
        self.allow_plain = allow_plain
        self._faults = Faults("no TLS with a client")

    def stream(self, inner: trio.abc.Stream, *, send_timeout_s: float) -> ClientStream:
        """Wrap a newly accepted connection."""
        return _HttpsStream(inner, self, send_timeout_s)

    def report(self, fault: ssl.SSLError) -> None:
        self._faults.say("clients", words_of(fault))


class _HttpsStream(ClientStream):
    def __init__(self, inner: trio.abc.Stream, https: Https, send_timeout_s: float) -> None:
        super().__init__(inner, send_timeout_s=send_timeout_s)
        self._https = https
        self._codec: Codec | None = Codec(https.certificates.current)  # None: the client speaks plain HTTP
        self._has_begun = False

    async def receive(self) -> bytes:
        while (data := await super().receive()) and self._codec is not None:
            if not self._has_begun and not data.startswith(HANDSHAKE_RECORD):
                return await self._in_clear(data)
            self._has_begun = True
            said = self._decrypt(self._codec, data)
            if not self._codec.is_ready:  # after the handshake, TLS output goes out with the next response
                with suppress(trio.BrokenResourceError):
                    await super().send(self._codec.to_send())
            if said is not None:
                return said
        return data

    def receive_now(self) -> bytes | None:
        data = super().receive_now()
        return self._decrypt(self._codec, data) if data and self._codec is not None else data

    def _decrypt(self, codec: Codec, data: bytes) -> bytes | None:
        """Return the plaintext, ``b""`` if the connection has ended, or ``None`` if more data is needed."""
        try:
            return codec.decrypt(data) or (b"" if codec.has_ended else None)
        except ssl.SSLError as fault:
            self._https.report(fault)
            return b""

    async def _in_clear(self, data: bytes) -> bytes:
        """Return a plaintext client's data if plain HTTP is allowed; otherwise reject the client."""
        self._codec = None
        if self._https.allow_plain:
            return data
        detail = "This port speaks HTTPS, and the request came as plain HTTP: write https:// in the address."
        await super().send_last(last_answer(Problem(problems.MALFORMED_REQUEST, detail)))
        return b""

    async def send(self, data: bytes) -> None:
        await super().send(self._encrypted(data))

    async def send_last(self, data: bytes = b"") -> None:
        if data and not self._has_begun:  # rejected before the handshake
            with trio.move_on_after(LAST_ANSWER_TIMEOUT_S):
                await self.receive()
        with suppress(trio.BrokenResourceError):
            await super().send_last(self._encrypted(data))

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
