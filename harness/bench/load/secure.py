"""Connections of the generator over TLS.

The handshake is made at once, and the loop waits for it: connections are opened when a load begins, or after one was
lost. From then on such a socket is used as a plain one that does not block.
"""

from __future__ import annotations

import socket
import ssl
from typing import Any

from impl.client.connections import tls_of_clients

HANDSHAKE_S = 5.0
"""The time limit for connecting, and for the handshake."""


class SecureSocket(ssl.SSLSocket):
    """Has the errors of a plain socket, and no data that a selector does not know of."""

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            data = super().recv(buflen, flags)
            while self.pending():
                data += super().recv(buflen, flags)
        except ssl.SSLWantReadError as error:
            raise BlockingIOError from error
        return data

    def send(self, data: Any, flags: int = 0) -> int:
        try:
            return super().send(data, flags)
        except ssl.SSLWantWriteError as error:
            raise BlockingIOError from error


def context() -> ssl.SSLContext:
    """The TLS context of a load. Raises ``CertificateUnusable``."""
    made = tls_of_clients()
    made.sslsocket_class = SecureSocket
    return made


def connected(tls: ssl.SSLContext, host: str, family: socket.AddressFamily, address: Any) -> socket.socket:
    """A connection to the node ``host``. If it fails the socket is not connected, as the first write shows."""
    opened = socket.socket(family, socket.SOCK_STREAM)
    try:
        opened.settimeout(HANDSHAKE_S)
        opened.connect(address)
        return tls.wrap_socket(opened, server_hostname=host)
    except OSError:
        opened.close()
        return socket.socket(family, socket.SOCK_STREAM)
