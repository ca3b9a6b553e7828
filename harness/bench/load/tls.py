"""TLS connections for the load generator.

``ssl.SSLSocket`` makes two system calls for each record that it reads, and returns one record at a time. A server that
splits a response into several records, as etcd does, would therefore lose more CPU time to the generator than another.
"""

import socket
import ssl
from typing import Any

from telegraft.impl.client.http.connections import client_tls_context

HANDSHAKE_S = 5.0
"""Timeout for connecting, and for each step of the TLS handshake."""

RECORD_BYTES = 1 << 14


def tls_context(protocol: str = "http/1.1") -> ssl.SSLContext:
    """Return the generator's TLS context for an ALPN protocol. Raises ``CertificateUnusable``."""
    context = client_tls_context()
    context.set_alpn_protocols([protocol])
    return context


class TlsSocket(socket.socket):
    """A socket whose ``recv``, ``send`` and ``sendall`` use TLS. It holds back no data that a selector would miss."""

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, host: str) -> None:
        """Take over a blocking socket, and complete the handshake. Raises ``OSError``."""
        timeout_s = connected.gettimeout()
        super().__init__(fileno=connected.detach())
        self.settimeout(timeout_s)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._unsent = b""
        self._encrypted_bytes = 0  # the plaintext that ``_unsent`` completes
        try:
            self._handshake()
        except OSError:
            self.close()
            raise

    def _handshake(self) -> None:
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                super().sendall(self._outgoing.read())
            if not self._incoming.write(super().recv(RECORD_BYTES)):
                raise ConnectionError("the connection ended during the TLS handshake")
        super().sendall(self._outgoing.read())

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        """Read up to ``size`` bytes, and return the plaintext of all records that they complete."""
        plaintext = b""
        while not plaintext and self._incoming.write(super().recv(size)):
            try:
                while self._incoming.pending and (record := self._tls.read(RECORD_BYTES)):
                    plaintext += record
            except ssl.SSLWantReadError:
                continue
            break
        return plaintext

    def send(self, data: Any, flags: int = 0, /) -> int:
        """Return the number of bytes sent. After 0 or ``BlockingIOError``, the next data must begin with this data."""
        if not self._unsent:
            self._encrypted_bytes = self._tls.write(data)
            self._unsent = self._outgoing.read()
        sent = super().send(self._unsent)
        self._unsent = self._unsent[sent:]
        return 0 if self._unsent else self._encrypted_bytes

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        while data:
            sent = self.send(data)
            data = data[sent:]


def connect(address: tuple[str, int], tls: ssl.SSLContext | None, timeout_s: float = HANDSHAKE_S) -> socket.socket:
    """Return a blocking connection, which uses TLS if ``tls`` is set. Raises ``OSError``."""
    connection = socket.create_connection(address, timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection if tls is None else TlsSocket(connection, tls, address[0])
