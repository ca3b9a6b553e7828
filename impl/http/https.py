"""HTTPS on the port of a server: TLS for its clients, and an explanation for a client that speaks plain HTTP.

The handshake is a part of a connection's first read, so the limits on connections and on idle ones hold for it, too.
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
        """The stream to a client that has just connected."""
        return _HttpsStream(inner, self, send_timeout_s)

    def report(self, fault: ssl.SSLError) -> None:
        self._faults.say("clients", words_of(fault))


class _HttpsStream(ClientStream):
    def __init__(self, inner: trio.abc.Stream, https: Https, send_timeout_s: float) -> None:
        super().__init__(inner, send_timeout_s=send_timeout_s)
        self._https = https
        self._codec: Codec | None = Codec(https.certificates.present)  # None: the client speaks plain HTTP
        self._has_begun = False

    async def receive(self) -> bytes:
        while (data := await super().receive()) and self._codec is not None:
            if not self._has_begun and not data.startswith(HANDSHAKE_RECORD):
                return await self._in_clear(data)
            self._has_begun = True
            said = self._decrypt(self._codec, data)
            if not self._codec.is_ready:  # later, output of TLS is sent with the next answer
                with suppress(trio.BrokenResourceError):
                    await super().send(self._codec.to_send())
            if said is not None:
                return said
        return data

    def receive_now(self) -> bytes | None:
        data = super().receive_now()
        return self._decrypt(self._codec, data) if data and self._codec is not None else data

    def _decrypt(self, codec: Codec, data: bytes) -> bytes | None:
        """The decrypted data; empty if the client has ended the connection, ``None`` if the bytes hold no complete
        data."""
        try:
            return codec.decrypt(data) or (b"" if codec.has_ended else None)
        except ssl.SSLError as fault:
            self._https.report(fault)
            return b""

    async def _in_clear(self, data: bytes) -> bytes:
        """The data of a client that begins without TLS, if this is allowed; otherwise the client is refused."""
        self._codec = None
        if self._https.allow_plain:
            return data
        detail = "This port speaks HTTPS, and the request came as plain HTTP: write https:// in the address."
        await super().send_last(last_answer(Problem(problems.MALFORMED_REQUEST, detail)))
        return b""

    async def send(self, data: bytes) -> None:
        await super().send(self._encrypted(data))

    async def send_last(self, data: bytes = b"") -> None:
        if data and not self._has_begun:  # the client is refused before it has said anything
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
